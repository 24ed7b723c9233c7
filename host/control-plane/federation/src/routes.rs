//! Opens the federation, and serves the listener for other clusters.

use crate::calls::ToClusters;
use crate::federation::{Federation, Settings};
use crate::messages::{self, SMALL_BYTES_MAX};
use crate::services::Services;
use crate::view::Member;
use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use kgents_audit::witness::REQUEST_BYTES_MAX;
use kgents_codecs::exchange_wire::ExchangeRequest;
use kgents_directory::unknown;
use kgents_exchange::RevocationCheck;
use kgents_listener::http_handler::peers::connection;
use kgents_listener::http_handler::{Body, HttpHandler};
use kgents_listener::serve::accept_connections;
use kgents_listener::shutdown::Shutdown;
use kgents_listener::tls::{Connection, Handshake, Tls};
use kgents_peer::call;
use kgents_peer::server::{read, respond};
use kgents_ports::{blocking, interrupted};
use kgents_replication::gossip::{Fault, Id, MESSAGE_BYTES_MAX};
use kgents_storage_api::Documents;
use kgents_svid::{Certificate, Refusal};
use kgents_types::caller::nucleus_id;
use kgents_types::{Failure, FailureKind};
use rustls::ServerConfig;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;

/// The size limit of a greeting request.
const GREET_BYTES_MAX: usize = 1024;
/// The size limit of a settlement.
const SETTLE_BYTES_MAX: usize = 1024;

impl Federation {
    /// Opens the stored state, and restores the imported agents. Blocks.
    pub fn open(
        services: Services,
        root: &Documents,
        settings: Settings,
    ) -> Result<Arc<Self>, Failure> {
        let federation = Arc::new(Self::load(services, root, settings)?);
        let services = &federation.services;
        services
            .upstream
            .divert(Arc::new(ToClusters(Arc::downgrade(&federation))));
        let weak = Arc::downgrade(&federation);
        services.exchange.add_stream_check(move |principal, agent| {
            match (principal.home_cluster().and(agent), weak.upgrade()) {
                (Some(agent), Some(federation)) if !federation.exports(agent)? => {
                    Err(unknown(&agent.name))
                }
                _ => Ok(()),
            }
        });
        federation.refresh(true).map(|()| federation)
    }

    /// Serves other clusters and gossips with them, until the `shutdown`, and until their calls have
    /// ended.
    pub async fn serve(
        self: Arc<Self>,
        handler: Arc<HttpHandler>,
        listener: TcpListener,
        mut shutdown: Shutdown,
    ) {
        let federation = Arc::clone(&self);
        let serving = accept_connections(
            listener,
            Some(Arc::clone(&self) as _),
            shutdown.clone(),
            move |request, _| {
                let federation = Arc::clone(&federation);
                let handler = Arc::clone(&handler);
                async move {
                    federation
                        .answer(&handler, request)
                        .await
                        .unwrap_or_else(|failure| respond(Err(failure)))
                }
            },
        );
        let background = async {
            tokio::join!(
                self.refresh_loop(),
                self.gossip_loop(),
                self.witness_loop(),
                self.join_loop()
            )
        };
        let mut serving = std::pin::pin!(serving);
        let is_replica = shutdown.dismissed.is_some();
        let has_drained = tokio::select! {
            () = &mut serving => true,
            _ = background => return,
            // The next leader speaks for this cluster.
            () = shutdown.stopped(), if is_replica => false,
        };
        let saving = async {
            // The next process would otherwise lack the peers' latest agents until it has gossiped.
            if let Err(failure) = self.refresh_and_save().await {
                tracing::warn!(failure.message, "cannot store the federation's table");
            }
        };
        if has_drained {
            saving.await;
        } else {
            _ = tokio::join!(saving, serving);
        }
        if let Err(failure) = self.refresh_and_save().await {
            tracing::warn!(failure.message, "cannot store the federation's state");
        }
    }

    async fn answer(
        self: Arc<Self>,
        handler: &HttpHandler,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Failure> {
        let path = request.uri().path().to_owned();
        let now_ms = self.wall_ms();
        let answer = match (path.as_str(), connection(request.extensions()).clone()) {
            (messages::GREET, _) => self.greeting(&read(handler, request, GREET_BYTES_MAX).await?),
            (messages::JOIN, Connection::Tls) => {
                self.admit(read(handler, request, SMALL_BYTES_MAX).await?)
                    .await
            }
            (messages::COMMAND, Connection::Mutual { expires_ms, .. }) if now_ms < expires_ms => {
                let command = read(handler, request, SMALL_BYTES_MAX).await?;
                // Spawned, so that it finishes even if the operator's command disconnects.
                tokio::spawn(self.perform(command))
                    .await
                    .map_err(interrupted)?
            }
            (_, Connection::Cluster { id, expires_ms, .. }) if now_ms < expires_ms => {
                let view = self.view.load_full();
                let member = view.members.get(&Id::from(id)).ok_or_else(not_a_member)?;
                return self.answer_member(member, handler, request).await;
            }
            _ => Err(not_a_member()),
        };
        Ok(respond(answer))
    }

    /// Returns a check that fails once the cluster is no longer a member.
    pub(crate) fn membership_check(&self, id: Id) -> RevocationCheck {
        let view = Arc::clone(&self.view);
        RevocationCheck::new(move || {
            if view.load().members.contains_key(&id) {
                Ok(())
            } else {
                Err(not_a_member())
            }
        })
    }

    async fn answer_member(
        self: Arc<Self>,
        member: &Member,
        handler: &HttpHandler,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Failure> {
        let (head, body) = request.into_parts();
        if head.uri.path() == messages::CALL {
            let message = read(
                handler,
                Request::from_parts(head, body),
                ExchangeRequest::bytes_max(handler.body_max),
            )
            .await?;
            let (peer, call) = self.accept_call(member, message).await?;
            return Ok(call::run(handler, peer, Ok(call)).await);
        }
        // There is one for each call with a cap, so the limit of gossip does not apply.
        if head.uri.path() == messages::SETTLE {
            let request = Request::from_parts(head, body);
            self.settle_share(member, &read(handler, request, SETTLE_BYTES_MAX).await?);
            return Ok(respond(Ok(Bytes::new())));
        }
        if !self
            .node
            .lock()
            .contact(&member.id)
            .ok_or_else(not_a_member)?
            .admit(self.now_ms())
        {
            return Err(Failure::new(
                FailureKind::RateLimited,
                format!("this cluster {}", Fault::Flooding),
            ));
        }
        let bytes_max = if head.uri.path() == messages::GOSSIP {
            MESSAGE_BYTES_MAX
        } else {
            REQUEST_BYTES_MAX
        };
        let body = handler
            .read(body, bytes_max)
            .await
            .map_err(|failure| match failure.kind {
                FailureKind::TooLarge => self.record_fault(&member.id, Fault::TooLarge),
                _ => failure,
            })?;
        Ok(match head.uri.path() {
            messages::GOSSIP => respond(Ok(self
                .receive(member.id, body)
                .await?
                .encode(self.wall_ms())
                .into())),
            messages::CHECKPOINT => respond(Ok(self.checkpoint_of(member))),
            messages::ADD_CHECKPOINT => {
                let member = member.clone();
                let (status, text) = blocking(move || self.cosign(&member, &body)).await?;
                let mut response = respond(Ok(Bytes::from(text)));
                *response.status_mut() = status;
                let content_type = if status == StatusCode::CONFLICT {
                    "text/x.tlog.size"
                } else {
                    "text/plain; charset=utf-8"
                };
                response
                    .headers_mut()
                    .insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
                response
            }
            _ => return Err(Failure::new(FailureKind::UnknownMethod, "no such route")),
        })
    }
}

impl Tls for Federation {
    fn config(&self, _server_name: Option<&str>) -> Option<Arc<ServerConfig>> {
        Some(self.peers.credentials()?.server())
    }

    fn admit(&self, from: SocketAddr, handshake: Handshake<'_>) -> Option<Connection> {
        let refuse = |id: &str, refusal: Refusal| {
            self.services.exchange.refuse_peer(
                id,
                "federation",
                &format!("from {}", from.ip()),
                refusal.code(),
            );
            None
        };
        let Certificate {
            id,
            expires_ms,
            granted_ms,
        } = match handshake {
            Handshake::Plaintext => return Some(Connection::Plaintext),
            Handshake::Done(None) => return Some(Connection::Tls),
            Handshake::Failed(error) => return refuse("", Refusal::of(error)?),
            Handshake::Done(Some(leaf)) => Certificate::parse(leaf).ok()?,
        };
        match self.view.load().with_svid(&id) {
            Some(member) => Some(Connection::Cluster {
                id: *member.id.as_bytes(),
                expires_ms,
                revocation: self.membership_check(member.id),
            }),
            None if id == nucleus_id(&self.settings.trust_domain) => Some(Connection::Mutual {
                agent: None,
                expires_ms,
                granted_ms,
                revocation: RevocationCheck::new(|| Ok(())),
            }),
            None => refuse(&id, Refusal::WrongIdentity),
        }
    }
}

fn not_a_member() -> Failure {
    Failure::new(
        FailureKind::Denied,
        "this port serves only the members of its federation",
    )
    .hint("see: kgents federation status")
}

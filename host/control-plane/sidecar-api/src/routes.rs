//! Answers the requests of sidecars.

use crate::joins::unavailable;
use crate::members::State;
use crate::sidecars::Sidecars;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use hyper::body::Incoming;
use kgents_audit::AgentAuditEvent;
use kgents_codecs::card::{CARD_BYTES_MAX, Card};
use kgents_directory::SIDECAR_SOURCE;
use kgents_exchange::Peer;
use kgents_identity::kubernetes::issued_ms;
use kgents_listener::http_handler::peers::{Routes, connection, peer};
use kgents_listener::http_handler::{Body, HttpHandler};
use kgents_listener::tls::Connection;
use kgents_peer::call;
use kgents_peer::conversations;
use kgents_peer::join::JoinGrant;
use kgents_peer::messages::{self, Proof, Status, Stopping, SvidRequest, Trust};
use kgents_peer::server::{json, read, respond};
use kgents_ports::Effects;
use kgents_ports::principal::Principal;
use kgents_ports::{blocking, bug};
use kgents_registry::Entry;
use kgents_types::audit::ActionType;
use kgents_types::caller::{CallerId, PrincipalKind};
use kgents_types::{Failure, FailureKind, Payload};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OwnedSemaphorePermit;

/// The size limit of requests other than cards, texts and audit records.
const SMALL_BYTES_MAX: usize = 64 * 1024;
const BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Fits a few thousand rate limits.
const PERMITS_BYTES_MAX: usize = 1024 * 1024;
/// Fits the proof of the deepest chain, for a user with a thousand groups.
const CLAIM_BYTES_MAX: usize = 1024 * 1024;
/// The duration of a long poll for changes, unless `max_age` is short.
const LONG_POLL: Duration = Duration::from_secs(2);

/// A body that holds a request permit until it is sent, which bounds the memory of slow readers.
struct BodyWithPermit {
    body: Vec<u8>,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for BodyWithPermit {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl Routes for Sidecars {
    fn answer<'a>(
        self: Arc<Self>,
        handler: &'a HttpHandler,
        request: Request<Incoming>,
    ) -> BoxFuture<'a, Response<Body>> {
        Box::pin(async move {
            match (request.uri().path(), peer(request.extensions())) {
                (call::CALL, Some(peer)) => self.serve_relayed(handler, peer, request).await,
                (_, peer) => respond(self.route(handler, peer, request).await),
            }
        })
    }
}

impl Sidecars {
    async fn route(
        self: Arc<Self>,
        handler: &HttpHandler,
        peer: Option<Peer>,
        request: Request<Incoming>,
    ) -> Result<Bytes, Failure> {
        let (is_tls, granted_ms) = match connection(request.extensions()) {
            Connection::Mutual { granted_ms, .. } => (true, *granted_ms),
            other => (matches!(other, Connection::Tls), 0),
        };
        let path = request.uri().path().to_owned();
        let small = SMALL_BYTES_MAX;
        let principal = match (path.as_str(), peer) {
            (messages::TRUST, _) => {
                return self.trust(&read::<String>(handler, request, small).await?);
            }
            (messages::SVID, _) if is_tls => {
                return self.svid(read(handler, request, small).await?).await;
            }
            (messages::SYNC, Some(peer)) => {
                let status = read(handler, request, small).await?;
                return self.sync(peer, granted_ms, status).await;
            }
            (_, Some(peer)) => peer.who,
            (_, None) => {
                return Err(Failure::new(
                    FailureKind::Unauthenticated,
                    "this path needs an agent's X.509-SVID",
                ));
            }
        };
        if let messages::CARD | messages::STOP | messages::AUDIT | messages::LEASE = path.as_str() {
            self.services.journal.disk_shares.check(principal.svid())?;
        }
        let permit = self.quotas.of(&principal).enter().await?;
        match path.as_str() {
            messages::CARD => {
                self.register(&principal, read(handler, request, CARD_BYTES_MAX).await?)
                    .await
            }
            messages::STOP => {
                self.stop(&principal, &read(handler, request, small).await?)
                    .await
            }
            messages::AUDIT => {
                self.ingest(
                    (principal, permit),
                    read(handler, request, BATCH_BYTES_MAX).await?,
                )
                .await
            }
            messages::LEASE => {
                self.lease(principal, read(handler, request, small).await?)
                    .await
            }
            messages::PERMITS => {
                let requests = read(handler, request, PERMITS_BYTES_MAX).await?;
                self.permits((principal, permit), requests).await
            }
            kgents_peer::credit::CREDIT => {
                let request = read(handler, request, small).await?;
                self.exact_credit((principal, permit), request).await
            }
            messages::OWNERS => {
                self.owners((principal, permit), read(handler, request, small).await?)
                    .await
            }
            conversations::CLAIM => {
                let request = read(handler, request, CLAIM_BYTES_MAX).await?;
                self.claim((principal, permit), request).await
            }
            messages::HOLDER => {
                Ok(self.store_holder(&principal, read(handler, request, small).await?))
            }
            messages::EMBED => {
                // JSON escapes take up to six bytes for each byte of text.
                let text = read(handler, request, 6 * messages::EMBED_BYTES_MAX + 2).await?;
                self.embed(&principal, text).await
            }
            _ => Err(Failure::new(FailureKind::UnknownMethod, "no such route")),
        }
    }

    fn trust(&self, nonce: &str) -> Result<Bytes, Failure> {
        let trust = Trust {
            trust_domain: self.settings().trust_domain.clone(),
            bundle: self.certificates.bundle(),
        };
        self.signer
            .sign(
                messages::trust_scope(nonce),
                &(trust, self.settings().published.accepts_pod_ids),
            )
            .map(Bytes::from)
            .map_err(|_| bug())
    }

    async fn svid(self: Arc<Self>, svid_request: SvidRequest) -> Result<Bytes, Failure> {
        let exchange = &self.services.exchange;
        // Only a token of this mesh may name the agent of a refusal.
        let token = match &svid_request.proof {
            Proof::Secret { join, .. } => join.as_deref().and_then(JoinGrant::read),
            Proof::ServiceAccount(_) => None,
        };
        let token = token.filter(|(signer, _)| *signer == self.mesh_key());
        let target = token.as_ref().map_or("mesh", |(_, grant)| &grant.agent);
        let (id, granted_ms) = self
            .prove(svid_request.proof)
            .await
            .inspect_err(|failure| {
                if failure.kind == FailureKind::Unauthenticated {
                    exchange.refuse_peer("", target, &failure.message, failure.kind.into());
                }
            })?;
        let svid = self
            .certificates
            .issue(&svid_request.request, id.as_str(), granted_ms, &[]);
        let svid =
            svid.map_err(|error| Failure::new(FailureKind::InvalidParams, error.to_string()))?;
        tracing::debug!(%id, granted_ms, "issued an SVID");
        Ok(json(&[svid]))
    }

    /// Verifies a proof of identity. Returns the SPIFFE ID, and when the proof's token was issued.
    async fn prove(self: &Arc<Self>, proof: Proof) -> Result<(CallerId, u64), Failure> {
        let now_ms = self.services.clock.now_ms();
        let (secret, join) = match proof {
            Proof::Secret { secret, join } => (secret, join),
            Proof::ServiceAccount(token) => {
                let pod = self
                    .services
                    .service_accounts
                    .verify(&token, now_ms)
                    .unwrap_or_else(|| {
                        let message =
                            "the token is not a ServiceAccount token of the mesh's cluster";
                        Err(Failure::new(FailureKind::Unauthenticated, message))
                    });
                let id = pod?.id().map(|id| id.to_id()).ok_or_else(|| bug())?;
                return Ok((id, issued_ms(&token)));
            }
        };
        let sidecars = Arc::clone(self);
        let key = self.mesh_key();
        let (
            JoinGrant {
                agent, issued_ms, ..
            },
            is_new,
        ) = blocking(move || {
            sidecars
                .joins
                .lock()
                .grant(&secret, join.as_deref(), key, now_ms)
        })
        .await?;
        let id = CallerId::new(&self.settings().trust_domain, PrincipalKind::Agent, &agent)
            .map_err(|error| Failure::new(FailureKind::InvalidParams, error.to_string()))?;
        if is_new {
            self.record(self.event(
                ActionType::Join,
                id.as_str(),
                &agent,
                "with a join token",
                None,
            ))
            .await?;
        }
        Ok((id, issued_ms))
    }

    /// Notes a sidecar's status, and audits its start.
    async fn report(
        self: &Arc<Self>,
        principal: &Principal,
        granted_ms: u64,
        status: &Status,
    ) -> Result<(), Failure> {
        let quota = self.quotas.of(principal);
        let now_ms = self.services.clock.now_ms();
        let is_start = self.members.lock().is_start(status);
        if is_start {
            self.services.journal.disk_shares.check(principal.svid())?;
            quota.start_sidecar(quota.now())?;
        }
        let before = self
            .members
            .lock()
            .report(principal, granted_ms, status, now_ms)?;
        if is_start {
            tracing::debug!(sidecar = status.id, ?before, "a sidecar started");
            let sidecars = Arc::clone(self);
            let permit = quota.enter().await?;
            blocking(move || {
                let _permit = permit;
                sidecars
                    .save_members(now_ms)
                    .map_err(|error| unavailable(&error))
            })
            .await?;
            let operation = match before {
                Some(State::Lost | State::Revoked) => {
                    "returned after it was lost; it ships the missing records"
                }
                _ => "started",
            };
            self.record(self.event(
                ActionType::Sidecar,
                principal.svid(),
                &status.id,
                operation,
                None,
            ))
            .await?;
            self.wake.notify_one();
        }
        Ok(())
    }

    async fn sync(
        self: Arc<Self>,
        peer: Peer,
        granted_ms: u64,
        status: Status,
    ) -> Result<Bytes, Failure> {
        let arrived = Instant::now();
        self.report(&peer.who, granted_ms, &status).await?;
        let until = arrived + LONG_POLL.min(self.settings().age_max / 4);
        let view = self.view(&peer.who);
        let quota = self.quotas.of(&peer.who);
        let mut progress = self.progress.subscribe();
        // Wait for a snapshot that was checked after this request arrived, so that its age is known.
        let checked = progress.wait_for(|(_, at)| *at >= arrived).await.is_ok();
        checked.then_some(()).ok_or_else(|| bug())?;
        loop {
            peer.revocation.check()?;
            let (snapshot, at) = progress.borrow_and_update().clone();
            let number = snapshot.number;
            if view.lock().await.is_behind(&snapshot) {
                let permit = quota.enter().await?;
                let mut view = Arc::clone(&view).lock_owned().await;
                let is_full = view.needs_full_refresh(&snapshot);
                let turn = self.quotas.enter_sync(&quota, is_full).await?;
                blocking(move || {
                    let _permits = (permit, turn);
                    view.refresh(snapshot);
                    Ok(())
                })
                .await?;
            }
            if view.lock().await.cursor() != status.cursor {
                break;
            }
            self.members.lock().confirm(&status.id, number);
            if at >= until {
                break;
            }
            progress.changed().await.map_err(|_| bug())?;
        }
        let _permit = quota.enter().await?;
        let view = view.lock_owned().await;
        let is_full = status.cursor.epoch != view.cursor().epoch;
        if status.cursor != view.cursor() {
            tracing::debug!(sidecar = status.id, is_full, "sending changes to a sidecar");
        }
        let turn = self.quotas.enter_sync(&quota, is_full).await?;
        blocking(move || {
            let _turn = turn;
            let scope = messages::sync_scope(&status.nonce);
            let body = view
                .update(status.cursor, &self.signer, scope)
                .map_err(|_| bug())?;
            Ok(Bytes::from_owner(BodyWithPermit { body, _permit }))
        })
        .await
    }

    /// Registers the card of a sidecar's agent. The join token has already authorized this.
    async fn register(&self, principal: &Principal, card: Payload) -> Result<Bytes, Failure> {
        let name = principal.name().to_owned();
        let card = Card::parse(card)?;
        let is_taken = self
            .services
            .registry
            .directory()
            .agent(&name)
            .is_some_and(|agent| !agent.origin.is_sidecar());
        if is_taken || principal.agent_name() != name || !kgents_types::is_label(&name) {
            let message = format!("the card of `{name}` is not its sidecar's to register");
            return Err(Failure::new(FailureKind::Refused, message));
        }
        if card.original().is_none() {
            let message = "the agent must serve an A2A card, not an AgentCard resource";
            return Err(Failure::new(FailureKind::Refused, message));
        }
        self.services.cards.admit(&card).await?;
        let mut event = self.event(
            ActionType::Register,
            principal.svid(),
            &name,
            "by its sidecar",
            None,
        );
        event.spec.action.target = name.as_str().into();
        let registrar = self.services.registrar.clone();
        blocking(move || {
            registrar.register(vec![Entry {
                name,
                card,
                source: SIDECAR_SOURCE.to_owned(),
            }])
        })
        .await?;
        self.find_endpoints();
        self.record(event).await.map(|()| json(&()))
    }

    async fn stop(&self, principal: &Principal, stopping: &Stopping) -> Result<Bytes, Failure> {
        let Stopping { id, is_drained } = stopping;
        {
            let mut members = self.members.lock();
            members.own(principal, id)?;
            members.set_state(
                id,
                if *is_drained {
                    State::Stopped
                } else {
                    State::Draining
                },
            );
        }
        tracing::debug!(sidecar = id, is_drained, "a sidecar is stopping");
        self.find_endpoints();
        self.wake.notify_one();
        if *is_drained {
            let event =
                |_: &_| self.event(ActionType::Sidecar, principal.svid(), id, "stopped", None);
            let position = self.services.journal.forfeit_lease(id, event)?;
            self.services.exchange.audit.durable(position).await?;
        }
        Ok(json(&true))
    }

    async fn embed(&self, principal: &Principal, text: String) -> Result<Bytes, Failure> {
        if text.len() > messages::EMBED_BYTES_MAX {
            return Err(kgents_codecs::ingress::too_large(messages::EMBED_BYTES_MAX));
        }
        let quota = self.quotas.of(principal);
        quota.embed(principal.svid(), quota.now())?;
        let catalog = Arc::clone(&self.services.exchange.catalog);
        let question = blocking(move || Ok(catalog.question(&text))).await?;
        let missing = || {
            Failure::new(
                FailureKind::Unavailable,
                question.degraded.unwrap_or("there is no encoder"),
            )
        };
        Ok(question
            .vector
            .as_ref()
            .ok_or_else(missing)?
            .to_bytes()
            .into())
    }

    pub(crate) async fn record(&self, event: AgentAuditEvent) -> Result<(), Failure> {
        let audit = &self.services.exchange.audit;
        audit
            .durable(audit.conclude(event, Effects::default())?)
            .await
    }
}

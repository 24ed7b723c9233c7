//! Answers the requests of sidecars.

use crate::joins::unavailable;
use crate::members::State;
use crate::sidecars::Sidecars;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use hyper::body::Incoming;
use kgents_a2a::card::{CARD_BYTES_MAX, Card};
use kgents_audit::AgentAuditEvent;
use kgents_directory::SIDECAR_SOURCE;
use kgents_exchange::exchange::{blocking, bug};
use kgents_exchange::ports::Effects;
use kgents_exchange::principal::Principal;
use kgents_peer::messages::{self, Proof, Status, Stopping, SvidRequest, Trust};
use kgents_peer::server::{json, read, respond};
use kgents_peer::{call, identity};
use kgents_registry::registry::Entry;
use kgents_server::http_handler::peers::{Routes, connection, peer};
use kgents_server::http_handler::{Body, HttpHandler};
use kgents_server::tls::Connection;
use kgents_types::{Failure, FailureKind, Payload};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Requests other than cards, texts and audit records.
const SMALL_BYTES_MAX: usize = 64 * 1024;
const BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;
/// How long a request for changes waits for some, unless `max_age` is short.
const HOLD: Duration = Duration::from_secs(2);

impl Routes for Sidecars {
    fn answer<'a>(
        self: Arc<Self>,
        handler: &'a HttpHandler,
        request: Request<Incoming>,
    ) -> BoxFuture<'a, Response<Body>> {
        Box::pin(async move {
            match (request.uri().path(), peer(request.extensions())) {
                (call::CALL, Some(peer)) => call::serve(handler, peer.who, request).await,
                (_, peer) => respond(
                    self.route(handler, peer.map(|peer| peer.who), request)
                        .await,
                ),
            }
        })
    }
}

impl Sidecars {
    async fn route(
        self: Arc<Self>,
        handler: &HttpHandler,
        who: Option<Principal>,
        request: Request<Incoming>,
    ) -> Result<Bytes, Failure> {
        let is_tls = matches!(
            connection(request.extensions()),
            Connection::Tls | Connection::Mutual { .. }
        );
        let (path, small) = (request.uri().path().to_owned(), SMALL_BYTES_MAX);
        let who = match (path.as_str(), who) {
            (messages::TRUST, _) => {
                return self.trust(&read::<String>(handler, request, small).await?);
            }
            (messages::SVID, _) if is_tls => {
                return self.svid(read(handler, request, small).await?).await;
            }
            (_, Some(who)) => who,
            (_, None) => {
                return Err(Failure::new(
                    FailureKind::Unauthenticated,
                    "this path needs an agent's X.509-SVID",
                ));
            }
        };
        match path.as_str() {
            messages::SYNC => self.sync(who, read(handler, request, small).await?).await,
            messages::CARD => {
                self.register(&who, read(handler, request, CARD_BYTES_MAX).await?)
                    .await
            }
            messages::STOP => self.stop(&who, &read(handler, request, small).await?).await,
            messages::AUDIT => {
                self.ingest(who, read(handler, request, BATCH_BYTES_MAX).await?)
                    .await
            }
            messages::LEASE => self.lease(who, read(handler, request, small).await?).await,
            messages::PERMITS => Ok(self.permits(
                &who,
                &read::<Vec<_>>(handler, request, BATCH_BYTES_MAX).await?,
            )),
            messages::OWNERS => self.owners(who, read(handler, request, small).await?).await,
            messages::EMBED => {
                self.embed(read(handler, request, handler.body_max).await?)
                    .await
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
            .sign(messages::trust_scope(nonce), &trust)
            .map(Bytes::from)
            .map_err(|_| bug())
    }

    async fn svid(self: Arc<Self>, asked: SvidRequest) -> Result<Bytes, Failure> {
        let exchange = &self.nucleus.exchange;
        let id = self.prove(asked.proof).await.inspect_err(|failure| {
            if failure.kind == FailureKind::Unauthenticated {
                exchange.refuse_peer("", "mesh", &failure.message, failure.kind.code());
            }
        })?;
        let svid = self.certificates.issue(&asked.request, &id, &[]);
        let svid =
            svid.map_err(|error| Failure::new(FailureKind::InvalidParams, error.to_string()))?;
        Ok(json(&[svid]))
    }

    /// The SPIFFE ID that a proof stands for.
    async fn prove(self: &Arc<Self>, proof: Proof) -> Result<String, Failure> {
        let now_ms = self.nucleus.exchange.clock.now_ms();
        let (secret, join) = match proof {
            Proof::Secret { secret, join } => (secret, join),
            Proof::ServiceAccount(token) => {
                let pod = self
                    .nucleus
                    .service_accounts
                    .verify(&token, now_ms)
                    .unwrap_or_else(|| {
                        let message =
                            "the token is not a ServiceAccount token of the mesh's cluster";
                        Err(Failure::new(FailureKind::Unauthenticated, message))
                    });
                return Ok(pod?.svid().to_owned());
            }
        };
        let (sidecars, now) = (Arc::clone(self), (self.mesh_key(), now_ms));
        let (agent, is_new) =
            blocking(move || sidecars.joins.lock().agent(&secret, join.as_deref(), now)).await?;
        let id = format!("spiffe://{}/agents/{agent}", self.settings().trust_domain);
        if is_new {
            self.record(self.event("JOIN", (&id, &agent), "with a join token", None))
                .await?;
        }
        Ok(id)
    }

    async fn sync(self: Arc<Self>, who: Principal, status: Status) -> Result<Bytes, Failure> {
        let (arrived, now_ms) = (Instant::now(), self.nucleus.exchange.clock.now_ms());
        let before = self.members.lock().report(&who, &status, now_ms)?;
        if before != Some(State::Running) {
            let sidecars = Arc::clone(&self);
            blocking(move || {
                sidecars
                    .members
                    .lock()
                    .save(now_ms)
                    .map_err(|error| unavailable(&error))
            })
            .await?;
            let what = match before {
                Some(State::Lost) => "returned after it was lost; it ships the missing records",
                _ => "started",
            };
            self.record(self.event("SIDECAR", (who.svid(), &status.id), what, None))
                .await?;
            self.wake.notify_one();
        }
        let until = arrived + HOLD.min(self.settings().age_max / 4);
        // The items must have been checked after the request came, or their age would be unknown.
        let is_due = |(cursor, at): &(_, Instant)| {
            *at >= arrived && (*cursor != status.cursor || *at >= until)
        };
        self.progress
            .subscribe()
            .wait_for(is_due)
            .await
            .map_err(|_| bug())?;
        blocking(move || {
            let published = self.published.read();
            let update = published.publisher.since(status.cursor);
            self.signer
                .sign(messages::sync_scope(&status.nonce), &update)
                .map(Bytes::from)
                .map_err(|_| bug())
        })
        .await
    }

    /// Registers the card of a sidecar's agent. The join token was the permission.
    async fn register(&self, who: &Principal, card: Payload) -> Result<Bytes, Failure> {
        let (name, card) = (who.name().to_owned(), Card::parse(card)?);
        let is_taken = self
            .nucleus
            .registry
            .directory()
            .agent(&name)
            .is_some_and(|agent| !agent.origin.is_sidecar());
        if is_taken || identity::agent_name(who) != name || !kgents_types::is_label(&name) {
            let message = format!("the card of `{name}` is not its sidecar's to register");
            return Err(Failure::new(FailureKind::Refused, message));
        }
        if card.original().is_none() {
            let message = "the agent must serve an A2A card, not an AgentCard resource";
            return Err(Failure::new(FailureKind::Refused, message));
        }
        self.nucleus.admin.services.cards.admit(&card).await?;
        let mut event = self.event("REGISTER", (who.svid(), &name), "by its sidecar", None);
        event.spec.action.target.clone_from(&name);
        let nucleus = Arc::clone(&self.nucleus);
        blocking(move || {
            nucleus.register(vec![Entry {
                name,
                card,
                source: SIDECAR_SOURCE.to_owned(),
            }])
        })
        .await?;
        self.find_endpoints();
        self.record(event).await.map(|()| json(&()))
    }

    async fn stop(&self, who: &Principal, stopping: &Stopping) -> Result<Bytes, Failure> {
        let Stopping { id, is_drained } = stopping;
        {
            let mut members = self.members.lock();
            members.own(who, id)?;
            members.set_state(
                id,
                if *is_drained {
                    State::Stopped
                } else {
                    State::Draining
                },
            );
        }
        self.find_endpoints();
        self.wake.notify_one();
        if *is_drained {
            let event = |_: &_| self.event("SIDECAR", (who.svid(), id), "stopped", None);
            let place = self.nucleus.journal.forfeit_lease(id, event)?;
            self.nucleus.exchange.audit.durable(place).await?;
        }
        Ok(json(&()))
    }

    async fn embed(&self, text: String) -> Result<Bytes, Failure> {
        let catalog = Arc::clone(&self.nucleus.exchange.evidence);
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

    async fn record(&self, event: AgentAuditEvent) -> Result<(), Failure> {
        let audit = &self.nucleus.exchange.audit;
        audit
            .durable(audit.conclude(event, Effects::default())?)
            .await
    }
}

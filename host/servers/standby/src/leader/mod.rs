//! Answers the requests of standbys.

mod handover;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _, join_all};
use http::{Response, StatusCode};
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use kgents_audit::AgentAuditEvent;
use kgents_listener::http_handler::peers::Routes;
use kgents_listener::http_handler::{Body, HttpHandler, text};
use kgents_listener::plaintext::STANDBY_PATH;
use kgents_ports::ownership::{Holder, TaskOwner};
use kgents_ports::principal::Principal;
use kgents_ports::{Accounts as _, Audit as _, LogPosition, Reservation, RouteRequest, Rule};
use kgents_ports::{blocking, bug};
use kgents_records::journal::{Known, Origin};
use kgents_replication::Cursor;
use kgents_types::caller::{CallerRef, PrincipalKind};
use kgents_types::{Failure, FailureKind};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::task::JoinSet;
use tracing::debug;

use crate::chains::{CHECK_INTERVAL, Chains};
use crate::key::{Key, random};
use crate::messages::{
    self, Basis, ChainChange, Entry, Note, Question, Record, Request, Routed, Verdict,
};
use crate::publisher::{Publisher, Sources};
use handover::Neighbours;

/// How often a waiting standby's view is checked for changes, and for how long.
const SYNC_INTERVAL: Duration = Duration::from_millis(50);
const SYNC_WAIT: Duration = Duration::from_secs(1);

/// The leader's routes for standbys. It passes other requests on to those for sidecars.
pub struct Leader {
    key: Key,
    pub(crate) sources: Sources,
    neighbours: Neighbours,
    publisher: Mutex<Publisher>,
    /// Held while a batch is appended, since a standby may send one twice.
    appending: Mutex<()>,
    pub(crate) chains: Arc<Mutex<Chains>>,
    _background: JoinSet<()>,
}

/// The write that must be durable before an entry is acknowledged.
enum Pending {
    Nothing,
    Record(LogPosition),
    Owners,
}

type Applied = Result<Pending, Verdict>;

impl Leader {
    /// Serves the standbys that have `key`. Needs a Tokio runtime.
    ///
    /// # Errors
    /// If the system has no randomness.
    pub fn new(key: Key, sources: Sources) -> std::io::Result<Self> {
        let epoch = u64::from_le_bytes(random()?);
        let calls = Arc::clone(&sources.exchange.delegation.calls);
        let chains = Chains::new(calls, sources.journal.busy_standbys());
        let chains = Arc::new(Mutex::new(chains));
        let mut background = JoinSet::new();
        let checked = Arc::clone(&chains);
        background.spawn(async move {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                checked.lock().check();
            }
        });
        Ok(Self {
            key,
            sources,
            neighbours: Neighbours::default(),
            publisher: Mutex::new(Publisher::new(epoch)),
            appending: Mutex::default(),
            chains,
            _background: background,
        })
    }

    async fn serve(
        self: Arc<Self>,
        handler: &HttpHandler,
        request: http::Request<Incoming>,
    ) -> Option<Vec<u8>> {
        let id = request.headers().get(messages::KEY_ID)?;
        if *id != self.key.id() {
            return None;
        }
        let reading = handler.read(request.into_body(), messages::BODY_BYTES_MAX);
        let sealed = reading.await.ok()?;
        let request = serde_json::from_slice(&self.key.open(&sealed, None)?)
            .inspect_err(|error| tracing::error!(%error, "cannot read a standby's request"));
        let request: Request = request.ok()?;
        // The writes among these must not be repeated, and this replica passes them on if need be.
        let is_final = matches!(request, Request::Handover(_));
        let response = Arc::clone(&self).respond(handler, request).await.ok()?;
        // Its failures then say nothing about the mesh, so the standby must ask the next leader.
        let is_stopped = self.sources.exchange.stopped().now_or_never().is_some();
        let has_ended = match self.sources.journal.successor() {
            Some(_) => !is_final,
            None => (self.sources.is_deposed)(),
        };
        if is_stopped || has_ended {
            debug!(
                is_stopped,
                has_ended, "leaving a standby's request to the next leader"
            );
            return None;
        }
        self.key.seal(response, Some(&sealed)).ok()
    }

    async fn respond(
        self: Arc<Self>,
        handler: &HttpHandler,
        request: Request,
    ) -> Result<Vec<u8>, Failure> {
        let exchange = &self.sources.exchange;
        let journal = &self.sources.journal;
        let now_ms = exchange.clock.now_ms();
        match request {
            Request::Sync { standby, cursor } => {
                journal.heard_from(&standby);
                self.chains.lock().heard_from(&standby);
                self.sync(cursor).await
            }
            Request::Append {
                standby,
                batch,
                entries,
                chains,
            } => encode(&self.append(standby, batch, entries, chains).await),
            Request::Identify { token, at_ms } => {
                let at_ms = at_ms.unwrap_or(now_ms);
                encode(&exchange.identity.identify(token.as_deref(), at_ms))
            }
            Request::Owners { caller, task } => {
                let catalog = Arc::clone(&exchange.catalog);
                encode(&blocking(move || catalog.records(&caller, &task)).await)
            }
            Request::Balance(principal) => encode(&journal.balance(&principal, now_ms).await),
            Request::Handover(request) => self.answer_handover(handler, request).await,
            Request::AdminPage(path) => encode(&(self.sources.admin_page)(&path, None)),
            Request::AdminPageFor(caller, path) => {
                encode(&(self.sources.admin_page)(&path, Some(&caller)))
            }
            Request::Route(question) => encode(&self.route(&question).await),
        }
    }

    async fn sync(self: Arc<Self>, cursor: Cursor) -> Result<Vec<u8>, Failure> {
        let started = std::time::Instant::now();
        loop {
            let leader = Arc::clone(&self);
            let checking = blocking(move || {
                let mut publisher = leader.publisher.lock();
                publisher.refresh_decisive(&leader.sources);
                publisher.refresh_addresses(&leader.sources);
                publisher.refresh_stopped(&leader.sources);
                let update = publisher.since(cursor);
                let is_due = update.cursor != cursor || started.elapsed() >= SYNC_WAIT;
                let digest = &leader.sources.settings_digest;
                let response = (update, digest, kgents_logging::level());
                let encoded = is_due.then(|| postcard::to_vec(&response));
                encoded.transpose().map_err(|_| bug())
            });
            if let Some(update) = checking.await? {
                return Ok(update);
            }
            tokio::time::sleep(SYNC_INTERVAL).await;
        }
    }

    /// Answers with nothing in a federation, where a failed call moves on to another cluster.
    async fn route(&self, question: &Question) -> Result<Option<Routed>, Failure> {
        let exchange = &self.sources.exchange;
        if exchange.catalog.directory().has_remote() {
            return Ok(None);
        }
        let Question {
            principal,
            text,
            event,
            ..
        } = question;
        let request = RouteRequest {
            text,
            context: question.context.as_deref(),
            rule: question
                .rule
                .as_ref()
                .map(|(name, agent)| Rule { name, agent }),
            explain: false,
            event,
            without: question.without.as_deref(),
            files: &question.files,
        };
        let route = Arc::clone(&exchange.router)
            .route(principal, &request)
            .await?;
        exchange.control.routed(event, principal, text, &route);
        Ok(Some(Routed::of(route)))
    }

    async fn append(
        self: Arc<Self>,
        standby: String,
        batch: u64,
        entries: Vec<Box<RawValue>>,
        chains: Vec<Box<RawValue>>,
    ) -> Result<Vec<Verdict>, Failure> {
        // The standby waits for this, and `spawn_blocking` would add two thread switches to that wait.
        let applied = tokio::task::block_in_place(|| {
            let _one_at_a_time = self.appending.lock();
            self.sources.journal.heard_from(&standby);
            let oldest = self.publisher.lock().refresh_decisive(&self.sources);
            let apply = |(index, entry): (usize, Box<RawValue>)| {
                let entry = serde_json::from_str(entry.get()).map_err(|error| {
                    tracing::error!(%error, "cannot read a standby's record");
                    Verdict::Failed(bug())
                })?;
                let origin = Origin {
                    standby: standby.clone(),
                    batch,
                    index,
                };
                self.apply(origin, entry, oldest)
            };
            let applied: Vec<Applied> = entries.into_iter().enumerate().map(apply).collect();
            self.sources.journal.end_batch();
            let changes = chains.iter().filter_map(|change| {
                serde_json::from_str::<ChainChange>(change.get())
                    .inspect_err(|error| tracing::error!(%error, "cannot read a standby's chain"))
                    .ok()
            });
            let changes = changes.filter_map(|change| self.with_cap(change)).collect();
            self.chains.lock().apply(&standby, batch, changes);
            applied
        });
        let journal = &self.sources.journal;
        // Together, so that the entries that wait for owners share a commit.
        let verdicts = applied.into_iter().map(async |applied| {
            let durable = match applied {
                Ok(Pending::Nothing) => Ok(()),
                Ok(Pending::Record(position)) => journal.durable(position).await,
                Ok(Pending::Owners) => journal.owners_durable().await,
                Err(verdict) => return verdict,
            };
            durable.map_or_else(Verdict::Failed, |()| Verdict::Accepted)
        });
        Ok(join_all(verdicts.collect::<Vec<_>>()).await)
    }

    fn apply(&self, origin: Origin, entry: Entry, oldest: Cursor) -> Applied {
        let journal = &self.sources.journal;
        let catalog = &self.sources.exchange.catalog;
        let known = journal.known(&origin);
        let can_forward = entry.basis.as_ref().is_some_and(|basis| basis.can_forward);
        let event = entry.record.as_ref().map(Record::event);
        // An earlier entry of this batch may have begun the call.
        let has_begun = |record: &Record| journal.is_open_at_standby(record.event());
        match (known, &entry.basis) {
            (Known::Superseded, _) => {
                debug!(
                    event,
                    standby = origin.standby,
                    batch = origin.batch,
                    "refusing a record of a superseded batch"
                );
                return Err(Verdict::Stale);
            }
            (Known::Lost, _) => {
                debug!(
                    event,
                    standby = origin.standby,
                    batch = origin.batch,
                    "refusing a repeated record whose write has failed"
                );
                let message = "cannot write to the audit log";
                return Err(Verdict::Failed(Failure::new(
                    FailureKind::Unavailable,
                    message,
                )));
            }
            (Known::New, Some(basis)) if !entry.record.as_ref().is_some_and(has_begun) => {
                self.verify(event, basis, &entry.notes, oldest)?;
            }
            (Known::Appended(_), _) => {
                debug!(
                    event,
                    standby = origin.standby,
                    batch = origin.batch,
                    "skipping a repeated record"
                );
            }
            (Known::New, _) => {}
        }
        // Names the call in the lines of its reservation.
        let span = tracing::debug_span!("standby.record", event);
        // Also for a known record, whose notes an earlier leader may have had only in memory.
        let mut pending = Pending::Nothing;
        for note in entry.notes {
            match note {
                Note::StoreOwners => pending = Pending::Owners,
                Note::Owner(owner) => drop(catalog.own(&owner)),
                Note::Conversation {
                    caller,
                    context,
                    agent,
                } => {
                    let holder = agent.map(|agent| Holder {
                        agent,
                        has_asked: false,
                    });
                    let record =
                        holder.and_then(|holder| TaskOwner::of_holder(caller, &context, holder));
                    if let Some(record) = record {
                        catalog.own(&record);
                    }
                }
            }
        }
        let _span = span.entered();
        let appended = match (known, entry.record) {
            (Known::Appended(position), _) => return Ok(position.map_or(pending, Pending::Record)),
            (_, None) => return Ok(pending),
            (_, Some(Record::Intent(intent, reserve))) => {
                if let Some((caller, _)) = reserve.as_ref().filter(|_| can_forward) {
                    self.check_user_limit(caller, &intent.target)?;
                }
                // No limit applies to the call, but a later one may be a share of this traffic.
                if let Some((caller, _)) = &reserve
                    && catalog.directory().agent(&intent.target).is_some()
                {
                    let interceptor = &self.sources.exchange.interceptor;
                    let _ = interceptor.check_rate_limit(
                        kgents_ports::LimitedCall::Message(&intent.target),
                        caller,
                    );
                }
                let reserve = reserve.map(|(principal, wanted)| Reservation {
                    tokens: wanted.tokens,
                    cost_micros: wanted.cost_micros,
                    ..journal.payer(&principal)
                });
                journal.intend_for(origin, intent, reserve)
            }
            (_, Some(Record::Reserved(intent, reserve))) => {
                journal.intend_for(origin, intent, Some(reserve))
            }
            (_, Some(Record::Outcome(event, mut effects))) => {
                if self.has_paid_for_model_calls(&event) {
                    effects.used = self.beyond_model_tokens(&origin.standby, &event, effects.used);
                }
                journal.conclude_for(origin, *event, effects)
            }
        };
        appended.map(Pending::Record).map_err(Verdict::Failed)
    }

    /// Has the standby forward a limited user's call to a sidecar. The standby would give that sidecar
    /// the chain, and the direct calls that follow would not count towards her limit.
    fn check_user_limit(&self, caller: &Principal, target: &str) -> Result<(), Verdict> {
        let journal = &self.sources.journal;
        let has_limit = journal.ledger(|ledger| ledger.user_account_of(caller).is_some());
        if !has_limit || !self.sources.sidecars.endpoints().contains_key(target) {
            return Ok(());
        }
        debug!(
            agent = target,
            "refusing a standby's call: its user has a limit"
        );
        Err(Verdict::ForLeader)
    }

    /// Whether the original caller of a call has been charged for its agent's model calls.
    fn has_paid_for_model_calls(&self, event: &AgentAuditEvent) -> bool {
        let chain = event.metadata.chain.as_ref();
        let origin = chain.and_then(|chain| chain.on_behalf_of.as_ref());
        let origin = CallerRef::of(&origin.unwrap_or(&event.spec.agent).svid);
        // The anonymous user has no ID.
        let kind = origin.map_or(PrincipalKind::User, |origin| origin.kind());
        self.sources
            .exchange
            .delegation
            .settings
            .charges_model_calls_to(kind)
    }

    /// Fails unless the leader would decide a call as the standby has.
    fn verify(
        &self,
        event: Option<&str>,
        basis: &Basis,
        notes: &[Note],
        oldest: Cursor,
    ) -> Result<(), Verdict> {
        let exchange = &self.sources.exchange;
        let is_current =
            basis.cursor.epoch == oldest.epoch && basis.cursor.sequence >= oldest.sequence;
        let is_caller = || {
            let identified = exchange.identify(None, basis.token.as_deref());
            identified.is_ok_and(|principal| principal == basis.principal)
        };
        // The standby passes such a call on in the end, and the leader refuses it without a record.
        let has_room = exchange.control.check_caller(&basis.principal).is_ok();
        if !is_current || !has_room || !is_caller() {
            debug!(
                event,
                is_current,
                has_room,
                "refusing a standby's call: its view or its caller is outdated"
            );
            return Err(Verdict::Stale);
        }
        // Another caller may have claimed the conversation through another replica.
        for note in notes {
            if let Note::Owner(claim) = note {
                let owners = exchange.catalog.records(&claim.caller, &claim.task);
                let owners: Vec<TaskOwner> = owners.map_err(Verdict::Failed)?;
                let is_callers = if owners.is_empty() && claim.first_use().is_some() {
                    exchange
                        .catalog
                        .claim(claim, None)
                        .map_err(Verdict::Failed)?
                } else {
                    owners.is_empty() || owners.iter().any(|owner| owner.is_same(claim))
                };
                if !is_callers {
                    debug!(
                        event,
                        "refusing a standby's call: another caller owns its conversation"
                    );
                    return Err(Verdict::Stale);
                }
            }
        }
        Ok(())
    }
}

fn encode<T: Serialize>(result: &Result<T, Failure>) -> Result<Vec<u8>, Failure> {
    serde_json::to_vec(result)
        .map_err(|error| Failure::new(FailureKind::Internal, error.to_string()))
}

impl Routes for Leader {
    fn answer<'a>(
        self: Arc<Self>,
        handler: &'a HttpHandler,
        request: http::Request<Incoming>,
    ) -> BoxFuture<'a, Response<Body>> {
        if request.uri().path() != STANDBY_PATH {
            return Arc::clone(&self.sources.sidecars).answer(handler, request);
        }
        Box::pin(async move {
            match self.serve(handler, request).await {
                Some(sealed) => Response::new(Either::Left(Full::new(sealed.into()))),
                None => text(
                    StatusCode::FORBIDDEN,
                    "this path is for the mesh's replicas\n",
                ),
            }
        })
    }
}

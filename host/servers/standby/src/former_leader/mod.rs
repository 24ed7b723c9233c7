//! Ends the calls in flight of a leader that has handed over.
//!
//! They go on in the same exchange. Their records go to the next leader through the `outbox`, and
//! this module fetches what they wait for: decisions of reviewers, messages of MCP clients, and the
//! changes of policies and identities that end streams.

mod outbox;

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use kgents_exchange::Exchange;
use kgents_mcp::legacy::{Awaited, Sessions};
use kgents_ports::principal::{Principal, removed};
use kgents_ports::{blocking, stopping};
use kgents_replication::Update;
use kgents_svid::Revocations;
use kgents_types::Failure;
use kgents_types::caller::{PrincipalKind, removal_id};
use kgents_view::install::{Changes, Follower, Installed};
use parking_lot::Mutex;
use tokio::task::{JoinSet, block_in_place};

use crate::leader::Leader;
use crate::link::Link;
use crate::messages::{self, HandoverRequest, Request};
use crate::queue::{Progress, Queue};
use crate::view;
use outbox::Outbox;

const POLL_EVERY: Duration = Duration::from_millis(100);

/// The connection of a former leader's calls to the next leader. Dropping it ends that.
pub struct FormerLeader {
    outbox: Arc<Outbox>,
    _background: JoinSet<()>,
}

impl FormerLeader {
    /// Stops the writes of `leader`'s journal and approvals, and sends them through `link` instead.
    /// The caller must then release the lease, and end its calls within `drain`.
    ///
    /// # Errors
    /// If the system has no randomness. Nothing has changed then.
    pub async fn start(
        leader: &Leader,
        link: Arc<Link>,
        sessions: Sessions,
        drain: Duration,
    ) -> io::Result<Self> {
        let sources = &leader.sources;
        let id = hex::encode(crate::key::random::<8>()?);
        let (queue, queued) = Queue::new();
        let outbox = Arc::new(Outbox::new(leader, Arc::clone(&link), queue));
        if let Err(error) = sources.journal.hand_over(&id, outbox.clone()).await {
            tracing::error!(code = error.code(), %error, "cannot store the calls in flight; their reservations count as spent");
        }
        tracing::debug!(
            standby = id,
            ?drain,
            "sending all further records to the next leader"
        );
        outbox.announce();
        block_in_place(|| hand_over_approvals(&sources.exchange, &link, drain));
        let rules = Rules {
            exchange: sources.exchange.clone(),
            revoked: Arc::new(Revoked {
                before: sources.sidecars.revoked(),
                identities: Mutex::default(),
                keys: Mutex::default(),
            }),
        };
        let revoked = Arc::clone(&rules.revoked);
        sources
            .exchange
            .add_stream_check(move |principal, _| revoked.check(principal));

        let mut background = JoinSet::new();
        let shared = Arc::clone(&outbox);
        background.spawn(poll(Arc::clone(&outbox), rules.clone(), sessions));
        let policies = Arc::clone(&sources.policies);
        background.spawn(async move {
            let mut installed = Installed::default();
            let install = |_, response: &[u8]| {
                let update: Update<'_> = postcard::from_bytes(response)?;
                installed.apply(&update, &rules, &policies)?;
                Ok(update.cursor)
            };
            let syncing = view::sync(&link, &id, || shared.queue.announce_again(), install);
            tokio::join!(syncing, shared.queue.send_all(queued, &link, &id));
        });
        Ok(Self {
            outbox,
            _background: background,
        })
    }

    /// Resolves once the leader has all records so far.
    pub async fn flushed(&self) {
        let mut progress = self.outbox.tracker.progress.subscribe();
        let _ = progress.wait_for(Progress::is_settled).await;
    }
}

fn hand_over_approvals(exchange: &Exchange, link: &Arc<Link>, drain: Duration) {
    let link = Arc::clone(link);
    let runtime = tokio::runtime::Handle::current();
    let stopped = futures_util::FutureExt::shared(exchange.stopped());
    let ask = move |request| {
        let request = Request::Handover(HandoverRequest::Approvals(request));
        let asking = async {
            tokio::select! {
                response = link.ask(&request) => response,
                () = stopped.clone() => Err(stopping()),
            }
        };
        block_in_place(|| runtime.block_on(asking))
    };
    let drain_ms = u64::try_from(drain.as_millis()).unwrap_or(u64::MAX);
    if let Some(approvals) = exchange.control.approvals() {
        approvals.hand_over(
            exchange.clock.now_ms().saturating_add(drain_ms),
            Box::new(ask),
        );
    }
}

/// Fetches what the calls wait for, until the future is dropped. The next round repeats a failure.
async fn poll(outbox: Arc<Outbox>, rules: Rules, sessions: Sessions) {
    let link = &outbox.link;
    loop {
        tokio::time::sleep(POLL_EVERY).await;
        outbox.announce();
        if let Some(approvals) = rules.exchange.control.approvals() {
            let _ = blocking(move || approvals.refresh()).await;
        }
        let request = Request::Handover(HandoverRequest::Messages(sessions.awaited()));
        let messages = link.ask_once::<Vec<(Awaited, String)>>(&request).await;
        for (awaited, message) in messages.into_iter().flatten().flatten() {
            sessions.deliver(&awaited, &message);
        }
        let keys = rules.revoked.keys.lock().keys().cloned().collect();
        let request = Request::Handover(HandoverRequest::CheckKeys(keys));
        let invalid = link
            .ask_once::<Vec<(String, Option<Failure>)>>(&request)
            .await;
        rules
            .revoked
            .keys
            .lock()
            .extend(invalid.into_iter().flatten().flatten());
    }
}

/// The credentials that were revoked since the handover.
struct Revoked {
    before: Arc<Revocations>,
    identities: Mutex<Revocations>,
    /// The API keys of open streams by id, each with its failure once it is invalid.
    keys: Mutex<HashMap<String, Option<Failure>>>,
}

impl Revoked {
    fn check(&self, principal: &Principal) -> Result<(), Failure> {
        let is_revoked =
            |id: &str| self.identities.lock().revoked_ms(id) > self.before.revoked_ms(id);
        if is_revoked(principal.svid()) && principal.kind() != PrincipalKind::User {
            return Err(kgents_peer::identity::revoked(principal.svid()));
        }
        let origin = principal.origin();
        let user = removal_id(principal.origin().svid());
        if origin.kind() == PrincipalKind::User && is_revoked(&user) {
            return Err(removed(&user));
        }
        let failure = |id: &str| self.keys.lock().entry(id.to_owned()).or_default().clone();
        principal.api_key().and_then(failure).map_or(Ok(()), Err)
    }
}

/// The part of the leader's view that can end a call in flight. No new call begins here.
#[derive(Clone)]
struct Rules {
    exchange: Exchange,
    revoked: Arc<Revoked>,
}

impl Follower for Rules {
    const AGENT: &'static str = messages::AGENT;
    const POLICIES: &'static str = messages::POLICIES;

    fn set_rules(&self, changes: &Changes<'_>) -> anyhow::Result<()> {
        let stopped: Option<HashMap<String, u64>> = changes.json(messages::STOPPED)?;
        let calls = &self.exchange.delegation.calls;
        calls.change_stopped(|all| all.extend(stopped.into_iter().flatten()));
        if let Some(identities) = changes.json(messages::REVOKED)? {
            *self.revoked.identities.lock() = identities;
        }
        Ok(())
    }

    fn set_agents(&self, _changes: &Changes<'_>) -> anyhow::Result<()> {
        Ok(())
    }
}

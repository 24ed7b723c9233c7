//! The periodic loops: one refreshes the state derived from the gossip table, and one gossips.

mod greeting;

use crate::federation::{Federation, Topic};
use crate::messages::{self, SMALL_BYTES_MAX};
use crate::stored::{random, unavailable};
use crate::view::{Member, View};
use bytes::Bytes;
use kgents_ports::blocking;
use kgents_replication::gossip::{Fault, Id, LEGS_MAX, MESSAGE_BYTES_MAX, Message};
use kgents_svid::Credentials;
use kgents_types::{Failure, FailureKind};
use kgents_upstream::dial::{MtlsClient, MtlsResponse};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tracing::debug;

pub(crate) const ROUND: Duration = Duration::from_secs(1);
/// The timeout of a peer's first response. Later ones may carry megabytes.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of a whole gossip exchange.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(20);
/// How often changed cards are stored. A changed membership is stored at once.
const SAVE_EVERY_MS: u64 = 10_000;

impl Federation {
    /// Updates the exports, the trusted CAs, the stored table and the imports. Blocks.
    pub(crate) fn refresh(&self, must_save: bool) -> Result<(), Failure> {
        let mut derived = self.derived.lock();
        let credentials =
            (self.services.credentials)().ok_or_else(|| unavailable("the nucleus has no SVID"))?;
        // A failing policy must not delay an eviction.
        let exported = self.export(&mut derived, &credentials);
        let (changes, view) = {
            let node = self.node.lock();
            (
                node.changes(),
                (derived.viewed != Some(node.changes())).then(|| View::of(&node)),
            )
        };
        let old = self.view.load_full();
        // A cluster that leaves must trust the members until it has notified them.
        let view = view
            .filter(|view| *view != *old && !derived.is_leaving)
            .map(Arc::new);
        let is_renewed = derived
            .credentials
            .as_ref()
            .is_none_or(|known| !Arc::ptr_eq(known, &credentials));
        let is_changed = view.is_some();
        let view = view.unwrap_or_else(|| Arc::clone(&old));
        if is_changed || is_renewed {
            self.peers.install(Arc::new(
                credentials.federated(view.bundles()).map_err(unavailable)?,
            ));
            self.view.store(Arc::clone(&view));
            let is_gone = |member: &Member| !view.members.contains_key(&member.id);
            self.peers
                .disconnect(|id| old.with_svid(id).is_some_and(is_gone));
        }
        if is_changed && derived.viewed.is_some() {
            for (first, second, operation) in [
                (&view, &old, "is a member"),
                (&old, &view, "is no longer a member"),
            ] {
                let only = first
                    .members
                    .values()
                    .filter(|member| !second.members.contains_key(&member.id));
                only.for_each(|member| self.record(&member.name, operation));
            }
        }
        derived.credentials = Some(credentials);
        derived.viewed = Some(changes);
        let listed = view
            .members
            .values()
            .map(|member| member.details.stopped.as_slice());
        let calls = &self.services.exchange.delegation.calls;
        derived.stops.adopt(listed, calls, self.wall_ms());
        self.expire_shares();
        let imported = self.import(&mut derived, &view);
        let (saved, saved_ms) = derived.saved;
        if must_save
            || is_changed
            || (saved != changes && self.now_ms() - saved_ms >= SAVE_EVERY_MS)
        {
            self.node.lock().sweep();
            let snapshot = self.node.lock().snapshot();
            self.folder.save_table(&snapshot)?;
            derived.saved = (changes, self.now_ms());
        }
        exported.and(imported)
    }

    /// [`Self::refresh`] for an async caller that needs the result stored.
    pub(crate) async fn refresh_and_save(self: &Arc<Self>) -> Result<(), Failure> {
        let federation = Arc::clone(self);
        blocking(move || federation.refresh(true)).await
    }

    pub(crate) async fn refresh_loop(self: &Arc<Self>) {
        loop {
            let federation = Arc::clone(self);
            let refreshed = blocking(move || federation.refresh(false)).await;
            self.note(
                Topic::Refresh,
                refreshed.err().map(|failure| failure.message),
            );
            self.services.clock.sleep(ROUND / 4).await;
        }
    }

    pub(crate) async fn gossip_loop(self: &Arc<Self>) {
        let mut exchanges = JoinSet::new();
        let mut busy = HashSet::new();
        loop {
            while let Some(ended) = exchanges.try_join_next() {
                match ended {
                    Ok(id) => drop(busy.remove(&id)),
                    Err(_) => busy.clear(),
                }
            }
            let chosen = self
                .node
                .lock()
                .choose(self.now_ms(), || random().map_or(0, u64::from_le_bytes));
            let view = self.view.load_full();
            for member in chosen.iter().filter_map(|id| view.members.get(id)) {
                if !busy.insert(member.id) {
                    debug!(
                        member = member.name,
                        "skipping a member: the last gossip exchange still runs"
                    );
                    continue;
                }
                debug!(member = member.name, "chose a member to gossip with");
                let federation = Arc::clone(self);
                let member = member.clone();
                exchanges.spawn(async move {
                    federation.gossip_with(&member).await;
                    member.id
                });
            }
            self.services.clock.sleep(ROUND).await;
        }
    }

    /// Runs one gossip exchange with a member. Returns whether it succeeded, or was refused because
    /// the member already knows that this cluster is gone.
    pub(crate) async fn gossip_with(self: &Arc<Self>, member: &Member) -> bool {
        let began_ms = self.now_ms();
        let result = within(EXCHANGE_TIMEOUT, member, self.exchange(member)).await;
        let is_done = result.is_ok();
        if let Err(failure) = &result {
            debug!(member = member.name, kind = ?failure.kind, "gossip exchange failed");
        }
        if let Some(contact) = self.node.lock().contact(&member.id) {
            contact.ended(began_ms, is_done);
        }
        self.note(
            Topic::Contact(member.id),
            result.err().map(|failure| failure.message),
        );
        // A handshake fails after a missed CA rotation, a restore, an eviction, or with a wrong clock.
        if is_done {
            self.note(Topic::UnknownTo(member.id), None);
        } else if let Ok(greeting) = self.greet(&member.details.address, &member.id).await {
            let knows_of_departure = greeting.knows_of_departure();
            self.apply_greeting(member, greeting);
            return knows_of_departure;
        }
        is_done
    }

    async fn exchange(self: &Arc<Self>, member: &Member) -> Result<(), Failure> {
        let mut message = self.node.lock().open(&member.id);
        for leg in 0..LEGS_MAX {
            let posting = self.peers.post(
                &member.endpoint,
                messages::GOSSIP,
                message.encode(self.wall_ms()).into(),
            );
            let timeout = if leg == 0 {
                ANSWER_TIMEOUT
            } else {
                EXCHANGE_TIMEOUT
            };
            let response = within(timeout, member, async {
                posting
                    .await
                    .map_err(|failure| with_peer_hint(member, failure))
            })
            .await?;
            message = self
                .receive(member.id, body(response, MESSAGE_BYTES_MAX).await?)
                .await?;
            if message.is_empty() {
                break;
            }
        }
        Ok(())
    }

    /// Handles a member's gossip message, and returns the reply.
    pub(crate) async fn receive(
        self: &Arc<Self>,
        from: Id,
        bytes: Bytes,
    ) -> Result<Message, Failure> {
        let federation = Arc::clone(self);
        blocking(move || {
            let (time_ms, message) =
                Message::decode(&bytes).map_err(|fault| federation.record_fault(&from, fault))?;
            federation.note_clock(&from, time_ms);
            Ok(federation
                .node
                .lock()
                .receive(&from, message, federation.now_ms()))
        })
        .await
    }

    pub(crate) fn record_fault(&self, id: &Id, fault: Fault) -> Failure {
        debug!(peer = %id, ?fault, "rejected a message of a peer");
        if let Some(contact) = self.node.lock().contact(id) {
            contact.record_fault(fault);
        }
        Failure::new(FailureKind::Malformed, format!("the peer {fault}"))
    }

    fn note_clock(&self, id: &Id, time_ms: u64) {
        let skew_ms = time_ms
            .checked_signed_diff(self.wall_ms())
            .unwrap_or(i64::MAX);
        if let Some(contact) = self.node.lock().contact(id) {
            contact.skew_ms = skew_ms;
        }
    }
}

/// Posts without a client certificate, to the server with this bundle and SPIFFE ID.
pub(crate) async fn post_anonymously(
    url: &str,
    bundle: &[Vec<u8>],
    id: &str,
    request: Bytes,
) -> Result<Bytes, Failure> {
    let client = MtlsClient::new(Credentials::anonymous_client(bundle, id).map_err(unavailable)?)
        .map_err(unavailable)?;
    let unreachable = |why: &str| {
        Failure::new(
            FailureKind::Unreachable,
            format!(
                "cannot reach {}: {why}",
                url.split('/').nth(2).unwrap_or_default()
            ),
        )
        .hint("check `federation.listen` and `federation.advertise` there, and the network")
    };
    let pending = async {
        let response = client.post(url.to_owned(), request).await;
        let response = response.map_err(|error| {
            let refusal = kgents_svid::Refusal::of(&error);
            unreachable(&refusal.map_or_else(|| error.why(), |refusal| refusal.code().to_string()))
        })?;
        body(response, SMALL_BYTES_MAX).await
    };
    tokio::time::timeout(2 * ANSWER_TIMEOUT, pending)
        .await
        .map_err(|_| unreachable("timed out"))?
}

/// Reads the body of a successful response, or the failure in an error response.
pub(crate) async fn body(response: MtlsResponse, bytes_max: usize) -> Result<Bytes, Failure> {
    let status = response.status();
    let broken = |what| {
        Failure::new(
            FailureKind::Unreachable,
            format!("the peer returned {what}"),
        )
    };
    let body = response
        .body(if status.is_success() { bytes_max } else { 4096 })
        .await
        .map_err(|error| broken(error.to_string()))?;
    if status.is_success() {
        Ok(body)
    } else {
        Err(serde_json::from_slice(&body).unwrap_or_else(|_| broken(format!("HTTP {status}"))))
    }
}

pub(crate) async fn within<T>(
    timeout: Duration,
    member: &Member,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let timed_out = |_| {
        Failure::new(
            FailureKind::TimedOut,
            format!("`{}` timed out at {}", member.name, member.details.address),
        )
    };
    tokio::time::timeout(timeout, work)
        .await
        .map_err(timed_out)?
}

/// Adds a suitable hint to a failure of the connection to a member.
pub(crate) fn with_peer_hint(member: &Member, failure: Failure) -> Failure {
    if failure.message.contains(&member.endpoint.id) {
        Failure {
            message: failure.message.replace(&member.endpoint.id, &member.name),
            ..failure
        }
        .hint("see: kgents federation status")
    } else {
        failure
    }
}

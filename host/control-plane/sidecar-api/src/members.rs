//! The sidecars that the nucleus knows, and where they listen.

use crate::endpoint::{Candidate, endpoint};
use kgents_directory::Directory;
use kgents_engine::checksummed::Digest;
use kgents_peer::identity;
use kgents_peer::items::{DECIDERS_OF_SIDECAR, EndpointItem};
use kgents_peer::messages::{NotReady, Status};
use kgents_ports::clock::StepDetector;
use kgents_ports::principal::Principal;
use kgents_storage_api::Documents;
use kgents_svid::{Error, Revocations, documents};
use kgents_types::{Failure, FailureKind};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

/// A sidecar that is silent for this long gets new work only if its agent has no other.
const SILENT_AFTER: Duration = Duration::from_secs(10);
/// The grace period after a clock step. Long enough to correct the clock or to renew all SVIDs.
const STEP_GRACE: Duration = Duration::from_secs(15 * 60);
/// How long a stopped or lost sidecar stays in the list.
const LISTED_FOR_MS: u64 = 24 * 60 * 60 * 1000;
/// The most running sidecars of one identity.
const REPLICAS_MAX: usize = 1024;
/// The most running sidecars of one namespace. The same limit applies to its stopped ones.
const NAMESPACE_SIDECARS_MAX: usize = 4096;
/// The most identities of one namespace with a running sidecar. The nucleus keeps a view for each.
const NAMESPACE_IDENTITIES_MAX: usize = 512;
/// The longest host name, with a port.
const ADDRESS_BYTES_MAX: usize = 260;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    Running,
    /// It takes no new calls.
    Draining,
    Stopped,
    Lost,
    Revoked,
}

impl State {
    fn of(status: &Status) -> Self {
        match status.not_ready {
            Some(NotReady::Terminating) => Self::Draining,
            _ => Self::Running,
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Member {
    pub svid: String,
    #[serde(default)]
    namespace: Option<String>,
    /// When the token of its SVID was issued.
    #[serde(default)]
    granted_ms: Option<u64>,
    #[serde(default)]
    sends_receipts: bool,
    pub state: State,
    version: String,
    address: Option<String>,
    /// The wall time of the last contact. A change of this field alone does not trigger a save.
    pub seen_ms: u64,
    /// The number of records in its log, as last reported.
    pub records: u64,
    /// The last contact, or the start of the nucleus if later, so that downtime is not counted as silence.
    #[serde(skip, default = "Instant::now")]
    seen: Instant,
    /// The number of the last snapshot that it is known to have.
    #[serde(skip)]
    confirmed: u64,
    /// As last reported.
    #[serde(skip)]
    not_ready: Option<NotReady>,
    /// As last reported.
    #[serde(skip)]
    lacks_reflexes: bool,
    /// As last reported; `None` if it has not reported to this process.
    #[serde(skip)]
    deciders: Option<BTreeMap<String, String>>,
}

/// A sidecar, as `kgents sidecars list` shows it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SidecarView {
    /// Its id.
    pub id: String,
    /// Its SPIFFE ID.
    pub svid: String,
    /// `running`, `silent`, `draining`, `stopped`, `lost` or `revoked`.
    pub state: String,
    /// Its version.
    pub version: String,
    /// Where it takes calls, if it does.
    pub address: Option<String>,
    /// Milliseconds since its last request. For an active sidecar, at most since the nucleus started.
    pub seen_ms_ago: u64,
    /// Changes that it has not confirmed.
    pub lag: u64,
    /// Records that it has written but not shipped, as of its last request.
    pub unshipped: u64,
    /// Tokens that it holds.
    pub leased_tokens: u64,
    /// Tokens that were charged although it reported no use of them.
    #[serde(default)]
    pub forfeited_tokens: u64,
    /// Why it is not ready, if it has said so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_ready: Option<NotReady>,
}

const FILE: &str = "sidecars.json";

pub(crate) struct Members {
    pub all: BTreeMap<String, Member>,
    is_unsaved: bool,
    /// The last call of [`Self::discount_pause`].
    checked: Instant,
    steps: StepDetector,
    stepped: Option<Instant>,
}

impl Member {
    pub const fn is_active(&self) -> bool {
        matches!(self.state, State::Running | State::Draining)
    }

    pub fn is_revoked(&self, revoked: &Revocations) -> bool {
        let times = self.granted_ms.zip(revoked.revoked_ms(&self.svid));
        times.is_some_and(|(granted_ms, revoked_ms)| granted_ms <= revoked_ms)
    }

    /// Its agent may still have its tasks, so callers must not hear yet that they do not exist.
    fn may_be_restarting(&self) -> bool {
        self.state == State::Stopped && self.silence() < SILENT_AFTER
    }

    /// Whether it runs another policy decider than the replacement with this digest. The nucleus
    /// must then decide on its calls.
    fn lacks_policy_decider(&self, digest: Option<&String>) -> bool {
        let reported = self.deciders.as_ref().filter(|_| self.is_active());
        digest.is_some() && reported.is_some_and(|reported| reported.get("policy") != digest)
    }

    pub fn silence(&self) -> Duration {
        self.silence_at(Instant::now())
    }

    pub fn silence_at(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.seen)
    }

    /// `seen_ms` is saved rarely, so after a restart it is too early for a sidecar that is active.
    fn seen_ms_ago(&self, now_ms: u64) -> u64 {
        let recorded_ms = now_ms.saturating_sub(self.seen_ms);
        if !self.is_active() {
            return recorded_ms;
        }
        recorded_ms.min(u64::try_from(self.silence().as_millis()).unwrap_or(u64::MAX))
    }

    pub fn view(
        &self,
        id: &str,
        published: u64,
        now_ms: u64,
        account: &kgents_records::store::SidecarAccount,
    ) -> SidecarView {
        let state = match self.state {
            State::Running if self.silence() > SILENT_AFTER => "silent",
            State::Running => "running",
            State::Draining => "draining",
            State::Stopped => "stopped",
            State::Lost => "lost",
            State::Revoked => "revoked",
        };
        SidecarView {
            id: id.to_owned(),
            svid: self.svid.clone(),
            state: state.to_owned(),
            version: self.version.clone(),
            address: self.address.clone(),
            seen_ms_ago: self.seen_ms_ago(now_ms),
            lag: published.saturating_sub(self.confirmed),
            unshipped: self.records.saturating_sub(account.shipped),
            leased_tokens: account.grant.held(),
            forfeited_tokens: account.grant.forfeited(),
            not_ready: self.not_ready.filter(|_| self.is_active()),
        }
    }
}

/// Returns the digests in a status, without anything else that a sidecar may have sent there.
fn reported_deciders(status: &Status) -> BTreeMap<String, String> {
    let digest = |name: &str| {
        let digest = status.deciders.get(name)?.strip_prefix("sha256:")?;
        let digest: Digest = digest.parse().ok()?;
        Some((name.to_owned(), format!("sha256:{digest}")))
    };
    DECIDERS_OF_SIDECAR.into_iter().filter_map(digest).collect()
}

impl Members {
    /// The id and the replaced deciders of each sidecar that is in contact.
    pub fn deciders(&self) -> Vec<(String, BTreeMap<String, String>)> {
        let in_contact = self
            .all
            .iter()
            .filter(|(_, member)| member.is_active() && member.silence() <= SILENT_AFTER);
        in_contact
            .filter_map(|(id, member)| Some((id.clone(), member.deciders.clone()?)))
            .collect()
    }

    pub fn open(root: &Documents) -> Result<Self, Error> {
        let all = documents::read_json(root, FILE)?.unwrap_or_default();
        Ok(Self {
            all,
            is_unsaved: false,
            checked: Instant::now(),
            steps: StepDetector::default(),
            stepped: None,
        })
    }

    /// Records a sidecar's status, and returns its previous state.
    pub fn report(
        &mut self,
        principal: &Principal,
        granted_ms: u64,
        status: &Status,
        now_ms: u64,
    ) -> Result<Option<State>, Failure> {
        let is_address = |address: &String| {
            address.len() <= ADDRESS_BYTES_MAX
                && address
                    .parse::<http::uri::Authority>()
                    .is_ok_and(|member| member.port().is_some() && !address.contains('@'))
        };
        let is_segment = kgents_types::caller::is_segment;
        let is_own = status
            .id
            .strip_prefix(principal.name())
            .is_some_and(|rest| rest.len() == 9 && rest.starts_with('-'));
        if !is_own
            || !is_segment(&status.id)
            || !is_segment(&status.version)
            || !status.address.iter().all(is_address)
        {
            return Err(Failure::new(
                FailureKind::InvalidParams,
                "invalid sidecar id, version or address",
            ));
        }
        if !self.all.get(&status.id).is_some_and(Member::is_active) {
            self.make_room(principal)?;
        }
        let before = self.all.get(&status.id);
        let state = before.map(|before| before.state);
        let member = Member {
            svid: principal.svid().to_owned(),
            namespace: principal.namespace().map(str::to_owned),
            granted_ms: Some(granted_ms),
            sends_receipts: status.sends_receipts,
            state: State::of(status),
            version: status.version.clone(),
            address: status.address.clone(),
            seen_ms: now_ms,
            records: status.records,
            seen: Instant::now(),
            confirmed: before.map_or(0, |before| before.confirmed),
            not_ready: status.not_ready,
            lacks_reflexes: status.lacks_reflexes,
            deciders: Some(reported_deciders(status)),
        };
        self.is_unsaved |= before.is_none_or(|before| {
            (before.state, &before.address, before.granted_ms)
                != (member.state, &member.address, member.granted_ms)
        });
        self.all.insert(status.id.clone(), member);
        Ok(state)
    }

    /// Checks the limits for another running sidecar of `principal`, and evicts an old entry if needed.
    fn make_room(&mut self, principal: &Principal) -> Result<(), Failure> {
        let namespace = principal.namespace();
        let is_neighbour = |(_, other): &(&String, &Member)| {
            other.svid == principal.svid()
                || (namespace.is_some() && other.namespace.as_deref() == namespace)
        };
        let (active, ended): (Vec<_>, Vec<_>) = self
            .all
            .iter()
            .filter(is_neighbour)
            .partition(|(_, member)| member.is_active());
        let replicas = active
            .iter()
            .filter(|(_, member)| member.svid == principal.svid())
            .count();
        let identities: HashSet<_> = active.iter().map(|(_, member)| &member.svid).collect();
        if replicas >= REPLICAS_MAX
            || active.len() >= NAMESPACE_SIDECARS_MAX
            || (replicas == 0 && identities.len() >= NAMESPACE_IDENTITIES_MAX)
        {
            let message = format!(
                "`{}` cannot have another sidecar; the limits are {REPLICAS_MAX} for an identity, and \
                 {NAMESPACE_SIDECARS_MAX} sidecars and {NAMESPACE_IDENTITIES_MAX} identities for a namespace",
                principal.name()
            );
            return Err(Failure::new(FailureKind::Refused, message));
        }
        let oldest = ended.iter().min_by_key(|(_, member)| member.seen_ms);
        let oldest = oldest.filter(|_| ended.len() >= NAMESPACE_SIDECARS_MAX);
        if let Some(id) = oldest.map(|(id, _)| (*id).clone()) {
            self.all.remove(&id);
        }
        Ok(())
    }

    /// Must be called every `interval`. A late call means that the nucleus was paused, so the delay
    /// is subtracted from each sidecar's silence.
    pub fn discount_pause(&mut self, interval: Duration, now: Instant) {
        let elapsed = now.saturating_duration_since(std::mem::replace(&mut self.checked, now));
        let pause = elapsed.saturating_sub(interval);
        for member in self.all.values_mut() {
            member.seen = (member.seen + pause).min(now);
        }
    }

    /// Whether the clock stepped recently. A silent sidecar may then be alive, with an SVID that the
    /// nucleus refuses.
    pub fn has_clock_stepped(&mut self, wall_ms: u64, now: Instant) -> bool {
        if let Some(step_ms) = self.steps.observe(wall_ms, now) {
            tracing::warn!(step_ms, "the clock stepped; check its synchronisation");
            self.stepped = Some(now);
        }
        self.stepped
            .is_some_and(|at| now.saturating_duration_since(at) < STEP_GRACE)
    }

    /// Whether this is the first status since a sidecar started or returned.
    pub fn is_start(&self, status: &Status) -> bool {
        let before = self.all.get(&status.id).map(|member| member.state);
        before != Some(State::Running) && before != Some(State::of(status))
    }

    /// Notes that a sidecar has the snapshot with this number.
    pub fn confirm(&mut self, id: &str, number: u64) {
        if let Some(member) = self.all.get_mut(id) {
            member.confirmed = number;
        }
    }

    /// The number of active sidecars in `principal`'s namespace. Those without a namespace form one group.
    pub fn neighbours(&self, principal: &Principal) -> usize {
        let active = self.all.values().filter(|member| member.is_active());
        active
            .filter(|member| member.namespace.as_deref() == principal.namespace())
            .count()
    }

    /// The SPIFFE IDs with an active sidecar that sends no receipts, without which the nucleus
    /// cannot charge a direct call, or that lacks the policy decider with this digest.
    pub fn needing_relay(&self, policy_decider: Option<&String>) -> HashSet<String> {
        let old = self.all.values().filter(|member| {
            (member.is_active() && !member.sends_receipts)
                || member.lacks_policy_decider(policy_decider)
        });
        old.map(|member| member.svid.clone()).collect()
    }

    /// Returns the sidecar with this ID if it belongs to `principal`, and records the contact.
    pub fn own(&mut self, principal: &Principal, id: &str) -> Result<&mut Member, Failure> {
        let member = self
            .all
            .get_mut(id)
            .filter(|member| member.svid == principal.svid() && member.is_active());
        let member = member.ok_or_else(|| {
            Failure::new(FailureKind::Unavailable, "this sidecar has not synced yet")
        })?;
        member.seen = Instant::now();
        Ok(member)
    }

    pub fn set_state(&mut self, id: &str, state: State) {
        if let Some(member) = self.all.get_mut(id) {
            member.state = state;
            self.is_unsaved = true;
        }
    }

    pub fn active(&self) -> usize {
        self.all
            .values()
            .filter(|member| member.is_active())
            .count()
    }

    /// Drops sidecars that ended long ago, and saves the list if it changed. Blocks, but not with
    /// `members` locked, since requests need it. Calls must not overlap.
    pub fn save(members: &Mutex<Self>, root: &Documents, now_ms: u64) -> Result<(), Error> {
        let mut locked = members.lock();
        locked.all.retain(|_, member| {
            member.is_active() || now_ms.saturating_sub(member.seen_ms) < LISTED_FOR_MS
        });
        if !std::mem::take(&mut locked.is_unsaved) {
            return Ok(());
        }
        let all = locked.all.clone();
        drop(locked);
        documents::write_json(root, FILE, &all).inspect_err(|_| members.lock().is_unsaved = true)
    }

    /// The agents that have a sidecar.
    pub fn endpoints(
        &self,
        directory: &Directory,
        trust_domain: &str,
        policy_decider: Option<&String>,
    ) -> BTreeMap<String, EndpointItem> {
        let mut by_svid: BTreeMap<&str, Vec<&Member>> = BTreeMap::new();
        for member in self.all.values().filter(|member| {
            (member.is_active() || member.may_be_restarting()) && member.address.is_some()
        }) {
            by_svid.entry(&member.svid).or_default().push(member);
        }
        let item = |(svid, members): (&str, Vec<&Member>)| {
            members.iter().find(|member| member.is_active())?;
            let principal = identity::principal(svid, trust_domain)?;
            let agent = directory
                .agent(principal.agent_name())
                .filter(|agent| principal.serves(agent))?;
            let candidates = members.iter().filter_map(|member| {
                Some(Candidate {
                    is_draining: member.state != State::Running,
                    is_silent: member.silence() > SILENT_AFTER || !member.is_active(),
                    is_not_ready: member.not_ready.is_some() || !member.is_active(),
                    address: member.address.as_deref()?,
                })
            });
            let endpoint = endpoint(svid, candidates.collect());
            let path = |url: &str| {
                url.parse::<http::Uri>()
                    .map(|uri| uri.path().to_owned())
                    .unwrap_or_default()
            };
            let paths = agent
                .card
                .interfaces
                .iter()
                .map(|interface| path(&interface.url))
                .collect();
            let item = EndpointItem {
                endpoint,
                paths,
                lacks_reflexes: members.iter().any(|member| {
                    member.lacks_reflexes || member.lacks_policy_decider(policy_decider)
                }),
            };
            Some((agent.name.clone(), item))
        };
        by_svid.into_iter().filter_map(item).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_restart_an_active_sidecar_does_not_show_the_time_of_the_last_save() {
        let seen_ms_ago = |state: &str| {
            let stored = serde_json::json!({ "svid": "", "state": state, "version": "1", "seen_ms": 0, "records": 0 });
            serde_json::from_value::<Member>(stored)
                .unwrap()
                .seen_ms_ago(360_000)
        };
        assert!(seen_ms_ago("running") < 60_000);
        assert_eq!(seen_ms_ago("stopped"), 360_000);
    }

    #[test]
    fn a_namespace_has_a_limited_number_of_identities_and_counts_only_its_own_sidecars() {
        let mut members = Members::open(&std::path::Path::new("/nonexistent").into()).unwrap();
        let principal = |name: &str| {
            identity::principal(&format!("spiffe://mesh.local/agents/{name}"), "mesh.local")
                .unwrap()
        };
        let mut starts = |name: &str, replica: u32| {
            let status = Status {
                id: format!("{name}-{replica:08}"),
                version: "1".to_owned(),
                ..Status::default()
            };
            members.report(&principal(name), 0, &status, 0).is_ok()
        };
        assert!((0..NAMESPACE_IDENTITIES_MAX).all(|n| starts(&format!("{n}.a"), 0)));
        assert!(!starts("more.a", 0));
        assert!(starts("0.a", 1) && starts("more.b", 0));
        assert_eq!(members.neighbours(&principal("more.b")), 1);
    }
}

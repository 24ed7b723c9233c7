//! The sidecars that the nucleus knows, and where they listen.

use kgents_directory::{Agent, Directory};
use kgents_exchange::principal::Principal;
use kgents_peer::items::EndpointItem;
use kgents_peer::messages::Status;
use kgents_peer::{Endpoint, identity};
use kgents_svid::{Error, Revocations, files};
use kgents_types::{Failure, FailureKind};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// A sidecar that is silent for this long gets calls only if its agent has no other.
const SILENT_AFTER: Duration = Duration::from_secs(10);
/// How long a stopped or lost sidecar stays in the list.
const LISTED_FOR_MS: u64 = 24 * 60 * 60 * 1000;
/// The most running sidecars of one identity.
const REPLICAS_MAX: usize = 1024;
/// The most running sidecars of one namespace. As many more stay listed after they have stopped.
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
    /// Stored only along with other changes.
    pub seen_ms: u64,
    /// The number of records in its log, as last reported.
    pub records: u64,
    /// The last contact, or the start of the nucleus if later: its downtime must not count as silence.
    #[serde(skip, default = "Instant::now")]
    seen: Instant,
    /// The number of the last snapshot that it is known to have.
    #[serde(skip)]
    confirmed: u64,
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
    /// Milliseconds since its last request.
    pub seen_ms_ago: u64,
    /// Changes that it has not confirmed.
    pub lag: u64,
    /// Records that it has written but not shipped, as of its last request.
    pub unshipped: u64,
    /// Tokens that it holds.
    pub leased_tokens: u64,
}

pub(crate) struct Members {
    file: PathBuf,
    pub all: BTreeMap<String, Member>,
    is_unsaved: bool,
}

impl Member {
    pub const fn is_active(&self) -> bool {
        matches!(self.state, State::Running | State::Draining)
    }

    pub fn is_revoked(&self, revoked: &Revocations) -> bool {
        let times = self.granted_ms.zip(revoked.revoked_ms(&self.svid));
        times.is_some_and(|(granted_ms, revoked_ms)| granted_ms <= revoked_ms)
    }

    pub fn silence(&self) -> Duration {
        self.seen.elapsed()
    }

    pub fn view(
        &self,
        id: &str,
        published: u64,
        now_ms: u64,
        account: &kgents_store::store::SidecarAccount,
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
            seen_ms_ago: now_ms.saturating_sub(self.seen_ms),
            lag: published.saturating_sub(self.confirmed),
            unshipped: self.records.saturating_sub(account.shipped),
            leased_tokens: account.grant.held(),
        }
    }
}

impl Members {
    pub fn open(file: PathBuf) -> Result<Self, Error> {
        let all = files::read_json(&file)?.unwrap_or_default();
        Ok(Self {
            file,
            all,
            is_unsaved: false,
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
        let is_segment = kgents_exchange::principal::is_segment;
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
            state: State::Running,
            version: status.version.clone(),
            address: status.address.clone(),
            seen_ms: now_ms,
            records: status.records,
            seen: Instant::now(),
            confirmed: before.map_or(0, |before| before.confirmed),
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

    pub fn is_running(&self, id: &str) -> bool {
        self.all
            .get(id)
            .is_some_and(|member| member.state == State::Running)
    }

    /// Notes that a sidecar has the snapshot with this number.
    pub fn confirm(&mut self, id: &str, number: u64) {
        if let Some(member) = self.all.get_mut(id) {
            member.confirmed = number;
        }
    }

    /// The number of active sidecars in the namespace of `principal`, or else outside Kubernetes.
    pub fn neighbours(&self, principal: &Principal) -> usize {
        let active = self.all.values().filter(|member| member.is_active());
        active
            .filter(|member| member.namespace.as_deref() == principal.namespace())
            .count()
    }

    /// The SPIFFE IDs with an active sidecar of a version that sends no receipts.
    pub fn without_receipts(&self) -> HashSet<String> {
        let old = self
            .all
            .values()
            .filter(|member| member.is_active() && !member.sends_receipts);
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

    /// Drops sidecars that ended long ago, and saves the list if it changed. Blocks.
    pub fn save(&mut self, now_ms: u64) -> Result<(), Error> {
        self.all.retain(|_, member| {
            member.is_active() || now_ms.saturating_sub(member.seen_ms) < LISTED_FOR_MS
        });
        if self.is_unsaved {
            files::write_json(&self.file, &self.all)?;
            self.is_unsaved = false;
        }
        Ok(())
    }

    /// The agents that have a sidecar.
    pub fn endpoints(
        &self,
        directory: &Directory,
        trust_domain: &str,
    ) -> BTreeMap<String, EndpointItem> {
        let mut by_svid: BTreeMap<&str, Vec<&Member>> = BTreeMap::new();
        for member in self
            .all
            .values()
            .filter(|member| member.is_active() && member.address.is_some())
        {
            by_svid.entry(&member.svid).or_default().push(member);
        }
        let item = |(svid, members): (&str, Vec<&Member>)| {
            let principal = identity::principal(svid, trust_domain)?;
            let agent = directory
                .agent(identity::agent_name(&principal))
                .filter(|agent| identity::serves(&principal, agent))?;
            let endpoint = Endpoint {
                id: svid.to_owned(),
                addresses: addresses(agent, &members),
            };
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
            Some((agent.name.clone(), EndpointItem { endpoint, paths }))
        };
        by_svid.into_iter().filter_map(item).collect()
    }
}

/// In Kubernetes, an agent's Service reaches its sidecars. Elsewhere they report their addresses.
fn addresses(agent: &Agent, members: &[&Member]) -> Vec<String> {
    if agent.origin.namespace().is_some() {
        let service = agent
            .card
            .interface()
            .and_then(|first| first.url.parse::<http::Uri>().ok());
        let address = |uri: http::Uri| {
            let default_port = if uri.scheme_str() == Some("https") {
                443
            } else {
                80
            };
            Some(format!(
                "{}:{}",
                uri.host()?,
                uri.port_u16().unwrap_or(default_port)
            ))
        };
        return service.and_then(address).into_iter().collect();
    }
    let is_responsive = |member: &Member| member.silence() <= SILENT_AFTER;
    let running = || {
        members
            .iter()
            .filter(|member| member.state == State::Running)
    };
    let any_responsive = running().any(|member| is_responsive(member));
    let usable = running().filter(|member| is_responsive(member) || !any_responsive);
    usable.filter_map(|member| member.address.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_has_a_limited_number_of_identities_and_counts_only_its_own_sidecars() {
        let mut members = Members::open("/nonexistent/sidecars.json".into()).unwrap();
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

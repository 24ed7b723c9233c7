//! The sidecars that the nucleus knows, and where they listen.

use kgents_directory::{Agent, Directory};
use kgents_exchange::principal::Principal;
use kgents_peer::items::EndpointItem;
use kgents_peer::messages::Status;
use kgents_peer::{Endpoint, identity};
use kgents_svid::{Error, files};
use kgents_sync::Cursor;
use kgents_types::{Failure, FailureKind};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// A sidecar that is silent for this long gets calls only if its agent has no other.
const SILENT_AFTER: Duration = Duration::from_secs(10);
/// How long a stopped or lost sidecar stays in the list.
const LISTED_FOR_MS: u64 = 24 * 60 * 60 * 1000;
/// Running sidecars of one identity.
const REPLICAS_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    Running,
    /// It takes no new calls.
    Draining,
    Stopped,
    Lost,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Member {
    pub svid: String,
    pub state: State,
    version: String,
    address: Option<String>,
    /// Stored only along with other changes.
    pub seen_ms: u64,
    /// The records in its log, as far as it has told.
    pub records: u64,
    /// Since the start of the nucleus at the earliest, whose own absence is no sidecar's fault.
    #[serde(skip, default = "Instant::now")]
    seen: Instant,
    #[serde(skip)]
    cursor: Cursor,
}

/// A sidecar, as `kgents sidecars list` shows it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SidecarView {
    /// Its id.
    pub id: String,
    /// Its SPIFFE ID.
    pub svid: String,
    /// `running`, `silent`, `draining`, `stopped` or `lost`.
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

    pub fn silence(&self) -> Duration {
        self.seen.elapsed()
    }

    pub fn view(
        &self,
        id: &str,
        (published, now_ms): (Cursor, u64),
        account: &kgents_store::store::SidecarAccount,
    ) -> SidecarView {
        let state = match self.state {
            State::Running if self.silence() > SILENT_AFTER => "silent",
            State::Running => "running",
            State::Draining => "draining",
            State::Stopped => "stopped",
            State::Lost => "lost",
        };
        let confirmed = if self.cursor.epoch == published.epoch {
            self.cursor.sequence
        } else {
            0
        };
        SidecarView {
            id: id.to_owned(),
            svid: self.svid.clone(),
            state: state.to_owned(),
            version: self.version.clone(),
            address: self.address.clone(),
            seen_ms_ago: now_ms.saturating_sub(self.seen_ms),
            lag: published.sequence.saturating_sub(confirmed),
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

    /// Notes a sidecar's status, and returns its state before.
    pub fn report(
        &mut self,
        who: &Principal,
        status: &Status,
        now_ms: u64,
    ) -> Result<Option<State>, Failure> {
        let is_address = |address: &String| {
            address
                .parse::<http::uri::Authority>()
                .is_ok_and(|it| it.port().is_some() && !address.contains('@'))
        };
        let is_segment = kgents_exchange::principal::is_segment;
        let is_own = status
            .id
            .strip_prefix(who.name())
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
        let before = self.all.get(&status.id);
        let is_replica = |other: &&Member| other.svid == who.svid() && other.is_active();
        if before.is_none() && self.all.values().filter(is_replica).count() >= REPLICAS_MAX {
            let message = format!("`{}` already has {REPLICAS_MAX} sidecars", who.name());
            return Err(Failure::new(FailureKind::Refused, message));
        }
        let state = before.map(|before| before.state);
        let member = Member {
            svid: who.svid().to_owned(),
            state: State::Running,
            version: status.version.clone(),
            address: status.address.clone(),
            seen_ms: now_ms,
            records: status.records,
            seen: Instant::now(),
            cursor: status.cursor,
        };
        self.is_unsaved |= before.is_none_or(|before| {
            (before.state, &before.address) != (member.state, &member.address)
        });
        self.all.insert(status.id.clone(), member);
        Ok(state)
    }

    /// The sidecar with this id, if it is `who`'s. It counts as heard from.
    pub fn own(&mut self, who: &Principal, id: &str) -> Result<&mut Member, Failure> {
        let member = self
            .all
            .get_mut(id)
            .filter(|member| member.svid == who.svid() && member.is_active());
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

    /// Forgets those that are long gone, and stores the rest if it changed. Blocks.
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
            let who = identity::principal(svid, trust_domain)?;
            let agent = directory
                .agent(identity::agent_name(&who))
                .filter(|agent| identity::serves(&who, agent))?;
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

/// In Kubernetes the agent's Service leads to its sidecars. Elsewhere they say where they are.
fn addresses(agent: &Agent, members: &[&Member]) -> Vec<String> {
    if agent.origin.namespace().is_some() {
        let service = agent
            .card
            .interface()
            .and_then(|first| first.url.parse::<http::Uri>().ok());
        let address = |uri: http::Uri| {
            let usual = if uri.scheme_str() == Some("https") {
                443
            } else {
                80
            };
            Some(format!(
                "{}:{}",
                uri.host()?,
                uri.port_u16().unwrap_or(usual)
            ))
        };
        return service.and_then(address).into_iter().collect();
    }
    let is_heard = |member: &Member| member.silence() <= SILENT_AFTER;
    let running = || {
        members
            .iter()
            .filter(|member| member.state == State::Running)
    };
    let has_heard = running().any(|member| is_heard(member));
    let usable = running().filter(|member| is_heard(member) || !has_heard);
    usable.filter_map(|member| member.address.clone()).collect()
}

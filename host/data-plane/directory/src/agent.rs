//! A registered agent: its card, origin, signature status and health.

use crate::renewal::Renewal;
use crate::signature::SignatureStatus;
use kgents_a2a::card::Card;
use kgents_search::Availability;
use kgents_types::{Failure, FailureKind};
use schemars::JsonSchema;
use serde::Serialize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Instant;

/// The built-in agents whose names no card may take. A card named `n-gent` or `t-gent` replaces
/// that built-in agent, since earlier versions allowed those names.
pub const BUILTIN_AGENTS: [&str; 3] = ["b-gent", "l-gent", "echo"];

/// Tokens set aside for a call whose agent does not say how many it may use.
/// Small, since most agents report their usage and the rest use none we know.
const RESERVE_TOKENS: u64 = 100;
/// Label with which a card says how many tokens a call may use at most.
const RESERVE_LABEL: &str = "kgents.io/reserve-tokens";

/// The `source` of a card that its sidecar registered.
pub const SIDECAR_SOURCE: &str = "sidecar";

const KUBERNETES: &str = "kubernetes:";
const CLUSTER: &str = "cluster:";
/// Stands between an agent's name in its own cluster and that cluster's, which never has it.
pub const CLUSTER_SEPARATOR: &str = "--";

/// What an agent of another cluster is called in this one.
pub fn remote_name(agent: &str, cluster: &str) -> String {
    format!("{agent}{CLUSTER_SEPARATOR}{cluster}")
}

/// Where an agent comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// One of the mesh's own.
    Own,
    /// A registered card.
    Registered {
        /// A URL, `api`, `sidecar`, `file:` and a file in the mesh folder, `kubernetes:NAMESPACE`,
        /// or `cluster:NAME`.
        source: String,
    },
}

impl Origin {
    /// The file in the mesh folder that it comes from.
    pub fn file(&self) -> Option<&str> {
        match self {
            Self::Own => None,
            Self::Registered { source } => source.strip_prefix("file:"),
        }
    }

    /// The `source` of an AgentCard resource in this Kubernetes namespace.
    pub fn source_in(namespace: &str) -> String {
        format!("{KUBERNETES}{namespace}")
    }

    /// That of an agent in this other cluster.
    pub fn in_cluster(cluster: &str) -> Self {
        Self::Registered {
            source: format!("{CLUSTER}{cluster}"),
        }
    }

    /// Whether the agent is in another cluster.
    pub fn is_remote(&self) -> bool {
        matches!(self, Self::Registered { source } if source.starts_with(CLUSTER))
    }

    /// The Kubernetes namespace of its AgentCard resource.
    pub fn namespace(&self) -> Option<&str> {
        match self {
            Self::Own => None,
            Self::Registered { source } => source.strip_prefix(KUBERNETES),
        }
    }

    /// Whether its sidecar registered it. Its card's URLs then hold only beside that sidecar.
    pub fn is_sidecar(&self) -> bool {
        matches!(self, Self::Registered { source } if source == SIDECAR_SOURCE)
    }

    /// The URL that it was read from.
    pub fn url(&self) -> Option<&str> {
        let Self::Registered { source } = self else {
            return None;
        };
        let is_url = source.contains("://") && self.file().is_none();
        is_url.then_some(source.as_str())
    }
}

/// Whether an agent answers its probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "Health")]
pub enum Status {
    /// Not probed yet, or not for long.
    Unknown,
    /// It answers.
    Healthy,
    /// It answers, but slowly.
    Degraded,
    /// It does not answer; it is not routed to.
    Failed,
}

impl Status {
    /// Its name in answers.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Failed => "failed",
        }
    }
}

/// Agents that this process has seen so far.
static SEEN: AtomicU64 = AtomicU64::new(0);

/// One agent. Its card never changes: another card makes another agent.
#[derive(Debug)]
pub struct Agent {
    /// Its name in this mesh: an RFC 1123 label.
    pub name: String,
    /// Its card.
    pub card: Card,
    /// Where it comes from.
    pub origin: Origin,
    /// What the signatures of its card say.
    pub standing: SignatureStatus,
    /// The registry's revision when its card, or what its signatures say, last changed.
    pub revision: u64,
    /// The cluster it runs in.
    pub cluster: Arc<str>,
    /// The region of that cluster, if that is another.
    pub region: Option<String>,
    /// When its card is read again, where that came from a URL.
    pub renewal: Renewal,
    /// Set when it has turned out to speak A2A 0.3 although its card says 1.0.
    pub speaks_old: std::sync::atomic::AtomicBool,
    status: AtomicU8,
    number: u64,
}

impl Agent {
    /// An agent registered at `revision`. Its health is unknown until it is probed.
    pub fn new(
        name: String,
        card: Card,
        (origin, standing): (Origin, SignatureStatus),
        revision: u64,
        cluster: &Arc<str>,
    ) -> Self {
        let status = if origin == Origin::Own {
            Status::Healthy
        } else {
            Status::Unknown
        };
        Self {
            name,
            card,
            origin,
            standing,
            revision,
            cluster: Arc::clone(cluster),
            region: None,
            renewal: Renewal::new(Instant::now()),
            speaks_old: false.into(),
            status: AtomicU8::new(status as u8),
            number: SEEN.fetch_add(1, Ordering::Relaxed) + 1,
        }
    }

    /// One of its own, from 1 on, that no other agent has as long as this process runs,
    /// nor the same one with another card.
    pub const fn number(&self) -> u64 {
        self.number
    }

    /// Whether it is one of the mesh's own.
    pub fn is_builtin(&self) -> bool {
        self.origin == Origin::Own
    }

    /// Whether it is in another cluster.
    pub fn is_remote(&self) -> bool {
        self.origin.is_remote()
    }

    /// Its name in its own cluster. Agents with the same one are twins.
    pub fn home_name(&self) -> &str {
        let parts = self
            .name
            .rsplit_once(CLUSTER_SEPARATOR)
            .filter(|_| self.is_remote());
        parts.map_or(&self.name, |(name, _)| name)
    }

    /// The tokens to reserve for one call.
    pub fn reserve_tokens(&self) -> u64 {
        let label = self.card.labels.get(RESERVE_LABEL);
        label
            .and_then(|text| text.parse().ok())
            .unwrap_or(RESERVE_TOKENS)
    }

    /// What the last probes said.
    pub fn status(&self) -> Status {
        match self.status.load(Ordering::Relaxed) {
            1 => Status::Healthy,
            2 => Status::Degraded,
            3 => Status::Failed,
            _ => Status::Unknown,
        }
    }

    /// Notes what the probes say. True when that is news.
    pub fn set_status(&self, status: Status) -> bool {
        self.status.swap(status as u8, Ordering::Relaxed) != status as u8
    }
}

/// One that fails its probes is not found. The index has the agent itself at hand: to look
/// it up by name took a fifth of a search among 100,000 skills.
impl Availability for Agent {
    fn is_available(&self) -> bool {
        // A deprecated agent's card still leads to its successor.
        self.status() != Status::Failed || self.card.deprecated().is_some()
    }
}

/// The answer for an agent that does not exist, or that the caller may not see:
/// they cannot be told apart.
pub fn unknown(name: &str) -> Failure {
    Failure::new(
        FailureKind::UnknownAgent,
        format!("agent `{name}` not found"),
    )
    .hint("list the agents you may see: kgents agents list")
}

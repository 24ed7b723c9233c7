//! A registered agent: its card, origin, signature status and health.

use crate::content::{Content, content};
use crate::renewal::Renewal;
use crate::signature::SignatureStatus;
use kgents_codecs::card::Card;
use kgents_search::Availability;
use kgents_types::{Failure, FailureKind};
use schemars::JsonSchema;
use serde::Serialize;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

/// The names of built-in agents that no card may use. A card named `n-gent` or `t-gent` replaces
/// that built-in agent, since earlier versions allowed those names.
pub const BUILTIN_AGENTS: [&str; 3] = ["b-gent", "l-gent", "echo"];

/// The reservation for a call, unless the card sets one. Small, since the reported usage is
/// charged in full afterwards.
const RESERVE_TOKENS: u64 = 100;
/// The card label that sets the reservation for one call.
const RESERVE_LABEL: &str = "kgents.io/reserve-tokens";

/// The `source` of a card that its sidecar registered.
pub const SIDECAR_SOURCE: &str = "sidecar";

const KUBERNETES: &str = "kubernetes:";
const CLUSTER: &str = "cluster:";
/// Separates an imported agent's name from its cluster's name, which never contains it.
pub const CLUSTER_SEPARATOR: &str = "--";

/// Returns the local name of an agent in another cluster.
pub fn remote_name(agent: &str, cluster: &str) -> String {
    format!("{agent}{CLUSTER_SEPARATOR}{cluster}")
}

/// Where an agent comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A built-in agent.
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

    /// The origin of an agent imported from `cluster`.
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

    /// Whether its sidecar registered it. Its card's URLs are then valid only for that sidecar.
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

/// Whether an agent answers its probes and calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "Health")]
pub enum Status {
    /// Not probed yet, or not for long.
    Unknown,
    /// It answers.
    Healthy,
    /// It is slow, or some of its probes or calls fail.
    Degraded,
    /// It does not answer; it is not routed to.
    Failed,
}

impl Status {
    /// Its name in API responses.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Failed => "failed",
        }
    }
}

/// The number of [`Agent`] values created so far.
static CREATED: AtomicU64 = AtomicU64::new(0);

/// A registered agent. Its card is immutable: an update creates a new `Agent`.
#[derive(Debug)]
pub struct Agent {
    /// Its name in this mesh: an RFC 1123 label.
    pub name: String,
    /// Its card.
    pub card: Card,
    /// Where it comes from.
    pub origin: Origin,
    /// The result of verifying its card's signatures.
    pub signature_status: SignatureStatus,
    /// The registry's revision when its card or signature status last changed.
    pub revision: u64,
    /// The cluster it runs in.
    pub cluster: Arc<str>,
    /// The region of its cluster, if it is remote.
    pub region: Option<String>,
    /// Whether its reported usage is charged in full, because the operator of its cluster has added
    /// it. Any other agent could empty a caller's budget with one false report.
    pub is_usage_trusted: bool,
    /// The refresh schedule of a card that was fetched from a URL.
    pub renewal: Renewal,
    /// Set if the agent turned out to use A2A 0.3, although its card declares 1.0.
    pub uses_a2a_03: AtomicBool,
    status: AtomicU8,
    is_paused_here: AtomicBool,
    is_paused_at_home: AtomicBool,
    number: u64,
    content: Content,
    language: OnceLock<Option<&'static str>>,
}

impl Agent {
    /// An agent registered at `revision`. Its health is unknown until it is probed.
    pub fn new(
        name: String,
        card: Card,
        (origin, signature_status): (Origin, SignatureStatus),
        revision: u64,
        cluster: &Arc<str>,
    ) -> Self {
        let status = if origin == Origin::Own {
            Status::Healthy
        } else {
            Status::Unknown
        };
        Self {
            content: content(&card, origin == Origin::Own),
            language: OnceLock::new(),
            name,
            card,
            origin,
            signature_status,
            revision,
            cluster: Arc::clone(cluster),
            region: None,
            is_usage_trusted: false,
            renewal: Renewal::new(Instant::now()),
            uses_a2a_03: false.into(),
            status: AtomicU8::new(status as u8),
            is_paused_here: false.into(),
            is_paused_at_home: false.into(),
            number: CREATED.fetch_add(1, Ordering::Relaxed) + 1,
        }
    }

    /// An id that is unique in this process, starting at 1. It changes when the card changes.
    pub const fn number(&self) -> u64 {
        self.number
    }

    /// A digest of the texts on its card that routing scores. Copies of an agent share it.
    pub const fn content(&self) -> &Content {
        &self.content
    }

    /// The English name of its card's language, unless that is English.
    pub fn foreign_language(&self) -> Option<&'static str> {
        *self.language.get_or_init(|| {
            let skills = self.card.skills.iter();
            let texts =
                skills.flat_map(|skill| std::iter::once(&skill.description).chain(&skill.examples));
            let texts = std::iter::once(&self.card.description).chain(texts);
            kgents_classifier::language::foreign_language(texts.map(String::as_str))
        })
    }

    /// Whether it is a built-in agent.
    pub fn is_builtin(&self) -> bool {
        self.origin == Origin::Own
    }

    /// Whether it is in another cluster.
    pub fn is_remote(&self) -> bool {
        self.origin.is_remote()
    }

    /// Its name in its own cluster. Agents that share this name can stand in for each other.
    pub fn home_name(&self) -> &str {
        let parts = self
            .name
            .rsplit_once(CLUSTER_SEPARATOR)
            .filter(|_| self.is_remote());
        parts.map_or(&self.name, |(name, _)| name)
    }

    /// Its name with its Kubernetes namespace, if it has one. Another namespace can take over the
    /// plain name.
    pub fn qualified_name(&self) -> String {
        let namespace = self.origin.namespace();
        namespace.map_or_else(
            || self.name.clone(),
            |namespace| format!("{}.{namespace}", self.name),
        )
    }

    /// The tokens to reserve for one call.
    pub fn reserve_tokens(&self) -> u64 {
        let label = self.card.labels.get(RESERVE_LABEL);
        label
            .and_then(|text| text.parse().ok())
            .unwrap_or(RESERVE_TOKENS)
    }

    /// The most tokens that one call may reserve or be charged, if `limits.claim_tokens` is `limit`.
    pub const fn claim_tokens_max(&self, limit: u64) -> u64 {
        if self.is_usage_trusted {
            u64::MAX
        } else {
            limit
        }
    }

    /// Its health as routing sees it. A paused agent counts as failed.
    pub fn status(&self) -> Status {
        if self.is_paused() {
            Status::Failed
        } else {
            self.health()
        }
    }

    /// Why routing leaves it out while its status is failed, as a phrase that follows its name.
    pub fn outage(&self) -> &'static str {
        if self.is_paused() {
            "is paused"
        } else {
            "fails its probes"
        }
    }

    /// Whether an operator has paused it, in this cluster or in its own.
    pub fn is_paused(&self) -> bool {
        self.is_paused_here() || self.is_paused_at_home()
    }

    /// Whether an operator of this cluster has paused it.
    pub fn is_paused_here(&self) -> bool {
        self.is_paused_here.load(Ordering::Relaxed)
    }

    /// Whether it is in another cluster, which has paused it. Only that cluster can end the pause.
    pub fn is_paused_at_home(&self) -> bool {
        self.is_paused_at_home.load(Ordering::Relaxed)
    }

    /// Pauses or resumes it in this cluster. Returns whether that changed anything.
    pub fn set_paused(&self, is_paused: bool) -> bool {
        self.is_paused_here.swap(is_paused, Ordering::Relaxed) != is_paused
    }

    /// Sets whether its own cluster has paused it. Returns whether that changed anything.
    pub fn set_paused_at_home(&self, is_paused: bool) -> bool {
        self.is_paused_at_home.swap(is_paused, Ordering::Relaxed) != is_paused
    }

    /// Its health, as of the last probes and calls.
    pub fn health(&self) -> Status {
        match self.status.load(Ordering::Relaxed) {
            1 => Status::Healthy,
            2 => Status::Degraded,
            3 => Status::Failed,
            _ => Status::Unknown,
        }
    }

    /// Sets its health. Returns whether that changed.
    pub fn set_status(&self, status: Status) -> bool {
        self.status.swap(status as u8, Ordering::Relaxed) != status as u8
    }
}

/// Hides failed agents from search. The index holds the agent itself, because a lookup by name
/// took a fifth of the search time with 100,000 skills.
impl Availability for Agent {
    fn is_available(&self) -> bool {
        // A deprecated agent's card still leads to its successor.
        self.status() != Status::Failed || self.card.deprecated().is_some()
    }
}

/// The failure for an agent that does not exist or is hidden from the caller. The two cases
/// must look the same.
pub fn unknown(name: &str) -> Failure {
    Failure::new(
        FailureKind::UnknownAgent,
        format!("agent `{name}` not found"),
    )
    .hint("list the agents you may see: kgents agents list")
}

//! The federation's settings and shared state, with helpers for policy checks and auditing.

use crate::agent_state::AgentState;
use crate::escrow::Share;
use crate::services::Services;
use crate::stops::Stops;
use crate::stored::{Checkpoints, Folder, Secrets, unavailable};
use crate::view::View;
use arc_swap::ArcSwap;
use kgents_audit::DecisionOutcome;
use kgents_audit::witness::Cosigner;
use kgents_directory::Agent;
use kgents_exchange::Notice;
use kgents_peer::Peers;
use kgents_ports::delegation::Token;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, Effects, PolicyRequest, Resource};
use kgents_replication::gossip::{Digest, Id, Node, Reachability, Timing};
use kgents_storage_api::Documents;
use kgents_svid::Credentials;
use kgents_types::audit::{ActionType, Method};
use kgents_types::caller::{CallerId, PrincipalKind, nucleus_id};
use kgents_types::{Failure, Payload};
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

/// The number of agents in one policy evaluation, so that it stays within its time limit.
const POLICY_BATCH: usize = 1000;
/// Gossip reads the clock every second. A longer gap than this means that the process was paused.
const TICK_MAX: Duration = Duration::from_millis(1500);

/// The federation settings from mesh.yaml.
#[derive(Clone, Debug)]
pub struct Settings {
    /// This cluster's name.
    pub cluster: String,
    /// This cluster's trust domain, which is unique in the federation.
    pub trust_domain: String,
    /// This cluster's region.
    pub region: Option<String>,
    /// The address of the federation listener.
    pub listen: SocketAddr,
    /// The `HOST:PORT` that peers use.
    pub address: String,
    /// A file with an invitation.
    pub join_file: Option<PathBuf>,
    /// The cluster that takes registrations.
    pub primary: Option<String>,
    /// How long a peer may be silent.
    pub timing: Timing,
}

/// The shares that other clusters hold, by cluster and ticket.
type Shares = Mutex<HashMap<(Id, Token), Share>>;

/// This cluster's federation service.
pub struct Federation {
    pub(crate) services: Services,
    pub(crate) settings: Settings,
    pub(crate) folder: Folder,
    /// Locked before `node`.
    pub(crate) secrets: Mutex<Secrets>,
    pub(crate) node: Mutex<Node>,
    pub(crate) view: Arc<ArcSwap<View>>,
    pub(crate) peers: Peers,
    pub(crate) checkpoints: Mutex<Checkpoints>,
    /// Locked before all others.
    pub(crate) derived: Mutex<Derived>,
    /// The tool list of each imported MCP server, and a counter of changes to them.
    pub(crate) offers: (RwLock<HashMap<String, Payload>>, AtomicU64),
    pub(crate) problems: Mutex<BTreeMap<Topic, String>>,
    pub(crate) shares: Shares,
    /// The principal of `export` and `import`.
    gateway: Principal,
    /// The last reading of [`Self::now_ms`], and its value.
    uptime: Mutex<(Instant, Duration)>,
}

/// The subject of a problem. The last problem of each subject is kept until it is resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    Refresh,
    Exports,
    Join,
    Contact(Id),
    /// The peer does not know this cluster.
    UnknownTo(Id),
    Imports(Id),
    Witness(Id),
}

/// The inputs of this cluster's head. It is signed again when one of them changes.
#[derive(PartialEq, Eq)]
pub(crate) struct ExportInputs {
    pub directory_revision: u64,
    pub policy_generation: u64,
    pub offer_changes: u64,
    pub health_changes: u64,
    pub details: Vec<u8>,
}

/// State that is derived from the gossip table, with the versions of its inputs.
#[derive(Default)]
pub(crate) struct Derived {
    pub last_export: Option<ExportInputs>,
    pub imported: Option<([u64; 3], Vec<Id>)>,
    /// The parsed exports of each peer.
    pub candidates: HashMap<(Id, Digest), Result<Arc<Candidate>, String>>,
    /// The agents in the directory, each with the health that its cluster reports.
    pub mirrored: BTreeMap<String, (Arc<Candidate>, Id, AgentState)>,
    /// The reachability of each member, as it was last logged.
    pub reachability: BTreeMap<Id, Reachability>,
    pub parsed: u64,
    pub stops: Stops,
    pub is_leaving: bool,
    pub credentials: Option<Arc<Credentials>>,
    pub viewed: Option<u64>,
    /// The table's change counter and the time at the last save.
    pub saved: (u64, u64),
}

/// An agent of a peer.
pub(crate) struct Candidate {
    pub agent: Agent,
    pub offer: Option<Payload>,
}

impl Federation {
    pub(crate) fn load(
        services: Services,
        root: &Documents,
        settings: Settings,
    ) -> Result<Self, Failure> {
        let folder = Folder::of(root);
        let (secrets, node, checkpoints) = folder.load()?;
        let home = &settings.trust_domain;
        let gateway =
            CallerId::new(home, PrincipalKind::Gateway, "federation").map_err(unavailable)?;
        let gateway = Principal::new(gateway.parts(), home);
        Ok(Self {
            uptime: Mutex::new((services.clock.instant(), Duration::ZERO)),
            services,
            settings,
            folder,
            gateway,
            secrets: Mutex::new(secrets),
            node: Mutex::new(node),
            view: Arc::default(),
            peers: Peers::default(),
            checkpoints: Mutex::new(checkpoints),
            derived: Mutex::default(),
            offers: Default::default(),
            problems: Mutex::default(),
            shares: Shares::default(),
        })
    }

    /// The monotonic clock of the state machine. It stops while this process is paused, so that a
    /// pause does not count as a peer's silence.
    pub(crate) fn now_ms(&self) -> u64 {
        let mut uptime = self.uptime.lock();
        let now = self.services.clock.instant();
        *uptime = (now, uptime.1 + (now - uptime.0).min(TICK_MAX));
        u64::try_from(uptime.1.as_millis()).unwrap_or(u64::MAX)
    }

    pub(crate) fn wall_ms(&self) -> u64 {
        self.services.clock.now_ms()
    }

    pub(crate) fn is_primary(&self) -> bool {
        self.settings.primary.as_ref() == Some(&self.settings.cluster)
    }

    pub(crate) fn cosigner(&self) -> Result<Cosigner, Failure> {
        let name = format!("kgents/{}/witness", self.settings.cluster);
        Cosigner::new(name, &self.secrets.lock().witness_seed)
            .ok_or_else(|| unavailable("the witness key is invalid"))
    }

    /// For each agent, whether the policies permit its export or import.
    pub(crate) fn permits(&self, action: Action, agents: &[&Agent]) -> Result<Vec<bool>, Failure> {
        let mut permitted = Vec::new();
        for batch in agents.chunks(POLICY_BATCH) {
            let requests: Vec<_> = batch
                .iter()
                .map(|agent| PolicyRequest::new(action, Resource::Agent(agent)))
                .collect();
            permitted.extend(
                self.services
                    .exchange
                    .evaluate_all(&self.gateway, &requests)?
                    .iter()
                    .map(|decision| decision.allowed),
            );
        }
        Ok(permitted)
    }

    /// Sets or clears the problem for a topic. Logs it if the topic had none.
    pub(crate) fn note(&self, topic: Topic, problem: Option<String>) {
        let mut problems = self.problems.lock();
        let Some(problem) = problem else {
            if problems.remove(&topic).is_some() {
                tracing::debug!(?topic, "a federation problem has ended");
            }
            return;
        };
        if problems.insert(topic, problem.clone()).is_none() {
            tracing::warn!(problem, "federation");
        }
    }

    /// Audits a change of the membership.
    pub(crate) fn record(&self, cluster: &str, operation: &str) {
        let exchange = &self.services.exchange;
        let mut event = exchange.event(Notice {
            kind: ActionType::Federation,
            svid: &nucleus_id(&self.settings.trust_domain),
            target: &format!("cluster:{cluster}"),
            operation,
            outcome: DecisionOutcome::Allowed,
            reason: None,
        });
        event.spec.action.method = Method::Federation;
        tracing::info!(cluster, operation, "federation");
        // The audit adapter logs a failure, and the change cannot be undone.
        let _ = exchange.audit.conclude(event, Effects::default());
    }
}

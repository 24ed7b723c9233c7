//! One typed handle per decider, cheap to clone and safe to call from any thread. The
//! records are generated from `wit/` and documented there.
//!
//! Calls block for microseconds and never past their deadline, so async code may make them.
//! Four of the handles can call a [`Remote`] decider instead, at one HTTP request per call.
//! A [`Replacement`] takes precedence over a remote decider.

mod agents_handle;
mod agents_monitoring;
mod bindings;
mod health_backoff;
mod health_failover;
mod health_handle;
mod pheromone_handle;
mod policy_handle;
mod policy_remote;
mod policy_set;
mod remote;
mod replacement;
mod router_candidates;
mod router_handle;
mod router_model;
mod router_world;
mod slot;
mod version;
mod world;

pub use agents_handle::Agents;
pub use health_handle::Health;
pub use pheromone_handle::Pheromones;
pub use policy_handle::{FormatError, Policy};
pub use policy_set::{LoadError, PolicySet};
pub use remote::{Remote, RemoteError};
pub use replacement::{CompiledReplacement, Replaceable, Replacement};
pub use router_handle::Router;
pub use router_model::{LoadModelError, RouterModel};

use std::sync::Arc;

use crate::artifact::Artifact;
use crate::engine::Engine;
use crate::error::Error;

/// Records of the router decider (`wit/router`).
pub mod router {
    pub use super::bindings::router::exports::kgents::router::contextual::{
        Context, Outcome, Overlap,
    };
    pub use super::bindings::router::exports::kgents::router::conversing::{
        Affinity, Memory, Turn,
    };
    pub use super::bindings::router::exports::kgents::router::copies::{CardCopy, ChosenCopy};
    pub use super::bindings::router::exports::kgents::router::routing::{
        Alternative, Among, Calibration, Candidate, Classed, Classified, Decision, Evidence,
        Examples, Features, Found, Head, Holder, Locality, Located, Logistic, Method, Named,
        Question, Ranked, Remembered, Route, Ruled, Rung, Sentences, Settled, Sides, Similar, Step,
        Tables, Tier, Vectors,
    };
    pub use super::bindings::router::exports::kgents::router::steering::{
        Contender, Ejection, Steered,
    };
    pub use super::bindings::router::exports::kgents::router::teaching::{
        Bounds, Claim, Dispute, Intrusion, Line, Nearness, Offer, Rival, Ruling, Vote,
    };
    pub use super::bindings::router::exports::kgents::router::weighing::{
        Hit, NameRival, SkillFit, Training, Weight,
    };
}

/// Records of the policy decider (`wit/policy`).
pub mod policy {
    pub use super::bindings::policy::exports::kgents::policy::authorization::{
        Attribute, Kind, Problem, Query, Source, Subject, Value, Verdict,
    };
    pub use super::bindings::policy_linter::exports::kgents::policy::linting::{Mesh, Warning};
    pub use super::bindings::policy_splitter::exports::kgents::policy::splitting::{
        Constraint, EntityType, Statement,
    };
    pub use super::bindings::policy_tools::exports::kgents::policy::tooling::ToolRule;
}

/// Records of the pheromone decider (`wit/pheromone`).
pub mod pheromone {
    pub use super::bindings::pheromone::exports::kgents::pheromone::sensing::{
        Draft, Filter, Pheromone, Problem, Sensed,
    };

    /// The built-in pheromone types, which need no registration.
    pub const KINDS: [&str; 12] = [
        "METAPHOR",
        "WARNING",
        "MEMORY",
        "NARRATIVE",
        "OPPORTUNITY",
        "SCARCITY",
        "CAPABILITY",
        "STATE",
        "TEST",
        "INTENT",
        "DREAM",
        "CHAOS",
    ];
}

/// Records of the health decider (`wit/health`).
pub mod health {
    pub use super::bindings::health::exports::kgents::health::failover::{
        Attempt, Choice, History, Progress, Target,
    };
    pub use super::bindings::health::exports::kgents::health::judging::{
        Limits, Outcome, Probe, Status, Verdict,
    };
    pub use super::bindings::health::exports::kgents::health::outcomes::{
        Assessment, Call, Ejection, Fault,
    };
}

/// Records of the decider behind the built-in agents (`wit/agents`).
pub mod agents {
    pub use super::bindings::agents::exports::kgents::agents::answering::{
        Approval, Budget, Candidate, Entry, Event, EventOutcome, EventQuery, Events, Evidence,
        Facts, Health, History, Lookup, Need, Policies, Source, Spending, Step, Toolset,
    };
    pub use super::bindings::agents::exports::kgents::agents::conversing::{
        Account, Amount, Consumer, Listing, Message, Operation, Outcome, Reply, Unclear,
    };
    pub use super::bindings::agents::exports::kgents::agents::governing::{
        Assessment, Change, Inquiry, Permission,
    };
    pub use super::bindings::agents::exports::kgents::agents::searching::{Access, Search};
    pub use super::bindings::agents::exports::kgents::agents::{
        alerting, detecting, explaining, reviewing,
    };
}

/// The bytes of all five deciders.
#[derive(Clone, Copy, Debug)]
pub struct Artifacts<'a> {
    /// Chooses the agent for a request.
    pub router: Artifact<'a>,
    /// Evaluates Cedar policies.
    pub policy: Artifact<'a>,
    /// Validates pheromones and computes their decay.
    pub pheromone: Artifact<'a>,
    /// Derives an agent's health from its probes.
    pub health: Artifact<'a>,
    /// Parses messages to the built-in agents.
    pub agents: Artifact<'a>,
}

/// Handles of all five deciders.
#[derive(Clone)]
pub struct Deciders {
    /// Chooses the agent for a request.
    pub router: Router,
    /// Loads Cedar policy sets, which authorize requests.
    pub policy: Policy,
    /// Validates pheromones and computes their decay.
    pub pheromone: Pheromones,
    /// Derives an agent's health from its probes.
    pub health: Health,
    /// Parses messages to the built-in agents.
    pub agents: Agents,
}

impl Deciders {
    /// Loads all five deciders locally. The error names the first that fails.
    pub fn load(engine: &Engine, artifacts: &Artifacts<'_>) -> Result<Self, Error> {
        Ok(Self {
            router: Router::load(engine, &artifacts.router)?,
            policy: Policy::load_decider(engine, &artifacts.policy)?,
            pheromone: Pheromones::load(engine, &artifacts.pheromone)?,
            health: Health::load(engine, &artifacts.health)?,
            agents: Agents::load(engine, &artifacts.agents)?,
        })
    }

    /// Returns the deciders, to replace them or to read their digests.
    pub fn all(&self) -> [&dyn Replaceable; 5] {
        [
            self.router.replaceable(),
            self.policy.replaceable(),
            self.pheromone.replaceable(),
            self.health.replaceable(),
            self.agents.replaceable(),
        ]
    }

    /// Sends the decisions of each decider that has a transport to it. Sends no request yet.
    #[must_use]
    pub fn with_remotes(mut self, remote_of: impl Fn(&str) -> Option<Arc<dyn Remote>>) -> Self {
        if let Some(remote) = remote_of("router") {
            self.router = self.router.with_remote(remote);
        }
        if let Some(remote) = remote_of("policy") {
            self.policy = self.policy.with_remote(remote);
        }
        if let Some(remote) = remote_of("pheromone") {
            self.pheromone = self.pheromone.with_remote(remote);
        }
        if let Some(remote) = remote_of("health") {
            self.health = self.health.with_remote(remote);
        }
        self
    }
}

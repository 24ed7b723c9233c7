//! The authorization port, with its request and decision types.

use crate::principal::Principal;
use kgents_directory::Agent;
use kgents_types::Failure;
use std::sync::Arc;

/// What someone wants to do, as policies name it. A closed list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// See that an agent exists.
    List,
    /// Be routed to an agent.
    Route,
    /// Ask the mesh a question without naming who answers.
    Ask,
    /// Send an agent messages.
    Invoke,
    /// Read an own task.
    ReadTask,
    /// Cancel an own task.
    CancelTask,
    /// Add or replace an agent.
    Register,
    /// Take an agent out.
    Remove,
    /// Offer an agent to other clusters.
    Export,
    /// Take in an agent of another cluster.
    Import,
    /// Read an account.
    Balance,
    /// Move tokens to an account.
    Allocate,
    /// Charge an account.
    Settle,
    /// Read who used most.
    TopConsumers,
    /// Emit a pheromone.
    Emit,
    /// Sense pheromones.
    Sense,
    /// Say who should answer what, and read what others said.
    Teach,
    /// Take back what somebody else said.
    Overrule,
    /// Read how the mesh is doing.
    Observe,
    /// As a reflex: lead requests to an agent.
    Lead,
    /// As a reflex: refuse requests, or let them pass unseen by further reflexes.
    Screen,
    /// As a reflex: hold requests back.
    Limit,
    /// As a reflex: set an agent's health.
    Mark,
    /// As a reflex: write into the log, and count.
    Report,
    /// As a reflex: record a Kubernetes Event on an agent's AgentCard.
    RecordEvent,
    /// As a reflex: annotate an agent's Deployment.
    Annotate,
    /// As a reflex: scale an agent's Deployment.
    Scale,
    /// Read the audit trail.
    Audit,
    /// Erase a data subject.
    Erase,
    /// Place or release a legal hold.
    Hold,
    /// Ask about the rights of another principal.
    Explain,
    /// Use a language model.
    Infer,
    /// Propose a change.
    Propose,
    /// Approve or reject another's proposal.
    Approve,
}

impl Action {
    /// All of them.
    pub const ALL: &[Self] = &[
        Self::List,
        Self::Route,
        Self::Ask,
        Self::Invoke,
        Self::ReadTask,
        Self::CancelTask,
        Self::Register,
        Self::Remove,
        Self::Export,
        Self::Import,
        Self::Balance,
        Self::Allocate,
        Self::Settle,
        Self::TopConsumers,
        Self::Emit,
        Self::Sense,
        Self::Teach,
        Self::Overrule,
        Self::Observe,
        Self::Lead,
        Self::Screen,
        Self::Limit,
        Self::Mark,
        Self::Report,
        Self::RecordEvent,
        Self::Annotate,
        Self::Scale,
        Self::Audit,
        Self::Erase,
        Self::Hold,
        Self::Explain,
        Self::Infer,
        Self::Propose,
        Self::Approve,
    ];

    /// Its name in policies.
    pub const fn name(self) -> &'static str {
        match self {
            Self::List => "list",
            Self::Route => "route",
            Self::Ask => "ask",
            Self::Invoke => "invoke",
            Self::ReadTask => "read-task",
            Self::CancelTask => "cancel-task",
            Self::Register => "register",
            Self::Remove => "remove",
            Self::Export => "export",
            Self::Import => "import",
            Self::Balance => "balance",
            Self::Allocate => "allocate",
            Self::Settle => "settle",
            Self::TopConsumers => "top-consumers",
            Self::Emit => "emit",
            Self::Sense => "sense",
            Self::Teach => "teach",
            Self::Overrule => "overrule",
            Self::Observe => "observe",
            Self::Lead => "lead",
            Self::Screen => "screen",
            Self::Limit => "limit",
            Self::Mark => "mark",
            Self::Report => "report",
            Self::RecordEvent => "record-event",
            Self::Annotate => "annotate",
            Self::Scale => "scale",
            Self::Audit => "audit",
            Self::Erase => "erase",
            Self::Hold => "hold",
            Self::Explain => "explain",
            Self::Infer => "infer",
            Self::Propose => "propose",
            Self::Approve => "approve",
        }
    }
}

/// What an action is done to.
#[derive(Clone, Debug)]
pub enum Resource<'a> {
    /// A registered agent.
    Agent(&'a Agent),
    /// A name that is not (yet) an agent.
    AgentName(&'a str),
    /// A budget account.
    Account(&'a str),
    /// A type of pheromone.
    Pheromone(&'a str),
    /// The mesh itself.
    Mesh,
}

/// One question to the policies.
#[derive(Clone, Debug)]
pub struct PolicyRequest<'a> {
    /// What.
    pub action: Action,
    /// To what.
    pub resource: Resource<'a>,
    /// How many tokens, for actions on accounts.
    pub tokens: Option<u64>,
    /// A pheromone's target, a proposal's, or the model of `infer`.
    pub target: Option<&'a str>,
    /// How strong a pheromone is meant to be, 0 to 100.
    pub intensity_percent: Option<u8>,
    /// How many pods, for `scale`.
    pub replicas: Option<u16>,
}

impl<'a> PolicyRequest<'a> {
    /// An action on a resource, without more.
    pub const fn new(action: Action, resource: Resource<'a>) -> Self {
        Self {
            action,
            resource,
            tokens: None,
            target: None,
            intensity_percent: None,
            replicas: None,
        }
    }

    /// An action on the mesh that concerns this model or proposal target.
    pub fn concerning(action: Action, target: &'a str) -> Self {
        Self {
            target: Some(target),
            ..Self::new(action, Resource::Mesh)
        }
    }

    /// Emitting a pheromone for `target`, or for everybody; what is not a number from 0
    /// to 1 is refused by the decider.
    pub fn emit(kind: &'a str, target: Option<&'a str>, intensity: Option<f64>) -> Self {
        let percent = intensity.unwrap_or(1.0).clamp(0.0, 1.0) * 100.0;
        Self {
            target,
            intensity_percent: Some(percent.round() as u8),
            ..Self::new(Action::Emit, Resource::Pheromone(kind))
        }
    }
}

/// The policies' answer.
#[derive(Clone, Debug, PartialEq)]
pub struct PolicyDecision {
    /// Whether it may be.
    pub allowed: bool,
    /// The deciding policy, or `default-deny`.
    pub policy: Arc<str>,
    /// All policies considered.
    pub checked: Arc<[Arc<str>]>,
    /// Whether one of them has `@audit`, so that the intent must be durable first.
    pub audit_required: bool,
    /// The decision with the `@shadow` policies in force, if it differs.
    pub shadow: Option<Arc<kgents_audit::Shadow>>,
}

impl PolicyDecision {
    /// The answer where no policy was asked: nothing is allowed by that.
    pub fn none() -> Self {
        Self {
            allowed: false,
            policy: "default-deny".into(),
            checked: Arc::new([]),
            audit_required: false,
            shadow: None,
        }
    }

    /// Whether a `forbid` matched.
    pub fn is_forbidden(&self) -> bool {
        !self.allowed && !matches!(&*self.policy, "default-deny" | "policy-error")
    }
}

/// May they?
pub trait Policy: Send + Sync {
    /// One answer per question, in order.
    ///
    /// # Errors
    /// `Unavailable` when the decider failed; that allows nothing.
    fn judge(
        &self,
        who: &Principal,
        asks: &[PolicyRequest<'_>],
    ) -> Result<Vec<PolicyDecision>, Failure>;

    /// Number of the policies in force, for caches.
    fn generation(&self) -> u64;

    /// Digest of the policies in force, for caches that outlive this process or
    /// meet those of others: of what they say.
    fn digest(&self) -> [u8; 32];
}

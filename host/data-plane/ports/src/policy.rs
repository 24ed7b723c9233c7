//! The authorization port, with its request and decision types.

use super::item::{DependsOn, Item};
use crate::principal::Principal;
use kgents_directory::Agent;
use kgents_types::Failure;
use std::collections::BTreeMap;
use std::sync::Arc;

/// An action in policies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// See that an agent exists.
    List,
    /// Be routed to an agent.
    Route,
    /// Send a message without naming an agent.
    Ask,
    /// Send an agent messages.
    Invoke,
    /// Read one of the caller's tasks.
    ReadTask,
    /// Cancel one of the caller's tasks.
    CancelTask,
    /// Add or replace an agent.
    Register,
    /// Remove an agent.
    Remove,
    /// Offer an agent to other clusters.
    Export,
    /// Import an agent from another cluster.
    Import,
    /// Read an account.
    Balance,
    /// Move tokens to an account.
    Allocate,
    /// Charge an account.
    Settle,
    /// List the largest consumers of tokens.
    TopConsumers,
    /// Emit a pheromone.
    Emit,
    /// Sense pheromones.
    Sense,
    /// Give and read routing feedback.
    Teach,
    /// Undo another caller's feedback.
    Overrule,
    /// Read the mesh's status.
    Observe,
    /// As a reflex: route requests to an agent.
    Lead,
    /// As a reflex: deny requests, or let them skip the remaining reflexes.
    Screen,
    /// As a reflex: rate-limit requests.
    Limit,
    /// As a reflex: set an agent's health.
    Mark,
    /// As a reflex: write log lines and metrics.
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
    /// Approve or reject another principal's proposal.
    Approve,
    /// As an agent: make calls that no user has asked for, where delegation is enforced.
    ActAlone,
    /// List and stop other callers' requests.
    StopRequest,
}

impl Action {
    /// Every action.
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
        Self::ActAlone,
        Self::StopRequest,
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
            Self::ActAlone => "act-alone",
            Self::StopRequest => "stop-request",
        }
    }
}

/// The resource of a policy request.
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

/// One authorization request.
#[derive(Clone, Debug)]
pub struct PolicyRequest<'a> {
    /// The action to authorize.
    pub action: Action,
    /// The resource acted on.
    pub resource: Resource<'a>,
    /// How many tokens, for actions on accounts.
    pub tokens: Option<u64>,
    /// The target of a pheromone or a proposal, or the model of `infer`.
    pub target: Option<&'a str>,
    /// The region of the provider, for `infer`.
    pub region: Option<&'a str>,
    /// The intensity of an emitted pheromone, 0 to 100.
    pub intensity_percent: Option<u8>,
    /// How many pods, for `scale`.
    pub replicas: Option<u16>,
    /// For `invoke` on an MCP server. Without it, the decision says whether any would be allowed.
    pub item: Option<&'a Item>,
}

impl<'a> PolicyRequest<'a> {
    /// A request without context attributes.
    pub const fn new(action: Action, resource: Resource<'a>) -> Self {
        Self {
            action,
            resource,
            tokens: None,
            target: None,
            region: None,
            intensity_percent: None,
            replicas: None,
            item: None,
        }
    }

    /// A request for a tool, prompt or resource of an MCP server.
    pub const fn for_item(server: &'a Agent, item: &'a Item) -> Self {
        Self {
            item: Some(item),
            ..Self::new(Action::Invoke, Resource::Agent(server))
        }
    }

    /// An action on the mesh that concerns this model or proposal target.
    pub fn for_target(action: Action, target: &'a str) -> Self {
        Self {
            target: Some(target),
            ..Self::new(action, Resource::Mesh)
        }
    }

    /// A call of a model at a provider in this region.
    pub fn for_model(model: &'a str, region: Option<&'a str>) -> Self {
        Self {
            region,
            ..Self::for_target(Action::Infer, model)
        }
    }

    /// A request to emit a pheromone, optionally for one `target`. `intensity` is clamped here;
    /// the pheromone decider rejects values outside 0 to 1.
    pub fn emit(kind: &'a str, target: Option<&'a str>, intensity: Option<f64>) -> Self {
        let percent = intensity.unwrap_or(1.0).clamp(0.0, 1.0) * 100.0;
        Self {
            target,
            intensity_percent: Some(percent.round() as u8),
            ..Self::new(Action::Emit, Resource::Pheromone(kind))
        }
    }
}

/// The result of a [`PolicyRequest`].
#[derive(Clone, Debug, PartialEq)]
pub struct PolicyDecision {
    /// Whether the action is permitted.
    pub allowed: bool,
    /// The deciding policy, or `default-deny`.
    pub policy: Arc<str>,
    /// All policies considered.
    pub checked: Arc<[Arc<str>]>,
    /// For `default-deny`: the permits that give such access only under a condition, which a grant
    /// would lift.
    pub conditional_permits: Vec<Arc<str>>,
    /// Whether any of `checked` has `@audit`, which marks the call's event.
    pub audit_required: bool,
    /// The decision with the `@shadow` policies enforced, if that differs.
    pub shadow: Option<Arc<kgents_audit::Shadow>>,
    /// What the policies in `checked` read of a call.
    pub depends_on: DependsOn,
    /// For a tool or prompt without arguments: the paths of those that can change the decision. An
    /// empty path stands for all.
    pub arguments_read: Option<Arc<[Vec<String>]>>,
    /// The text of the deciding policy's `@approval`. The call must then wait for a person.
    pub approval: Option<Arc<str>>,
    /// Whether it is the denial of the original caller, on whose behalf the principal calls.
    pub denies_origin: bool,
    /// For `policy-error`: the policy that failed to evaluate, and why. It may quote an argument.
    pub error: Option<Arc<str>>,
}

impl PolicyDecision {
    /// The default denial, for when no policy was evaluated.
    pub fn none() -> Self {
        Self {
            allowed: false,
            policy: "default-deny".into(),
            checked: Arc::new([]),
            conditional_permits: Vec::new(),
            audit_required: false,
            shadow: None,
            depends_on: DependsOn::Agent,
            arguments_read: None,
            approval: None,
            denies_origin: false,
            error: None,
        }
    }

    /// The hint of a denial that has [`Self::conditional_permits`], in place of one that advises a grant.
    pub fn condition_hint(&self) -> Option<String> {
        let (first, others) = self.conditional_permits.split_first()?;
        let more = match others.len() {
            0 => String::new(),
            count => format!(" (and {count} more)"),
        };
        Some(format!(
            "the policy `{first}`{more} gives access only under a condition, and does not cover this call"
        ))
    }

    /// Whether a `forbid` matched.
    pub fn is_forbidden(&self) -> bool {
        !self.allowed && !matches!(&*self.policy, "default-deny" | "policy-error")
    }
}

/// Authorizes actions.
pub trait Policy: Send + Sync {
    /// Returns one decision per request, in order.
    ///
    /// # Errors
    /// `Unavailable` when the decider fails. Treat that as a denial.
    fn judge(
        &self,
        principal: &Principal,
        requests: &[PolicyRequest<'_>],
    ) -> Result<Vec<PolicyDecision>, Failure>;

    /// Whether any policy may read a call's tool, prompt, resource or arguments.
    fn has_tool_rules(&self) -> bool {
        true
    }

    /// The version of the active policy set, for in-process caches.
    fn generation(&self) -> u64;

    /// A hash of the active policies' content, for persistent or shared caches.
    fn digest(&self) -> [u8; 32];

    /// The digest of each decider that is replaced in this process, by name, for the audit event.
    fn replaced_deciders(&self) -> Option<Arc<BTreeMap<String, String>>> {
        None
    }
}

//! `Call`, a decoded request as the exchange receives it, and `ReplyHead`, the metadata of its
//! response.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::admin::{AdminCall, AdminRoute, NucleusOperation};
use crate::audit::Method;
use crate::feedback::FeedbackDraft;
use crate::inference::InferenceCall;
use crate::mcp::McpCall;
use crate::payload::Payload;
use crate::push;
use crate::push::PushNotification;
use crate::task::{PushCall, PushVerb, TaskCall, TaskList};

/// A decoded request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Call {
    /// The addressee.
    pub target: Target,
    /// The agent's own tenant, if a gRPC caller named one with `NAME~TENANT`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The requested operation.
    pub operation: Operation,
    /// The `traceparent` header as received, unverified; the exchange continues
    /// it when it is well formed. Source: W3C Trace Context.
    pub traceparent: Option<String>,
    /// The `tracestate` and `baggage` headers as received. The agent gets them, with a new chain.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub propagated: Vec<(String, String)>,
    /// The `A2A-Extensions` header as received: comma-separated URIs of the extensions that the
    /// caller requests. Forwarded to the agent. Source: A2A 1.0.1 §3.2.6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extensions: Option<String>,
    /// The headers that reflexes can match on: `user-agent` and `x-*`, never credentials. Names are
    /// lower case, unique and sorted. At most 16 KiB in total.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<(String, String)>,
}

/// The request header in which a caller declares the class of its data, for policies.
pub const DATA_CLASS_HEADER: &str = "x-kgents-data-class";

/// The request header that names the person whose data a request holds.
pub const SUBJECT_HEADER: &str = "x-kgents-subject";

/// The request header that marks an A2A message as a call of a tool. Only an MCP server then gets it.
pub const TOOL_CALL_HEADER: &str = "x-kgents-tool-call";

/// The addressee of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// The mesh itself, which routes the call.
    Mesh,
    /// One agent by its name in this mesh.
    Agent(String),
}

/// The operation that a call requests.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// A2A SendMessage; has a single response.
    SendMessage(Message),
    /// A2A SendStreamingMessage; the response is a stream.
    StreamMessage(Message),
    /// A2A GetTask.
    GetTask(TaskCall),
    /// A2A CancelTask.
    CancelTask(TaskCall),
    /// A2A SubscribeToTask; the response is a stream.
    SubscribeToTask(TaskCall),
    /// A2A ListTasks.
    ListTasks(TaskList),
    /// The four A2A operations on a task's push notification configurations.
    PushConfig(PushCall),
    /// A push notification from an agent, to be relayed to the task's caller.
    Notify(PushNotification),
    /// A2A GetExtendedAgentCard.
    ExtendedCard,
    /// The agent card, rewritten to this mesh.
    Card,
    /// The card as the agent gave it (`GET /v1/agents/{name}/card`).
    OriginalCard,
    /// The public keys with which the mesh signs cards (`GET /.well-known/jwks.json`).
    CardKeys,
    /// The public keys for push notifications (`GET /.well-known/notifications-jwks.json`).
    NotificationKeys,
    /// The key that verifies the mesh's JWT-SVIDs (`GET /.well-known/svid-jwks.json`).
    SvidKeys,
    /// The OpenAPI document of the REST API (`GET /v1/openapi.json`).
    OpenApi,
    /// Route a question without calling the chosen agent (`/v1/route`).
    Route(RouteCall),
    /// List the agents that the caller may see (`GET /v1/agents`).
    ListAgents,
    /// The same agents as an AI Catalog (`GET /.well-known/ai-catalog.json`).
    Catalog,
    /// One agent (`GET /v1/agents/{name}`).
    DescribeAgent,
    /// Register or replace an agent (`POST /v1/agents`).
    RegisterAgent(Registration),
    /// Deregister an agent (`DELETE /v1/agents/{name}`).
    RemoveAgent,
    /// Emit a pheromone (`POST /v1/pheromones`); the body as received.
    Emit(PheromoneDraft),
    /// Sense pheromones (`GET /v1/pheromones`).
    Sense(SenseFilter),
    /// Say whether a routing decision was right (`POST /v1/router/feedback`).
    GiveFeedback(FeedbackDraft),
    /// List the feedback on routing decisions (`GET /v1/router/feedback`).
    ListFeedback,
    /// Withdraw feedback (`DELETE /v1/router/feedback/{id}`).
    UndoFeedback {
        /// The feedback's id.
        id: String,
    },
    /// A request of the Model Context Protocol to one server.
    Mcp(McpCall),
    /// List the caller's permissions, so that a front end can hide what is not allowed.
    Rights,
    /// List the reflexes and their status (`GET /v1/reflexes`).
    ListReflexes,
    /// One reflex and its recent actions (`GET /v1/reflexes/{name}`).
    DescribeReflex {
        /// Its name.
        name: String,
    },
    /// Clear a reflex's stored state (`DELETE /v1/reflexes/{name}/memory`).
    ForgetReflex {
        /// The reflex's name; it need not exist any more.
        name: String,
    },
    /// Status, audit, compliance, policies and proposals.
    Admin(AdminCall),
    /// A request to a language model.
    Infer(InferenceCall),
}

/// A request to route a question without calling an agent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RouteCall {
    /// The question.
    pub text: String,
    /// The conversation it belongs to, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context_id: Option<String>,
    /// Whether the response includes the result of every routing stage.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub explain: bool,
}

/// An A2A message to an agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Message {
    /// The A2A `SendMessageRequest` exactly as received.
    pub params: Payload,
    /// The text parts, joined by newlines. The input to routing; never stored.
    pub text: String,
    /// The first data part, if any. The input to the built-in agents.
    pub data: Option<Payload>,
    /// The task it continues, if any.
    pub task_id: Option<String>,
    /// The conversation it belongs to, if any.
    pub context_id: Option<String>,
    /// `metadata.skillId`: the skill that the caller requests, if any. Reflexes can match on it;
    /// routing ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skill: Option<String>,
    /// The message's own id.
    pub message_id: String,
    /// Tasks it refers to. The agent may read them, so the caller must own each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reference_task_ids: Vec<String>,
    /// The `TaskPushNotificationConfig` for the task that this message creates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub push: Option<Payload>,
}

/// An agent to register; set exactly one of `url`, `mcp` and `card`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Registration {
    /// Overrides the name derived from the card; an RFC 1123 label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Where to fetch the card from: its own URL, or the agent's base URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// The URL of an MCP server; its tools become skills.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mcp: Option<String>,
    /// The card itself: an A2A card, or an AgentCard resource, as JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub card: Option<Payload>,
    /// With `url`: where to call the agent, in place of the endpoints in its card.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// Whether to probe the agent's endpoint at once, and warn if it does not answer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub probe: bool,
}

/// A pheromone to emit; the decider validates it and fills in defaults.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PheromoneDraft {
    /// METAPHOR, WARNING, … or a registered custom type.
    #[serde(rename = "type")]
    pub kind: String,
    /// 0.0 to 1.0; default 1.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0.0, max = 1.0))]
    pub intensity: Option<f64>,
    /// Minutes, above 0; default 10.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub half_life_minutes: Option<f64>,
    /// The agent it is meant for; omit it for a broadcast.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// Seconds, above 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_seconds: Option<f64>,
    /// Any JSON value, at most 64 KiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload: Option<Payload>,
}

/// Which pheromones to sense.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SenseFilter {
    /// Only pheromones of this type.
    #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Only pheromones for this agent, and broadcasts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// 0.0 to 1.0; default 0.0.
    #[serde(default)]
    pub min_intensity: f64,
    /// Default 100, at most 1000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
}

/// The metadata of a response, sent as `kgents-*` headers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ReplyHead {
    /// Name of the audit event of this interaction.
    pub event: SmolStr,
    /// The agent that answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<SmolStr>,
    /// Its cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<SmolStr>,
    /// The routing method that chose the agent, for example `cache`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub method: Option<SmolStr>,
    /// Calibrated probability, 0.0 to 1.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confidence: Option<f32>,
    /// Whether no agent matched and the configured fallback answered.
    #[serde(default)]
    pub fallback: bool,
    /// The encoder that routing used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encoder: Option<String>,
    /// Why routing ran in a degraded mode, as a phrase.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub degraded: Option<String>,
    /// The deprecated agent that was addressed: the one that answered, or its predecessor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deprecated: Option<String>,
    /// Agents that did not answer, if the response merges those of several agents.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
    /// The extensions that the agent activated, as comma-separated URIs.
    /// Source: A2A 1.0.1, "Extension Activation".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extensions: Option<String>,
    /// Further headers of a model call: the provider's, and the mesh's notes about the call.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<(String, String)>,
}

impl Operation {
    /// Returns the operation's row in the table of admin operations, if it has one.
    #[must_use]
    pub fn route(&self) -> Option<AdminRoute> {
        match self {
            Self::Admin(call) => Some(call.operation.route()),
            _ => self.nucleus_operation().map(NucleusOperation::route),
        }
    }

    const fn nucleus_operation(&self) -> Option<NucleusOperation> {
        let operation = match self {
            Self::Route(_) => NucleusOperation::Route,
            Self::ListAgents => NucleusOperation::ListAgents,
            Self::RegisterAgent(_) => NucleusOperation::RegisterAgent,
            Self::DescribeAgent => NucleusOperation::DescribeAgent,
            Self::RemoveAgent => NucleusOperation::RemoveAgent,
            Self::OriginalCard => NucleusOperation::GetOriginalCard,
            Self::Sense(_) => NucleusOperation::SensePheromones,
            Self::Emit(_) => NucleusOperation::EmitPheromone,
            Self::ListFeedback => NucleusOperation::ListFeedback,
            Self::GiveFeedback(_) => NucleusOperation::GiveFeedback,
            Self::UndoFeedback { .. } => NucleusOperation::UndoFeedback,
            Self::ListReflexes => NucleusOperation::ListReflexes,
            Self::DescribeReflex { .. } => NucleusOperation::DescribeReflex,
            Self::ForgetReflex { .. } => NucleusOperation::ForgetReflex,
            _ => return None,
        };
        Some(operation)
    }

    /// Returns the A2A method, or a method in the same style, for audit events.
    #[must_use]
    pub fn method(&self) -> Method {
        match self {
            Self::SendMessage(_) => Method::SendMessage,
            Self::StreamMessage(_) => Method::SendStreamingMessage,
            Self::GetTask(_) => Method::GetTask,
            Self::CancelTask(_) => Method::CancelTask,
            Self::SubscribeToTask(_) => Method::SubscribeToTask,
            Self::ListTasks(_) => Method::ListTasks,
            Self::PushConfig(push) => push.verb.method().into(),
            Self::Notify(_) => Method::Notify,
            Self::ExtendedCard => Method::GetExtendedAgentCard,
            Self::Card => Method::GetAgentCard,
            Self::Catalog => Method::GetCatalog,
            Self::CardKeys => Method::GetCardKeys,
            Self::NotificationKeys => Method::GetNotificationKeys,
            Self::SvidKeys => Method::GetSvidKeys,
            Self::OpenApi => Method::GetOpenApi,
            Self::Mcp(call) => call.name().into(),
            Self::Rights => Method::ListRights,
            Self::Infer(call) => Method::Inference(call.api),
            Self::Admin(call) => Method::Admin(call.operation),
            _ => self
                .nucleus_operation()
                .map_or(Method::Unknown, Method::Nucleus),
        }
    }

    /// Returns the name of [`Self::method`], for spans and metrics. The set of names is fixed.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.method().label()
    }

    /// Marks the operation as received in A2A 0.3. `original` replaces the request object, and
    /// carries the 0.3 bytes.
    pub fn mark_received_in_03(&mut self, original: Payload) {
        let params = match self {
            Self::SendMessage(message) | Self::StreamMessage(message) => {
                message.push = message.push.as_ref().map(push::marked_old);
                &mut message.params
            }
            Self::GetTask(task) | Self::CancelTask(task) | Self::SubscribeToTask(task) => {
                &mut task.params
            }
            // Push configurations are never forwarded, so the original bytes are not needed.
            Self::PushConfig(push) if push.verb == PushVerb::Create => {
                push.params = push::marked_old(&push.params);
                return;
            }
            _ => return,
        };
        *params = original;
    }

    /// Whether a successful response is a stream.
    #[must_use]
    pub const fn streams(&self) -> bool {
        matches!(
            self,
            Self::StreamMessage(_)
                | Self::SubscribeToTask(_)
                | Self::Infer(InferenceCall { stream: true, .. })
        )
    }
}

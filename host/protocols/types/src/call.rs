//! `Call`, a decoded request as the exchange receives it, and `ReplyHead`, the metadata of its
//! response.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::admin::AdminCall;
use crate::feedback::FeedbackDraft;
use crate::inference::InferenceCall;
use crate::mcp::McpCall;
use crate::payload::Payload;
use crate::push;
use crate::push::PushNotification;
use crate::task::{PushCall, PushVerb, TaskCall, TaskList};

/// What a codec made of a request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Call {
    /// Whom it is addressed to.
    pub target: Target,
    /// The agent's own tenant, where a caller of gRPC named it after the agent: `NAME~TENANT`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// What is wanted.
    pub operation: Operation,
    /// The `traceparent` header as received, unverified; the exchange continues
    /// it when it is well formed. Source: W3C Trace Context.
    pub traceparent: Option<String>,
    /// The `tracestate` and `baggage` headers as received; the agent gets them unchanged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub propagated: Vec<(String, String)>,
    /// The `A2A-Extensions` header as received: comma-separated URIs of the
    /// extensions the caller wants. The dialler sends it on. Source: A2A 1.0.1 §3.2.6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extensions: Option<String>,
    /// Headers that rules may go by: `user-agent` and those that begin with `x-`, never
    /// credentials. Names in lower case, each once, sorted; at most 16 KiB in all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<(String, String)>,
}

/// The request header in which a caller declares the class of its data, for policies.
pub const DATA_CLASS_HEADER: &str = "x-kgents-data-class";

/// The request header that names the person whose data a request holds.
pub const SUBJECT_HEADER: &str = "x-kgents-subject";

/// Whom a call is addressed to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// The mesh's own agent, which routes.
    Mesh,
    /// One agent by its name in this mesh.
    Agent(String),
}

/// What a call wants done.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// A2A SendMessage; answered once.
    SendMessage(Message),
    /// A2A SendStreamingMessage; answered by events.
    StreamMessage(Message),
    /// A2A GetTask.
    GetTask(TaskCall),
    /// A2A CancelTask.
    CancelTask(TaskCall),
    /// A2A SubscribeToTask; answered by events.
    SubscribeToTask(TaskCall),
    /// A2A ListTasks.
    ListTasks(TaskList),
    /// A2A's four operations on who is notified of a task.
    PushConfig(PushCall),
    /// An agent tells of a task that its caller is notified of.
    Notify(PushNotification),
    /// A2A GetExtendedAgentCard.
    ExtendedCard,
    /// The agent card, rewritten to this mesh.
    Card,
    /// The card as the agent gave it (`GET /v1/agents/{name}/card`).
    OriginalCard,
    /// The public keys with which the mesh signs cards (`GET /.well-known/jwks.json`).
    CardKeys,
    /// Those with which it signs push notifications (`GET /.well-known/notifications-jwks.json`).
    NotificationKeys,
    /// The key that verifies the JWT-SVIDs it issues (`GET /.well-known/svid-jwks.json`).
    SvidKeys,
    /// What the mesh's own REST is, in OpenAPI (`GET /v1/openapi.json`).
    OpenApi,
    /// Decide who would answer, without calling anyone (`/v1/route`).
    Route(RouteCall),
    /// What is registered and visible to the caller (`GET /v1/agents`).
    ListAgents,
    /// One agent (`GET /v1/agents/{name}`).
    DescribeAgent,
    /// Register or replace an agent (`POST /v1/agents`).
    RegisterAgent(Registration),
    /// Take an agent out (`DELETE /v1/agents/{name}`).
    RemoveAgent,
    /// Emit a pheromone (`POST /v1/pheromones`); the body as received.
    Emit(PheromoneDraft),
    /// Sense pheromones (`GET /v1/pheromones`).
    Sense(SenseFilter),
    /// Say whether a routing decision was right (`POST /v1/router/feedback`).
    GiveFeedback(FeedbackDraft),
    /// What was said of decisions (`GET /v1/router/feedback`).
    ListFeedback,
    /// Take back what was said (`DELETE /v1/router/feedback/{id}`).
    UndoFeedback {
        /// The id under which it is kept.
        id: String,
    },
    /// A request of the Model Context Protocol to one server.
    Mcp(McpCall),
    /// What the caller may do here, for front doors that show no more than that.
    Rights,
    /// The reflexes and how they are doing (`GET /v1/reflexes`).
    ListReflexes,
    /// One reflex, and what it did lately (`GET /v1/reflexes/{name}`).
    DescribeReflex {
        /// Its name.
        name: String,
    },
    /// Have a reflex forget what it remembers (`DELETE /v1/reflexes/{name}/memory`).
    ForgetReflex {
        /// Its name; it need not be there any more.
        name: String,
    },
    /// Status, audit, compliance, policies and proposals.
    Admin(AdminCall),
    /// A request to a language model.
    Infer(InferenceCall),
}

/// A question about who would answer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RouteCall {
    /// The caller's words.
    pub text: String,
    /// The conversation it belongs to, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context_id: Option<String>,
    /// Whether the answer tells every rung's evidence.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub explain: bool,
}

/// A message on its way to an agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Message {
    /// The A2A `SendMessageRequest` exactly as received.
    pub params: Payload,
    /// Text parts joined by newlines; what routing reads. Never stored.
    pub text: String,
    /// First data part as JSON, if any; what the mesh's own agents read.
    pub data: Option<Payload>,
    /// The task it continues, if any.
    pub task_id: Option<String>,
    /// The conversation it belongs to, if any.
    pub context_id: Option<String>,
    /// `metadata.skillId`: the skill that the caller wants, if it says so. Rules may go
    /// by it; which agent answers does not depend on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skill: Option<String>,
    /// The message's own id.
    pub message_id: String,
    /// Tasks it refers to. The agent may read them, so the caller must own each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reference_task_ids: Vec<String>,
    /// Who is to be notified of the task that comes of it: a `TaskPushNotificationConfig`.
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
    /// Only this type.
    #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Only what is meant for this agent, and broadcasts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// 0.0 to 1.0; default 0.0.
    #[serde(default)]
    pub min_intensity: f64,
    /// Default 100, at most 1000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
}

/// What the exchange tells about an answer, sent as `kgents-*` headers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ReplyHead {
    /// Name of the audit event of this interaction.
    pub event: String,
    /// The agent that answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// Its cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// How it was found: a method of the router, for example `cache`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    /// Calibrated probability, 0.0 to 1.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confidence: Option<f32>,
    /// True when nobody fitted and the configured fallback answered.
    #[serde(default)]
    pub fallback: bool,
    /// The encoder whose vectors the routing rests on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encoder: Option<String>,
    /// Why the routing rests on less than it should, in a phrase.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub degraded: Option<String>,
    /// The deprecated agent that a message was for: the one that answered, or the one
    /// whose successor did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deprecated: Option<String>,
    /// Agents that did not answer, where an answer is made of several's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
    /// The extensions that the agent says it used, as URIs with commas between them.
    /// Source: A2A 1.0.1, "Extension Activation".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extensions: Option<String>,
}

impl Operation {
    /// The closed name for spans, metrics and audit: the A2A method, or our own
    /// word in the same case.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::SendMessage(_) => "SendMessage",
            Self::StreamMessage(_) => "SendStreamingMessage",
            Self::GetTask(_) => "GetTask",
            Self::CancelTask(_) => "CancelTask",
            Self::SubscribeToTask(_) => "SubscribeToTask",
            Self::ListTasks(_) => "ListTasks",
            Self::PushConfig(push) => push.verb.method(),
            Self::Notify(_) => "Notify",
            Self::ExtendedCard => "GetExtendedAgentCard",
            Self::Card => "GetAgentCard",
            Self::OriginalCard => "GetOriginalCard",
            Self::CardKeys => "GetCardKeys",
            Self::NotificationKeys => "GetNotificationKeys",
            Self::SvidKeys => "GetSvidKeys",
            Self::OpenApi => "GetOpenApi",
            Self::Route(_) => "Route",
            Self::ListAgents => "ListAgents",
            Self::DescribeAgent => "DescribeAgent",
            Self::RegisterAgent(_) => "RegisterAgent",
            Self::RemoveAgent => "RemoveAgent",
            Self::Emit(_) => "EmitPheromone",
            Self::Sense(_) => "SensePheromones",
            Self::GiveFeedback(_) => "GiveFeedback",
            Self::ListFeedback => "ListFeedback",
            Self::UndoFeedback { .. } => "UndoFeedback",
            Self::Mcp(call) => call.name(),
            Self::Rights => "ListRights",
            Self::ListReflexes => "ListReflexes",
            Self::DescribeReflex { .. } => "DescribeReflex",
            Self::ForgetReflex { .. } => "ForgetReflex",
            Self::Admin(call) => call.operation.route().name,
            Self::Infer(call) => call.api.name(),
        }
    }

    /// Notes that the request object is this, which came in the bytes of A2A 0.3.
    pub fn came_as(&mut self, whole: Payload) {
        let params = match self {
            Self::SendMessage(message) | Self::StreamMessage(message) => {
                message.push = message.push.as_ref().map(push::marked_old);
                &mut message.params
            }
            Self::GetTask(task) | Self::CancelTask(task) | Self::SubscribeToTask(task) => {
                &mut task.params
            }
            // What is said about push configurations goes to no agent.
            Self::PushConfig(push) if push.verb == PushVerb::Create => {
                push.params = push::marked_old(&push.params);
                return;
            }
            _ => return,
        };
        *params = whole;
    }

    /// Whether success is answered by events.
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

//! The audit event for one interaction: caller, target, decision and reason. It never holds
//! content; the input appears only as a keyed hash.
//!
//! The fields that every event has are `SmolStr`s, so that building one allocates little.
//!
//! Schema `audit.kgents.io/v1 AgentAuditEvent`.

mod decision;
mod time;

use std::collections::BTreeMap;

use kgents_types::AdminOperation;
use kgents_types::audit::{ActionType, Method, RoutingMethod};
use kgents_types::caller::{self, CallerRef, PrincipalKind};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::borrow::Cow;

pub use decision::{Cause, Decision, DecisionOutcome, Shadow};
pub use time::{event_name, parse_timestamp, read_timestamp, timestamp};

/// The `input_hash` of an event that the demo made up. No caller can choose that field.
pub const GENERATED: &str = "generated";

/// The schema's version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AuditApiVersion")]
pub enum ApiVersion {
    /// `audit.kgents.io/v1`
    #[default]
    #[serde(rename = "audit.kgents.io/v1")]
    V1,
}

/// The schema's kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AuditKind")]
pub enum Kind {
    /// `AgentAuditEvent`
    #[default]
    AgentAuditEvent,
}

/// The record of one completed interaction.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AgentAuditEvent {
    /// Always `audit.kgents.io/v1`.
    pub api_version: ApiVersion,
    /// Always `AgentAuditEvent`.
    pub kind: Kind,
    /// The event's name.
    pub metadata: Metadata,
    /// What happened.
    pub spec: Spec,
}

impl AgentAuditEvent {
    /// An event under `name` (see [`event_name`]).
    #[must_use]
    pub fn new(name: impl Into<SmolStr>, spec: Spec) -> Self {
        Self {
            api_version: ApiVersion::V1,
            kind: Kind::AgentAuditEvent,
            metadata: Metadata {
                name: name.into(),
                recorded_by: None,
                caller_event: None,
                caller_unverified: false,
                api_key: None,
                group_count: None,
                groups: Vec::new(),
                groups_digest: None,
                chain: None,
                deciders: BTreeMap::new(),
            },
            spec,
        }
    }

    /// The name and SPIFFE ID of the caller that the event counts for in reports and anomalies.
    #[must_use]
    pub fn attributed_caller(&self) -> (&str, &str) {
        if self.metadata.caller_unverified {
            ("(unverified)", "")
        } else {
            (&self.spec.agent.name, &self.spec.agent.svid)
        }
    }

    /// The user for whom an agent made the call, if that is proven.
    #[must_use]
    pub fn served_user(&self) -> Option<&Agent> {
        let origin = self.metadata.chain.as_ref()?.on_behalf_of.as_ref()?;
        let is_user = CallerRef::of(&origin.svid)?.kind() == PrincipalKind::User;
        (is_user && !self.metadata.caller_unverified).then_some(origin)
    }

    /// See [`Chain::unverified_origin`].
    #[must_use]
    pub fn unverified_origin(&self) -> Option<&str> {
        self.metadata.chain.as_ref()?.unverified_origin.as_deref()
    }
}

/// The event's name and origin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "AuditMetadata")]
pub struct Metadata {
    /// Unique in the log, and shared with the event's intent. See [`event_name`].
    #[schemars(with = "String")]
    pub name: SmolStr,
    /// The sidecar that recorded it; absent for the nucleus.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recorded_by: Option<String>,
    /// The event under which the caller's sidecar recorded the same call. The two count once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caller_event: Option<String>,
    /// Whether the caller's identity rests only on the report of the callee's sidecar.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub caller_unverified: bool,
    /// The id of the API key that the caller sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_key: Option<String>,
    /// The number of the caller's groups. Absent if groups were not recorded, as in earlier versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_count: Option<usize>,
    /// All groups of the caller's token or key, sorted. Absent if it has none, or with `groupsDigest`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// Replaces a long list of groups that an event of the same caller had in full within a minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub groups_digest: Option<String>,
    /// The request that the call is part of. Absent for the call that begins one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chain: Option<Box<Chain>>,
    /// The `sha256:HEX` of each replaced decider in the process that served the call, when the call
    /// arrived. The deciders that are not listed were the built-in ones.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub deciders: BTreeMap<String, String>,
}

/// The calls that led to a call. An event is named as its caller was told, so by `callerEvent` if
/// two processes recorded it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[schemars(rename = "AuditChain")]
pub struct Chain {
    /// The event of the request's first call.
    pub request: String,
    /// The event of the call that the caller was serving.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// The original caller.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_behalf_of: Option<Agent>,
    /// The original caller's groups, like the event's `groups`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub origin_groups: Vec<String>,
    /// Replaces a long list of them, like the event's `groupsDigest`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin_groups_digest: Option<String>,
    /// The SPIFFE IDs of the agents since, ending with the caller.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub via: Vec<String>,
    /// Why the chain that the caller presented was not accepted: `CHANGED`, `ENDED`, `FOREIGN` or
    /// `UNPROVEN`. The call then begins a request of its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub invalid: Option<String>,
    /// The SPIFFE ID of an original caller that a sidecar has named without proof. The call counts as
    /// its agent's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unverified_origin: Option<String>,
    /// A sidecar's proof of the callers. The nucleus verifies and removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub seal: Option<SmolStr>,
}

/// What happened.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AuditSpec")]
pub struct Spec {
    /// When it began: RFC 3339 in UTC with milliseconds. See [`timestamp`].
    pub timestamp: String,
    /// The caller.
    pub agent: Agent,
    /// The operation and its target.
    pub action: Action,
    /// The policy decision and outcome.
    pub decision: Decision,
    /// How the target was chosen, if the request was routed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub routing: Option<Routing>,
    /// The W3C trace it belongs to.
    pub trace: Trace,
    /// The data and its destination. Absent if nothing is known, as in events of earlier versions.
    #[serde(default, skip_serializing_if = "Processing::is_empty")]
    pub processing: Processing,
}

/// A request's declarations, destination and usage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "AuditProcessing")]
pub struct Processing {
    /// The data class that the request declared, or else the one on the agent's card.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_class: Option<String>,
    /// The purpose that the request declared, or else the one on the agent's card.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub purpose: Option<String>,
    /// The region of the caller's cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from_region: Option<String>,
    /// The region of the agent that received the request, or of the last provider that did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to_region: Option<String>,
    /// The regions of the providers that received it before a failover; `(unknown)` for one without.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub earlier_regions: Vec<String>,
    /// The agent's cluster, if it is not the caller's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to_cluster: Option<String>,
    /// Whether the request was sent to an agent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub sent: bool,
    /// The tokens that the agent reported, capped at the maximum that one call may claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tokens: Option<u64>,
    /// The reported tokens, if they exceed that limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claimed_tokens: Option<u64>,
    /// The task that the request started or referred to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// The pseudonym of its data subject, which only that subject's key links to an id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The use of a language model.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inference: Option<Inference>,
    /// The reflexes that acted on the call's content, or would have in audit mode.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reflexes: Vec<ReflexMatch>,
}

/// A reflex that fired on a request or response. It holds no matched value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "AuditReflex")]
pub struct ReflexMatch {
    /// The reflex's name.
    pub name: String,
    /// `enforce`, or `audit` if the actions were only recorded.
    pub mode: String,
    /// The kinds of action, for example `deny` or `redact`.
    pub actions: Vec<String>,
    /// The categories that it redacted, for example `secret`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub categories: Vec<String>,
}

/// A call of a language model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "AuditInference")]
pub struct Inference {
    /// The model that was asked for, or the one that an alias selected.
    pub model: String,
    /// The alias that was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alias: Option<String>,
    /// The provider that was called last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    /// That provider's vendor as OpenTelemetry names it, such as `aws.bedrock`, if its URL shows one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vendor: Option<String>,
    /// Input tokens, including cached ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_tokens: Option<u64>,
    /// Output tokens, including reasoning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output_tokens: Option<u64>,
    /// The charge in millionths of the currency, if the model has a price.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cost_micros: Option<u64>,
    /// The input tokens that were read from the provider's cache.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cached_input_tokens: Option<u64>,
    /// The input tokens that were written to the provider's cache.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache_write_tokens: Option<u64>,
    /// The output tokens that were spent on reasoning.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reasoning_tokens: Option<u64>,
    /// Whether the counts are the mesh's estimate, because the provider reported none in full.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub estimated: bool,
    /// The output cap, if the mesh added or lowered it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_cap: Option<u64>,
    /// The time from the request's arrival to the first token of a stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_token_ms: Option<u64>,
    /// What the call used that has no price, such as `service_tier=priority`. The provider may bill
    /// more than `cost_micros`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unpriced: Vec<String>,
}

impl Processing {
    /// Stands in `earlier_regions` for a provider without a region. No region can have this name.
    pub const UNKNOWN_REGION: &str = "(unknown)";

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Action {
    /// The `operation` of a `REGISTER` event in which a primary authorizes a replica's own agent.
    pub const AT_REPLICA: &str = "at its replica";
    /// The `operation` of an `APPROVE` event in which a caller withdraws her own held call.
    pub const CANCELLED: &str = "cancelled";

    /// The type as people read it. Every decision about a held call or a proposal is stored as
    /// `APPROVE`, which would misname a refusal.
    #[must_use]
    pub fn shown_type(&self) -> &str {
        let is_cancelled = self.operation.as_deref() == Some(Self::CANCELLED);
        match (&self.kind, &self.method) {
            (ActionType::Approve, Method::Admin(AdminOperation::DenyApproval)) if is_cancelled => {
                "CANCEL_APPROVAL"
            }
            (ActionType::Approve, Method::Admin(AdminOperation::DenyApproval)) => "DENY_APPROVAL",
            (ActionType::Approve, Method::Admin(AdminOperation::RejectProposal)) => {
                "REJECT_PROPOSAL"
            }
            (kind, _) => kind.as_str(),
        }
    }
}

/// The caller of an interaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AuditCaller")]
pub struct Agent {
    /// The caller's short name.
    #[schemars(with = "String")]
    pub name: SmolStr,
    /// The caller's SPIFFE id.
    #[schemars(with = "String")]
    pub svid: SmolStr,
    /// The caller's cluster.
    #[schemars(with = "String")]
    pub cluster: SmolStr,
}

impl Agent {
    /// The caller's ID; `None` for the nucleus and for an unauthenticated caller.
    #[must_use]
    pub fn id(&self) -> Option<CallerRef<'_>> {
        CallerRef::of(&self.svid)
    }

    /// The name that people know, such as `ada@example.com`.
    #[must_use]
    pub fn display_name(&self) -> Cow<'_, str> {
        match self.id() {
            Some(id) if id.name() == self.name => id.display_name(),
            _ => caller::display_name(&self.name),
        }
    }
}

/// An operation and its target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AuditAction")]
pub struct Action {
    /// The operation, in capitals: `INVOKE`, `ROUTE`, `LIST`… A later release can add values.
    #[serde(rename = "type")]
    #[schemars(with = "String")]
    pub kind: ActionType,
    /// The agent or thing acted upon.
    #[schemars(with = "String")]
    pub target: SmolStr,
    /// The protocol's method, such as `SendMessage`.
    #[schemars(with = "String")]
    pub method: Method,
    /// The operation and object that a message requested of a built-in agent, such as
    /// `allocate translation`. Policies were evaluated for it as well as for the message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// The MCP tool, by its name at the server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tool: Option<String>,
    /// The MCP prompt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prompt: Option<String>,
    /// The MCP resource's URI, without its query.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource: Option<String>,
    /// The A2A skill that the message names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skill: Option<String>,
    /// The id of the approval that the call waited for or used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approval: Option<String>,
    /// For `TOOL_CHANGE`: a unified diff of the tool's definition or the server's instructions. For
    /// `POLICY_CHANGE` and `DECIDER_CHANGE`: the names and digests of the policy files, resources or
    /// deciders that differ.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diff: Option<String>,
    /// Keyed hash of the input: `hmac-sha256:` and 64 hex digits, or `generated` in the demo's history.
    #[schemars(with = "String")]
    pub input_hash: SmolStr,
}

/// An action with an empty type and method, and no details.
impl Default for Action {
    fn default() -> Self {
        Self {
            kind: ActionType::Other(SmolStr::default()),
            target: SmolStr::default(),
            method: Method::Other(SmolStr::default()),
            operation: None,
            tool: None,
            prompt: None,
            resource: None,
            skill: None,
            approval: None,
            diff: None,
            input_hash: SmolStr::default(),
        }
    }
}

impl Action {
    /// The tool, prompt, resource, skill and approval that are present, each with its field name.
    pub fn details(&self) -> impl Iterator<Item = (&'static str, &str)> {
        [
            ("tool", &self.tool),
            ("prompt", &self.prompt),
            ("resource", &self.resource),
            ("skill", &self.skill),
            ("approval", &self.approval),
        ]
        .into_iter()
        .filter_map(|(field, value)| Some((field, value.as_deref()?)))
    }
}

/// How the target was found.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AuditRouting")]
pub struct Routing {
    /// The routing stage that decided, such as `exact` or `search`.
    #[schemars(with = "String")]
    pub method: RoutingMethod,
    /// Calibrated probability that the target is right: 0.0 to 1.0.
    pub confidence: f64,
    /// Whether no agent matched, so that the fallback agent was used.
    pub fallback: bool,
    /// The time that the router took, in microseconds; absent for a call by name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latency_us: Option<u64>,
    /// The reflex that chose the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
}

/// The W3C trace context.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AuditTrace")]
pub struct Trace {
    /// 32 hex digits.
    #[schemars(with = "String")]
    pub trace_id: SmolStr,
    /// 16 hex digits.
    #[schemars(with = "String")]
    pub span_id: SmolStr,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_serializes_exactly_as_the_schema_specifies() {
        let text = concat!(
            r#"{"apiVersion":"audit.kgents.io/v1","kind":"AgentAuditEvent","#,
            r#""metadata":{"name":"evt-2025-12-11-143052-b7d9f0a1c2"},"spec":{"#,
            r#""timestamp":"2025-12-11T14:30:52.123Z","#,
            r#""agent":{"name":"b-gent","svid":"spiffe://kgents.io/agents/b-gent","cluster":"us-west-1"},"#,
            r#""action":{"type":"INVOKE","target":"l-gent","method":"SendMessage","input_hash":"hmac-sha256:00"},"#,
            r#""decision":{"outcome":"ALLOWED","policy":"default-allow","policies_checked":["a","b"],"latency_ms":47},"#,
            r#""routing":{"method":"exact","confidence":1.0,"fallback":false},"#,
            r#""trace":{"trace_id":"4bf92f3577b34da6a3ce929d0e0e4736","span_id":"00f067aa0ba902b7"}}}"#
        );
        let event: AgentAuditEvent = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&event).unwrap(), text);
        assert_eq!(event.spec.decision.outcome, DecisionOutcome::Allowed);
        let denied = text.replace(r#""ALLOWED""#, r#""DENIED""#).replace(
            r#""latency_ms":47"#,
            r#""latency_ms":47,"reason":"policy-denied""#,
        );
        let event: AgentAuditEvent = serde_json::from_str(&denied).unwrap();
        assert_eq!(serde_json::to_string(&event).unwrap(), denied);
        assert!(serde_json::from_str::<AgentAuditEvent>(&text.replace("io/v1", "io/v2")).is_err());
    }
}

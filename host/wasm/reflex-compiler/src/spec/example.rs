//! A rule's examples, which are its tests: input and expected actions.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Allow, ExpectedRedact, ExpectedSet, GivenArguments, GivenKind, GivenResponse, GivenTexts, Level,
};

/// A test case: an input and the expected actions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Example {
    /// A short name for the test case.
    #[schemars(length(min = 1, max = 200))]
    pub name: String,
    /// The input when the rule is triggered. Omitted fields take their defaults.
    #[serde(default)]
    pub given: Given,
    /// The actions that must occur, with the fields that matter; or `nothing`.
    pub expect: Expect,
}

/// The input when a rule is triggered.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Given {
    /// The current time. Default: 2026-01-01T00:00:00Z, a Thursday.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-moment"))]
    pub now: Option<String>,
    /// For rules with `group_by`: the current group.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-name"))]
    pub group: Option<String>,
    /// The rule's memory. Default: empty.
    #[serde(default)]
    pub memory: BTreeMap<String, Fact>,
    /// For rules with a `sense` trigger: the active pheromones.
    #[serde(default)]
    pub sensed: Option<Vec<Sensed>>,
    /// For rules with a `request` or `response` trigger: the request.
    #[serde(default)]
    pub request: Option<GivenRequest>,
    /// For rules with a `response` trigger: the response.
    #[serde(default)]
    pub response: Option<GivenResponse>,
    /// For rules with a `health` trigger: the health change.
    #[serde(default)]
    pub health: Option<GivenHealth>,
}

/// A literal value. Examples do not evaluate CEL.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[expect(missing_docs, reason = "the variants are the YAML scalar types")]
pub enum Fact {
    Truth(bool),
    Whole(i64),
    /// Above `i64::MAX`; the schema covers it as a number.
    #[schemars(skip)]
    Natural(u64),
    Real(f64),
    Text(String),
}

/// An active pheromone.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Sensed {
    /// The current intensity. Default: 1.
    #[serde(default)]
    #[schemars(range(min = 0, max = 1))]
    pub intensity: Option<f64>,
    /// The emitter. Default: the group, or `somebody`.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-name"))]
    pub source: Option<String>,
    /// The target agent. Default: the group, or broadcast.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-name"))]
    pub target: Option<String>,
    /// The time it was emitted. Default: `now`.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-moment"))]
    pub emitted_at: Option<String>,
}

/// An incoming request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenRequest {
    /// The request method. Default: `SendMessage`, `tools/call` or `CreateChatCompletion`.
    #[serde(default)]
    pub method: Option<String>,
    /// The caller. Default: the trigger's `from`, or `somebody`.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-name"))]
    pub caller: Option<String>,
    /// The agent that the request names. Default: the trigger's `to`, or none.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-name"))]
    pub target: Option<String>,
    /// The skill that the request names. Default: none.
    #[serde(default)]
    pub skill: Option<String>,
    /// The message text. Default: empty.
    #[serde(default)]
    pub text: String,
    /// Request headers, with lower-case names. Default: none.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// With `calls`: the kind. Default: `tool` or `model` if one is given, or the first in `calls`.
    #[serde(default)]
    pub kind: Option<GivenKind>,
    /// With `calls`: the MCP tool.
    #[serde(default)]
    pub tool: Option<String>,
    /// With `calls`: the tool's arguments. Their strings are also text, with the role `tool`.
    #[serde(default)]
    pub arguments: GivenArguments,
    /// With `calls`: the model or alias.
    #[serde(default)]
    pub model: Option<String>,
    /// With `calls`: the caller's groups. Default: none.
    #[serde(default)]
    pub groups: Vec<String>,
    /// With `calls`: the first caller of the chain. Default: the caller.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-name"))]
    pub origin: Option<String>,
    /// With `calls`: the share of the caller's budget that is left. Default: 1.
    #[serde(default)]
    #[schemars(range(min = 0, max = 1))]
    pub budget_left: Option<f64>,
    /// With `calls`: texts by role. `text` has the role `user`, or `tool` in a tool call.
    #[serde(default)]
    pub text_by_role: GivenTexts,
}

/// A change of an agent's health.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenHealth {
    /// The agent. Default: the trigger's `agent`, or `somebody`.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-name"))]
    pub agent: Option<String>,
    /// The previous status. Default: `healthy`.
    #[serde(default = "Status::healthy")]
    pub was: Status,
    /// The new status.
    pub status: Status,
    /// A one-sentence reason.
    #[serde(default)]
    pub reason: String,
}

/// An agent's health status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum Status {
    Unknown,
    Healthy,
    Degraded,
    Failed,
}

impl Status {
    const fn healthy() -> Self {
        Self::Healthy
    }
}

/// The expected result of an example.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum Expect {
    /// `nothing`
    Nothing(Nothing),
    /// The rule performs at least these actions.
    Actions(#[schemars(length(min = 1))] Vec<Expected>),
}

/// The keyword for a rule that does not fire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Nothing {
    /// The rule's condition is false or, with `calls`, the rule does nothing.
    Nothing,
}

/// An expected action. Set exactly one; omitted fields match any value.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "each field is named after an action")]
pub struct Expected {
    #[serde(default)]
    pub emit: Option<ExpectedEmit>,
    #[serde(default)]
    pub call: Option<ExpectedCall>,
    #[serde(default)]
    pub route: Option<ExpectedRoute>,
    #[serde(default)]
    pub allow: Option<Allow>,
    #[serde(default)]
    pub deny: Option<ExpectedDeny>,
    #[serde(default)]
    pub redact: Option<ExpectedRedact>,
    #[serde(default)]
    pub set: Option<ExpectedSet>,
    #[serde(default)]
    pub limit: Option<ExpectedLimit>,
    #[serde(default)]
    pub mark: Option<ExpectedMark>,
    #[serde(default)]
    pub remember: Option<BTreeMap<String, Fact>>,
    #[serde(default)]
    pub log: Option<ExpectedLog>,
    #[serde(default)]
    pub count: Option<ExpectedCount>,
    #[serde(default)]
    pub event: Option<BTreeMap<String, Fact>>,
    #[serde(default)]
    pub annotate: Option<BTreeMap<String, Fact>>,
    #[serde(default)]
    pub scale: Option<BTreeMap<String, Fact>>,
    #[serde(default)]
    pub propose: Option<BTreeMap<String, Fact>>,
}

/// The fields to check on an `emit` action.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields are documented on the action")]
pub struct ExpectedEmit {
    #[serde(default, rename = "type")]
    #[schemars(extend("format" = "kgents-pheromone"))]
    pub kind: Option<String>,
    #[serde(default)]
    pub target: Option<String>,
    #[serde(default)]
    pub intensity: Option<f64>,
    #[serde(default)]
    #[schemars(extend("format" = "kgents-span"))]
    pub half_life: Option<String>,
    #[serde(default)]
    #[schemars(extend("format" = "kgents-span"))]
    pub ttl: Option<String>,
    /// The payload contains at least these values.
    #[serde(default)]
    pub payload: BTreeMap<String, Fact>,
}

/// The fields to check on a `call` action.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields are documented on the action")]
pub struct ExpectedCall {
    #[serde(default)]
    pub agent: Option<String>,
    #[serde(default)]
    pub text: Option<String>,
}

/// The fields to check on a `route` action.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields are documented on the action")]
pub struct ExpectedRoute {
    #[serde(default)]
    pub model: Option<String>,
    #[serde(default)]
    pub share: Option<f64>,
    #[serde(default)]
    pub agent: Option<String>,
}

/// The fields to check on a `deny` action.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields are documented on the action")]
pub struct ExpectedDeny {
    #[serde(default)]
    pub reason: Option<String>,
}

/// The fields to check on a `limit` action.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields are documented on the action")]
pub struct ExpectedLimit {
    #[serde(default)]
    pub tool: Option<String>,
    #[serde(default)]
    pub model: Option<String>,
    #[serde(default)]
    pub agent: Option<String>,
    #[serde(default)]
    pub caller: Option<String>,
    #[serde(default)]
    pub factor: Option<f64>,
    #[serde(default)]
    pub rate: Option<ExpectedRate>,
    #[serde(default, rename = "for")]
    #[schemars(extend("format" = "kgents-span"))]
    pub lasts: Option<String>,
}

/// A number of requests per period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum ExpectedRate {
    /// For example `20/s`, `100/m` or `5/10s`.
    Short(#[schemars(extend("format" = "kgents-rate", "examples" = ["20/s"]))] String),
    /// The rate as separate fields.
    Parts(ExpectedRateParts),
}

/// The fields to check on a rate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields are documented on the action")]
pub struct ExpectedRateParts {
    #[serde(default)]
    pub requests: Option<u64>,
    #[serde(default)]
    #[schemars(extend("format" = "kgents-span"))]
    pub per: Option<String>,
    #[serde(default)]
    pub burst: Option<u64>,
}

/// The fields to check on a `mark` action.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields are documented on the action")]
pub struct ExpectedMark {
    #[serde(default)]
    pub agent: Option<String>,
    #[serde(default)]
    pub status: Option<Status>,
    #[serde(default, rename = "for")]
    #[schemars(extend("format" = "kgents-span"))]
    pub lasts: Option<String>,
    #[serde(default)]
    pub reason: Option<String>,
}

/// The fields to check on a `log` action.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields are documented on the action")]
pub struct ExpectedLog {
    #[serde(default)]
    pub text: Option<String>,
    #[serde(default)]
    pub level: Option<Level>,
}

/// The fields to check on a `count` action.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields are documented on the action")]
pub struct ExpectedCount {
    #[serde(default)]
    pub name: Option<String>,
    #[serde(default)]
    pub by: Option<u64>,
}

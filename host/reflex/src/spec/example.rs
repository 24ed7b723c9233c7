//! Examples of a rule, which are its tests: what is given, and what must come of it.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Allow, Level};

/// A situation, and what the rule does in it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Example {
    /// What it shows, in a few words.
    #[schemars(length(min = 1, max = 200))]
    pub name: String,
    /// What is so when the rule is woken; what is not given is as usual.
    #[serde(default)]
    pub given: Given,
    /// The actions that must occur, with the fields that matter; or `nothing`.
    pub expect: Expect,
}

/// What is so when a rule is woken.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Given {
    /// The time; without it 2026-01-01T00:00:00Z, a Thursday.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-moment"))]
    pub now: Option<String>,
    /// For rules that `group_by`: whose turn it is.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-name"))]
    pub group: Option<String>,
    /// What the rule remembers; without it nothing.
    #[serde(default)]
    pub memory: BTreeMap<String, Fact>,
    /// For rules that `sense`: what is in the air.
    #[serde(default)]
    pub sensed: Option<Vec<Sensed>>,
    /// For rules that a `request` wakes.
    #[serde(default)]
    pub request: Option<GivenRequest>,
    /// For rules that an agent's `health` wakes.
    #[serde(default)]
    pub health: Option<GivenHealth>,
}

/// A value as it is; nothing is computed in examples.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[expect(missing_docs, reason = "they are what YAML has")]
pub enum Fact {
    Truth(bool),
    Whole(i64),
    /// Above what an `i64` holds; the schema has it among the numbers.
    #[schemars(skip)]
    Natural(u64),
    Real(f64),
    Text(String),
}

/// A pheromone in the air.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Sensed {
    /// How strong it is now; without it 1.
    #[serde(default)]
    #[schemars(range(min = 0, max = 1))]
    pub intensity: Option<f64>,
    /// Who emitted it; without it the group, or `somebody`.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-name"))]
    pub source: Option<String>,
    /// Whom it is meant for; without it the group, or everybody.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-name"))]
    pub target: Option<String>,
    /// When it was emitted; without it now.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-moment"))]
    pub emitted_at: Option<String>,
}

/// A request on its way.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenRequest {
    /// What is wanted; without it `SendMessage`.
    #[serde(default)]
    pub method: Option<String>,
    /// Who asks; without it whom the trigger names, or `somebody`.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-name"))]
    pub caller: Option<String>,
    /// The agent that was named; without it whom the trigger names, or nobody.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-name"))]
    pub target: Option<String>,
    /// The skill that was named; without it none.
    #[serde(default)]
    pub skill: Option<String>,
    /// The caller's words; without it none.
    #[serde(default)]
    pub text: String,
    /// Headers by their names in lower case; without it none.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
}

/// A change of an agent's health.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenHealth {
    /// Whose; without it whom the trigger names, or `somebody`.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-name"))]
    pub agent: Option<String>,
    /// What it was; without it `healthy`.
    #[serde(default = "Status::healthy")]
    pub was: Status,
    /// What it is now.
    pub status: Status,
    /// Why, in one sentence.
    #[serde(default)]
    pub reason: String,
}

/// What an agent's health can be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the names say it")]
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

/// What a rule does in an example.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum Expect {
    /// `nothing`
    Nothing(Nothing),
    /// At least these.
    Actions(#[schemars(length(min = 1))] Vec<Expected>),
}

/// The word for a rule that does not act.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Nothing {
    /// Its condition does not hold.
    Nothing,
}

/// An action that must occur; fields that are not named are free. One of these.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "they are the actions, by their names")]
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
    pub limit: Option<ExpectedLimit>,
    #[serde(default)]
    pub mark: Option<ExpectedMark>,
    #[serde(default)]
    pub remember: Option<BTreeMap<String, Fact>>,
    #[serde(default)]
    pub log: Option<ExpectedLog>,
    #[serde(default)]
    pub count: Option<ExpectedCount>,
}

/// What matters of a pheromone that must be emitted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "they are those of the action")]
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
    /// At least these facts.
    #[serde(default)]
    pub payload: BTreeMap<String, Fact>,
}

/// What matters of a message that must be sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "they are those of the action")]
pub struct ExpectedCall {
    #[serde(default)]
    pub agent: Option<String>,
    #[serde(default)]
    pub text: Option<String>,
}

/// Where a request must be led.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "they are those of the action")]
pub struct ExpectedRoute {
    #[serde(default)]
    pub agent: Option<String>,
}

/// Why a request must be refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "they are those of the action")]
pub struct ExpectedDeny {
    #[serde(default)]
    pub reason: Option<String>,
}

/// What matters of how requests must be held back.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "they are those of the action")]
pub struct ExpectedLimit {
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

/// So many requests in a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum ExpectedRate {
    /// For example `20/s`, `100/m` or `5/10s`.
    Short(#[schemars(extend("format" = "kgents-rate", "examples" = ["20/s"]))] String),
    /// What matters of it, in parts.
    Parts(ExpectedRateParts),
}

/// What matters of so many requests in a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "they are those of the action")]
pub struct ExpectedRateParts {
    #[serde(default)]
    pub requests: Option<u64>,
    #[serde(default)]
    #[schemars(extend("format" = "kgents-span"))]
    pub per: Option<String>,
    #[serde(default)]
    pub burst: Option<u64>,
}

/// What matters of how an agent's health must be set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "they are those of the action")]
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

/// What matters of a line that must be written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "they are those of the action")]
pub struct ExpectedLog {
    #[serde(default)]
    pub text: Option<String>,
    #[serde(default)]
    pub level: Option<Level>,
}

/// What matters of a counter that must grow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "they are those of the action")]
pub struct ExpectedCount {
    #[serde(default)]
    pub name: Option<String>,
    #[serde(default)]
    pub by: Option<u64>,
}

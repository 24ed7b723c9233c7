//! The ReflexSpec as people write it. The doc comments are what editors show, by way
//! of the schema; what is wrong with a document is told by the same schema.

mod action;
mod example;

use std::collections::BTreeMap;

pub use action::*;
pub use example::*;
use kgents_engine::deciders::pheromone::KINDS;
use kgents_engine::reflexes::{GroupBy, Scalar};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A small rule that the mesh follows by itself. `kgents reflex test` runs its examples.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(title = "Reflex")]
pub struct Reflex {
    /// `reflex.kgents.io/v1`
    pub api_version: ReflexVersion,
    /// `Reflex`
    pub kind: ReflexKind,
    /// What the rule is called.
    pub metadata: Metadata,
    /// What it does.
    pub spec: Spec,
}

/// The version of the Reflex resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ReflexVersion {
    /// The only one.
    #[serde(rename = "reflex.kgents.io/v1")]
    V1,
}

/// The kind of the Reflex resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ReflexKind {
    /// The only one.
    Reflex,
}

/// What a rule is called.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Metadata {
    /// Unique among the reflexes of a mesh: a-z, 0-9 and `-`.
    #[schemars(extend("format" = "kgents-label", "examples" = ["back-off-on-warnings"]))]
    pub name: String,
    /// Its Kubernetes namespace; the mesh does not read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Kubernetes labels; the mesh does not read them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Kubernetes annotations; the mesh does not read them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// What wakes a rule, when it acts, and what it does then.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Spec {
    /// One sentence for whoever meets this rule in a log.
    #[serde(default)]
    #[schemars(length(max = 300))]
    pub description: String,
    /// A reflex cannot ask a language model: only `false` is possible.
    #[serde(default)]
    pub requires_llm: bool,
    /// A reflex cannot use Python: only an empty list is possible.
    #[serde(default)]
    pub requires_python_libs: Vec<String>,
    /// How far it reaches. `emit` and `call` need `mesh-only`.
    #[serde(default)]
    pub io_pattern: IoPattern,
    /// What wakes it: one of `sense`, `request`, `schedule`, `health`.
    pub trigger: Trigger,
    /// What it remembers from one run to the next, as `memory.NAME`; nothing is there
    /// at first, so ask with `has(memory.NAME)`.
    #[serde(default)]
    #[schemars(extend("examples" = [{"last": {"type": "timestamp"}}]))]
    pub memory: BTreeMap<String, Memory>,
    /// The condition, in CEL; without one it always holds. `false` turns the rule off.
    #[serde(default)]
    #[schemars(extend("examples" = ["sensed.filter(p, p.intensity > 0.5).size() >= 3"]))]
    pub when: Condition,
    /// What is done, in this order, all of it or nothing. In values `${…}` is CEL.
    #[schemars(length(min = 1))]
    pub then: Vec<Action>,
    /// Examples are its tests: a version that fails one is never put into use.
    #[serde(default)]
    pub examples: Vec<Example>,
}

/// How far a rule reaches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum IoPattern {
    /// It decides about what passes through this node, and nothing else.
    #[default]
    None,
    /// It may also emit pheromones and call agents.
    MeshOnly,
    /// As `mesh-only`, for a mesh whose agents live in Kubernetes.
    K8sApi,
}

/// What wakes a rule; one of these.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Trigger {
    /// Looks at pheromones again and again; they are in `sensed`, strongest first.
    #[serde(default)]
    pub sense: Option<Sense>,
    /// Sees each request before it is routed, as `request`.
    #[serde(default)]
    pub request: Option<Request>,
    /// At its time.
    #[serde(default)]
    pub schedule: Option<Schedule>,
    /// When an agent's health changes; the change is in `health`.
    #[serde(default)]
    pub health: Option<Health>,
}

/// Which pheromones are looked at, and how often.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Sense {
    /// Their type.
    #[serde(rename = "type")]
    #[schemars(extend("format" = "kgents-pheromone", "enum" = KINDS))]
    pub kind: String,
    /// Between two looks; 10ms to 1h.
    #[serde(default = "hundred_ms")]
    #[schemars(extend("format" = "kgents-span", "examples" = ["100ms", "5s"]))]
    pub every: String,
    /// Runs once for each value that pheromones have here, with that value in `group`
    /// and a memory of its own.
    #[serde(default)]
    #[schemars(with = "Option<Group>")]
    pub group_by: Option<GroupBy>,
}

/// As fast as a person notices.
fn hundred_ms() -> String {
    "100ms".to_owned()
}

/// The schema of [`GroupBy`], which the engine owns.
#[derive(JsonSchema)]
#[schemars(rename_all = "snake_case")]
#[expect(dead_code, reason = "only its schema is used")]
enum Group {
    /// Whom they are meant for; broadcasts are in no group.
    Target,
    /// Who emitted them.
    Source,
}

/// Which requests wake the rule; without both, all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Request {
    /// Only requests that reach this agent, named by the caller or found by the mesh.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-name", "examples" = ["translation"]))]
    pub to: Option<String>,
    /// Only requests of this caller; `anonymous` is who shows no identity.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-name", "examples" = ["anonymous"]))]
    pub from: Option<String>,
}

/// When the rule runs; one of these.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// So often, from a minute on at whole multiples of it since the Unix epoch; 1s to 24h.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-span", "examples" = ["5m"]))]
    pub every: Option<String>,
    /// Minute, hour, day, month and weekday as cron has them, in UTC.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-cron", "examples" = ["0 3 * * *"]))]
    pub cron: Option<String>,
}

/// Whose health wakes the rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Health {
    /// Only this agent's.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-name", "examples" = ["translation"]))]
    pub agent: Option<String>,
}

/// One thing that a rule remembers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Memory {
    /// What it holds.
    #[serde(rename = "type")]
    #[schemars(with = "Holds")]
    pub of: Scalar,
}

/// The schema of [`Scalar`], which the engine owns.
#[derive(JsonSchema)]
#[schemars(rename_all = "snake_case")]
#[expect(dead_code, reason = "only its schema is used")]
enum Holds {
    Bool,
    Int,
    Uint,
    Double,
    String,
    Timestamp,
    Duration,
}

/// A condition: CEL, or `true` or `false`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum Condition {
    /// CEL of type bool.
    Code(#[schemars(length(min = 1))] String),
    /// Always, or never.
    Fixed(bool),
}

impl Default for Condition {
    fn default() -> Self {
        Self::Fixed(true)
    }
}

//! The `RoutingExamples` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Example, Label, Metadata};

/// What people say who want one agent, and what others say.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(title = "RoutingExamples")]
pub struct RoutingExamples {
    /// `routing.kgents.io/v1`
    pub api_version: ExamplesVersion,
    /// `RoutingExamples`
    pub kind: ExamplesKind,
    /// What the examples are called.
    pub metadata: Metadata,
    /// For whom they are, and what they say.
    pub spec: ExamplesSpec,
}

/// The version of the RoutingExamples resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ExamplesVersion {
    /// The only one.
    #[serde(rename = "routing.kgents.io/v1")]
    V1,
}

/// The kind of the RoutingExamples resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ExamplesKind {
    /// The only one.
    RoutingExamples,
}

/// For whom the examples are, and what they say.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ExamplesSpec {
    /// The agent, by its name in the mesh; it may come later.
    pub agent: Label,
    /// The id of its skill; without it the skill whose words each example shares
    /// most.
    #[serde(default)]
    #[schemars(length(min = 1, max = 128))]
    pub skill: Option<String>,
    /// What people say who want this; the last 200 count.
    #[serde(default)]
    pub examples: Vec<Example>,
    /// What people say who want something else: the agent is left out for these
    /// words.
    #[serde(default)]
    pub counter_examples: Vec<Example>,
}

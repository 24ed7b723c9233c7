//! The types of the Kubernetes-style resources. Their doc comments are published in the
//! JSON schemas. This module uses no other module of the crate.

pub(crate) mod budget;
mod error;
mod pheromone;
mod policy;
mod routing_examples;
mod text;

use std::collections::BTreeMap;

pub use kgents_types::resources::AgentCard;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub(crate) use budget::micros;
pub use budget::{Budget, BudgetKind, BudgetSpec, BudgetVersion, PerUser, Window};
pub use error::{BudgetError, PheromoneError, ValueError};
pub use pheromone::Pheromone;
pub use policy::Policy;
pub use routing_examples::{ExamplesKind, ExamplesSpec, ExamplesVersion, RoutingExamples};
pub(crate) use text::written_as_text;
pub use text::{Example, Label};

/// The metadata of a resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Metadata {
    /// Unique among resources of its kind.
    pub name: Label,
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

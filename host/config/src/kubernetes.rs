//! `kubernetes` in mesh.yaml.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::values::Label;

/// The mesh's place in a Kubernetes cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Kubernetes {
    /// The mesh's namespace. Its resources apply to the whole mesh; other namespaces are tenants.
    pub namespace: Label,
    /// The ServiceAccount of the controller, in that namespace.
    #[serde(default = "controller")]
    pub controller: Label,
    /// The cluster's DNS domain.
    #[serde(default = "domain")]
    pub domain: String,
    /// The namespaces whose Proposals are read, and whose resources proposals may change.
    #[serde(default)]
    pub proposals: Vec<Label>,
}

fn controller() -> Label {
    Label::of("kgents-controller")
}

fn domain() -> String {
    "cluster.local".to_owned()
}

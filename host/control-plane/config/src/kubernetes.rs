//! `kubernetes` in mesh.yaml.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::resources::{Window, micros};
use crate::values::Label;

/// The same as the Helm chart's default for the account `mesh`.
const SHARE_TOKENS: u64 = 1_000_000;

/// The mesh's place in a Kubernetes cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Kubernetes {
    /// The mesh's namespace. Its resources apply to the whole mesh; other namespaces are tenants.
    pub namespace: Label,
    /// The name of the controller's ServiceAccount, in the mesh's namespace.
    #[serde(default = "controller")]
    pub controller: Label,
    /// The cluster's DNS domain.
    #[serde(default = "domain")]
    pub domain: String,
    /// The namespaces whose Proposals are read, and whose resources proposals may change.
    #[serde(default)]
    pub proposals: Vec<Label>,
    /// The budget of each tenant namespace. Its tokens are separate from the account `mesh`.
    #[serde(default = "share")]
    pub share: Share,
    /// The budgets of particular namespaces, in place of `share`.
    #[serde(default)]
    #[schemars(extend("propertyNames" = {"format": "kgents-label"}))]
    pub shares: BTreeMap<Label, Share>,
}

/// The budget that all pods, sidecars and reflexes of a namespace pay from.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Share {
    /// Tokens per window: 0 to 10^15.
    #[schemars(range(max = 1_000_000_000_000_000_u64))]
    pub tokens: u64,
    /// When the budget resets. By default it resets together with the account `mesh`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<Window>,
    /// Money per window for language models, apart from that of the account `mesh`. By default the
    /// namespace pays from the cost limit of `mesh`, up to half of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0.0, max = 1e12))]
    pub cost: Option<f64>,
}

impl Kubernetes {
    /// Converts the shares to the ledger's type.
    pub fn shares_for_ledger(&self) -> kgents_budget::Shares {
        let convert = |share: &Share| kgents_budget::Share {
            tokens: share.tokens,
            window: share.window.map(Window::for_ledger),
            cost_micros: share.cost.map(micros),
        };
        kgents_budget::Shares {
            operator: self.namespace.get().to_owned(),
            default: convert(&self.share),
            by_namespace: self
                .shares
                .iter()
                .map(|(namespace, share)| (namespace.get().to_owned(), convert(share)))
                .collect(),
        }
    }
}

const fn share() -> Share {
    Share {
        tokens: SHARE_TOKENS,
        window: None,
        cost: None,
    }
}

fn controller() -> Label {
    Label::of("kgents-controller")
}

fn domain() -> String {
    "cluster.local".to_owned()
}

//! The `Budget` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Label, Metadata};

/// Tokens that an account may use in a window of time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(title = "Budget")]
pub struct Budget {
    /// `policy.kgents.io/v1`
    pub api_version: BudgetVersion,
    /// `Budget`
    pub kind: BudgetKind,
    /// What the budget is called.
    pub metadata: Metadata,
    /// Whose it is and how much.
    pub spec: BudgetSpec,
}

/// The version of the Budget resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum BudgetVersion {
    /// The only one.
    #[serde(rename = "policy.kgents.io/v1")]
    V1,
}

/// The kind of the Budget resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum BudgetKind {
    /// The only one.
    Budget,
}

/// Whose budget it is and how much.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BudgetSpec {
    /// The account; `mesh` is the free pool that others are allocated from.
    pub account: Label,
    /// Tokens per window: 1 to 10^15.
    #[schemars(range(min = 1, max = 1_000_000_000_000_000_u64))]
    pub tokens: u64,
    /// When it starts anew.
    #[serde(default)]
    pub window: Window,
}

/// When a budget starts anew.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Window {
    /// At midnight, UTC.
    #[default]
    Day,
    /// At each full hour.
    Hour,
    /// Never: it is all there is.
    Total,
}

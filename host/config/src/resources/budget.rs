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
    /// The budget's name and labels.
    pub metadata: Metadata,
    /// The account and its limit.
    pub spec: BudgetSpec,
}

/// The version of the Budget resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum BudgetVersion {
    /// The only supported value.
    #[serde(rename = "policy.kgents.io/v1")]
    V1,
}

/// The kind of the Budget resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum BudgetKind {
    /// The only supported value.
    Budget,
}

/// The account and its limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BudgetSpec {
    /// The account; `mesh` is the free pool that others are allocated from.
    pub account: Label,
    /// Tokens per window: 1 to 10^15.
    #[schemars(range(min = 1, max = 1_000_000_000_000_000_u64))]
    pub tokens: u64,
    /// When the budget resets.
    #[serde(default)]
    pub window: Window,
}

/// When a budget resets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Window {
    /// At midnight, UTC.
    #[default]
    Day,
    /// At the start of each hour.
    Hour,
    /// Never.
    Total,
}

impl Budget {
    /// The budget as the ledger takes it.
    pub fn for_ledger(&self) -> kgents_budget::Budget {
        kgents_budget::Budget {
            account: self.spec.account.get().to_owned(),
            tokens: self.spec.tokens,
            window: match self.spec.window {
                Window::Day => kgents_budget::Window::Day,
                Window::Hour => kgents_budget::Window::Hour,
                Window::Total => kgents_budget::Window::Total,
            },
        }
    }
}

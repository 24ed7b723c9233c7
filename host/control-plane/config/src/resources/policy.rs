//! The `Policy` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{BudgetVersion, Metadata};

/// Cedar policies. In a tenant's namespace they apply only to its agents and accounts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(title = "Policy")]
pub struct Policy {
    /// `policy.kgents.io/v1`
    pub api_version: BudgetVersion,
    /// `Policy`
    pub kind: PolicyKind,
    /// The resource's name, which also names its policies that have no `@id`.
    pub metadata: Metadata,
    /// The policies.
    pub spec: PolicySpec,
}

/// The kind of the Policy resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PolicyKind {
    /// The only supported value.
    Policy,
}

/// The policies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PolicySpec {
    /// One or more policies in the Cedar language.
    #[schemars(length(min = 1, max = 262_144))]
    pub cedar: String,
}

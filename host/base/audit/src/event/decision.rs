//! The outcome of an interaction, and what lies behind it.

use kgents_types::audit::Reason;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// How an interaction ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum DecisionOutcome {
    /// Allowed and completed.
    Allowed,
    /// Rejected.
    Denied,
    /// Allowed, but failed.
    Failed,
}

/// The outcome of an interaction, and the policies behind it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AuditDecision")]
pub struct Decision {
    /// How it ended.
    pub outcome: DecisionOutcome,
    /// The deciding policy's id.
    #[schemars(with = "String")]
    pub policy: SmolStr,
    /// The ids of all evaluated policies.
    #[schemars(with = "Vec<String>")]
    pub policies_checked: Vec<SmolStr>,
    /// From arrival to the end, in milliseconds.
    pub latency_ms: u64,
    /// The stable code of a denial or failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub reason: Option<Reason>,
    /// The decision if the `@shadow` policies were enforced. Present only if it differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shadow: Option<Shadow>,
    /// Whether a policy with `@audit` applied.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub audit_required: bool,
    /// How the agent failed, if it caused the failure: `UNREACHABLE`, `TIMEOUT`, `SERVER_ERROR`,
    /// `CREDENTIALS`, `INTERNAL_ERROR`, `MALFORMED` or `OVERLOADED`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub fault: Option<SmolStr>,
    /// The `Retry-After` that the agent sent with its fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after_seconds: Option<u32>,
    /// The underlying cause of a denial or failure, where `reason` and `policy` do not name it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<Box<Cause>>,
}

/// The facts behind a denial or failure. They hold no content and no address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "AuditCause")]
pub struct Cause {
    /// A stable code, such as `CERTIFICATE_EXPIRED`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// The HTTP status with which the agent or provider answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// The account whose budget refused the call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// The Cedar action that the policies denied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<String>,
    /// Whether the policies denied the original caller, on whose behalf the call was made.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub denies_origin: bool,
    /// The first permits that give the denied caller such access only under a condition.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditional_permits: Vec<String>,
}

/// A decision that was not enforced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ShadowDecision")]
pub struct Shadow {
    /// Whether it allows.
    pub allowed: bool,
    /// The deciding policy's id.
    pub policy: String,
}

//! An approval, as the API shows it.

use kgents_types::Payload;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The start of the reason of a call that has run before.
pub(crate) const REPEATED: &str = "REPEATED CALL";

/// What waits for approval.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "ApprovalKind")]
pub enum Kind {
    /// A call that a policy with `@approval` matches.
    Call,
    /// A new or changed tool of a pinned server, or its changed instructions.
    Tool,
}

/// The state of an approval.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "ApprovalStatus")]
pub enum Status {
    /// It waits for a reviewer.
    Pending,
    /// It is approved, and not used yet.
    Approved,
    /// The call was forwarded, or the tool is offered.
    Used,
    /// A reviewer denied it.
    Denied,
    /// It was not decided or not used in time.
    Expired,
    /// The caller withdrew it, or the tool changed again.
    Cancelled,
}

/// A call or a tool change that needs a person's approval.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Approval {
    /// `apr-` and 12 hexadecimal digits.
    pub id: String,
    /// What waits.
    pub kind: Kind,
    /// Its state.
    pub status: Status,
    /// The caller, such as `user/ada`; empty for a tool change.
    pub caller: String,
    /// The callers before it, if it calls on behalf of another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chain: Option<Chain>,
    /// The agent or MCP server.
    pub agent: String,
    /// The tool, if the request is for one.
    pub tool: Option<String>,
    /// The policy that requires approval; empty for a tool change.
    pub policy: String,
    /// The text of the policy's `@approval`, or what changed in the tool.
    pub reason: String,
    /// The call's arguments or message. Only for a pending call, and not in lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arguments: Option<Payload>,
    /// A unified diff of the tool's definition. Not in lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diff: Option<String>,
    /// When it was requested, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// When it expires, in the same unit. A tool change does not.
    pub expires_ms: Option<u64>,
    /// The reviewer who decided, such as `user/ada`.
    pub decided_by: Option<String>,
    /// The reviewer's comment.
    pub comment: Option<String>,
}

/// The callers that led to a held call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "ApprovalChain")]
pub struct Chain {
    /// The original caller, such as `user/ada`.
    pub on_behalf_of: String,
    /// The agents since, ending with the caller.
    pub via: Vec<String>,
    /// The audit event of the first call of the request that asked for the approval.
    pub request: String,
}

/// Approvals, newest first.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ApprovalList {
    /// Those that the caller may decide, and its own.
    pub approvals: Vec<Approval>,
}

/// The body of a request to approve or deny.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "ApprovalDecision")]
pub struct Decision {
    /// Up to 1,000 characters. A denied caller gets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
}

impl Status {
    /// Its name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Approved => "approved",
            Self::Used => "used",
            Self::Denied => "denied",
            Self::Expired => "expired",
            Self::Cancelled => "cancelled",
        }
    }
}

impl Approval {
    /// `context.target` of the policy action `approve`.
    pub fn target(&self) -> String {
        let kind = match self.kind {
            Kind::Call => "Call",
            Kind::Tool => "Tool",
        };
        format!(
            "{kind}/{}/{}",
            self.agent,
            self.tool.as_deref().unwrap_or_default()
        )
    }

    /// The original caller, if that is not `caller`.
    pub fn on_behalf_of(&self) -> Option<&str> {
        Some(&self.chain.as_ref()?.on_behalf_of)
    }

    /// Whether `caller` makes the call, or it is made on their behalf.
    pub fn is_by_or_for(&self, caller: &str) -> bool {
        self.caller == caller || self.on_behalf_of() == Some(caller)
    }

    /// Whether an identical call has run before. `reason` then says when.
    pub fn is_repeated(&self) -> bool {
        self.reason.starts_with(REPEATED)
    }

    pub(crate) fn is_past(&self, now_ms: u64) -> bool {
        self.expires_ms
            .is_some_and(|expires_ms| expires_ms <= now_ms)
    }

    pub(crate) fn status_at(&self, now_ms: u64) -> Status {
        match self.status {
            Status::Pending | Status::Approved if self.is_past(now_ms) => Status::Expired,
            status => status,
        }
    }
}

//! The REST operations for status, audit, compliance, policies and proposals. One table serves the
//! codec, the audit trail and the OpenAPI document.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::payload::Payload;

/// A request for one of these operations.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AdminCall {
    /// The requested operation.
    pub operation: AdminOperation,
    /// The path's `{id}`; empty if it has none.
    pub id: String,
    /// The query's parameters.
    pub query: BTreeMap<String, String>,
    /// The body of a POST.
    pub body: Option<Payload>,
}

impl AdminCall {
    /// A request with this body and no parameters.
    #[must_use]
    pub fn new(operation: AdminOperation, body: Option<Payload>) -> Self {
        Self {
            operation,
            id: String::new(),
            query: BTreeMap::new(),
            body,
        }
    }
}

/// The HTTP route and audit metadata of an operation.
#[derive(Clone, Copy, Debug)]
pub struct AdminRoute {
    /// The operation's name in audit events and metrics.
    pub name: &'static str,
    /// The HTTP method.
    pub method: &'static str,
    /// The path, with `{id}` for its parameter.
    pub path: &'static str,
    /// The action type in audit events.
    pub kind: &'static str,
    /// The names of its query's parameters.
    pub query: &'static [&'static str],
    /// A one-line summary.
    pub summary: &'static str,
}

macro_rules! operations {
    ($($name:ident: $method:literal $path:literal, $kind:literal, $query:expr, $summary:literal;)*) => {
        /// An operation of the table.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum AdminOperation {
            $(#[doc = $summary] $name,)*
        }

        impl AdminOperation {
            /// Every operation.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// Returns the operation's route.
            #[must_use]
            pub const fn route(self) -> AdminRoute {
                match self {
                    $(Self::$name => AdminRoute {
                        name: stringify!($name),
                        method: $method,
                        path: $path,
                        kind: $kind,
                        query: &$query,
                        summary: $summary,
                    },)*
                }
            }
        }
    };
}

operations! {
    GetStatus: "GET" "/v1/status", "OBSERVE", ["cluster"],
        "Get the status of this cluster, of another, or of `all`";
    ListBudgets: "GET" "/v1/budgets", "OBSERVE", [],
        "List the budgets whose balance the caller may read";
    SearchEvents: "GET" "/v1/audit/events", "AUDIT",
        ["start", "end", "tz", "caller", "target", "outcome", "task", "trace", "subject", "action", "tool", "key", "after", "limit"],
        "Find the latest audit events";
    GetRequestTree: "GET" "/v1/audit/events/{id}/tree", "AUDIT", [],
        "Get the calls of the request that an event is part of, as a tree";
    ListCallRecords: "GET" "/v1/audit/calls", "AUDIT", ["events"],
        "List this cluster's records of some calls, and of those that they caused";
    StopRequest: "POST" "/v1/requests/{id}/stop", "STOP_REQUEST", [],
        "Refuse all further calls of the request that an event is part of, and cancel its tasks";
    ListTrailFiles: "GET" "/v1/audit/files", "AUDIT", ["cluster"],
        "List the files of the audit trail";
    ReadTrailFile: "GET" "/v1/audit/files/{id}", "AUDIT", ["cluster", "offset"],
        "Read a part of a file of the audit trail";
    GetReport: "GET" "/v1/compliance/report", "AUDIT",
        ["start", "end", "tz", "residency", "verify_all"],
        "Compute a signed compliance report";
    EraseSubject: "POST" "/v1/compliance/erasures", "ERASE", [],
        "Erase a data subject on all clusters";
    ListHolds: "GET" "/v1/compliance/holds", "AUDIT", [],
        "List the legal holds";
    PlaceHold: "POST" "/v1/compliance/holds", "HOLD", [],
        "Place a legal hold, which suspends retention";
    ReleaseHold: "DELETE" "/v1/compliance/holds/{id}", "HOLD", [],
        "Release a legal hold";
    ListPolicies: "GET" "/v1/policies", "EXPLAIN", [],
        "List the policies in force, with their text";
    ExplainPolicy: "POST" "/v1/policies/explain", "EXPLAIN", [],
        "Evaluate the policies for a request, without making it";
    ReplayPolicies: "POST" "/v1/policies/replay", "AUDIT", [],
        "List the recorded decisions that other policies would change";
    ListProposals: "GET" "/v1/proposals", "OBSERVE", [],
        "List proposals, newest first";
    CreateProposal: "POST" "/v1/proposals", "PROPOSE", [],
        "Propose a change";
    GetProposal: "GET" "/v1/proposals/{id}", "OBSERVE", [],
        "Get a proposal, with its diff, checks and risk";
    ApproveProposal: "POST" "/v1/proposals/{id}/approve", "APPROVE", [],
        "Approve a proposal";
    RejectProposal: "POST" "/v1/proposals/{id}/reject", "APPROVE", [],
        "Reject a proposal, or withdraw your own";
    ListApprovals: "GET" "/v1/approvals", "OBSERVE", ["status"],
        "List the calls and tool changes that need or needed approval, newest first";
    GetApproval: "GET" "/v1/approvals/{id}", "OBSERVE", [],
        "Get an approval, with its arguments or diff";
    GrantApproval: "POST" "/v1/approvals/{id}/approve", "APPROVE", [],
        "Approve a call or a tool change";
    DenyApproval: "POST" "/v1/approvals/{id}/deny", "APPROVE", [],
        "Deny a call or a tool change, or withdraw your own call";
    ListKeys: "GET" "/v1/keys", "OBSERVE", [],
        "List API keys, newest first: all for an administrator, otherwise your own";
    CreateKey: "POST" "/v1/keys", "CREATE_KEY", [],
        "Create an API key";
    RevokeKey: "DELETE" "/v1/keys/{id}", "REVOKE_KEY", [],
        "Revoke an API key";
}

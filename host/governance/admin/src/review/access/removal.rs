//! The requests and responses that remove and readmit users.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The body of `POST /v1/access/remove-user`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserToRemove {
    /// Her name, email address or SPIFFE ID. Only an address reaches the other clusters.
    pub user: String,
    /// Whether only to list her keys, grants and so on.
    #[serde(default)]
    pub dry_run: bool,
    /// Only between clusters: when the administrator asked, in milliseconds since the epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asked_ms: Option<u64>,
}

/// The body of `POST /v1/access/readmit-user`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserToReadmit {
    /// Her name, email address or SPIFFE ID. Only an address reaches the other clusters.
    pub user: String,
    /// Whether the name passes to the next account at the issuer that logs in with it. That account
    /// gets none of her tasks and conversations. It applies only in this cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub new_owner: bool,
    /// Only between clusters: when the administrator asked, in milliseconds since the epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asked_ms: Option<u64>,
}

/// The items that a removal revokes. Her tokens, sessions and streams end too, and are not listed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct RemovedUser {
    /// Her names in policies. A user of another cluster has her SPIFFE ID.
    pub users: Vec<String>,
    /// The IDs of her API keys.
    pub keys: Vec<String>,
    /// The IDs of her grants.
    pub grants: Vec<String>,
    /// The MCP servers to which she is connected.
    pub connections: Vec<String>,
    /// The IDs of her approvals that wait, or are not used yet.
    pub approvals: Vec<String>,
    /// Her open requests, which are stopped.
    pub requests: Vec<String>,
    /// The tasks for which she has set webhooks.
    pub webhooks: Vec<String>,
    /// The steps that failed. She is locked out nevertheless, and repeating the request retries them.
    /// A dry run has the grants that could not be revoked.
    pub failures: Vec<String>,
    /// Items that a removal leaves alone, and other names that may be hers.
    pub notes: Vec<String>,
    /// The result in each other cluster that was asked.
    #[serde(default)]
    pub clusters: Vec<ClusterResult>,
}

/// A user who can log in again.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReadmittedUser {
    /// Her names in policies. A user of another cluster has her SPIFFE ID.
    pub users: Vec<String>,
    /// The policies that apply to her again.
    pub notes: Vec<String>,
    /// The result in each other cluster that was asked.
    #[serde(default)]
    pub clusters: Vec<ClusterResult>,
}

/// The result of a removal or a readmission in another cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClusterResult {
    /// The cluster's name.
    pub cluster: String,
    /// Whether the cluster has applied the change.
    pub state: ClusterState,
    /// Why it has not, and what to do.
    pub error: Option<String>,
    /// The IDs of the keys, grants and other items that a removal revokes there.
    pub revoked: Vec<String>,
}

/// Whether another cluster has applied a removal or a readmission.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ClusterState {
    /// It has applied the change, or would in a dry run.
    Done,
    /// It does not permit the change, and is not asked again.
    Refused,
    /// It did not answer, or failed. The mesh asks it again.
    Unavailable,
    /// It runs an earlier release. The mesh asks it again.
    Unsupported,
}

impl RemovedUser {
    /// Each kind of item, with the items' names.
    pub fn items(&self) -> [(&'static str, &[String]); 6] {
        [
            ("API keys", &self.keys),
            ("grants", &self.grants),
            ("connections", &self.connections),
            ("approvals", &self.approvals),
            ("open requests", &self.requests),
            ("webhooks of tasks", &self.webhooks),
        ]
    }

    /// The items in words, each kind after a semicolon.
    pub(crate) fn description(&self) -> String {
        let items = self.items().into_iter();
        let items = items.filter(|(_, names)| !names.is_empty());
        String::from_iter(items.map(|(kind, names)| format!("; {kind}: {}", names.join(" "))))
    }
}

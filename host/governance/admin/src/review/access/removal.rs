//! The requests and responses that remove and readmit users.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The body of `POST /v1/access/remove-user`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserToRemove {
    /// Her name, email address or SPIFFE ID.
    pub user: String,
    /// Whether only to list her keys, grants and so on.
    #[serde(default)]
    pub dry_run: bool,
}

/// The body of `POST /v1/access/readmit-user`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserToReadmit {
    /// Her name, email address or SPIFFE ID.
    pub user: String,
}

/// The items that a removal revokes. Her tokens, sessions and streams end too, and are not listed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct RemovedUser {
    /// Her names in policies.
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
    pub failures: Vec<String>,
    /// Items that a removal leaves alone, and other names that may be hers.
    pub notes: Vec<String>,
}

/// A user who can log in again.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReadmittedUser {
    /// Her names in policies.
    pub users: Vec<String>,
    /// The policies that apply to her again.
    pub notes: Vec<String>,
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

    pub(crate) fn description(&self) -> String {
        let items = self.items().into_iter().filter(|(_, it)| !it.is_empty());
        let items = items.map(|(kind, names)| format!("; {kind}: {}", names.join(" ")));
        format!("{}{}", self.users.join(" "), String::from_iter(items))
    }
}

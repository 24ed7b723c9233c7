//! Grants, revokes and explains access to agents, tools and models.
//!
//! A grant is stored only as its Cedar policy, in a file or a Policy resource of its own. Reports
//! ask the policy decider, so they cover every other policy too.
//!
//! Reading order: the API's types here; `grant` (the policy's text), `viewer` (names, and what a
//! caller may see), `report`, `request` (validation), `reflex` (a rule's needs), `change`
//! (authorization) and `store`.

mod change;
mod grant;
mod reflex;
mod removal;
mod removed_agent;
mod report;
mod request;
mod store;
mod suspension;
mod user;
mod viewer;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use grant::{Caller, Grant};
pub use reflex::{Permit, Scope};
pub use removal::{
    ClusterResult, ClusterState, ReadmittedUser, RemovedUser, UserToReadmit, UserToRemove,
};
pub use removed_agent::names_agent;
pub use suspension::{ResumeRequest, ResumedAccess, suspend_grants};
pub(crate) use user::UserPolicies;
pub(super) use viewer::ambiguous_user;

/// The body of `POST /v1/access/grants`.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewGrant {
    /// The user who gets access. Exactly one of `user`, `group` and `calling_agent` is set.
    pub user: Option<String>,
    /// The group that gets access.
    pub group: Option<String>,
    /// The agent that gets access.
    pub calling_agent: Option<String>,
    /// The reflex that gets the permissions which its actions need. It excludes all other fields
    /// but `dry_run`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reflex: Option<String>,
    /// The agent or MCP server to open. Exactly one of `agent` and `models` is set.
    pub agent: Option<String>,
    /// The tools to open, by their names at the server; the whole agent if absent.
    pub tools: Option<Vec<String>>,
    /// The models or aliases to open.
    pub models: Option<Vec<String>>,
    /// Whether each call waits for a person's approval.
    pub approval: bool,
    /// Whether to return the grant without storing it.
    pub dry_run: bool,
}

/// A grant that was made or revoked.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct GrantChange {
    /// The grant.
    #[serde(flatten)]
    pub grant: Grant,
    /// False for a dry run, if the grant existed already, and if a reflex needs no permission.
    pub changed: bool,
    /// The grant as a Policy resource.
    pub resource: serde_json::Value,
    /// Where other policies change the result, and what could not be checked.
    pub notes: Vec<String>,
    /// Set if `user` is an email address of single sign-on that also has an API key: the name of the
    /// key's user, who needs a grant of her own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_user: Option<String>,
}

/// The body of `POST /v1/access/explain`. Without a caller or an agent, only grants are listed.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AccessQuestion {
    /// Only this user.
    pub user: Option<String>,
    /// Only this calling agent.
    pub calling_agent: Option<String>,
    /// Further groups of the user or calling agent. Without either, any member of all these groups.
    pub groups: Vec<String>,
    /// Only this agent or MCP server.
    pub agent: Option<String>,
    /// Whether to include what no policy permits. It needs a caller.
    pub all: bool,
}

/// Callers' access to agents, tools and models.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AccessReport {
    /// The decisions.
    pub access: Vec<Entry>,
    /// The grants for the question's caller and agent.
    pub grants: Vec<Grant>,
    /// The users who are removed. Only an administrator gets them, and only without a question.
    #[serde(default)]
    pub removed_users: Vec<String>,
    /// Caveats, such as unknown groups or omitted rows.
    pub notes: Vec<String>,
}

/// The decision about one caller and one thing.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AccessEntry")]
pub struct Entry {
    /// The caller.
    pub caller: Caller,
    /// The groups that the caller was taken to be in.
    pub groups: Vec<String>,
    /// The agent; null for a model.
    pub agent: Option<String>,
    /// The kind of item that `name` refers to.
    pub kind: Kind,
    /// A name, a URI or a URI template.
    pub name: String,
    /// The decision.
    pub verdict: Verdict,
    /// Whether policies read the arguments. Some calls are then denied or held.
    pub depends_on_arguments: bool,
    /// The deciding policy, or `default-deny`.
    pub policy: String,
}

/// A kind of thing that can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "AccessKind")]
pub enum Kind {
    /// An A2A agent, or an MCP server as a whole.
    Agent,
    /// A tool.
    Tool,
    /// A prompt.
    Prompt,
    /// A resource.
    Resource,
    /// A resource template, which is listed if any resource may be read.
    Template,
    /// A model or an alias.
    Model,
}

/// The policies' verdict on a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "AccessVerdict")]
pub enum Verdict {
    /// It is forwarded.
    Allowed,
    /// It waits for a person.
    Approval,
    /// It is refused.
    Denied,
}

impl Entry {
    /// The kind and the name, such as `tool lookup`.
    pub fn subject(&self) -> String {
        format!(
            "{} {}",
            format!("{:?}", self.kind).to_lowercase(),
            self.name
        )
    }
}

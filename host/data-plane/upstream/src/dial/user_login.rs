//! The port to users' own logins at MCP servers.

use futures_util::future::BoxFuture;
use http::{HeaderMap, StatusCode};
use kgents_directory::Agent;
use kgents_ports::principal::Principal;
use kgents_types::Failure;
use kgents_types::resources::AuthorizationCode;
use std::sync::Arc;

/// An MCP server that needs each user's own login.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoginServer {
    /// Its name in the mesh.
    pub name: String,
    /// The Kubernetes namespace that owns it.
    pub namespace: Option<String>,
    /// Its URL.
    pub url: String,
    /// `authorizationCode` of its card.
    pub settings: AuthorizationCode,
}

impl LoginServer {
    /// Returns `None` for an agent that needs no login.
    pub fn of(agent: &Agent) -> Option<Self> {
        Some(Self {
            settings: agent.card.user_login()?.clone(),
            name: agent.name.clone(),
            namespace: agent.origin.namespace().map(str::to_owned),
            url: agent.card.interface()?.url.clone(),
        })
    }
}

/// Keeps the tokens of users' logins. A `Denied` failure tells the user how to connect.
pub trait UserTokens: Send + Sync {
    /// Returns when `user` last logged in, and fails if she has no connection. Does no I/O.
    fn check(&self, server: &LoginServer, user: &Principal) -> Result<u64, Failure>;

    /// Returns the user's access token. Refreshes it first if it is due, or is the `rejected` one.
    fn token<'a>(
        self: Arc<Self>,
        server: &'a LoginServer,
        user: &'a Principal,
        rejected: Option<&'a str>,
    ) -> BoxFuture<'a, Result<String, Failure>>;

    /// The failure for a 401 or 403 that no refresh has helped against.
    fn refusal(
        &self,
        server: &LoginServer,
        user: &Principal,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> Failure;

    /// The users whose connections may list the server's tools, in the order to try.
    fn listing_users(&self, server: &LoginServer) -> Vec<Principal>;

    /// Reads the server's metadata, and fails if no user could log in with it.
    fn check_metadata<'a>(&'a self, server: &'a LoginServer) -> BoxFuture<'a, Result<(), Failure>>;
}

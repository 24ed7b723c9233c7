//! The requests and responses of `/v1/connections`. None has a token.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An MCP server that needs each user's own login, as one user sees it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Connection {
    /// The server's name in the mesh.
    pub server: String,
    /// Its URL.
    pub url: String,
    /// When the user logged in there, in milliseconds since the epoch; null if she is not connected.
    pub connected_ms: Option<u64>,
    /// The scopes that the mesh requested then.
    pub scopes: Vec<String>,
    /// The page at which she connects; null if the server was removed, or the mesh has no URL.
    pub link: Option<String>,
}

/// A user's connections, and the servers that she can connect to.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ConnectionList {
    /// One for each server.
    pub connections: Vec<Connection>,
}

/// Begins a login.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ConnectionRequest {
    /// The `link` parameter of the link that the user has opened. It must have been made for her.
    #[serde(default)]
    pub link: Option<String>,
}

/// A login that has begun.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct LoginPage {
    /// The authorization server's page. It is valid for 15 minutes.
    pub url: String,
    /// The MCP server that will get the tokens.
    pub server_url: String,
    /// The requested scopes.
    pub scopes: Vec<String>,
}

/// The parameters with which the authorization server has redirected the browser.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LoginRedirect {
    /// Identifies the login.
    pub state: String,
    /// The authorization code.
    pub code: String,
    /// The authorization server's identifier, if it sends one.
    #[serde(default)]
    pub iss: Option<String>,
}

/// A deleted connection.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Disconnected {
    /// The server's name in the mesh.
    pub server: String,
    /// Whether the authorization server has confirmed that it revoked the tokens.
    pub revoked: bool,
}

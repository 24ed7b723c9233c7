//! A mock authorization server, and an MCP server that needs its tokens.

use std::net::TcpListener;
use std::sync::atomic::{AtomicU32, Ordering};

use jsonwebtoken::dangerous::insecure_decode_claims;
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Client, Mesh, Setup};
use p521::ecdsa::SigningKey;
use p521::elliptic_curve::Generate as _;
use serde_json::{Value, json};

use super::{SECRET, with_oauth};
use crate::outside_services::{es512, key_set};

/// The `Authorization` header of the client `mesh` with [`SECRET`].
pub const BASIC: &str = "Basic bWVzaDpzM2NyZXQ=";

/// Issues the token `USER-for-AUDIENCE`, or `mesh-for-AUDIENCE` without a user. It refuses `eve`,
/// and its tokens for `brief` expire at once.
pub struct Login {
    pub http: Scripted,
    key: SigningKey,
}

impl Login {
    pub fn start() -> Self {
        Self::on("127.0.0.1:0")
    }

    pub fn on(address: &str) -> Self {
        Self {
            http: Scripted::on(TcpListener::bind(address).unwrap(), issue),
            key: SigningKey::generate(),
        }
    }

    /// A mesh that trusts this server, and has these cards.
    pub fn setup(&self, cards: Vec<(String, String)>) -> Setup {
        let mut setup = with_oauth(&self.http.url, "keys.json", cards);
        let keys = key_set(&self.key).to_string();
        setup.files.push(("keys.json".to_owned(), keys));
        setup
    }

    /// Credentials that exchange tokens here, with these further keys.
    pub fn exchange(&self, keys: Value) -> Value {
        super::exchange(&self.http.url, keys)
    }

    /// Logs a user in. Returns a client of the mesh, and the user's token.
    pub fn user(&self, mesh: &Mesh, name: &str) -> (Client, String) {
        self.user_until(mesh, name, 32_503_680_000)
    }

    /// Like [`Self::user`], with a token that expires at this second.
    pub fn user_until(&self, mesh: &Mesh, name: &str, expiry: u64) -> (Client, String) {
        let claims = json!({
            "iss": self.http.url, "aud": "mesh", "sub": name, "preferred_username": name,
            "exp": expiry,
        });
        let token = es512(&self.key, &claims);
        (Client::new(mesh.url(), Some(&token)), token)
    }

    /// The number of requests that contained this token.
    pub fn exchanges(&self, token: &str) -> usize {
        let requests = self.http.received();
        let has_token = |request: &&Received| request.body.contains(token);
        requests.iter().filter(has_token).count()
    }
}

fn issue(request: &Received, reply: &mut Reply) {
    let field = |wanted: &str| {
        let mut fields = request.body.split('&').filter_map(|it| it.split_once('='));
        fields.find_map(|(name, value)| (name == wanted).then_some(value))
    };
    let mut refuse = |status: u16, code: &str| {
        reply.head(status, &[("content-type", "application/json")]);
        // It echoes the secrets, which the mesh must keep out of its log.
        let secrets = [field("client_secret"), field("subject_token")];
        reply.write(&json!({"error": code, "error_description": secrets}).to_string());
    };
    if request.header("authorization") != BASIC && field("client_secret") != Some(SECRET) {
        return refuse(401, "invalid_client");
    }
    let subject = field("subject_token").or(field("assertion"));
    let claims = subject.map(|token| insecure_decode_claims::<Value>(token).unwrap());
    let claims = claims.unwrap_or_default();
    let user = claims["sub"].as_str().unwrap_or("mesh");
    if user == "eve" {
        return refuse(400, "invalid_grant");
    }
    let token = format!("{user}-for-{}", field("audience").unwrap_or("scope"));
    let seconds = if user == "brief" { 0 } else { 3600 };
    reply.json(&json!({"access_token": token, "token_type": "Bearer", "expires_in": seconds}));
}

/// Starts a server with sessions, whose tool `whoami` returns the `Authorization` header and the
/// token's user. It refuses requests without that header, and those of `mallory`.
pub fn mcp_server() -> Scripted {
    let sessions = AtomicU32::new(0);
    Scripted::start(move |request, reply| {
        let body = request.json();
        let bearer = request.header("authorization");
        let result = match body["method"].as_str().unwrap_or_default() {
            _ if request.method != "POST" => return reply.head(405, &[]),
            _ if bearer.is_empty() => return reply.head(401, &[]),
            _ if bearer.starts_with("Bearer mallory") => return reply.head(403, &[]),
            _ if body.get("id").is_none() => return reply.head(202, &[]),
            "server/discover" => return reply.head(400, &[]),
            "initialize" => json!({
                "protocolVersion": "2025-06-18", "capabilities": {"tools": {}},
                "serverInfo": {"name": "drive", "version": "1"},
            }),
            "tools/list" => json!({"tools": [
                {"name": "whoami", "description": "Names the user", "inputSchema": {"type": "object"}},
            ]}),
            "tools/call" => {
                let user = bearer.trim_start_matches("Bearer ").split('-').next();
                let text = format!("{bearer} is {}", user.unwrap_or_default());
                json!({"content": [{"type": "text", "text": text}]})
            }
            _ => json!({}),
        };
        let session = match request.header("mcp-session-id") {
            "" => format!("session-{}", sessions.fetch_add(1, Ordering::SeqCst)),
            known => known.to_owned(),
        };
        let headers = [
            ("content-type", "application/json"),
            ("mcp-session-id", session.as_str()),
        ];
        reply.head(200, &headers);
        reply.write(&request.result(&result).to_string());
    })
}

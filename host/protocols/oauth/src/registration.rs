//! Describes the mesh as a client, and registers it. Source: RFC 7591.

use http::header;
use oauth2::url::Url;
use serde_json::{Map, Value, json};

use crate::client::Client;
use crate::discovery::{AuthorizationServer, is_loopback};
use crate::error::Error;
use crate::fetch::{Fetch, JSON, build, send};

const AUTH_METHOD: &str = "token_endpoint_auth_method";
/// In the order of preference. A stolen refresh token is useless without the secret.
const AUTH_METHODS: [&str; 3] = ["client_secret_post", "client_secret_basic", "none"];

/// The metadata of a public client with this name and redirect URI.
pub fn client_metadata(name: &str, redirect_uri: &str) -> Map<String, Value> {
    let is_local = Url::parse(redirect_uri).is_ok_and(|url| is_loopback(&url));
    let kind = if is_local { "native" } else { "web" };
    let fields = [
        ("client_name", json!(name)),
        ("redirect_uris", json!([redirect_uri])),
        (
            "grant_types",
            json!(["authorization_code", "refresh_token"]),
        ),
        ("response_types", json!(["code"])),
        ("application_type", json!(kind)),
        (AUTH_METHOD, json!("none")),
    ];
    Map::from_iter(fields.map(|(name, value)| (name.to_owned(), value)))
}

impl Client {
    /// Whether the server has lost this client, as one that keeps clients in memory does in a restart.
    /// A login would report that only to the user's browser.
    pub async fn is_forgotten(&self, http: &dyn Fetch) -> bool {
        // A server checks the client before the token.
        let refreshed = self.refresh(http, "unknown", &[]).await;
        refreshed.is_err_and(|error| error.is_invalid_client())
    }

    /// Registers a client that may request these scopes.
    pub async fn register(
        http: &dyn Fetch,
        server: AuthorizationServer,
        name: &str,
        redirect_uri: String,
        scopes: &[String],
    ) -> Result<Self, Error> {
        let Some(endpoint) = &server.registration_endpoint else {
            let message = format!("`{:.256}` has no dynamic registration", server.issuer);
            return Err(Error::Invalid(message));
        };
        let mut methods = AUTH_METHODS.into_iter();
        let method = methods.find(|method| server.has_auth_method(method));
        let mut metadata = client_metadata(name, &redirect_uri);
        metadata.extend(method.map(|method| (AUTH_METHOD.to_owned(), method.into())));
        if !scopes.is_empty() {
            metadata.insert("scope".to_owned(), scopes.join(" ").into());
        }
        let request = http::Request::post(endpoint.as_str())
            .header(header::CONTENT_TYPE, JSON)
            .header(header::ACCEPT, JSON);
        let response = send(http, build(request, Value::from(metadata).to_string())?).await?;
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let text = |name: &str| body.get(name)?.as_str().filter(|text| !text.is_empty());
        let Some(id) = text("client_id").filter(|_| response.status().is_success()) else {
            return Err(Error::Invalid(format!(
                "`{:.256}` refused to register the mesh as a client ({}: {:.200})",
                server.issuer,
                response.status().as_u16(),
                text("error_description")
                    .or(text("error"))
                    .unwrap_or("no reason"),
            )));
        };
        // The server may choose another method.
        let method = text(AUTH_METHOD).or(method);
        let secret = text("client_secret").filter(|_| method != Some("none"));
        let expires = body.get("client_secret_expires_at").and_then(Value::as_u64);
        Ok(Self {
            secret: secret.map(str::to_owned),
            secret_expires_ms: expires
                .filter(|seconds| *seconds > 0)
                .map(|seconds| seconds.saturating_mul(1000)),
            uses_basic_auth: method == Some("client_secret_basic"),
            ..Self::new(server, id, redirect_uri)
        })
    }
}

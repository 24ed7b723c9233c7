//! The requests that the mesh makes to an authorization server. Pure.
//! Source: RFC 6749 §4.4; RFC 8693 §2.1; Microsoft Entra, "OAuth 2.0 On-Behalf-Of flow".

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kgents_types::resources::{ClientAuth, ClientCredentials, ExchangeGrant, TokenExchange};
use sha2::{Digest as _, Sha256};

const CLIENT_CREDENTIALS: &str = "client_credentials";
const TOKEN_EXCHANGE: &str = "urn:ietf:params:oauth:grant-type:token-exchange";
const JWT_BEARER: &str = "urn:ietf:params:oauth:grant-type:jwt-bearer";
const ACCESS_TOKEN: &str = "urn:ietf:params:oauth:token-type:access_token";

/// A token request without the client's secret. Not `Debug`, since it may hold a user's token.
pub(super) struct TokenRequest<'a> {
    pub url: &'a str,
    pub secret_file: Option<&'a str>,
    pub secret_env: Option<&'a str>,
    /// The user's token, which is also among `fields`.
    pub subject: Option<&'a str>,
    client_id: &'a str,
    client_auth: ClientAuth,
    /// Empty values are not sent.
    fields: Vec<(&'a str, &'a str)>,
}

impl<'a> TokenRequest<'a> {
    /// Asks for the client's own token. `server` is the callee's URL, if it is an MCP server.
    pub fn of_client(client: &'a ClientCredentials, server: Option<&'a str>) -> Self {
        let mut fields = vec![("grant_type", CLIENT_CREDENTIALS)];
        fields.extend(target(
            [&client.scope, &client.resource, &client.audience],
            server,
        ));
        Self {
            url: &client.token_url,
            secret_file: client.secret_file.as_deref(),
            secret_env: client.secret_env.as_deref(),
            subject: None,
            client_id: &client.client_id,
            client_auth: ClientAuth::Basic,
            fields,
        }
    }

    /// Asks for a token in exchange for `subject`. Without one, asks for the client's own token.
    pub fn of_exchange(
        exchange: &'a TokenExchange,
        server: Option<&'a str>,
        subject: Option<&'a str>,
    ) -> Self {
        let subject_type = exchange.subject_token_type.as_deref();
        let requested_type = exchange.requested_token_type.as_deref();
        let mut fields = match (subject, exchange.grant) {
            (None, _) => vec![("grant_type", CLIENT_CREDENTIALS)],
            (Some(token), ExchangeGrant::TokenExchange) => vec![
                ("grant_type", TOKEN_EXCHANGE),
                ("subject_token", token),
                ("subject_token_type", subject_type.unwrap_or(ACCESS_TOKEN)),
                ("requested_token_type", requested_type.unwrap_or_default()),
            ],
            (Some(token), ExchangeGrant::OnBehalfOf) => vec![
                ("grant_type", JWT_BEARER),
                ("assertion", token),
                ("requested_token_use", "on_behalf_of"),
            ],
        };
        let server = server.filter(|_| exchange.grant == ExchangeGrant::TokenExchange);
        fields.extend(target(
            [&exchange.scope, &exchange.resource, &exchange.audience],
            server,
        ));
        if subject.is_some() {
            let further = exchange.parameters.iter();
            fields.extend(further.map(|(name, value)| (name.as_str(), value.as_str())));
        }
        Self {
            url: &exchange.token_url,
            secret_file: exchange.secret_file.as_deref(),
            secret_env: exchange.secret_env.as_deref(),
            subject,
            client_id: &exchange.client_id,
            client_auth: exchange.client_auth,
            fields,
        }
    }

    /// The cache key of its token for `agent`. It covers the user's token and the configuration.
    pub fn key(&self, agent: &str) -> [u8; 32] {
        let secret = [self.secret_file, self.secret_env].map(Option::unwrap_or_default);
        let fields = self.fields.iter().flat_map(|(name, value)| [*name, *value]);
        let mut digest = Sha256::new();
        for part in [agent, self.url, self.client_id]
            .into_iter()
            .chain(secret)
            .chain(fields)
        {
            digest.update(part.len().to_be_bytes());
            digest.update(part);
        }
        digest.finalize().into()
    }

    /// Returns the form, and the `Authorization` header if the secret goes there.
    /// Source: RFC 6749 §2.3.1.
    pub fn encode(&self, secret: &str) -> (String, Option<String>) {
        let mut form = form_urlencoded::Serializer::new(String::new());
        for (name, value) in self.fields.iter().filter(|(_, value)| !value.is_empty()) {
            form.append_pair(name, value);
        }
        if self.client_auth == ClientAuth::Post {
            form.append_pair("client_id", self.client_id);
            form.append_pair("client_secret", secret);
            return (form.finish(), None);
        }
        let encoded =
            |text: &str| -> String { form_urlencoded::byte_serialize(text.as_bytes()).collect() };
        let pair = format!("{}:{}", encoded(self.client_id), encoded(secret));
        (
            form.finish(),
            Some(format!("Basic {}", STANDARD.encode(pair))),
        )
    }
}

/// The fields that say what a token is for. `resource` defaults to the MCP server's URL, unless
/// `audience` or a `/.default` scope (Microsoft Entra, which rejects `resource`) identifies the server.
/// Source: MCP 2026-07-28, "Resource Parameter Implementation".
fn target<'a>(
    configured: [&'a Option<String>; 3],
    server: Option<&'a str>,
) -> [(&'a str, &'a str); 3] {
    let [scope, resource, audience] = configured.map(Option::as_deref);
    let is_entra = scope.is_some_and(|scope| scope.contains("/.default"));
    let server = server.filter(|_| !is_entra && audience.is_none());
    [
        ("scope", scope.unwrap_or_default()),
        ("resource", resource.or(server).unwrap_or_default()),
        ("audience", audience.unwrap_or_default()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn dex() -> TokenExchange {
        serde_json::from_value(json!({
            "tokenUrl": "https://login.example/", "clientId": "c", "secretEnv": "S",
            "subjectTokenType": "id", "requestedTokenType": "jwt", "parameters": {"connector_id": "x"},
        }))
        .unwrap()
    }

    #[test]
    fn an_exchange_has_the_configured_fields_and_a_listing_has_none_of_them() {
        let exchange = dex();
        let encode =
            |subject| TokenRequest::of_exchange(&exchange, Some("mcp"), subject).encode("s");
        let (form, basic) = encode(Some("t"));
        assert_eq!(
            form,
            "grant_type=urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Atoken-exchange&subject_token=t\
             &subject_token_type=id&requested_token_type=jwt&resource=mcp&connector_id=x"
        );
        assert_eq!(basic.unwrap(), "Basic Yzpz");
        assert_eq!(encode(None).0, "grant_type=client_credentials&resource=mcp");
    }

    #[test]
    fn keys_differ_by_user_agent_and_resource() {
        let exchange = dex();
        let keys = [
            ("a", None, Some("ada")),
            ("a", None, Some("bob")),
            ("a", None, None),
            ("b", None, Some("ada")),
            ("a", Some("mcp"), Some("ada")),
        ]
        .map(|(agent, server, subject)| {
            TokenRequest::of_exchange(&exchange, server, subject).key(agent)
        });
        assert_eq!(std::collections::HashSet::from(keys).len(), 5);
    }
}

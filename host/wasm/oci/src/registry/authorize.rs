//! Answers a registry's authentication challenge with Basic credentials or a bearer token.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{self, HeaderMap, HeaderValue};
use http::{Method, StatusCode};
use reqwest::Url;
use serde::Deserialize;

use super::challenge::Challenge;
use super::request::is_http;
use super::{Access, Call, Registry};
use crate::credentials::Login;
use crate::error::OciError;

/// Size limit of a token response. Tokens are a few KiB.
const TOKEN_BYTES_MAX: u64 = 256 * 1024;
/// The OAuth 2 client id.
const CLIENT_ID: &str = "kgents";

impl Registry {
    /// Obtains new credentials for the challenge in `headers`, after a 401 for `rejected`.
    pub(super) async fn authorize(
        &self,
        what: &str,
        headers: &HeaderMap,
        rejected: Option<HeaderValue>,
    ) -> Result<(), OciError> {
        let mut current = self.authorization.lock().await;
        if *current != rejected {
            // A concurrent request has already refreshed them.
            return Ok(());
        }
        let values = headers.get_all(header::WWW_AUTHENTICATE);
        let values = values.iter().filter_map(|value| value.to_str().ok());
        let mut value = match (Challenge::first(values), &self.login) {
            (Some(Challenge::Bearer { realm, service }), _) => {
                let token = self.token(what, &realm, service.as_deref()).await?;
                HeaderValue::from_str(&format!("Bearer {token}"))
                    .map_err(|_| self.protocol(what, "the token is not a valid header value"))?
            }
            (Some(Challenge::Basic), Login::Password { name, secret }) => {
                self.basic(what, name, secret)?
            }
            (Some(Challenge::Basic), Login::Identity(_)) => {
                return Err(OciError::Credentials {
                    registry: self.name.clone(),
                    problem: crate::error::CredentialsError::PasswordRequired,
                });
            }
            (Some(Challenge::Basic) | None, _) => return Err(self.denied(what, String::new())),
        };
        value.set_sensitive(true);
        *current = Some(value);
        Ok(())
    }

    fn basic(&self, what: &str, name: &str, secret: &str) -> Result<HeaderValue, OciError> {
        let pair = STANDARD.encode(format!("{name}:{secret}"));
        let mut value = HeaderValue::from_str(&format!("Basic {pair}"))
            .map_err(|_| self.protocol(what, "the password is not a valid header value"))?;
        value.set_sensitive(true);
        Ok(value)
    }

    /// Fetches a token for this repository from the token service at `realm`.
    async fn token(
        &self,
        what: &str,
        realm: &str,
        service: Option<&str>,
    ) -> Result<String, OciError> {
        let mut url = Url::parse(realm)
            .ok()
            .filter(is_http)
            .ok_or_else(|| self.protocol(what, "the token service URL is invalid"))?;
        // A TLS registry must not be able to downgrade the password to plain HTTP.
        if url.scheme() != "https" && self.origin.starts_with("https:") {
            return Err(self.protocol(what, "the token service URL does not use TLS"));
        }
        let scope = format!(
            "repository:{}:{}",
            self.repository,
            match self.access {
                Access::Pull => "pull",
                Access::Push => "pull,push",
            }
        );
        let service = service.unwrap_or_default();
        let (call, authorization) = match &self.login {
            Login::Identity(token) => {
                let mut call = Call::new(Method::POST, url);
                call.content_type = Some("application/x-www-form-urlencoded");
                let mut form = form_urlencoded::Serializer::new(String::new());
                form.extend_pairs([
                    ("grant_type", "refresh_token"),
                    ("client_id", CLIENT_ID),
                    ("service", service),
                    ("scope", &scope),
                    ("refresh_token", token),
                ]);
                call.body = form.finish().into();
                (call, None)
            }
            Login::Anonymous | Login::Password { .. } => {
                url.query_pairs_mut()
                    .extend_pairs([("service", service), ("scope", &scope)]);
                let authorization = match &self.login {
                    Login::Password { name, secret } => Some(self.basic(what, name, secret)?),
                    _ => None,
                };
                (Call::new(Method::GET, url), authorization)
            }
        };
        let response = self.exchange(what, &call, authorization.as_ref()).await?;
        let response = self
            .expect_status(what, response, &[StatusCode::OK])
            .await?;
        let body = self.read(what, response, TOKEN_BYTES_MAX, |_| {}).await?;
        parse_token(&body).ok_or_else(|| self.protocol(what, "the token service returned no token"))
    }
}

/// Extracts the token from a token response.
fn parse_token(body: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct TokenResponse {
        #[serde(default)]
        token: String,
        #[serde(default)]
        access_token: String,
    }
    let response: TokenResponse = serde_json::from_slice(body).ok()?;
    [response.token, response.access_token]
        .into_iter()
        .find(|token| !token.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_token_field_names_are_accepted() {
        assert_eq!(parse_token(br#"{"token":"a"}"#).as_deref(), Some("a"));
        assert_eq!(
            parse_token(br#"{"access_token":"b","token":""}"#).as_deref(),
            Some("b")
        );
        for nothing in [&b"{}"[..], b"[]", b"", br#"{"token":1}"#] {
            assert_eq!(parse_token(nothing), None);
        }
    }

    #[tokio::test]
    async fn a_password_is_not_sent_over_plain_http() {
        let reference = "registry.example/shop".parse().unwrap();
        let login = Login::Password {
            name: "ada".to_owned(),
            secret: "secret".to_owned(),
        };
        let timeouts = crate::settings::Timeouts::default();
        let registry = Registry::new(&reference, Access::Pull, false, login, timeouts).unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let plain = format!("http://{}/token", listener.local_addr().unwrap());
        for (realm, expected) in [
            (plain.as_str(), "does not use TLS"),
            ("auth.example", "URL is invalid"),
            ("file:///token", "URL is invalid"),
            ("", "URL is invalid"),
        ] {
            let error = registry.token("x", realm, None).await.unwrap_err();
            assert_eq!(error.code(), "protocol");
            let message = error.to_string();
            assert!(
                message.contains(expected) && !message.contains("secret"),
                "{message}"
            );
        }
    }
}

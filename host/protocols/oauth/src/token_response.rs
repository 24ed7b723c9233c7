//! Converts vendors' token responses to the strict form of RFC 6749 §5.1, which `oauth2` requires.

use futures_util::future::BoxFuture;
use oauth2::basic::BasicTokenType;
use oauth2::url::form_urlencoded;
use oauth2::{AsyncHttpClient, ExtraTokenFields, HttpRequest, HttpResponse, StandardTokenResponse};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::error::Error;
use crate::fetch::{Fetch, send};

/// The fields of a token request that an error must not quote.
const SECRET_FIELDS: [&str; 3] = ["code", "code_verifier", "refresh_token"];

pub(crate) type TokenResponse = StandardTokenResponse<OpenIdFields, BasicTokenType>;

#[derive(Serialize, Deserialize)]
pub(crate) struct OpenIdFields {
    pub id_token: Option<String>,
}

impl std::fmt::Debug for OpenIdFields {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OpenIdFields").finish_non_exhaustive()
    }
}

impl ExtraTokenFields for OpenIdFields {}

/// The HTTP client of token requests.
pub(crate) struct Lenient<'a> {
    pub http: &'a dyn Fetch,
    /// The client's secret, which an error may quote.
    pub secret: Option<&'a str>,
}

impl<'c> AsyncHttpClient<'c> for Lenient<'_> {
    type Error = Error;
    type Future = BoxFuture<'c, Result<HttpResponse, Error>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(async move {
            let fields = form_urlencoded::parse(request.body());
            let sent = fields.filter(|(name, _)| SECRET_FIELDS.contains(&name.as_ref()));
            let secrets = sent.map(|(_, value)| value.into_owned());
            let secrets: Vec<String> = secrets.chain(self.secret.map(str::to_owned)).collect();
            let strict = normalize(&send(self.http, request).await?, &secrets)?;
            Ok(HttpResponse::new(strict.to_string().into()))
        })
    }
}

fn normalize(response: &HttpResponse, secrets: &[String]) -> Result<Value, Error> {
    let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    // GitHub and Slack send errors with the status 200.
    if let Some(code) = text(&body, "error") {
        return Err(Error::refused(
            code,
            text(&body, "error_description"),
            secrets,
        ));
    }
    // Slack nests the user's token beside a bot's.
    let nested = body.get("authed_user");
    let nested = nested.filter(|user| text(user, "access_token").is_some());
    let body = nested.unwrap_or(&body);
    let status = response.status();
    let is_usable = |token: &&str| {
        status.is_success()
            && token.bytes().all(|byte| byte.is_ascii_graphic())
            && text(body, "token_type").is_none_or(|kind| !kind.eq_ignore_ascii_case("dpop"))
    };
    let token = text(body, "access_token")
        .filter(is_usable)
        .ok_or_else(|| {
            let status = status.as_u16();
            Error::Invalid(format!(
                "the token endpoint returned {status} without a bearer token"
            ))
        })?;
    // Microsoft Entra's first version writes the number as text.
    let seconds = body.get("expires_in").and_then(Value::as_f64);
    let seconds = seconds.or_else(|| text(body, "expires_in")?.parse().ok());
    Ok(json!({
        "access_token": token,
        "token_type": "bearer",
        "expires_in": seconds.map(|seconds| seconds as u64).filter(|seconds| *seconds > 0),
        "refresh_token": text(body, "refresh_token"),
        "id_token": text(body, "id_token"),
    }))
}

fn text<'a>(object: &'a Value, field: &str) -> Option<&'a str> {
    object.get(field)?.as_str().filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(body: &Value) -> Result<Value, Error> {
        normalize(
            &HttpResponse::new(body.to_string().into()),
            &["S3CRET".into()],
        )
    }

    #[test]
    fn vendors_token_responses_are_read() {
        for (body, seconds) in [
            (
                json!({"access_token": "t", "expires_in": "3599", "scope": ["a"]}),
                Some(3599),
            ),
            (
                json!({"access_token": "t", "expires_in": 59.9, "error": null}),
                Some(59),
            ),
            (
                json!({"access_token": "t", "expires_in": 0, "refresh_token": ""}),
                None,
            ),
            (
                json!({"access_token": "bot", "authed_user": {"access_token": "t", "token_type": "user"}}),
                None,
            ),
        ] {
            let strict = check(&body).unwrap();
            assert_eq!(strict["access_token"], "t");
            assert_eq!(strict["expires_in"].as_u64(), seconds);
            assert!(strict["refresh_token"].is_null());
            serde_json::from_value::<TokenResponse>(strict).unwrap();
        }
    }

    #[test]
    fn an_error_keeps_the_server_s_description() {
        let body =
            json!({"error": "invalid_client", "error_description": "AADSTS7000218:\r\nno secret"});
        let message = check(&body).unwrap_err().to_string();
        assert!(
            message.ends_with("(invalid_client): AADSTS7000218: no secret"),
            "{message}"
        );
    }

    #[test]
    fn an_error_with_the_status_200_is_an_error_and_quotes_no_token() {
        let error = check(&json!({"error": "bad_refresh_token"})).unwrap_err();
        assert!(error.is_invalid_grant());
        for body in [
            json!({"error": "S3CRET is spent"}),
            json!({"error": "invalid_grant", "error_description": "S3CRET is spent"}),
            json!({"access_token": "S3CRET\r\n"}),
            json!({"access_token": "S3CRET", "token_type": "DPoP"}),
            json!({"access_token": "", "refresh_token": "S3CRET"}),
        ] {
            assert!(!format!("{:?}", check(&body).unwrap_err()).contains("S3CRET"));
        }
    }
}

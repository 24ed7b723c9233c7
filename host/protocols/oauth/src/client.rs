//! The authorization code flow with PKCE. Source: RFC 6749 §4.1, RFC 7636, RFC 8707, RFC 9207.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use http::header;
use oauth2::basic::{
    BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse,
};
use oauth2::url::form_urlencoded::{Serializer, byte_serialize};
use oauth2::{
    AuthType, AuthUrl, AuthorizationCode, ClientId, ClientSecret, CsrfToken, EndpointNotSet,
    EndpointSet, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, RefreshToken, RequestTokenError,
    Scope, StandardRevocableToken, TokenResponse as _, TokenUrl,
};
use serde::{Deserialize, Serialize};

use crate::discovery::AuthorizationServer;
use crate::error::Error;
use crate::fetch::{Fetch, build, send};
use crate::token_response::{Lenient, TokenResponse};

type Configured = oauth2::Client<
    BasicErrorResponse,
    TokenResponse,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointSet,
>;

/// A client of one authorization server.
#[derive(Clone, Serialize, Deserialize)]
pub struct Client {
    /// Its authorization server.
    pub server: AuthorizationServer,
    /// Its id there.
    pub id: String,
    /// Its secret, unless it is a public client.
    pub secret: Option<String>,
    /// When the secret expires, in milliseconds since the epoch.
    pub secret_expires_ms: Option<u64>,
    /// Where the browser returns to.
    pub redirect_uri: String,
    /// The `resource` parameter of its requests.
    pub resource: Option<String>,
    pub(crate) uses_basic_auth: bool,
}

/// A flow that has begun.
#[derive(Serialize)]
pub struct Authorization {
    /// The page for the user's browser.
    pub url: String,
    /// Must come back with the code.
    pub state: String,
    /// The PKCE secret that redeems the code.
    pub verifier: String,
}

/// The values that redeem an authorization code.
pub struct Callback<'a> {
    /// The `code` parameter of the redirect.
    pub code: &'a str,
    /// Its `iss` parameter.
    pub issuer: Option<&'a str>,
    /// See [`Authorization::verifier`].
    pub verifier: &'a str,
}

/// The result of a token request.
pub struct Tokens {
    /// A bearer token that is valid in an HTTP header.
    pub access_token: String,
    /// If a refresh returns none, the earlier one stays valid.
    pub refresh_token: Option<String>,
    /// The access token's lifetime, if the server states it.
    pub lifetime_ms: Option<u64>,
    /// An ID token, not yet verified.
    pub id_token: Option<String>,
}

/// Returns 128 random bits in Base64 for URLs.
pub fn random_token() -> String {
    CsrfToken::new_random().into_secret()
}

impl Client {
    /// A client without a secret or a resource.
    pub fn new(server: AuthorizationServer, id: &str, redirect_uri: String) -> Self {
        Self {
            uses_basic_auth: server.has_auth_method("client_secret_basic"),
            server,
            id: id.to_owned(),
            secret: None,
            secret_expires_ms: None,
            redirect_uri,
            resource: None,
        }
    }

    fn configured(&self) -> Result<Configured, Error> {
        let redirect = RedirectUrl::new(self.redirect_uri.clone())
            .map_err(|error| Error::Invalid(format!("the redirect URI is invalid: {error}")))?;
        let client: Configured = oauth2::Client::new(ClientId::new(self.id.clone()))
            .set_auth_uri(AuthUrl::from_url(
                self.server.authorization_endpoint.clone(),
            ))
            .set_token_uri(TokenUrl::from_url(self.server.token_endpoint.clone()))
            .set_redirect_uri(redirect)
            .set_auth_type(if self.uses_basic_auth {
                AuthType::BasicAuth
            } else {
                AuthType::RequestBody
            });
        Ok(match &self.secret {
            Some(secret) => client.set_client_secret(ClientSecret::new(secret.clone())),
            None => client,
        })
    }

    fn lenient<'a>(&'a self, http: &'a dyn Fetch) -> Lenient<'a> {
        let secret = self.secret.as_deref();
        Lenient { http, secret }
    }

    /// Begins a flow. `parameters` are added to the authorization request, and so are those that the
    /// server needs for a refresh token. An empty value leaves one of those out.
    pub fn authorize(
        &self,
        scopes: &[String],
        parameters: &BTreeMap<String, String>,
    ) -> Result<Authorization, Error> {
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let client = self.configured()?;
        let mut request = client
            .authorize_url(CsrfToken::new_random)
            .set_pkce_challenge(challenge)
            .add_scopes(scopes.iter().cloned().map(Scope::new));
        if let Some(resource) = &self.resource {
            request = request.add_extra_param("resource", resource);
        }
        for (name, value) in self.server.parameters(scopes, parameters) {
            request = request.add_extra_param(name, value);
        }
        let (url, state) = request.url();
        Ok(Authorization {
            url: url.into(),
            state: state.into_secret(),
            verifier: verifier.into_secret(),
        })
    }

    /// Redeems a code. The caller must have checked the redirect's `state`.
    pub async fn redeem(&self, http: &dyn Fetch, callback: Callback<'_>) -> Result<Tokens, Error> {
        let is_promised = self.server.authorization_response_iss_parameter_supported == Some(true);
        if callback
            .issuer
            .map_or(is_promised, |issuer| !self.server.is_issuer(issuer))
        {
            let message = format!("the login did not come from `{:.256}`", self.server.issuer);
            return Err(Error::Invalid(message));
        }
        let client = self.configured()?;
        let mut request = client
            .exchange_code(AuthorizationCode::new(callback.code.to_owned()))
            .set_pkce_verifier(PkceCodeVerifier::new(callback.verifier.to_owned()));
        if let Some(resource) = &self.resource {
            request = request.add_extra_param("resource", resource);
        }
        tokens(request.request_async(&self.lenient(http)).await)
    }

    /// Gets new tokens. The server may accept each refresh token only once.
    ///
    /// The login's `scopes` are repeated only if the server asks for them, since others refuse a scope
    /// that they have not granted.
    pub async fn refresh(
        &self,
        http: &dyn Fetch,
        refresh_token: &str,
        scopes: &[String],
    ) -> Result<Tokens, Error> {
        match self.refresh_for(http, refresh_token, &[]).await {
            Err(error) if error.may_lack_scope() && !scopes.is_empty() => {
                self.refresh_for(http, refresh_token, scopes).await
            }
            result => result,
        }
    }

    /// Gets new tokens with one request, which has these `scopes`.
    pub async fn refresh_for(
        &self,
        http: &dyn Fetch,
        refresh_token: &str,
        scopes: &[String],
    ) -> Result<Tokens, Error> {
        let client = self.configured()?;
        let token = RefreshToken::new(refresh_token.into());
        let scopes = scopes.iter().cloned().map(Scope::new);
        let mut request = client.exchange_refresh_token(&token).add_scopes(scopes);
        if let Some(resource) = &self.resource {
            request = request.add_extra_param("resource", resource);
        }
        tokens(request.request_async(&self.lenient(http)).await)
    }

    /// Asks the server to revoke a token, and returns whether it did. Source: RFC 7009.
    // `oauth2` refuses an endpoint without TLS, also on loopback.
    pub async fn revoke(&self, http: &dyn Fetch, token: &str) -> Result<bool, Error> {
        let Some(endpoint) = &self.server.revocation_endpoint else {
            return Ok(false);
        };
        let mut request = http::Request::post(endpoint.as_str())
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut fields = vec![("token", token)];
        if let Some(secret) = self.secret.as_ref().filter(|_| self.uses_basic_auth) {
            let pair =
                [&self.id, secret].map(|text| String::from_iter(byte_serialize(text.as_bytes())));
            let basic = format!("Basic {}", BASE64_STANDARD.encode(pair.join(":")));
            request = request.header(header::AUTHORIZATION, basic);
        } else {
            fields.push(("client_id", &self.id));
            fields.extend(
                self.secret
                    .as_deref()
                    .map(|secret| ("client_secret", secret)),
            );
        }
        let form = Serializer::new(String::new()).extend_pairs(fields).finish();
        let response = send(http, build(request, form)?).await?;
        Ok(response.status().is_success())
    }
}

fn tokens(
    result: Result<TokenResponse, RequestTokenError<Error, BasicErrorResponse>>,
) -> Result<Tokens, Error> {
    let response = result.map_err(|error| match error {
        RequestTokenError::Request(error) => error,
        // The other errors can quote the response.
        _ => Error::Invalid("the token response is invalid".to_owned()),
    })?;
    Ok(Tokens {
        access_token: response.access_token().secret().clone(),
        refresh_token: response.refresh_token().map(|token| token.secret().clone()),
        lifetime_ms: response
            .expires_in()
            .map(|time| time.as_secs().saturating_mul(1000)),
        id_token: response.extra_fields().id_token.clone(),
    })
}

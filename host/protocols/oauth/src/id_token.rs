//! Verifies ID tokens, and reads UserInfo. Source: OpenID Connect Core §3.1.3.7, §5.3.

use std::time::{Duration, UNIX_EPOCH};

use http::header;
use openidconnect::core::{CoreIdToken, CoreIdTokenVerifier, CoreJsonWebKeySet};
use openidconnect::{ClientId, IssuerUrl, Nonce};
use serde_json::{Map, Value};

use crate::client::{Client, Tokens};
use crate::error::Error;
use crate::fetch::{Fetch, JSON, build, first_document, send};

impl Client {
    /// Returns the claims at the provider's UserInfo endpoint; `None` if it has none. The caller must
    /// check their `sub`.
    pub async fn user_info(
        &self,
        http: &dyn Fetch,
        access_token: &str,
    ) -> Result<Option<Map<String, Value>>, Error> {
        let Some(url) = &self.server.userinfo_endpoint else {
            return Ok(None);
        };
        let invalid = |why: &str| Error::Invalid(format!("the UserInfo endpoint {why}"));
        if !url.starts_with("https://") && self.server.token_endpoint.scheme() == "https" {
            return Err(invalid("is not an https URL"));
        }
        let request = http::Request::get(url)
            .header(header::ACCEPT, JSON)
            .header(header::AUTHORIZATION, format!("Bearer {access_token}"));
        let response = send(http, build(request, String::new())?).await?;
        match serde_json::from_slice(response.body()) {
            Ok(claims) if response.status().is_success() => Ok(Some(claims)),
            _ => Err(invalid(&format!(
                "returned {} without claims",
                response.status()
            ))),
        }
    }

    /// Checks that the provider has issued `tokens` to this client, for the login with this nonce.
    pub async fn verify_id_token(
        &self,
        http: &dyn Fetch,
        tokens: &Tokens,
        nonce: &str,
        now_ms: u64,
    ) -> Result<(), Error> {
        let invalid = |why: &str| Error::Invalid(format!("the ID token {why}"));
        let token = tokens
            .id_token
            .as_ref()
            .ok_or_else(|| invalid("is missing"))?;
        let token: CoreIdToken = token.parse().map_err(|_| invalid("is malformed"))?;
        let keys = first_document(http, self.server.jwks_uri.as_slice()).await?;
        let keys: CoreJsonWebKeySet = keys.ok_or_else(|| invalid("has no keys at `jwks_uri`"))?;
        let issuer = IssuerUrl::new(self.server.issuer.clone());
        let issuer = issuer.map_err(|_| invalid("has an invalid issuer"))?;
        let now = UNIX_EPOCH + Duration::from_millis(now_ms);
        // A public client's verifier refuses HMAC and `none`, whichever algorithms it allows.
        let verifier =
            CoreIdTokenVerifier::new_public_client(ClientId::new(self.id.clone()), issuer, keys)
                .allow_any_alg()
                // The token comes straight from the provider, and some add their API's audience.
                .set_other_audience_verifier_fn(|_| true)
                .set_time_fn(move || now.into());
        let claims = token.claims(&verifier, &Nonce::new(nonce.to_owned()));
        claims
            .map(drop)
            .map_err(|error| invalid(&format!("is invalid: {error}")))
    }
}

//! Authenticates callers by a JWT-SVID of the mesh or, if configured, an OAuth access token.

use crate::authority::Authority;
use crate::issuer::Issuer;
use crate::kubernetes::ServiceAccounts;
use kgents_ports::Identity;
use kgents_ports::principal::Principal;
use kgents_types::{Failure, Payload};
use std::sync::Arc;

const OPAQUE_HINT: &str = "send `Authorization: Bearer $(kgents token)`; if the issuer's access \
    tokens are opaque, run `kgents login`, and let the client start `kgents mcp serve --stdio`";

/// The identity port: picks the verifier for a token by its issuer.
pub struct Authenticator {
    /// Verifies the tokens that the mesh issued.
    pub authority: Arc<Authority>,
    /// Verifies the tokens of an external OAuth server.
    pub issuer: Option<Arc<Issuer>>,
    /// Verifies the tokens of pods.
    pub service_accounts: Arc<ServiceAccounts>,
    /// Whether callers without a token are allowed.
    pub anonymous: bool,
}

impl Identity for Authenticator {
    fn identify(&self, token: Option<&str>, now_ms: u64) -> Result<Principal, Failure> {
        if let Some(pod) = token.and_then(|token| self.service_accounts.verify(token, now_ms)) {
            return pod;
        }
        match (token, &self.issuer) {
            (Some(token), Some(issuer)) if issuer.is_claimed(token) => issuer.verify(token, now_ms),
            (Some(token), issuer) => self.authority.verify(token, now_ms).map_err(|failure| {
                let foreign = issuer
                    .as_ref()
                    .and_then(|issuer| issuer.foreign_issuer_failure(token));
                let is_opaque = issuer.is_some() && token.split('.').count() != 3;
                foreign.unwrap_or_else(|| {
                    if is_opaque {
                        failure.hint(OPAQUE_HINT)
                    } else {
                        failure
                    }
                })
            }),
            (None, _) if self.anonymous => Ok(Principal::anonymous(self.authority.trust_domain())),
            (None, _) => Err(kgents_codecs::ingress::no_identity()),
        }
    }

    fn key_set(&self) -> Option<Payload> {
        Some(self.authority.key_set())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{IssuerKeys, IssuerSettings};
    use jsonwebtoken::jwk::JwkSet;
    use jsonwebtoken::{EncodingKey, Header, encode};
    use serde_json::json;

    #[test]
    fn a_foreign_issuer_is_named_in_the_error() {
        let dir = tempfile::tempdir().unwrap();
        let settings = IssuerSettings {
            groups: None,
            required_claims: Default::default(),
            is_public: false,
            expects_groups: false,
            issuer: "https://login.example".to_owned(),
            keys: IssuerKeys::Known(JwkSet::default()),
            audience: None,
            addresses: Vec::new(),
            subject: "sub".to_owned(),
            prefix: "oauth.".to_owned(),
        };
        let authenticator = Authenticator {
            service_accounts: Arc::default(),
            authority: Arc::new(Authority::open(dir.path(), "mesh.local").unwrap()),
            issuer: Some(Arc::new(Issuer::new(settings, "mesh.local"))),
            anonymous: false,
        };
        let key = EncodingKey::from_secret(b"anybody's").unwrap();
        let neither = "is neither `https://login.example` nor this mesh";
        for (claims, message) in [
            (
                json!({ "iss": "https://login.example/" }),
                format!("the token's issuer `https://login.example/` {neither}"),
            ),
            (
                json!({ "iss": "a\nb" }),
                format!("the token's issuer {neither}"),
            ),
            (
                json!({ "iss": "a".repeat(129) }),
                format!("the token's issuer {neither}"),
            ),
            (json!({}), "the token is not signed with ES256".to_owned()),
        ] {
            let token = encode(&Header::default(), &claims, &key).unwrap();
            let failure = authenticator.identify(Some(&token), 0).unwrap_err();
            assert_eq!(failure.message, message);
            let is_ours = failure.hint.unwrap().contains("kgents token");
            assert_eq!(is_ours, claims.get("iss").is_none());
        }
    }
}

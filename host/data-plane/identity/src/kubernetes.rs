//! Kubernetes identities. A pod's projected ServiceAccount token is verified offline, against
//! the cluster's keys, so callers do not depend on the API server.
//!
//! | Caller | Principal | Groups |
//! |---|---|---|
//! | ServiceAccount `NAME` in `NAMESPACE` | `Agent::"NAME.NAMESPACE"` | `namespace.NAMESPACE` |
//! | Kubernetes user | `User::"k8s.NAME"` | `k8s.GROUP` |

use crate::issuer::{Issuer, IssuerKeys, IssuerSettings};
use crate::key_endpoint::{KeysError, key_set};
use arc_swap::{ArcSwap, ArcSwapOption};
use kgents_ports::principal::Principal;
use kgents_types::caller::{self, CallerId, KUBERNETES_PREFIX};
use kgents_types::{Failure, FailureKind};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The `aud` of ServiceAccount tokens for the mesh. Tokens for the API server are refused.
pub const AUDIENCE: &str = "kgents";
/// The prefix of Kubernetes user and group names in policies.
pub const PREFIX: &str = KUBERNETES_PREFIX;

/// Verifies the ServiceAccount tokens of one cluster, once its keys are known.
#[derive(Default)]
pub struct ServiceAccounts {
    issuer: ArcSwapOption<Issuer>,
    revoked: ArcSwap<BTreeMap<String, u64>>,
}

impl ServiceAccounts {
    /// Accepts only tokens of this issuer that are signed by a key in this JWKS.
    ///
    /// # Errors
    /// If `jwks` is not a key set.
    pub fn trust(&self, issuer: &str, jwks: &[u8], trust_domain: &str) -> Result<(), KeysError> {
        let settings = IssuerSettings {
            issuer: issuer.to_owned(),
            keys: IssuerKeys::Known(key_set(jwks)?),
            audience: Some(AUDIENCE.to_owned()),
            addresses: Vec::new(),
            subject: String::new(),
            groups: None,
            required_claims: Default::default(),
            is_public: false,
            expects_groups: false,
            prefix: String::new(),
        };
        let mut issuer = Issuer::new(settings, trust_domain);
        issuer.mapping = Some(service_account);
        self.issuer.store(Some(Arc::new(issuer)));
        Ok(())
    }

    /// Sets the revocations. Each `NAME.NAMESPACE` maps to a time in milliseconds since the epoch,
    /// and its tokens issued up to that time are refused.
    pub fn set_revoked(&self, revoked: BTreeMap<String, u64>) {
        self.revoked.store(Arc::new(revoked));
    }

    /// Resolves when a token names a key that is not known.
    pub async fn unknown_key(&self) {
        match self.issuer.load_full() {
            Some(issuer) => issuer.missed.notified().await,
            None => std::future::pending().await,
        }
    }

    /// `None` for a token that does not claim to be from this cluster.
    pub fn verify(&self, token: &str, now_ms: u64) -> Option<Result<Principal, Failure>> {
        let issuer = self.issuer.load();
        let issuer = issuer.as_ref().filter(|issuer| issuer.is_claimed(token))?;
        let verified = issuer.verify(token, now_ms).map_err(|failure| {
            failure.hint(format!(
                "send a projected ServiceAccount token with `audience: {AUDIENCE}`"
            ))
        });
        Some(verified.and_then(|pod| self.unless_revoked(pod, token)))
    }

    fn unless_revoked(&self, pod: Principal, token: &str) -> Result<Principal, Failure> {
        match self.revoked.load().get(pod.name()) {
            Some(revoked_ms) if issued_ms(token) <= *revoked_ms => {
                let message = format!("this token of `{}` was revoked", pod.name());
                Err(Failure::new(FailureKind::Unauthenticated, message)
                    .hint("replace the pod, which then gets a new token"))
            }
            _ => Ok(pod),
        }
    }
}

/// When a verified token was issued, in milliseconds since the epoch; 0 if it does not say.
pub fn issued_ms(token: &str) -> u64 {
    let claims = jsonwebtoken::dangerous::insecure_decode_claims::<Value>(token).ok();
    let seconds = claims.and_then(|claims| claims.get("iat")?.as_f64());
    (seconds.unwrap_or(0.0) * 1000.0) as u64
}

/// The ID of a Kubernetes user.
///
/// # Errors
/// If the escaped name is too long.
pub fn user_id(trust_domain: &str, username: &str) -> Result<CallerId, caller::Error> {
    CallerId::external_user(trust_domain, KUBERNETES_PREFIX, username)
}

fn service_account(claims: &Map<String, Value>, trust_domain: &str) -> Result<Principal, Failure> {
    let refuse = |message| Failure::new(FailureKind::Unauthenticated, message);
    let subject = claims.get("sub").and_then(Value::as_str);
    let (namespace, name) = subject
        .and_then(|subject| subject.strip_prefix("system:serviceaccount:"))
        .and_then(|account| account.split_once(':'))
        .ok_or_else(|| refuse("the token's subject is not a ServiceAccount"))?;
    let pod = CallerId::pod(trust_domain, namespace, name)
        .map_err(|_| refuse("the ServiceAccount's name and namespace exceed 127 characters"))?;
    let groups = vec![format!("namespace.{namespace}")];
    Ok(Principal::new(pod.parts(), trust_domain)
        .in_namespace(namespace)
        .in_groups(groups))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(subject: &str) -> Result<Principal, Failure> {
        let claims = Map::from_iter([("sub".to_owned(), subject.into())]);
        service_account(&claims, "mesh.local")
    }

    #[test]
    fn a_service_account_is_an_agent_of_its_namespace() {
        let pod = map("system:serviceaccount:team-a:planner").unwrap();
        assert_eq!(pod.svid(), "spiffe://mesh.local/agents/planner.team-a");
        assert_eq!(pod.groups(), ["namespace.team-a"]);
        assert_eq!(pod.namespace(), Some("team-a"));
        assert!(map("ada").is_err());
        assert!(map("system:serviceaccount:a:../users/ada").is_err());
    }

    #[test]
    fn a_revocation_voids_the_earlier_tokens_of_one_service_account() {
        use base64::Engine as _;
        let accounts = ServiceAccounts::default();
        accounts.set_revoked([("planner.a".to_owned(), 10_500)].into());
        for (account, claims, is_accepted) in [
            ("a:planner", r#"{"iat":10}"#, false),
            ("a:planner", "{}", false),
            ("a:planner", r#"{"iat":11}"#, true),
            ("b:planner", r#"{"iat":10}"#, true),
        ] {
            let parts = [r#"{"alg":"RS256"}"#, claims, "signature"];
            let token = parts.map(|part| base64::prelude::BASE64_URL_SAFE_NO_PAD.encode(part));
            let pod = map(&format!("system:serviceaccount:{account}")).unwrap();
            let checked = accounts.unless_revoked(pod, &token.join("."));
            assert_eq!(checked.is_ok(), is_accepted, "{account} {claims}");
        }
    }

    #[test]
    fn a_user_name_is_escaped() {
        let user = user_id("mesh.local", "ada@acme.io").unwrap();
        assert_eq!(user.as_str(), "spiffe://mesh.local/users/k8s.ada_40acme.io");
    }
}

//! Maps the claims of an issuer's token to a user of the mesh.

use std::sync::atomic::Ordering;

use jsonwebtoken::dangerous::insecure_decode_claims;
use kgents_ports::principal::{PUBLIC_ACCOUNT, Principal};
use kgents_types::Failure;
use kgents_types::caller::CallerId;
use serde_json::{Map, Value};

use crate::groups::{self, texts};
use crate::issuer::{Issuer, IssuerSettings, refuse};

/// Returns the claims of a JWT without verifying them. Any other token has none.
pub fn unverified_claims(token: &str) -> Map<String, Value> {
    insecure_decode_claims(token).unwrap_or_default()
}

impl Issuer {
    /// Sets whether the issuer gives groups for the scope `groups`. A token without them then has
    /// unknown groups: its client may have left out the scope, or they may be only at UserInfo.
    pub fn expect_groups(&self, is_expected: bool) {
        let is_expected = is_expected || self.settings.expects_groups;
        if self.expects_groups.swap(is_expected, Ordering::SeqCst) != is_expected {
            self.verified.clear();
        }
    }

    /// Whether the token's unverified claims name this issuer and this mesh.
    pub fn is_addressed(&self, token: &str) -> bool {
        let claims = unverified_claims(token);
        let mut audiences = texts(claims.get("aud")).into_iter();
        self.is_claimed(token) && audiences.any(|audience| self.is_our_audience(audience))
    }

    /// Returns the groups in all the claims that the issuer has for a user, with their prefix.
    pub fn groups_in(&self, claims: &Map<String, Value>) -> Vec<String> {
        self.prefixed_groups(claims, false)
    }

    fn prefixed_groups(&self, claims: &Map<String, Value>, is_expected: bool) -> Vec<String> {
        let mut groups = groups::of(claims, self.settings.groups.as_deref(), is_expected);
        groups.extend(self.settings.is_public.then(|| PUBLIC_ACCOUNT.to_owned()));
        let prefixed = |group: &String| format!("{}{group}", self.settings.prefix);
        groups.iter().map(prefixed).collect()
    }

    pub(crate) fn user_in_groups(&self, claims: &Map<String, Value>) -> Result<Principal, Failure> {
        if let Some(name) = groups::unmet(claims, &self.settings.required_claims) {
            let message = format!("the token's `{name}` claim is missing or not an accepted one");
            return Err(refuse(&message).hint(
                "log in with an account of the organization; `oauth.required_claims` and \
                 `oauth.login.parameters.hd` in mesh.yaml name the accepted values",
            ));
        }
        let groups = self.prefixed_groups(claims, self.expects_groups.load(Ordering::SeqCst));
        let principal = self.user(claims.get(&self.settings.subject))?;
        Ok(principal.in_groups(groups))
    }

    /// Maps the subject claim to a user of this mesh.
    fn user(&self, subject: Option<&Value>) -> Result<Principal, Failure> {
        let IssuerSettings {
            subject: claim,
            prefix,
            ..
        } = &self.settings;
        let subject = subject.and_then(Value::as_str).unwrap_or_default();
        if subject.is_empty() {
            return Err(refuse(&format!(
                "the token's `{claim}` claim is missing or not a string"
            )));
        }
        let user = CallerId::external_user(&self.trust_domain, prefix, subject).map_err(|_| {
            refuse(&format!(
                "the token's `{claim}` claim is not a valid user name"
            ))
        })?;
        Ok(Principal::new(user.parts(), &self.trust_domain))
    }
}

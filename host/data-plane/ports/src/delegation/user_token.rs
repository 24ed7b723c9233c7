//! The original caller's OAuth token, which the mesh exchanges for upstream credentials.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

/// A caller's verified bearer token, for token exchange.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct UserToken(pub Arc<str>);

impl UserToken {
    /// Whether it should replace `current`. A second client may still poll with an older token.
    pub fn replaces(&self, current: Option<&Self>) -> bool {
        current.is_none_or(|current| self != current && self.expiry() >= current.expiry())
    }

    /// The `exp` claim, in seconds since the Unix epoch.
    fn expiry(&self) -> Option<f64> {
        let claims = URL_SAFE_NO_PAD.decode(self.0.split('.').nth(1)?).ok()?;
        let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
        claims.get("exp")?.as_f64()
    }
}

impl std::fmt::Debug for UserToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("UserToken")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_token_that_lasts_at_least_as_long_replaces_another() {
        let [early, late] = [1, 2].map(|exp| {
            let claims = URL_SAFE_NO_PAD.encode(format!(r#"{{"exp": {exp}}}"#));
            UserToken(format!("head.{claims}.signature").into())
        });
        assert!(early.replaces(None) && late.replaces(Some(&early)));
        assert!(!early.replaces(Some(&late)) && !late.replaces(Some(&late)));
    }
}

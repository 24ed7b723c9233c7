//! Reads the email addresses of a token's user.

use serde::Deserialize;
use serde_json::Value;

/// Entra has the address in `preferred_username` or `upn`, and other issuers in `email`.
#[derive(Default, Deserialize)]
struct Claims {
    email: Option<String>,
    /// Cognito writes it as a string.
    email_verified: Option<Value>,
    preferred_username: Option<String>,
    upn: Option<String>,
}

/// The email addresses in a token. It verifies nothing, and a user may choose hers, so they must give
/// no access.
pub fn addresses(token: &str) -> Vec<String> {
    let claims: Claims = jsonwebtoken::dangerous::insecure_decode_claims(token).unwrap_or_default();
    let names = [claims.email, claims.preferred_username, claims.upn];
    Vec::from_iter(names.into_iter().flatten().filter(|it| it.contains('@')))
}

/// The `email` of a token, if its issuer says that it has not verified that address.
pub fn unverified_address(token: &str) -> Option<String> {
    let claims: Claims = jsonwebtoken::dangerous::insecure_decode_claims(token).ok()?;
    let verified = claims.email_verified?;
    let is_unverified = verified.as_bool() == Some(false) || verified.as_str() == Some("false");
    claims.email.filter(|_| is_unverified)
}

//! Reads from a token which account at its issuer it is for.

use kgents_types::login::IssuerAccount;
use serde_json::Value;

use crate::user::unverified_claims;

/// Claims that never pass to another person, or that several accounts share on purpose.
const UNPINNED_CLAIMS: [&str; 8] = [
    "oid",
    "appid",
    "azp",
    "cid",
    "client_id",
    "project_path",
    "repository",
    "repository_owner",
];

/// The account of a token that is already verified. `subject` is the claim that names its user.
pub fn account(token: &str, subject: &str) -> IssuerAccount {
    let claims = unverified_claims(token);
    let text = |name: &str| claims.get(name).and_then(Value::as_str);
    let address = |name: &str| {
        text(name)
            .filter(|text| text.contains('@'))
            .map(str::to_owned)
    };
    // Cognito writes it as a string.
    let is_verified = claims.get("email_verified");
    let is_verified =
        is_verified.and_then(|flag| flag.as_bool().or_else(|| flag.as_str()?.parse().ok()));
    // Entra's `sub` differs for each application, and that of Okta's access tokens is the login name.
    let is_entra = text("tid").and(text("oid")).is_some();
    let id_claim = if is_entra {
        "oid"
    } else if text("cid").and(text("uid")).is_some() {
        "uid"
    } else {
        "sub"
    };
    // Entra has the address in `preferred_username` or `upn`, and other issuers in `email`.
    let addresses = ["email", "preferred_username", "upn"].into_iter();
    let email = address("email");
    // Only an administrator of the tenant sets Entra's sign-in name.
    let sign_in_name = address("upn").or_else(|| address("preferred_username"));
    IssuerAccount {
        issuer: text("iss").unwrap_or_default().to_owned(),
        id: text(id_claim).map(str::to_owned),
        has_reusable_name: subject != id_claim && !UNPINNED_CLAIMS.contains(&subject),
        addresses: addresses.filter_map(address).collect(),
        unverified: email.clone().filter(|_| is_verified == Some(false)),
        verified: email
            .filter(|_| is_verified == Some(true))
            .or(sign_in_name.filter(|_| is_entra)),
    }
}

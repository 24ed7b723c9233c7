//! Checks the trusted card signers and the OAuth issuer in mesh.yaml.

use super::{Finding, Level};
use crate::config::Config;
use crate::exit::Failure;
use crate::up;
use kgents_config::oauth::OAuth;

/// Issuers at which anyone can get an account or a token, each with the claim that names an organization.
const PUBLIC_ISSUERS: [(&str, &str); 8] = [
    ("accounts.google.com", "hd"),
    ("appleid.apple.com", "sub"),
    ("gitlab.com", "groups_direct"),
    ("huggingface.co", "sub"),
    ("login.salesforce.com", "sub"),
    ("slack.com", "https://slack.com/team_id"),
    ("token.actions.githubusercontent.com", "repository_owner"),
    ("www.linkedin.com", "sub"),
];
/// The Entra tenants that are not one organization's. The last two hold private accounts.
const SHARED_TENANTS: [&str; 5] = [
    "common",
    "organizations",
    "{tenantid}",
    "consumers",
    "9188040d-6c67-4c5b-b112-36a304b66dad",
];
/// A stranger's token has these claims too.
const COMMON_CLAIMS: [&str; 5] = ["email_verified", "iss", "aud", "azp", "ver"];

/// Reports the errors with which `kgents up` would refuse to start, an issuer that lets the public
/// in, and required claims that keep everyone out.
pub fn findings(config: &Config) -> Vec<Finding> {
    let signers = up::trusted(&config.mesh.cards, config.mesh_dir.as_deref()).err();
    let issuer = up::issuer(config, config.mesh.listen.get()).err();
    let errors = signers.into_iter().chain(issuer).map(finding);
    let public = config.mesh.oauth.as_ref().and_then(public_issuer);
    let required = config.mesh.oauth.iter().flat_map(OAuth::required_values);
    let unmet = required.filter_map(|(name, values)| unmeetable_claim(&name, &values));
    errors.chain(public).chain(unmet).collect()
}

/// Warns if the issuer's keys cannot be fetched. A mesh starts without them, and keeps trying.
pub async fn issuer_keys(config: &Config) -> Option<Finding> {
    let problem = kgents_mesh::issuer_keys_problem(config).await?;
    let message = format!("cannot fetch {problem}; the issuer's users cannot log in");
    let fix = "set `oauth.keys` in mesh.yaml to the `jwks_uri` in the issuer's metadata, and check \
               that the issuer is reachable";
    Some(Finding::warn("trust", message, fix))
}

/// Warns of a required claim that accepts no value, or has a value that is written as a pattern.
fn unmeetable_claim(name: &str, accepted: &[String]) -> Option<Finding> {
    let is_pattern = |value: &&String| *value != "*" && value.contains('*');
    let message = match accepted.iter().find(is_pattern) {
        Some(value) => {
            format!("the required claim `{name}` must be exactly `{value}`, which is not a pattern")
        }
        None if accepted.is_empty() => {
            format!("the required claim `{name}` accepts no value, so nobody can log in")
        }
        None => return None,
    };
    let fix = "list whole values in `oauth.required_claims`, or write `'*'` alone for any value";
    Some(Finding::warn("trust", message, fix))
}

fn public_issuer(oauth: &OAuth) -> Option<Finding> {
    let issuer = oauth.issuer.get();
    let lowercase = issuer.to_lowercase();
    let mut segments = lowercase.split('/').skip(2);
    let host = segments.next()?;
    let tenant = segments.next().unwrap_or_default();
    let is_entra = host.starts_with("login.microsoftonline.") || host == "sts.windows.net";
    let fix = if is_entra && SHARED_TENANTS.contains(&tenant) {
        format!("use your own tenant's issuer, https://{host}/TENANT_ID/v2.0")
    } else {
        let (_, claim) = PUBLIC_ISSUERS.iter().find(|(public, _)| *public == host)?;
        let restricts = |(name, values): (String, Vec<String>)| {
            !COMMON_CLAIMS.contains(&name.as_str()) && values.iter().all(|value| value != "*")
        };
        if oauth.required_values().into_iter().any(restricts) {
            return None;
        }
        format!("set `oauth.required_claims` in mesh.yaml, such as {{{claim}: YOURS}}")
    };
    let message = format!(
        "`{issuer}` lets the public in: anyone with an account there would be in the group `everyone`"
    );
    Some(Finding::warn("trust", message, fix))
}

fn finding(failure: Failure) -> Finding {
    Finding {
        level: Level::Fail,
        subject: "trust",
        message: failure.message,
        fix: failure.hint,
    }
}

//! Checks the trusted card signers and the OAuth issuer in mesh.yaml.

use super::{Finding, Level};
use crate::config::Config;
use crate::exit::Failure;
use crate::up;
use kgents_config::oauth::OAuth;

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
    let claim = oauth.missing_restriction()?;
    let issuer = oauth.issuer.get();
    let message =
        format!("`{issuer}` lets the public in, so its users are not in the group `everyone`");
    let fix = format!(
        "use your organization's own issuer, or set `oauth.required_claims` in mesh.yaml, such as \
         {{{claim}: YOURS}}"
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

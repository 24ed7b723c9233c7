//! Recognizes the issuers at which anyone can get an account or a token.

use super::OAuth;

/// The hosts of public issuers, each with a claim that names an organization or an account there.
const PUBLIC_ISSUERS: [(&str, &str); 19] = [
    ("accounts.google.com", "hd"),
    ("agent.buildkite.com", "organization_slug"),
    ("api.login.yahoo.com", "sub"),
    ("app.terraform.io", "terraform_organization_id"),
    ("appleid.apple.com", "sub"),
    ("codeberg.org", "groups"),
    ("discord.com", "sub"),
    ("github.com", "sub"),
    ("gitlab.com", "groups_direct"),
    ("huggingface.co", "sub"),
    ("id.twitch.tv", "sub"),
    ("login.live.com", "sub"),
    ("login.salesforce.com", "sub"),
    ("oauth2.sigstore.dev", "email"),
    ("orcid.org", "sub"),
    ("slack.com", "https://slack.com/team_id"),
    (GITHUB_ACTIONS, "repository_owner"),
    ("www.facebook.com", "sub"),
    ("www.linkedin.com", "sub"),
];
/// With a path, this issuer is one enterprise's.
const GITHUB_ACTIONS: &str = "token.actions.githubusercontent.com";
/// The Entra tenant of all private accounts.
const CONSUMERS: &str = "9188040d-6c67-4c5b-b112-36a304b66dad";
/// The Entra tenants that are not one organization's.
const SHARED_TENANTS: [&str; 5] = [
    "common",
    "organizations",
    "{tenantid}",
    "consumers",
    CONSUMERS,
];
/// Further claims whose values a stranger cannot get. She can match any other, such as `ref`.
const OWNER_CLAIMS: [&str; 15] = [
    "actor",
    "actor_id",
    "enterprise",
    "enterprise_id",
    "namespace_id",
    "namespace_path",
    "oid",
    "organization_id",
    "project_id",
    "project_path",
    "repository",
    "repository_id",
    "repository_owner_id",
    "terraform_organization_name",
    "tid",
];

impl OAuth {
    /// If the issuer is open to the public, and no required claim keeps strangers out: a claim that
    /// would. Its users are then not in the group `everyone`.
    pub fn missing_restriction(&self) -> Option<&'static str> {
        let issuer = self.issuer.get().to_lowercase();
        let mut segments = issuer.split('/').skip(2);
        let host = segments.next()?;
        let tenant = segments.next().unwrap_or_default();
        let is_entra = host.starts_with("login.microsoftonline.") || host == "sts.windows.net";
        let claim = if is_entra {
            SHARED_TENANTS.contains(&tenant).then_some("oid")?
        } else if host == GITHUB_ACTIONS && !tenant.is_empty() {
            return None;
        } else {
            PUBLIC_ISSUERS.iter().find(|(public, _)| *public == host)?.1
        };
        let restricts = |(name, values): (String, Vec<String>)| {
            let names_owner = OWNER_CLAIMS.contains(&name.as_str())
                || PUBLIC_ISSUERS.iter().any(|(_, claim)| *claim == name);
            names_owner
                && values
                    .iter()
                    .all(|value| value != "*" && value != CONSUMERS)
        };
        let is_restricted = self.required_values().into_iter().any(restricts);
        (!is_restricted).then_some(claim)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_public_issuer_needs_a_claim_that_no_stranger_has() {
        let google = "accounts.google.com";
        let consumers = format!("login.microsoftonline.com/{CONSUMERS}/v2.0");
        for (issuer, required, is_public) in [
            (google, json!({}), true),
            (google, json!({ "email_verified": true }), true),
            (google, json!({ "hd": "*" }), true),
            (google, json!({ "hd": ["a.example"] }), false),
            (google, json!({ "email": ["ada@gmail.com"] }), false),
            ("login.microsoftonline.com/common/v2.0", json!({}), true),
            (&consumers, json!({ "tid": CONSUMERS }), true),
            ("login.microsoftonline.com/0a1b/v2.0", json!({}), false),
            (GITHUB_ACTIONS, json!({ "ref": "refs/heads/main" }), true),
            (GITHUB_ACTIONS, json!({ "repository_owner": "acme" }), false),
            (&format!("{GITHUB_ACTIONS}/acme"), json!({}), false),
            ("login.acme.example", json!({}), false),
        ] {
            let issuer = format!("https://{issuer}");
            let yaml =
                json!({ "issuer": issuer, "keys": "keys.json", "required_claims": required });
            let oauth: OAuth = serde_json::from_value(yaml.clone()).unwrap();
            assert_eq!(oauth.missing_restriction().is_some(), is_public, "{yaml}");
        }
    }
}

//! Chooses the parameters with which each vendor gives a refresh token, or asks who logs in.

use std::collections::BTreeMap;

use crate::discovery::AuthorizationServer;

const PROMPT: &str = "prompt";
const ACCESS_TYPE: &str = "access_type";

type Parameters = BTreeMap<String, String>;

impl AuthorizationServer {
    /// Adds the parameters that a refresh token needs to the `configured` ones, and drops empty ones.
    pub(crate) fn parameters(&self, scopes: &[String], configured: &Parameters) -> Parameters {
        let mut parameters = configured.clone();
        if self.is_google(configured) {
            let access_type = parameters.entry(ACCESS_TYPE.to_owned());
            access_type.or_insert_with(|| "offline".to_owned());
        }
        // OpenID Connect Core §11 lets an issuer ignore `offline_access` without consent, and Google
        // gives a refresh token only with it. At Entra it blocks the users who may not consent.
        let is_offline = scopes.iter().any(|scope| scope == "offline_access")
            || parameters
                .get(ACCESS_TYPE)
                .is_some_and(|value| value == "offline");
        if is_offline && !self.is_entra(scopes) && self.has_prompt("consent") {
            let prompt = parameters.entry(PROMPT.to_owned());
            prompt.or_insert_with(|| "consent".to_owned());
        }
        parameters.retain(|_, value| !value.is_empty());
        parameters
    }

    /// Changes `parameters` so that the issuer asks who logs in, even if the browser has a session.
    pub fn ask_for_account(&self, scopes: &[String], parameters: &mut Parameters) {
        let prompt = self.parameters(scopes, parameters).remove(PROMPT);
        let mut values = Vec::from_iter(prompt.iter().flat_map(|text| text.split_whitespace()));
        if values
            .iter()
            .any(|value| ["login", "select_account"].contains(value))
        {
            return;
        }
        // `none` must stand alone, and Entra takes only one value.
        values.retain(|value| *value != "none" && !self.is_entra(scopes));
        values.push(if self.is_google(parameters) {
            "select_account"
        } else {
            "login"
        });
        parameters.insert(PROMPT.to_owned(), values.join(" "));
    }

    /// Whether it is Keycloak, which gives a refresh token for the user's session without
    /// `offline_access`.
    pub fn refreshes_sessions(&self) -> bool {
        self.token_endpoint
            .path()
            .ends_with("/protocol/openid-connect/token")
    }

    fn has_prompt(&self, value: &str) -> bool {
        let listed = self.prompt_values_supported.as_ref();
        listed.is_none_or(|values| values.iter().any(|listed| listed == value))
    }

    /// Whether it is Google, or is configured with Google's parameters.
    fn is_google(&self, parameters: &Parameters) -> bool {
        self.authorization_endpoint.host_str() == Some("accounts.google.com")
            || ["hd", ACCESS_TYPE]
                .iter()
                .any(|name| parameters.contains_key(*name))
    }

    /// Entra has many hosts, so its metadata and the form of its scopes identify it.
    fn is_entra(&self, scopes: &[String]) -> bool {
        self.cloud_instance_name.is_some()
            || self.issuer.trim_end_matches('/').ends_with("/v2.0")
            || scopes
                .iter()
                .any(|scope| scope.starts_with("api://") || scope.ends_with("/.default"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_vendor_gets_only_the_prompts_that_it_accepts() {
        let entra = "https://id.example/t/v2.0";
        let google = "https://accounts.google.com";
        let other = "https://id.example";
        for (issuer, scope, configured, expected) in [
            (other, "offline_access", None, ["consent", "consent login"]),
            (other, "offline_access", Some(""), ["", "login"]),
            (other, "openid", None, ["", "login"]),
            (other, "openid", Some("none"), ["none", "login"]),
            (entra, "offline_access", None, ["", "login"]),
            (
                entra,
                "openid",
                Some("select_account"),
                ["select_account"; 2],
            ),
            (
                google,
                "openid",
                None,
                ["consent", "consent select_account"],
            ),
        ] {
            let metadata = json!({"issuer": issuer, "authorization_endpoint": issuer, "token_endpoint": issuer});
            let server: AuthorizationServer = serde_json::from_value(metadata).unwrap();
            let scopes = [scope.to_owned()];
            let first = Parameters::from_iter(configured.map(|it| (PROMPT.into(), it.into())));
            let mut again = first.clone();
            server.ask_for_account(&scopes, &mut again);
            let prompts = [first, again].map(|it| server.parameters(&scopes, &it).remove(PROMPT));
            assert_eq!(
                prompts.map(Option::unwrap_or_default),
                expected,
                "{issuer} {scope}"
            );
        }
    }
}

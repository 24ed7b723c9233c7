//! Builds the settings of the external token issuer from mesh.yaml.

use super::cards::base_urls;
use crate::Failure;
use kgents_config::oauth::OAuth;
use kgents_config::values::KeySource;
use kgents_config::{Config, MESH_FILE};
use kgents_identity::{IssuerKeys, IssuerSettings, KeyEndpoint, key_set};
use kgents_login::single_sign_on;
use kgents_types::caller::is_segment;
use kgents_types::error_chain;
use kgents_types::resources::{AuthorizationCode, Credentials};
use std::net::SocketAddr;
use std::path::Path;

/// Builds the issuer settings of a mesh that listens at `listen`. An error names the invalid field.
pub fn settings(config: &Config, listen: SocketAddr) -> Result<Option<IssuerSettings>, Failure> {
    let Some(oauth) = &config.mesh.oauth else {
        return Ok(None);
    };
    sign_on(config)?;
    let OAuth {
        issuer,
        groups,
        audience,
        subject,
        prefix,
        ..
    } = oauth.clone();
    if !prefix.is_empty() && !is_segment(&prefix) {
        return Err(refused(
            "prefix",
            format!("`{prefix}` is not a valid prefix for user names"),
        )
        .hint("use letters, digits, `.`, `_` and `-`"));
    }
    Ok(Some(IssuerSettings {
        issuer: issuer.get().to_owned(),
        keys: read(oauth, config.mesh_dir.as_deref().unwrap_or(Path::new(".")))?,
        groups,
        required_claims: oauth.required_values(),
        is_public: oauth.missing_restriction().is_some(),
        expects_groups: oauth.scopes.iter().any(|scope| scope == "groups"),
        audience,
        addresses: base_urls(config, listen),
        subject,
        prefix,
    }))
}

/// Builds the settings of single sign-on, if mesh.yaml has `oauth.login`.
pub(crate) fn sign_on(config: &Config) -> Result<Option<single_sign_on::Settings>, Failure> {
    let Some(
        oauth @ OAuth {
            login: Some(login), ..
        },
    ) = &config.mesh.oauth
    else {
        return Ok(None);
    };
    let mut parameters = login.parameters.clone();
    let resource = parameters.remove("resource").filter(|it| !it.is_empty());
    if let Some(name) = AuthorizationCode::reserved(&parameters) {
        return Err(refused("login.parameters", format!("cannot have `{name}`")));
    }
    let mesh_dir = config.mesh_dir.as_deref().unwrap_or(Path::new("."));
    let secret_file = login
        .secret_file
        .as_ref()
        .map(|file| mesh_dir.join(file).display().to_string());
    if let Some(file) = &secret_file {
        kgents_upstream::dial::secret_file(file).map_err(|error| {
            refused(
                "login.secret_file",
                format!("cannot read `{file}`: {error}"),
            )
        })?;
    }
    Ok(Some(single_sign_on::Settings {
        issuer: oauth.issuer.get().to_owned(),
        ca_file: oauth.keys_ca_file.as_ref().map(|file| mesh_dir.join(file)),
        client_id: login.client_id.clone(),
        secret_file,
        scopes: login.scopes.as_ref().unwrap_or(&oauth.scopes).clone(),
        adds_standard_scopes: login.scopes.is_none(),
        parameters,
        resource,
        port: login.port,
    }))
}

fn read(oauth: &OAuth, mesh_dir: &Path) -> Result<IssuerKeys, Failure> {
    let placed = |file: &Option<String>| file.as_ref().map(|file| mesh_dir.join(file));
    let ca_file = placed(&oauth.keys_ca_file);
    let token_file = placed(&oauth.keys_token_file);
    // Single sign-on uses the CA too, even if the keys are in a file.
    if let Some(file) = ca_file
        .as_ref()
        .filter(|_| oauth.login.is_some() || matches!(oauth.keys, KeySource::Url(_)))
    {
        let file = file.to_string_lossy();
        kgents_upstream::dial::trusting_ca_file(&file)
            .map_err(|error| refused("keys_ca_file", format!("cannot use `{file}`: {error}")))?;
    }
    let is_protected = ca_file.is_some() || token_file.is_some();
    let file = match &oauth.keys {
        KeySource::Url(url) if is_protected => {
            if let Some(file) = &token_file {
                let token = Credentials::BearerFile(file.display().to_string());
                kgents_upstream::dial::check_credentials(&token)
                    .map_err(|failure| refused("keys_token_file", failure.message))?;
            }
            let endpoint = KeyEndpoint {
                url: url.get().to_owned(),
                ca_file,
                token_file,
            };
            endpoint
                .client()
                .map_err(|error| refused("keys", error_chain(&error)))?;
            return Ok(IssuerKeys::Protected(endpoint));
        }
        KeySource::Url(url) => return Ok(IssuerKeys::At(url.get().to_owned())),
        KeySource::File(file) => mesh_dir.join(file),
    };
    let shown = file.display();
    let text = kgents_upstream::dial::secret_file(&file).map_err(|error| {
        refused("keys", format!("cannot read `{shown}`: {error}"))
            .hint("give a file with the authorization server's public keys, or their URL")
    })?;
    let keys = key_set(text.as_bytes()).map_err(|error| {
        let why = kgents_types::error_chain(&error);
        refused("keys", format!("`{shown}` is {why}"))
            .hint("the keys are at the `jwks_uri` in the server's metadata")
    })?;
    Ok(IssuerKeys::Known(keys))
}

fn refused(field: &str, why: String) -> Failure {
    let message = format!("{MESH_FILE}: `oauth.{field}`: {why}");
    Failure::new("OAUTH", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_cannot_be_used_are_refused_by_their_field() {
        let dir = tempfile::tempdir().unwrap();
        let read = |file: &str| {
            let oauth = serde_json::json!({"issuer": "https://a.example", "keys": file});
            read(&serde_json::from_value(oauth).unwrap(), dir.path())
        };
        std::fs::write(dir.path().join("none.json"), r#"{"keys":[]}"#).unwrap();
        std::fs::write(dir.path().join("a.pem"), "-----BEGIN").unwrap();
        for (file, message) in [
            ("gone.json", "cannot read"),
            ("none.json", "without a key"),
            ("a.pem", "invalid JWKS"),
        ] {
            let failure = read(file).unwrap_err();
            assert!(failure.message.contains("`oauth.keys`"), "{failure}");
            assert!(failure.message.contains(message), "{failure}");
        }
    }
}

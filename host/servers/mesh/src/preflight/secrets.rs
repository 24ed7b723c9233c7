//! Checks the secrets, files and programs that a leader reads only when a call needs them.

use std::path::Path;

use kgents_config::{Card, Config, MESH_FILE};
use kgents_types::Failure;
use kgents_types::error_chain;
use kgents_types::resources::Credentials;
use kgents_upstream::dial::{check_credentials, check_program, secret_file, trusting_ca_file};

use super::verdict::Fault;
use crate::inference;

/// Returns a fault for each of them that this process cannot use. Blocks.
pub(super) fn faults(config: &Config) -> Vec<Fault> {
    let dir = config.mesh_dir.as_deref().unwrap_or(Path::new("."));
    let mut faults = Vec::new();
    let mut check = |setting: String, result: Result<(), String>| {
        faults.extend(result.err().map(|cause| Fault::new(&setting, cause)));
    };
    for (name, provider) in &config.mesh.providers {
        if let Some(file) = &provider.key_file {
            let key = Credentials::BearerFile(dir.join(file).display().to_string());
            check(
                format!("providers.{name}.key_file"),
                check_credentials(&key).map_err(|failure| failure.message),
            );
        }
        for (header, value) in &provider.headers {
            let value = Credentials::Header(inference::header(header, value, dir));
            check(
                format!("providers.{name}.headers.{header}"),
                check_credentials(&value).map_err(|failure| failure.message),
            );
        }
    }
    let federation = config.mesh.federation.as_ref();
    if let Some(file) = federation.and_then(|federation| federation.join_file.as_ref()) {
        let read = secret_file(dir.join(file)).map(drop);
        let read = read.map_err(|error| format!("cannot read `{file}`: {error}"));
        check("federation.join_file".to_owned(), read);
    }
    for (place, card) in cards(config) {
        let card = match card {
            Ok(card) => card,
            // A leader would skip the card, and so remove its agent.
            Err(failure) => {
                check(place, Err(failure.message));
                continue;
            }
        };
        for credentials in &card.credentials {
            check(
                format!("{place}.{}", key_of(credentials)),
                check_credentials(credentials).map_err(|failure| failure.message),
            );
        }
        if let Some(file) = &card.call_settings.ca_file {
            let read = trusting_ca_file(file).map(drop);
            let read = read.map_err(|error| format!("cannot use `{file}`: {error}"));
            check(format!("{place}.caFile"), read);
        }
        if let Some(program) = &card.program {
            check(
                place,
                check_program(program).map_err(|error| error_chain(&error)),
            );
        }
    }
    faults
}

/// The cards in the mesh folder that can name a file or a secret, each with its place: `mcp.NAME`,
/// or the card's file.
pub(super) fn cards(
    config: &Config,
) -> impl Iterator<Item = (String, Result<kgents_codecs::Card, Failure>)> {
    config.cards.iter().filter_map(|card| {
        let Card::File { path, json } = card else {
            return None;
        };
        let is_server = path == Path::new(MESH_FILE);
        // Parsing thousands of plain cards in each check would be wasteful.
        if !is_server
            && !["credentials", "caFile", "program"]
                .iter()
                .any(|key| json.contains(key))
        {
            return None;
        }
        let place = if is_server {
            let resource: serde_json::Value = serde_json::from_str(json).ok()?;
            format!("mcp.{}", resource.pointer("/metadata/name")?.as_str()?)
        } else {
            format!("{}: spec", path.display())
        };
        let card = kgents_codecs::Card::try_from(bytes::Bytes::from(json.clone()));
        Some((place, card))
    })
}

/// The key that names the secret of `credentials`.
fn key_of(credentials: &Credentials) -> String {
    let client = |kind: &str, file: &Option<String>| {
        let key = if file.is_some() {
            "secretFile"
        } else {
            "secretEnv"
        };
        format!("credentials.{kind}.{key}")
    };
    match credentials {
        Credentials::Svid => "credentials".to_owned(),
        Credentials::BearerFile(_) => "credentials.bearerFile".to_owned(),
        Credentials::BearerEnv(_) => "credentials.bearerEnv".to_owned(),
        Credentials::Header(header) if header.file.is_some() => {
            "credentials.header.file".to_owned()
        }
        Credentials::Header(header) if header.env.is_some() => "credentials.header.env".to_owned(),
        Credentials::Header(header) => format!("headers.{}", header.name),
        Credentials::ClientCredentials(grant) => client("clientCredentials", &grant.secret_file),
        Credentials::TokenExchange(grant) => client("tokenExchange", &grant.secret_file),
        Credentials::AuthorizationCode(grant) => client("authorizationCode", &grant.secret_file),
    }
}

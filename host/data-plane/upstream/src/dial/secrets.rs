//! Reads configured secrets from files and environment variables, and turns them into headers.

use http::{HeaderName, HeaderValue, header};
use kgents_types::resources::{Credentials, EnvValue};
use kgents_types::{Cause, Failure, FailureKind};
use std::path::PathBuf;

/// The header for a credential that is kept in a file, a variable or the card.
///
/// # Errors
/// If the secret is missing or unusable. The message names neither the secret nor its place.
pub fn stored_header(credentials: &Credentials) -> Result<(HeaderName, HeaderValue), Failure> {
    stored(credentials).map_err(logged)
}

/// Checks that this process can read the secret of `credentials`, if they have one. Logs nothing.
///
/// # Errors
/// If it cannot. The message is for the operator: it names the file or variable, and no secret.
pub fn check_credentials(credentials: &Credentials) -> Result<(), Failure> {
    let client_secret = |file: &Option<String>, env: &Option<String>| match (file, env) {
        (None, None) => Ok(()),
        _ => read_secret(file.as_deref(), env.as_deref()).map(drop),
    };
    let checked = match credentials {
        Credentials::Svid => Ok(()),
        Credentials::ClientCredentials(grant) => {
            client_secret(&grant.secret_file, &grant.secret_env)
        }
        Credentials::TokenExchange(grant) => client_secret(&grant.secret_file, &grant.secret_env),
        Credentials::AuthorizationCode(grant) => {
            client_secret(&grant.secret_file, &grant.secret_env)
        }
        Credentials::BearerFile(_) | Credentials::BearerEnv(_) | Credentials::Header(_) => {
            stored(credentials).map(drop)
        }
    };
    checked.map_err(|failure| Failure {
        message: failure.for_operator(),
        detail: None,
        ..failure
    })
}

/// Like [`stored_header`]. The detail of its failure names the file or variable.
pub(super) fn stored(credentials: &Credentials) -> Result<(HeaderName, HeaderValue), Failure> {
    match credentials {
        Credentials::BearerFile(path) => bearer(&read_secret(Some(path), None)?),
        Credentials::BearerEnv(name) => bearer(&read_secret(None, Some(name))?),
        Credentials::Header(header) => {
            let name = HeaderName::try_from(header.name.as_str())
                .map_err(|_| unusable(format!("`{}` is not a valid header name", header.name)))?;
            let secret = match &header.value {
                Some(value) => super::variables::from_environment(value)
                    .map_err(|unset| unusable(unset.to_string()).caused_by(Cause::SecretMissing))?,
                None => read_secret(header.file.as_deref(), header.env.as_deref())?,
            };
            Ok((name, sensitive(&secret)?))
        }
        Credentials::Svid
        | Credentials::ClientCredentials(_)
        | Credentials::TokenExchange(_)
        | Credentials::AuthorizationCode(_) => {
            Err(unusable("its credentials need an issued token"))
        }
    }
}

/// The files that a card's credentials and its program's variables come from.
pub(super) fn files(card: &kgents_codecs::Card) -> impl Iterator<Item = PathBuf> {
    let of_credentials = card.credentials.iter().filter_map(|one| match one {
        Credentials::BearerFile(file) => Some(file),
        Credentials::Header(header) => header.file.as_ref(),
        Credentials::ClientCredentials(grant) => grant.secret_file.as_ref(),
        Credentials::TokenExchange(grant) => grant.secret_file.as_ref(),
        Credentials::AuthorizationCode(grant) => grant.secret_file.as_ref(),
        Credentials::Svid | Credentials::BearerEnv(_) => None,
    });
    let values = card.program.iter().flat_map(|program| program.env.values());
    let of_program = values.filter_map(|value| match value {
        EnvValue::File { file } => Some(file),
        EnvValue::Text(_) | EnvValue::Env { .. } => None,
    });
    of_credentials.chain(of_program).map(PathBuf::from)
}

/// The failure of a credential that the mesh cannot send.
pub(super) fn unusable(why: impl Into<String>) -> Failure {
    Failure::new(FailureKind::Unreachable, why)
}

/// The secret in a file, without a byte order mark or surrounding white space.
///
/// # Errors
/// When the file cannot be read as text.
pub fn secret_file(path: impl AsRef<std::path::Path>) -> std::io::Result<String> {
    let bytes = std::fs::read(path)?;
    let text = kgents_config_yaml::decode(&bytes);
    let text = text.map_err(|error| std::io::Error::other(error.message))?;
    Ok(text.trim().to_owned())
}

pub(super) fn bearer(secret: &str) -> Result<(HeaderName, HeaderValue), Failure> {
    Ok((
        header::AUTHORIZATION,
        sensitive(&format!("Bearer {secret}"))?,
    ))
}

pub(super) fn sensitive(secret: &str) -> Result<HeaderValue, Failure> {
    let mut value = HeaderValue::try_from(secret).map_err(|_| {
        unusable("its secret contains characters that are invalid in an HTTP header")
    })?;
    value.set_sensitive(true);
    Ok(value)
}

/// Like [`secret`]. The detail of its failure names the file or variable.
pub(super) fn read_secret(file: Option<&str>, env: Option<&str>) -> Result<String, Failure> {
    let missing = |why: &str, detail: String| {
        unusable(why)
            .caused_by(Cause::SecretMissing)
            .with_detail(&detail)
    };
    let (place, text) = match (file, env) {
        (Some(path), _) => {
            let unread = |error| {
                missing(
                    "cannot read its secret",
                    format!("`{path}` is unreadable: {error}"),
                )
            };
            (path, secret_file(path).map_err(unread)?)
        }
        (None, Some(name)) => {
            let why = "the environment variable of its secret is not set";
            let unset = |_| {
                missing(
                    why,
                    format!("`{name}` is not set in the environment of `kgents up`"),
                )
            };
            (name, std::env::var(name).map_err(unset)?)
        }
        (None, None) => {
            return Err(unusable(
                "no file or environment variable is configured for its secret",
            ));
        }
    };
    if text.is_empty() {
        Err(missing(
            "its secret is empty",
            format!("`{place}` is empty"),
        ))
    } else {
        Ok(text)
    }
}

/// Reads a secret from `file`, or else from the variable `env`.
///
/// # Errors
/// As [`stored_header`].
pub fn secret(file: Option<&str>, env: Option<&str>) -> Result<String, Failure> {
    read_secret(file, env).map_err(logged)
}

/// The path or variable goes to the log only, not to callers.
fn logged(failure: Failure) -> Failure {
    let detail = failure.detail.as_deref();
    tracing::error!(detail, "cannot use a secret: {failure}");
    Failure {
        detail: None,
        ..failure
    }
}

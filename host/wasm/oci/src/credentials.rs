//! Looks up registry credentials in the Docker configuration and its credential helpers.

use std::env;
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use docker_credential::{CredentialRetrievalError, DockerCredential, get_credential_from_reader};
use tokio::sync::oneshot;

use crate::error::{CredentialsError, OciError, quoted};
use crate::reference::Reference;

/// Docker Hub's keys in the Docker configuration, newest first.
const DOCKER_NAMES: [&str; 2] = ["https://index.docker.io/v1/", "index.docker.io"];
/// Generous, because a credential helper may prompt for a password.
const HELPER_TIMEOUT: Duration = Duration::from_secs(60);

/// The source of registry credentials.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    folder: Option<PathBuf>,
}

impl Credentials {
    /// Uses anonymous access.
    pub fn none() -> Self {
        Self { folder: None }
    }

    /// Uses the `config.json` that `docker login` writes, in `$DOCKER_CONFIG` or `~/.docker`.
    pub fn docker() -> Self {
        let named = env::var_os("DOCKER_CONFIG").filter(|folder| !folder.is_empty());
        let home = || env::var_os("HOME").map(|home| Path::new(&home).join(".docker"));
        Self {
            folder: named.map(PathBuf::from).or_else(home),
        }
    }

    /// Uses the `config.json` in `folder`.
    pub fn in_folder(folder: impl Into<PathBuf>) -> Self {
        Self {
            folder: Some(folder.into()),
        }
    }

    /// Looks up the credentials for the registry of `reference`; anonymous if there are none.
    pub(crate) async fn login(&self, reference: &Reference) -> Result<Login, OciError> {
        let Some(folder) = &self.folder else {
            return Ok(Login::Anonymous);
        };
        let path = folder.join("config.json");
        let registry = reference.registry().to_owned();
        let fail = |problem| OciError::Credentials {
            registry: registry.clone(),
            problem,
        };
        let names: Vec<String> = match registry.as_str() {
            "docker.io" => DOCKER_NAMES.map(str::to_owned).to_vec(),
            other => vec![other.to_owned()],
        };
        // Not `spawn_blocking`: a hung helper would block the runtime's shutdown.
        let (done, found) = oneshot::channel();
        thread::spawn(move || {
            let _ = done.send(look_up(&path, &names));
        });
        match tokio::time::timeout(HELPER_TIMEOUT, found).await {
            Ok(Ok(result)) => result.map_err(fail),
            Ok(Err(_)) => Err(fail(CredentialsError::Aborted)),
            Err(_) => Err(fail(CredentialsError::HelperTimeout {
                seconds: HELPER_TIMEOUT.as_secs(),
            })),
        }
    }
}

/// The credentials for one registry.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Login {
    /// Without credentials.
    Anonymous,
    /// A user name and a password.
    Password {
        name: String,
        /// Password, or a token in its place.
        secret: String,
    },
    /// An OAuth 2 refresh token, exchanged for an access token at the token service.
    Identity(String),
}

impl Login {
    /// Describes the credentials for error messages, without secrets.
    pub(crate) fn description(&self) -> &'static str {
        match self {
            Self::Anonymous => "without credentials",
            Self::Password { .. } | Self::Identity(_) => {
                "with the credentials from the Docker configuration"
            }
        }
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.description())
    }
}

/// Returns the credentials for the first of `names` that the configuration at `path` has.
fn look_up(path: &Path, names: &[String]) -> Result<Login, CredentialsError> {
    let config = match std::fs::read(path) {
        Ok(config) => config,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Login::Anonymous),
        Err(error) => {
            return Err(CredentialsError::Read {
                path: path.to_owned(),
                error,
            });
        }
    };
    let sources = sources(config);
    for (config, name) in sources
        .iter()
        .flat_map(|config| names.iter().map(move |name| (config, name)))
    {
        match get_credential_from_reader(config.as_slice(), name) {
            Ok(DockerCredential::UsernamePassword(name, secret)) => {
                return Ok(Login::Password { name, secret });
            }
            Ok(DockerCredential::IdentityToken(token)) => return Ok(Login::Identity(token)),
            Err(error) if is_absent(&error) => {}
            Err(error) => return Err(classify(path, error)),
        }
    }
    Ok(Login::Anonymous)
}

/// Splits a configuration into the configurations to try, in order. Docker consults `credsStore`
/// before `auths` and ignores an empty `credsStore`; the `docker_credential` crate does neither.
fn sources(config: Vec<u8>) -> Vec<Vec<u8>> {
    let json = config.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&config);
    let Ok(serde_json::Value::Object(mut stored)) = serde_json::from_slice(json) else {
        return vec![config];
    };
    let mut inline = stored.clone();
    let has_store = inline.remove("credsStore").is_some_and(|store| store != "");
    stored.remove("auths");
    let sources = has_store.then_some(stored).into_iter().chain([inline]);
    sources
        .map(|config| serde_json::Value::Object(config).to_string().into_bytes())
        .collect()
}

/// Whether the error only means that there are no credentials. Docker matches the same helper
/// output.
fn is_absent(error: &CredentialRetrievalError) -> bool {
    match error {
        CredentialRetrievalError::NoCredentialConfigured => true,
        CredentialRetrievalError::HelperFailure { stdout, .. } => {
            stdout.contains("credentials not found")
        }
        _ => false,
    }
}

/// Converts the library's error for the configuration at `path`.
fn classify(path: &Path, error: CredentialRetrievalError) -> CredentialsError {
    let path = path.to_owned();
    match error {
        CredentialRetrievalError::HelperFailure { helper, stdout, .. } => {
            CredentialsError::HelperFailed {
                helper,
                output: quoted(&stdout, 200),
            }
        }
        CredentialRetrievalError::HelperCommunicationError => CredentialsError::HelperAbsent(path),
        CredentialRetrievalError::MalformedHelperResponse => CredentialsError::HelperResponse(path),
        CredentialRetrievalError::CredentialDecodingError => CredentialsError::AuthEncoding(path),
        CredentialRetrievalError::CredentialMismatchError => CredentialsError::AuthMismatch(path),
        _ => CredentialsError::Malformed(path),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    async fn login(config: &str, reference: &str) -> Result<Login, String> {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("config.json"), config).unwrap();
        let credentials = Credentials::in_folder(folder.path());
        let found = credentials.login(&reference.parse().unwrap()).await;
        found.map_err(|error| {
            assert_eq!(error.code(), "credentials");
            error.to_string()
        })
    }

    fn ada() -> Result<Login, String> {
        Ok(Login::Password {
            name: "ada".to_owned(),
            secret: "pass:word".to_owned(),
        })
    }

    #[tokio::test]
    async fn the_login_of_the_registry_is_found() {
        // ada:pass:word
        let config = r#"{"auths": {
            "ghcr.io": {"auth": "YWRhOnBhc3M6d29yZA=="},
            "https://quay.io": {"auth": "YWRhOnBhc3M6d29yZA"},
            "https://index.docker.io/v1/": {"username": "ada", "password": "pass:word"},
            "acme.example": {"identitytoken": "secret"}}}"#;
        assert_eq!(login(config, "ghcr.io/a/b").await, ada());
        assert_eq!(login(config, "quay.io/a/b").await, ada());
        assert_eq!(login(config, "a/b").await, ada());
        let token = Login::Identity("secret".to_owned());
        assert_eq!(login(config, "acme.example/a").await, Ok(token.clone()));
        assert!(!format!("{token:?} {:?}", ada()).contains("secret"));
        assert_eq!(
            login(config, "localhost:5000/a").await,
            Ok(Login::Anonymous)
        );
    }

    #[tokio::test]
    async fn a_credential_store_is_asked_first_unless_its_name_is_empty() {
        let config = |store: &str| {
            let auths = r#"{"ghcr.io": {"auth": "YWRhOnBhc3M6d29yZA=="}}"#;
            format!("\u{feff}{{\"auths\": {auths}, \"credsStore\": \"{store}\"}}")
        };
        assert_eq!(login(&config(""), "ghcr.io/a/b").await, ada());
        let error = login(&config("no-such-helper"), "ghcr.io/a/b").await;
        assert!(error.unwrap_err().contains("is it on the PATH?"));
    }

    #[tokio::test]
    async fn without_a_configuration_access_is_anonymous() {
        let folder = tempfile::tempdir().unwrap();
        let reference = "ghcr.io/a/b".parse().unwrap();
        for credentials in [Credentials::in_folder(folder.path()), Credentials::none()] {
            assert_eq!(
                credentials.login(&reference).await.unwrap(),
                Login::Anonymous
            );
        }
        assert_eq!(login("{}", "ghcr.io/a/b").await, Ok(Login::Anonymous));
    }

    #[tokio::test]
    async fn an_invalid_configuration_is_reported() {
        for (config, expected) in [
            ("{", "is not a valid Docker configuration"),
            (
                r#"{"auths": {"ghcr.io": {"auth": "%%"}}}"#,
                "not NAME:PASSWORD in base64",
            ),
            (
                r#"{"auths": {"ghcr.io": {"auth": "YTpi", "username": "x", "password": "y"}}}"#,
                "does not match `username` and `password`",
            ),
            (
                r#"{"credHelpers": {"ghcr.io": "no-such-helper"}}"#,
                "is it on the PATH?",
            ),
            (r#"{"credsStore": "no-such-helper"}"#, "is it on the PATH?"),
        ] {
            let error = login(config, "ghcr.io/a/b").await.unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}

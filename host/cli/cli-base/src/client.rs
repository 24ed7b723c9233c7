//! Connects commands to the local mesh: finds it by its data folder, issues a short-lived
//! token, and maps client errors to exit codes.

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kgents_client::Client;
pub use kgents_client::{
    Answer, Body, Error, Events, Head, MCP_PATH, Message, MessageId, Refusal, ReplyTo, Stream,
};
use kgents_identity::{Authority, Grant};
use kgents_types::FailureKind;
use kgents_types::caller::{CallerId, PrincipalKind};
use kgents_types::error_chain;

use crate::exit::{Exit, Failure};
use kgents_config::folder::mesh_file;
use kgents_config::paths::{make_data_dir, quoted};
use kgents_config::run::{self, ADMIN_READER, Found, LISTEN_ERROR_FILE, RUN_FILE, Run};

/// Lifetime of the token that a command issues for itself. It outlasts any command, and expires
/// soon if it leaks, as through a core dump.
const TOKEN_TTL: Duration = Duration::from_secs(5 * 60);
/// The folder of documents that holds the token signing key.
const IDENTITY_DIR: &str = "identity";

/// The gateway that commands and the console act as, if the mesh serves only gateways.
pub const CLI_GATEWAY: &str = "cli";

const CHECK: &str = "run `kgents check`";
const OTHER_DATA_DIR: &str = "if one is running, select its data folder with --data or KGENTS_DATA";

/// Why a data folder is locked while no mesh serves on it.
pub const FOLDER_IN_USE: &str =
    "one is starting or stopping, or a backup or restore uses the folder";
/// The hint for [`FOLDER_IN_USE`].
pub const WAIT_FOR_START: &str = "wait, and try again; the log of `kgents up` shows its progress";

/// A client that calls a mesh as one principal.
pub struct Mesh {
    run: Run,
    client: Client,
    /// For the pages of the admin listener.
    admin_token: Option<String>,
    /// For a remote mesh, what has selected it, such as `--server`.
    pub(crate) selected_by: Option<&'static str>,
}

/// The local mesh cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// No mesh runs on this data folder.
    #[error("no mesh is running on `{}`", .0.display())]
    NotRunning(PathBuf),
    /// A process holds the data folder, but does not serve yet.
    #[error("no mesh is running on `{}` yet; {FOLDER_IN_USE}", .0.display())]
    Starting(PathBuf),
    /// The mesh was killed and left its run.json behind.
    #[error("the mesh on `{}` (process {pid}) is no longer running", data_dir.display())]
    Gone {
        /// The data folder.
        data_dir: PathBuf,
        /// The mesh's last process ID.
        pid: u32,
    },
    /// The file of `--token-file` cannot be read.
    #[error("cannot read the token file `{}`: {why}", path.display())]
    TokenFile {
        /// The file.
        path: PathBuf,
        /// The cause.
        why: String,
    },
    /// The token of this option or variable is empty.
    #[error("the token of {0} is empty")]
    EmptyToken(&'static str),
    /// The token of this option or variable cannot be sent in a header.
    #[error("the token of {0} has a space, or a character that no token has")]
    MalformedToken(&'static str),
    /// The mesh serves only gateways, and does not know their URL.
    #[error("the local mesh serves only gateways, so a token must go to one of them")]
    NoGateway,
    /// run.json cannot be read.
    #[error("cannot read `{}`: {why}", path.display())]
    RunFile {
        /// The file.
        path: PathBuf,
        /// The cause.
        why: String,
    },
    /// The data folder cannot be created.
    #[error("cannot create the data folder `{}`", path.display())]
    DataDir {
        /// The folder.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The mesh's database cannot be used.
    #[error(transparent)]
    State(Failure),
    /// The saved login has ended, or cannot be refreshed.
    #[error(transparent)]
    Login(Failure),
    /// Signing a token with the mesh's key failed.
    #[error("cannot issue a token")]
    Token(#[source] kgents_identity::Error),
    /// The client failed.
    #[error(transparent)]
    Client(#[from] Error),
}

/// Opens the mesh's token authority. Creates the data folder and the key on first use.
pub fn authority(data_dir: &Path, trust_domain: &str) -> Result<Arc<Authority>, ConnectError> {
    // A long-running command issues a token for each request, and must not ask a database each time.
    static FROM_DATABASE: OnceLock<(PathBuf, Arc<Authority>)> = OnceLock::new();
    if let Some((folder, known)) = FROM_DATABASE.get()
        && folder.as_path() == data_dir
        && known.trust_domain() == trust_domain
    {
        return Ok(Arc::clone(known));
    }
    make_data_dir(data_dir).map_err(|source| ConnectError::DataDir {
        path: data_dir.to_owned(),
        source,
    })?;
    let state = crate::state::open(data_dir).map_err(ConnectError::State)?;
    let authority = Authority::open(state.documents().folder(IDENTITY_DIR), trust_domain);
    let authority = Arc::new(authority.map_err(ConnectError::Token)?);
    if state.database().is_some() {
        let _ = FROM_DATABASE.set((data_dir.to_owned(), Arc::clone(&authority)));
    }
    Ok(authority)
}

/// Issues a token that every listener of a mesh accepts, for the caller with this name in policies.
///
/// # Errors
/// When no caller can have the name, or signing fails.
pub fn issue_token(
    authority: &Authority,
    kind: PrincipalKind,
    name: &str,
    ttl: Duration,
    now_ms: u64,
) -> Result<String, ConnectError> {
    let trust_domain = authority.trust_domain();
    let subject = CallerId::new(trust_domain, kind, name)
        .map_err(|error| ConnectError::Token(error.into()))?;
    let grant = Grant {
        subject,
        audience: trust_domain.to_owned(),
        ttl,
    };
    authority.issue(&grant, now_ms).map_err(ConnectError::Token)
}

/// Returns the run.json of the mesh that runs on `data_dir`.
pub(crate) fn running(data_dir: &Path) -> Result<Run, ConnectError> {
    match run::find(data_dir) {
        Found::Running(run) => Ok(run),
        Found::Stopped if run::is_locked(data_dir) => {
            Err(ConnectError::Starting(data_dir.to_owned()))
        }
        Found::Stopped => Err(ConnectError::NotRunning(data_dir.to_owned())),
        Found::Stale(run) => Err(ConnectError::Gone {
            data_dir: data_dir.to_owned(),
            pid: run.pid,
        }),
        Found::Unreadable(why) => Err(ConnectError::RunFile {
            path: data_dir.join(RUN_FILE),
            why,
        }),
    }
}

impl Mesh {
    /// Connects to the mesh that runs on `data_dir`, as the caller with this name in policies.
    ///
    /// # Errors
    /// When no mesh is running, or a token cannot be issued.
    pub fn find(
        data_dir: &Path,
        kind: PrincipalKind,
        name: &str,
        now_ms: u64,
    ) -> Result<Self, ConnectError> {
        let run = running(data_dir)?;
        let authority = authority(data_dir, &run.trust_domain)?;
        let issue = |kind, name| issue_token(&authority, kind, name, TOKEN_TTL, now_ms);
        let gateway = run
            .gateway_only
            .then(|| issue(PrincipalKind::Gateway, CLI_GATEWAY));
        let token = issue(kind, name)?;
        let gateway = gateway.transpose()?;
        Ok(Self {
            admin_token: Some(issue(PrincipalKind::Gateway, ADMIN_READER)?),
            ..Self::new(run, Some(token), gateway)?
        })
    }

    /// Creates a client for the mesh that `run` describes. A `--gateway-only` mesh also needs a
    /// `gateway` token.
    ///
    /// # Errors
    /// When TLS cannot be set up.
    pub fn new(
        run: Run,
        token: Option<String>,
        gateway: Option<String>,
    ) -> Result<Self, ConnectError> {
        let client = Client::new(&run.listen)?.with_token(token.clone());
        let client = client.with_gateway_token(gateway);
        Ok(Self {
            run,
            client,
            admin_token: token,
            selected_by: None,
        })
    }

    /// Returns an anonymous client for the same mesh.
    pub fn without_identity(&self) -> Self {
        Self {
            run: self.run.clone(),
            client: self.client.clone().with_token(None),
            admin_token: None,
            selected_by: self.selected_by,
        }
    }

    /// Declares the data class of all requests.
    #[must_use]
    pub fn with_data_class(self, class: Option<&kgents_config::values::Label>) -> Self {
        Self {
            client: self.client.with_data_class(class.map(|class| class.get())),
            ..self
        }
    }

    /// Marks its messages as calls of a tool.
    #[must_use]
    pub fn calling_tool(self) -> Self {
        Self {
            client: self.client.calling_tool(),
            ..self
        }
    }

    /// Returns a client with a 10-minute timeout, for slow requests.
    pub fn with_long_timeout(&self) -> Client {
        self.client.clone().with_timeout(Duration::from_secs(600))
    }

    /// Returns the mesh's run.json: its addresses, folder and version.
    pub const fn run(&self) -> &Run {
        &self.run
    }

    /// Returns the mesh folder, for a command that writes there. `need` says why it does, and
    /// `alternative` what works for a remote mesh.
    ///
    /// # Errors
    /// When the mesh is remote, or has no folder.
    pub fn folder(&self, need: &str, alternative: &str) -> Result<&Path, Failure> {
        let failure = |message| Failure::new(Exit::Failed, "NO_MESH_DIR", message);
        if let Some(option) = self.selected_by {
            return Err(
                failure(format!("{need}, which {option} does not reach")).hint(format!(
                    "run the command where the mesh runs, as its operator, or {alternative}"
                )),
            );
        }
        self.run.mesh_dir.as_deref().ok_or_else(|| {
            failure(format!("{need}, and this mesh has none"))
                .hint("start the mesh from a folder: kgents init my-mesh && kgents up my-mesh")
        })
    }

    /// Gets a page of the admin listener, such as `/metrics`.
    ///
    /// # Errors
    /// When the listener is unreachable or returns an error status.
    pub async fn admin(&self, path: &str) -> Result<String, Error> {
        if self.run.admin.is_empty() {
            let option = self.selected_by.unwrap_or("--server");
            return Err(Error::Unreachable {
                url: self.run.listen.clone(),
                source: format!(
                    "this command needs the admin listener, which {option} does not reach"
                )
                .into(),
            });
        }
        let client = Client::new(&self.run.admin)?;
        client.with_token(self.admin_token.clone()).text(path).await
    }
}

impl Deref for Mesh {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

/// The exit code for an error response.
pub fn exit_of(refusal: &Refusal) -> Exit {
    match (refusal.kind(), refusal.status) {
        (Some(kind), _) => exit_of_kind(kind),
        (None, 401 | 403) => Exit::Denied,
        (None, 502..=504) => Exit::Unavailable,
        (None, _) => Exit::Failed,
    }
}

/// Maps a failure kind to an exit code. The match is exhaustive so that each new kind must be
/// assigned one.
const fn exit_of_kind(kind: FailureKind) -> Exit {
    use FailureKind as K;
    match kind {
        K::Unauthenticated | K::Denied => Exit::Denied,
        K::NobodyFound => Exit::NobodyFound,
        K::Unreachable | K::TimedOut | K::Unavailable => Exit::Unavailable,
        K::Malformed
        | K::InvalidRequest
        | K::UnknownMethod
        | K::InvalidParams
        | K::TooLarge
        | K::MethodNotAllowed
        | K::MediaType
        | K::TaskNotFound
        | K::TaskNotCancelable
        | K::PushNotSupported
        | K::Unsupported
        | K::ContentType
        | K::InvalidAgentResponse
        | K::NoExtendedCard
        | K::ExtensionRequired
        | K::VersionNotSupported
        | K::Agent
        | K::UnknownAgent
        | K::BudgetExhausted
        | K::RateLimited
        | K::LoopDetected
        | K::Refused
        | K::Internal => Exit::Failed,
    }
}

/// Returns why the last mesh on this data folder could not listen, as a hint.
fn last_start_error(data_dir: &Path) -> Option<String> {
    let why = std::fs::read_to_string(data_dir.join(LISTEN_ERROR_FILE)).ok()?;
    Some(format!("the last `kgents up` failed: {why}"))
}

/// Returns the command that starts the mesh of a data folder with its last mesh folder, if that
/// still exists. A bare `kgents up` would run on the built-in defaults, without its policies.
pub fn restart_command(data_dir: &Path) -> Option<String> {
    let dir = kgents_backup::last_mesh_folder(data_dir).filter(|dir| mesh_file(dir).is_some())?;
    Some(format!("kgents up {}", quoted(&dir)))
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        let message = error_chain(&error);
        match error {
            ConnectError::NotRunning(data_dir) => {
                let command = restart_command(&data_dir);
                let command = command.as_deref().unwrap_or("kgents up my-mesh --init");
                let hint = format!("start one with `{command}`; {OTHER_DATA_DIR}");
                Self::new(Exit::Unavailable, "NOT_RUNNING", message)
                    .hint(last_start_error(&data_dir).unwrap_or(hint))
            }
            ConnectError::Starting(_) => {
                Self::new(Exit::Unavailable, "NOT_RUNNING", message).hint(WAIT_FOR_START)
            }
            ConnectError::Gone { data_dir, .. } => {
                let command = restart_command(&data_dir);
                let command = command.as_deref().unwrap_or("kgents up");
                let hint = format!("start it again with `{command}`");
                Self::new(Exit::Unavailable, "NOT_RUNNING", message)
                    .hint(last_start_error(&data_dir).unwrap_or(hint))
            }
            ConnectError::TokenFile { .. } => Self::new(Exit::Usage, "TOKEN", message),
            ConnectError::EmptyToken(_) | ConnectError::MalformedToken(_) => Self::new(
                Exit::Usage,
                "TOKEN",
                message,
            )
            .hint(
                "give a token or an API key; to use none, unset KGENTS_TOKEN and omit --token-file",
            ),
            ConnectError::NoGateway => Self::new(Exit::Usage, "USAGE", message)
                .hint("pass the gateway's URL with --server"),
            ConnectError::RunFile { .. } => {
                Self::new(Exit::Unavailable, "RUN_FILE", message).hint(CHECK)
            }
            ConnectError::DataDir { .. } => Self::new(Exit::Failed, "DATA_DIR", message)
                .hint("choose another folder with --data or KGENTS_DATA"),
            ConnectError::State(failure) | ConnectError::Login(failure) => failure,
            ConnectError::Token(_) => Self::new(Exit::Failed, "TOKEN", message).hint(CHECK),
            ConnectError::Client(error) => error.into(),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let message = error_chain(&error);
        match error {
            Error::Unreachable { .. } | Error::Disconnected { .. } => {
                let hint = if matches!(error, Error::Disconnected { .. }) {
                    "the request may have run; see `kgents why` before you repeat it"
                } else if error.is_untrusted() {
                    "set `SSL_CERT_FILE` to the file with the mesh's certificate or its CA"
                } else {
                    CHECK
                };
                Self::new(Exit::Unavailable, "MESH_UNREACHABLE", message).hint(hint)
            }
            Error::Timeout { .. } => Self::new(Exit::Unavailable, "MESH_LATE", message).hint(CHECK),
            Error::Malformed(_) => Self::new(Exit::Failed, "MALFORMED_ANSWER", message).hint(
                "the mesh may run another version; compare `kgents --version` with `kgents check`",
            ),
            Error::Refused(refusal) => Self {
                exit: exit_of(&refusal),
                code: refusal.reason,
                message: refusal.message,
                hint: refusal.hint.map(Into::into),
                origin: refusal.origin,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exit_code_follows_the_reason_or_else_the_http_status() {
        for (reason, status, exit) in [
            ("UNAUTHENTICATED", 401, Exit::Denied),
            ("DENIED", 403, Exit::Denied),
            ("UNKNOWN_AGENT", 404, Exit::Failed),
            ("NOBODY_FOUND", 200, Exit::NobodyFound),
            ("BUDGET_EXHAUSTED", 429, Exit::Failed),
            ("UNREACHABLE", 200, Exit::Unavailable),
            ("TIMED_OUT", 504, Exit::Unavailable),
            ("UNAVAILABLE", 503, Exit::Unavailable),
            ("SOMETHING_NEW", 503, Exit::Unavailable),
            ("SOMETHING_NEW", 200, Exit::Failed),
            ("403", 403, Exit::Denied),
        ] {
            let refusal = Refusal {
                reason: reason.to_owned(),
                ..Refusal::bare(status.try_into().unwrap())
            };
            assert_eq!(
                Failure::from(Error::Refused(refusal)).exit,
                exit,
                "{reason}"
            );
        }
    }
}

//! Connects commands to a mesh without its keys: by URL and token, by a token alone for the local
//! mesh, or through the Kubernetes API server with the user's kubeconfig.

use std::path::{Path, PathBuf};

use clap::Args;
use kgents_client::Client;
use kgents_client::sync::{LOGIN_PATH, Login, LoginRequest};
use kgents_kubernetes_api::{ADMIN_PORT, Error, MESH_PORT, forward, login};

use crate::client::{ConnectError, Mesh, running};
use crate::exit::{Exit, Failure};
use crate::given_token::{GivenToken, TOKEN_VARIABLE};
use crate::saved_login::{self, SavedLogin};
use kgents_config::run::Run;

/// The namespace that the documentation installs the chart in.
pub const NAMESPACE: &str = "kgents";

const HEADING: &str = "Remote mesh (before the command)";

/// Selects a mesh other than the local one.
// Not global: `ask` and `call` have a `--context` of their own.
#[derive(Clone, Debug, Default, Args)]
pub struct RemoteArgs {
    /// Use the mesh in this context of the kubeconfig [env: KGENTS_CONTEXT]
    #[arg(long, value_name = "NAME", conflicts_with = "server", help_heading = HEADING)]
    pub context: Option<String>,
    /// The mesh's namespace in that cluster [env: KGENTS_NAMESPACE] [default: kgents]
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    pub namespace: Option<String>,
    /// Use the mesh or gateway at this URL [env: KGENTS_SERVER]
    #[arg(long, value_name = "URL", help_heading = HEADING)]
    pub server: Option<String>,
    /// Act with the token in this file, also on the local mesh; KGENTS_TOKEN may hold the token instead
    #[arg(long, value_name = "FILE", conflicts_with = "context", help_heading = HEADING)]
    pub token_file: Option<PathBuf>,
}

impl RemoteArgs {
    /// The token of `--token-file`, or else of the environment.
    pub fn token(&self, variable: impl Fn(&str) -> Option<String>) -> Option<GivenToken> {
        // The path may go into the settings of a client that starts in another folder.
        let absolute = |file: &Path| std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
        let file = self.token_file.as_deref().map(absolute);
        file.map(GivenToken::File)
            .or_else(|| variable(TOKEN_VARIABLE).map(GivenToken::Variable))
    }

    /// The names of the options that are given.
    pub fn given(&self) -> impl Iterator<Item = &'static str> {
        let options = [
            ("--server", self.server.is_some()),
            ("--context", self.context.is_some()),
            ("--namespace", self.namespace.is_some()),
            ("--token-file", self.token_file.is_some()),
        ];
        options
            .into_iter()
            .filter_map(|(name, is_given)| is_given.then_some(name))
    }
}

/// The remote mesh that the arguments or the environment select.
#[derive(Clone, PartialEq, Eq)]
pub enum Target {
    /// A mesh at a URL.
    Server {
        /// Without a trailing slash.
        url: String,
        /// Without one, the caller is anonymous.
        token: Option<GivenToken>,
    },
    /// The local mesh, as the holder of a token. The command has no more rights than that token.
    Local {
        /// The folder that has the mesh's address.
        data_dir: PathBuf,
        /// The token.
        token: GivenToken,
    },
    /// The mesh of `kgents login`.
    LoggedIn {
        /// Without a trailing slash.
        url: String,
        /// The folder with the login.
        data_dir: PathBuf,
    },
    /// A mesh in a Kubernetes cluster.
    Cluster {
        /// The kubeconfig's context.
        context: String,
        /// The mesh's namespace.
        namespace: String,
    },
}

/// A remote mesh that commands can call.
pub struct Remote {
    /// How it was selected.
    pub target: Target,
    /// For a cluster: the user's login.
    pub login: Option<Login>,
    listen: String,
    admin: String,
}

impl Target {
    /// Returns the selected target, or `None` for the local operator. Flags override variables.
    ///
    /// # Errors
    /// When the arguments conflict.
    pub fn of(
        args: &RemoteArgs,
        variable: impl Fn(&str) -> Option<String>,
        data_dir: &Path,
    ) -> Result<Option<Self>, Failure> {
        let token = args.token(&variable);
        let usage = |message: &str| Err(Failure::new(Exit::Usage, "USAGE", message));
        let chosen = match (&args.context, &args.server) {
            (None, None) => (variable("KGENTS_CONTEXT"), variable("KGENTS_SERVER")),
            (context, server) => (context.clone(), server.clone()),
        };
        match chosen {
            (Some(_), Some(_)) => usage("KGENTS_CONTEXT and KGENTS_SERVER are both set; unset one"),
            (Some(_), None) if token.is_some() => {
                let message =
                    "a Kubernetes context logs in with the kubeconfig, and cannot use a token";
                Err(Failure::new(Exit::Usage, "USAGE", message)
                    .hint("pass the mesh's URL with --server, or unset KGENTS_TOKEN and omit --token-file"))
            }
            (Some(context), None) => {
                let namespace = args
                    .namespace
                    .clone()
                    .or_else(|| variable("KGENTS_NAMESPACE"));
                let namespace = namespace.unwrap_or_else(|| NAMESPACE.to_owned());
                Ok(Some(Self::Cluster { context, namespace }))
            }
            _ if args.namespace.is_some() => usage("--namespace needs --context"),
            (None, Some(url)) if !url.starts_with("http://") && !url.starts_with("https://") => {
                usage("--server must be a URL like http://kgents.kgents:8420")
            }
            (None, Some(url)) => Ok(Some(Self::Server {
                url: url.trim_end_matches('/').to_owned(),
                token,
            })),
            (None, None) => Ok(token.map(|token| Self::Local {
                data_dir: data_dir.to_owned(),
                token,
            })),
        }
    }

    /// The token that the user gave.
    pub const fn given_token(&self) -> Option<&GivenToken> {
        match self {
            Self::Server { token, .. } => token.as_ref(),
            Self::Local { token, .. } => Some(token),
            Self::LoggedIn { .. } | Self::Cluster { .. } => None,
        }
    }

    /// Applies the saved login if no mesh is `selected`, or its own mesh is, without a token. A token
    /// alone replaces the login's user, and keeps its mesh.
    ///
    /// # Errors
    /// When the login cannot be read.
    pub fn or_logged_in(selected: Option<Self>, data_dir: &Path) -> Result<Option<Self>, Failure> {
        let wanted = match &selected {
            None if saved_login::is_default(data_dir) => None,
            Some(Self::Server { url, token: None }) => Some(url),
            Some(Self::Local { token, .. }) if saved_login::is_default(data_dir) => {
                let token = Some(token.clone());
                let url = SavedLogin::read(data_dir)?.map(|login| login.server);
                return Ok(url.map(|url| Self::Server { url, token }).or(selected));
            }
            _ => return Ok(selected),
        };
        let url = SavedLogin::read(data_dir)?.map(|login| login.server);
        let url = url.filter(|url| wanted.is_none_or(|wanted| wanted == url));
        let data_dir = data_dir.to_owned();
        Ok(url.map(|url| Self::LoggedIn { url, data_dir }).or(selected))
    }

    /// For a cluster, forwards the nucleus's ports and logs in.
    ///
    /// # Errors
    /// When the cluster or the nucleus refuses, or cannot be reached.
    pub async fn connect(self) -> Result<Remote, Failure> {
        let (listen, admin, login) = match &self {
            Self::Server { url, .. } | Self::LoggedIn { url, .. } => {
                (url.clone(), String::new(), None)
            }
            Self::Local { .. } => (String::new(), String::new(), None),
            Self::Cluster { context, namespace } => {
                let client = kgents_kubernetes_api::connect(Some(context)).await?;
                let (listen, admin) = tokio::try_join!(
                    forward(&client, namespace, MESH_PORT),
                    forward(&client, namespace, ADMIN_PORT),
                )?;
                let admin = format!("http://{admin}");
                let secret = login::begin(&client).await?;
                let request = serde_json::to_vec(&LoginRequest { secret }).unwrap_or_default();
                let login = Client::new(&admin)?.post(LOGIN_PATH, request).await?;
                (format!("http://{listen}"), admin, Some(login))
            }
        };
        Ok(Remote {
            target: self,
            login,
            listen,
            admin,
        })
    }

    /// Returns the flags that select this mesh. They omit a token from `KGENTS_TOKEN`.
    pub fn arguments(&self) -> Vec<String> {
        let pair = |flag: &str, value: &str| [flag.to_owned(), value.to_owned()];
        let mut arguments = match self {
            Self::LoggedIn { url, data_dir } => [
                pair("--server", url),
                pair("--data", &data_dir.to_string_lossy()),
            ]
            .concat(),
            Self::Cluster { context, namespace } => {
                [pair("--context", context), pair("--namespace", namespace)].concat()
            }
            Self::Server { url, .. } => pair("--server", url).to_vec(),
            Self::Local { data_dir, .. } => pair("--data", &data_dir.to_string_lossy()).to_vec(),
        };
        if let Some(GivenToken::File(file)) = self.given_token() {
            arguments.extend(pair("--token-file", &file.to_string_lossy()));
        }
        arguments
    }
}

impl Remote {
    /// Returns the bearer token for the mesh.
    ///
    /// # Errors
    /// When the given token is unusable, or the saved login has ended.
    pub fn token(&self) -> Result<Option<String>, ConnectError> {
        let login = self.login.as_ref();
        let token = match &self.target {
            Target::Server { token, .. } => token.as_ref().map(GivenToken::read).transpose()?,
            Target::Local { token, .. } => Some(token.read()?),
            Target::LoggedIn { url, data_dir } => {
                Some(SavedLogin::token(data_dir, url).map_err(ConnectError::Login)?)
            }
            Target::Cluster { .. } => login.map(|login| login.user.token.clone()),
        };
        Ok(token.map(|token| token.trim().to_owned()))
    }

    /// Creates a client for the mesh.
    ///
    /// # Errors
    /// When the token is unusable, or the local mesh does not run.
    pub fn mesh(&self) -> Result<Mesh, ConnectError> {
        let token = self.token()?;
        let listen = match &self.target {
            // Read each time, since a restarted mesh may have another port.
            Target::Local { data_dir, .. } => {
                let run = running(data_dir)?;
                run.url_for_callers()
                    .ok_or(ConnectError::NoGateway)?
                    .to_owned()
            }
            _ => self.listen.clone(),
        };
        let login = self.login.as_ref();
        let gateway = login.and_then(|login| login.gateway.clone());
        let run = Run {
            listen,
            admin: self.admin.clone(),
            pid: 0,
            mesh_dir: None,
            trust_domain: login
                .map(|one| one.trust_domain.clone())
                .unwrap_or_default(),
            cluster: String::new(),
            version: login.map(|one| one.version.clone()).unwrap_or_default(),
            gateway_only: gateway.is_some(),
            gateway: None,
            nucleus: None,
        };
        let mut mesh = Mesh::new(run, token, gateway)?;
        mesh.selected_by = Some(match self.target {
            Target::Server { .. } => "--server",
            Target::Local { .. } => "a token",
            Target::LoggedIn { .. } => "a login",
            Target::Cluster { .. } => "--context",
        });
        Ok(mesh)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let (exit, hint) = match error.reason {
            "Kubeconfig" => (
                Exit::Usage,
                "list the contexts with `kubectl config get-contexts`",
            ),
            Error::FORBIDDEN | "Unauthorized" => (
                Exit::Denied,
                "ask an administrator to add you to the chart's `access.users`",
            ),
            _ => (
                Exit::Unavailable,
                "diagnose the installation with `kgents check --context NAME`",
            ),
        };
        Self::new(exit, "KUBERNETES", error.message).hint(hint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_overrides_the_environment() {
        let variable = |name: &str| (name == "KGENTS_SERVER").then(|| "http://a/".to_owned());
        let selected = |args| {
            Target::of(&args, variable, Path::new("/data"))
                .map(|target| target.unwrap().arguments())
        };
        assert_eq!(
            selected(RemoteArgs::default()).unwrap(),
            ["--server", "http://a"]
        );
        let cluster = RemoteArgs {
            context: Some("prod".into()),
            ..RemoteArgs::default()
        };
        assert_eq!(
            selected(cluster).unwrap(),
            ["--context", "prod", "--namespace", "kgents"]
        );
        let stray = RemoteArgs {
            namespace: Some("x".into()),
            ..RemoteArgs::default()
        };
        assert_eq!(selected(stray).unwrap_err().exit, Exit::Usage);
    }

    #[test]
    fn a_token_is_never_dropped_for_a_kubeconfig() {
        let variable = |name: &str| (name == TOKEN_VARIABLE).then(String::new);
        let cluster = RemoteArgs {
            context: Some("prod".into()),
            ..RemoteArgs::default()
        };
        let refused = Target::of(&cluster, variable, Path::new("/data")).err();
        assert_eq!(refused.unwrap().exit, Exit::Usage);
    }
}

//! An OCI distribution client for one repository. Every response is limited in size and time.
//!
//! Reading order: `upload`, `challenge` (pure), this file, `request` (redirects, retries and
//! limits), `authorize` (credentials), `content` (manifests and blobs).

mod authorize;
mod challenge;
mod content;
mod request;
mod upload;

use std::time::Duration;

use http::header::HeaderValue;
use kgents_http_client::{Roots, client_config};
use reqwest::{Client, Url, redirect};
use tokio::sync::Mutex;

use crate::credentials::Login;
use crate::error::OciError;
use crate::reference::Reference;
use crate::settings::Timeouts;
use request::Call;

/// How long a connection without a request is kept.
const IDLE_CONNECTION: Duration = Duration::from_secs(30);
const USER_AGENT: &str = concat!("kgents/", env!("CARGO_PKG_VERSION"));

/// What one may do with the repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Read.
    Pull,
    /// Read and write.
    Push,
}

/// A repository that can be asked.
pub(crate) struct Registry {
    client: Client,
    /// Scheme, host and port, as in `https://ghcr.io`.
    origin: String,
    /// Host and port as people write them.
    name: String,
    repository: String,
    access: Access,
    login: Login,
    /// What is shown on each request, once the registry has asked for it.
    authorization: Mutex<Option<HeaderValue>>,
    timeouts: Timeouts,
}

impl Registry {
    /// The repository of `reference`; nothing is sent yet.
    ///
    /// # Errors
    /// When the system's certificate roots cannot be read.
    pub(crate) fn new(
        reference: &Reference,
        access: Access,
        plain: bool,
        login: Login,
        timeouts: Timeouts,
    ) -> Result<Self, OciError> {
        let scheme = if plain { "http" } else { "https" };
        Ok(Self {
            client: client(plain, timeouts.connect).map_err(OciError::Roots)?,
            origin: format!("{scheme}://{}", reference.host()),
            name: reference.registry().to_owned(),
            repository: reference.repository().to_owned(),
            access,
            login,
            authorization: Mutex::new(None),
            timeouts,
        })
    }

    /// The address of `rest` in this repository.
    fn address(&self, what: &str, rest: &str) -> Result<Url, OciError> {
        format!("{}/v2/{}/{rest}", self.origin, self.repository)
            .parse()
            .map_err(|_| self.protocol(what, "cannot build the request URL"))
    }

    fn protocol(&self, what: &str, problem: impl Into<String>) -> OciError {
        OciError::Protocol {
            registry: self.name.clone(),
            what: what.to_owned(),
            problem: problem.into(),
        }
    }

    fn denied(&self, what: &str, message: String) -> OciError {
        OciError::Denied {
            registry: self.name.clone(),
            what: what.to_owned(),
            who: self.login.who(),
            message,
        }
    }

    fn timed_out(&self, registry: String, what: &str) -> OciError {
        OciError::Silent {
            registry,
            what: what.to_owned(),
            seconds: self.timeouts.idle.as_secs(),
        }
    }
}

fn client(plain: bool, connect: Duration) -> std::io::Result<Client> {
    // A registry without TLS may still redirect to storage with it.
    let roots = if plain {
        Roots::SystemOrEmpty
    } else {
        Roots::System
    };
    Client::builder()
        .tls_backend_preconfigured(client_config(roots)?)
        // `Registry::send` follows redirects, and decides for each whether credentials are sent.
        .redirect(redirect::Policy::none())
        .no_proxy()
        .http1_only()
        .user_agent(USER_AGENT)
        .connect_timeout(connect)
        .pool_idle_timeout(IDLE_CONNECTION)
        .build()
        .map_err(std::io::Error::other)
}

//! Errors of the clients of remote deciders and reflexes, and of validating policies.

use kgents_engine::{LoadError, RemoteError};

/// A remote decider, or an application with reflexes, cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The URL has a query or a fragment.
    #[error("the URL must not contain `?` or `#`")]
    InvalidUrl,
    /// The URL is `https`, and the system's trust store cannot be read.
    #[error("cannot load the system's root certificates")]
    RootCertificates(#[source] std::io::Error),
    /// The HTTP client cannot be built.
    #[error(transparent)]
    Setup(reqwest::Error),
    /// The client's thread or its runtime cannot be started.
    #[error(transparent)]
    Thread(std::io::Error),
    /// A probe's request failed.
    #[error(transparent)]
    Request(#[from] RemoteError),
    /// The server answers, but not with a decider's schema.
    #[error("the response is not from a decider")]
    NotADecider,
    /// The application does not list its reflexes.
    #[error(transparent)]
    Reflexes(kgents_engine::reflexes::Error),
}

/// A request got no complete response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransportError {
    #[error("the HTTP client thread has stopped")]
    Stopped,
    #[error(transparent)]
    Send(reqwest::Error),
    #[error("cannot read the response")]
    Read(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// A decider's circuit breaker is open.
    #[error("its latest probes timed out")]
    DeciderSilent,
    /// An application's circuit breaker is open.
    #[error("the application timed out, and is skipped until it responds again")]
    ApplicationSilent,
}

impl From<TransportError> for RemoteError {
    fn from(error: TransportError) -> Self {
        Self::Transport(Box::new(error))
    }
}

/// Policy files have mistakes, or the decider could not check them.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct InvalidPolicies(#[from] LoadError);

impl InvalidPolicies {
    /// One line for each problem.
    pub fn lines(&self) -> Vec<String> {
        match &self.0 {
            LoadError::Problems(problems) => problems
                .iter()
                .map(kgents_authorization::describe)
                .collect(),
            LoadError::Engine(error) => vec![error.to_string()],
        }
    }
}

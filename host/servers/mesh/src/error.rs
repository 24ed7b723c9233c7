//! Errors that prevent a mesh from starting.

/// A problem that the operator can fix, such as an invalid setting or a port in use.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// A stable identifier in upper snake case.
    pub code: &'static str,
    /// The problem, in one sentence.
    pub message: String,
    /// How to fix it.
    pub hint: Option<String>,
}

impl Failure {
    pub(crate) fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            hint: None,
        }
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}

impl From<kgents_storage_backend::Error> for Failure {
    fn from(error: kgents_storage_backend::Error) -> Self {
        Self::new(error.code(), error.to_string()).hint(error.hint())
    }
}

/// The mesh cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A problem with a stable code.
    #[error(transparent)]
    Failure(Failure),
    /// The process has no usable credentials for the Kubernetes API.
    #[error(transparent)]
    Kubernetes(kgents_kubernetes_api::Error),
    /// Any other cause, such as an I/O error.
    #[error(transparent)]
    Other(anyhow::Error),
}

impl Error {
    pub(crate) fn classify(error: anyhow::Error) -> Self {
        error
            .downcast()
            .map(Self::Failure)
            .or_else(|error| error.downcast().map(Self::Kubernetes))
            .unwrap_or_else(Self::Other)
    }
}

/// An error with its causes and its hint.
pub(crate) fn describe(error: &anyhow::Error) -> String {
    let failure = error.downcast_ref::<Failure>();
    match failure.and_then(|failure| failure.hint.as_ref()) {
        Some(hint) => format!("{error:#}; {hint}"),
        None => format!("{error:#}"),
    }
}

//! Errors from loading or calling a decider.

/// A decider failed to load, or a call to it failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The engine itself cannot be set up on this machine.
    #[error("the WebAssembly engine cannot start: {detail}")]
    Setup {
        /// The error from wasmtime or the operating system.
        detail: String,
    },
    /// The bytes are not a component, or cannot be compiled.
    #[error("decider `{decider}` cannot be loaded: {detail}")]
    Artifact {
        /// Name of the decider.
        decider: String,
        /// The error from wasmtime, or why the precompiled code is unusable.
        detail: String,
    },
    /// The component has an import, which deciders may not have.
    #[error("decider `{decider}` imports `{import}`; deciders must have no imports")]
    Imports {
        /// Name of the decider.
        decider: String,
        /// The first import, as the component names it.
        import: String,
    },
    /// The component's exports are not those of its WIT world.
    #[error("decider `{decider}` does not match its WIT world: {detail}")]
    World {
        /// Name of the decider.
        decider: String,
        /// The missing or mismatched export.
        detail: String,
    },
    /// Instantiation failed, for example for lack of memory or address space.
    #[error("failed to instantiate decider `{decider}`: {detail}")]
    Instance {
        /// Name of the decider.
        decider: String,
        /// The error from wasmtime.
        detail: String,
    },
    /// The decider trapped on a failed assertion or an invalid operation. The instance is
    /// discarded. A retry with the same input will probably trap again.
    #[error("decider `{decider}` trapped: {detail}")]
    Trapped {
        /// Name of the decider.
        decider: String,
        /// The trap, for the log.
        detail: String,
    },
    /// The call exceeded its CPU time limit.
    #[error("decider `{decider}` was stopped after {deadline_ms} ms of processor time")]
    Deadline {
        /// Name of the decider.
        decider: String,
        /// The deadline, in milliseconds.
        deadline_ms: u64,
    },
    /// The call exceeded the instance's memory limit.
    #[error("decider `{decider}` exceeded its memory limit of {memory_bytes_max} bytes")]
    Memory {
        /// Name of the decider.
        decider: String,
        /// The limit.
        memory_bytes_max: usize,
    },
    /// A request to a remote decider failed, or its response is invalid. A retry may succeed.
    #[error("request to decider `{decider}` at {url} failed: {detail}")]
    Remote {
        /// Name of the decider.
        decider: String,
        /// The remote decider's base URL.
        url: String,
        /// The transport or decoding error.
        detail: String,
    },
    /// No instance became free before the deadline. A retry may succeed.
    #[error("decider `{decider}` had no free instance within {deadline_ms} ms")]
    Busy {
        /// Name of the decider.
        decider: String,
        /// How long the call waited, in milliseconds.
        deadline_ms: u64,
    },
    /// The decider's result breaks the contract of its interface.
    #[error("decider `{decider}` returned an invalid result: {detail}")]
    Contract {
        /// Name of the decider.
        decider: String,
        /// The rule that the result breaks.
        detail: String,
    },
    /// One of the other errors, of a component that replaces a built-in decider.
    #[error("`{file}`: {error}")]
    Replacement {
        /// The component's file, or its OCI reference.
        file: String,
        /// The cause.
        error: Box<Error>,
    },
}

impl Error {
    /// Stable name for the wire, metrics and audit.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Setup { .. } => "engine-setup",
            Self::Artifact { .. } => "decider-artifact",
            Self::Imports { .. } => "decider-imports",
            Self::World { .. } => "decider-world",
            Self::Instance { .. } => "decider-instance",
            Self::Trapped { .. } => "decider-trapped",
            Self::Deadline { .. } => "decider-deadline",
            Self::Memory { .. } => "decider-memory",
            Self::Remote { .. } => "decider-remote",
            Self::Busy { .. } => "decider-busy",
            Self::Contract { .. } => "decider-contract",
            Self::Replacement { error, .. } => error.code(),
        }
    }

    /// Attributes the error to the replacement in `file`.
    pub(crate) fn of_replacement(self, file: &str) -> Self {
        Self::Replacement {
            file: file.to_owned(),
            error: Box::new(self),
        }
    }

    /// Returns a message for callers: `summary`, and the cause if a remote decider or a replacement
    /// failed. Other causes, and a remote decider's URL, are only for the log.
    pub fn for_caller(&self, summary: &str) -> String {
        match self {
            Self::Remote {
                decider, detail, ..
            } => format!("{summary}: the remote decider `{decider}` failed: {detail}"),
            Self::Replacement { file, error } => format!(
                "{summary}: `{file}`, the replacement of the decider `{}`, failed ({})",
                error.decider().unwrap_or_default(),
                error.code()
            ),
            _ => summary.to_owned(),
        }
    }

    /// Returns the advice that goes with [`Self::for_caller`]: `usual`, unless a replacement failed.
    pub fn hint(&self, usual: &'static str) -> &'static str {
        match self {
            Self::Replacement { error, .. } if !matches!(**error, Self::Busy { .. }) => {
                "the operator must correct that component, or remove its key under `deciders` in mesh.yaml"
            }
            _ => usual,
        }
    }

    /// Returns the decider's name; `None` if the engine itself failed.
    pub fn decider(&self) -> Option<&str> {
        match self {
            Self::Setup { .. } => None,
            Self::Replacement { error, .. } => error.decider(),
            Self::Artifact { decider, .. }
            | Self::Imports { decider, .. }
            | Self::World { decider, .. }
            | Self::Instance { decider, .. }
            | Self::Trapped { decider, .. }
            | Self::Deadline { decider, .. }
            | Self::Memory { decider, .. }
            | Self::Remote { decider, .. }
            | Self::Contract { decider, .. }
            | Self::Busy { decider, .. } => Some(decider),
        }
    }
}

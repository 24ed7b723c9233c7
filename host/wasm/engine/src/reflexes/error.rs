//! Errors from loading or running a reflex.

use super::{Fault, manifest};

/// The fault reason for memory exhaustion. It must match `host/wasm/reflex-compiler/runtime`.
const OUT_OF_MEMORY: &str = "more memory than a reflex may have";

/// A reflex failed to load or run. An error in the rule itself, such as a division by zero, is
/// a [`Fault`] instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The engine cannot be set up on this machine.
    #[error("the reflex engine cannot start: {detail}")]
    Setup {
        /// The error from wasmtime or the operating system.
        detail: String,
    },
    /// The component has no valid manifest.
    #[error(transparent)]
    Manifest(#[from] manifest::Error),
    /// The component cannot be compiled.
    #[error("reflex `{reflex}` cannot be compiled: {detail}")]
    Component {
        /// The reflex's name.
        reflex: String,
        /// The compiler's error message.
        detail: String,
    },
    /// The component has an import, which reflexes may not have.
    #[error("reflex `{reflex}` imports `{import}`; reflexes must have no imports")]
    Imports {
        /// The reflex's name.
        reflex: String,
        /// The first import, as the component names it.
        import: String,
    },
    /// The component does not export this version of `kgents:reflex/react`.
    #[error(
        "reflex `{reflex}` is incompatible with this engine: {detail}; rebuild it with this \
         version"
    )]
    World {
        /// The reflex's name.
        reflex: String,
        /// The missing or mismatched export.
        detail: String,
    },
    /// A file in the component cache cannot be read or written.
    #[error("`{path}`: {detail}")]
    File {
        /// The file or folder.
        path: String,
        /// The I/O error or digest mismatch.
        detail: String,
    },
    /// Another instance cannot be allocated.
    #[error("failed to allocate an instance of reflex `{reflex}`: {detail}")]
    Room {
        /// The reflex's name.
        reflex: String,
        /// The error from wasmtime, which names the exhausted resource.
        detail: String,
    },
    /// The reflex exceeded its CPU time limit.
    #[error("reflex `{reflex}` was stopped after {deadline_ms} ms of processor time")]
    Deadline {
        /// The reflex's name.
        reflex: String,
        /// The limit for one run.
        deadline_ms: u64,
    },
    /// The reflex exceeded its memory limit.
    #[error("reflex `{reflex}` requested more than {memory_bytes_max} bytes of memory")]
    Memory {
        /// The reflex's name.
        reflex: String,
        /// The limit.
        memory_bytes_max: usize,
    },
    /// The reflex trapped or returned a malformed result.
    #[error("reflex `{reflex}` trapped: {detail}")]
    Trapped {
        /// The reflex's name.
        reflex: String,
        /// The trap.
        detail: String,
    },
    /// A request to remote reflexes failed, or its response is invalid. A retry may succeed.
    #[error("request to the reflexes at {url} failed: {detail}")]
    Elsewhere {
        /// Their base URL.
        url: String,
        /// The transport or decoding error.
        detail: String,
    },
    /// The server of the remote reflexes is timing out on all requests.
    #[error("reflexes at {url} are not responding: {detail}")]
    Silent {
        /// Their base URL.
        url: String,
        /// The timeout, or how long the server has been unresponsive.
        detail: String,
    },
}

impl Error {
    /// Stable name for the wire, metrics and audit.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Setup { .. } => "reflex-setup",
            Self::Manifest(error) => error.code(),
            Self::Component { .. } => "reflex-component",
            Self::Imports { .. } => "reflex-imports",
            Self::World { .. } => "reflex-world",
            Self::File { .. } => "reflex-file",
            Self::Room { .. } => "reflex-room",
            Self::Deadline { .. } => "reflex-deadline",
            Self::Memory { .. } => "reflex-memory",
            Self::Trapped { .. } => "reflex-trapped",
            Self::Elsewhere { .. } => "reflex-elsewhere",
            Self::Silent { .. } => "reflex-silent",
        }
    }
}

impl Fault {
    /// Whether the rule ran out of memory. It might succeed with a smaller input.
    pub fn is_memory(&self) -> bool {
        self.reason == OUT_OF_MEMORY
    }
}

//! Errors from loading or running a reflex.

use super::{Fault, manifest};

/// What a rule says that used up its memory, in the words of `host/wasm/reflex-compiler/runtime`.
const USED_UP: &str = "more memory than a reflex may have";

/// A reflex cannot be loaded, or did not answer. What its rule says of itself
/// (a division by zero) is no error but a [`Fault`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The engine cannot be set up on this machine.
    #[error("the reflex engine cannot start: {detail}")]
    Setup {
        /// What the engine or the operating system said.
        detail: String,
    },
    /// The component does not say what it is.
    #[error(transparent)]
    Manifest(#[from] manifest::Error),
    /// The component cannot be compiled.
    #[error("reflex `{reflex}` cannot be compiled: {detail}")]
    Component {
        /// Its name.
        reflex: String,
        /// What the compiler said.
        detail: String,
    },
    /// The component asks for something from outside; a reflex may not.
    #[error("reflex `{reflex}` imports `{import}`; reflexes must have no imports")]
    Imports {
        /// Its name.
        reflex: String,
        /// The first import, as the component names it.
        import: String,
    },
    /// The component does not export `kgents:reflex/react` as it is here.
    #[error(
        "reflex `{reflex}` is incompatible with this engine: {detail}; rebuild it with this \
         version"
    )]
    World {
        /// Its name.
        reflex: String,
        /// Which export is missing or differs.
        detail: String,
    },
    /// What is deployed cannot be read or written.
    #[error("`{path}`: {detail}")]
    File {
        /// The file or folder.
        path: String,
        /// What the operating system said.
        detail: String,
    },
    /// There is no room for another instance.
    #[error("failed to allocate an instance of reflex `{reflex}`: {detail}")]
    Room {
        /// Its name.
        reflex: String,
        /// What there is too little of.
        detail: String,
    },
    /// It did not come to an end.
    #[error("reflex `{reflex}` was stopped after {deadline_ms} ms of processor time")]
    Deadline {
        /// Its name.
        reflex: String,
        /// What one reaction may take, in milliseconds.
        deadline_ms: u64,
    },
    /// It asked for more memory than an instance may hold.
    #[error("reflex `{reflex}` requested more than {memory_bytes_max} bytes of memory")]
    Memory {
        /// Its name.
        reflex: String,
        /// The bound, in bytes.
        memory_bytes_max: usize,
    },
    /// It stopped on an invalid operation, or gave an answer that is none.
    #[error("reflex `{reflex}` trapped: {detail}")]
    Trapped {
        /// Its name.
        reflex: String,
        /// The trap.
        detail: String,
    },
    /// It is asked elsewhere, and there is no answer that can be used. Asking again later
    /// may succeed.
    #[error("request to the reflexes at {url} failed: {detail}")]
    Elsewhere {
        /// Where they are.
        url: String,
        /// What went wrong.
        detail: String,
    },
    /// It is asked elsewhere, where nobody answers in time, whatever is asked.
    #[error("reflexes at {url} are not responding: {detail}")]
    Silent {
        /// Where they are.
        url: String,
        /// How long that was waited for, or since when it is not.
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
    /// Whether the rule used up its memory: it might have judged something smaller.
    pub fn is_memory(&self) -> bool {
        self.reason == USED_UP
    }
}

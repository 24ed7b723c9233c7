//! Errors from building a rule's component.

use std::io;
use std::path::{Path, PathBuf};

/// Why a rule could not be built.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no Rust compiler.
    #[error(
        "rustc is not on the PATH; install it from https://rustup.rs to compile reflexes, or add \
         ~/.cargo/bin to the PATH of kgents (compiled reflexes run without it)"
    )]
    NoRustc,
    /// The Rust compiler is too old.
    #[error(
        "rustc {found} is too old to compile reflexes ({needed} or later is required); run \
         `rustup update`"
    )]
    OldRustc {
        /// Its version.
        found: String,
        /// The minimum version.
        needed: String,
    },
    /// The WebAssembly target is not installed.
    #[error("rustc has no WebAssembly target installed; run `rustup target add {target}`")]
    NoTarget {
        /// The missing target.
        target: &'static str,
    },
    /// rustc rejected the generated code.
    #[error(
        "rustc rejected the code generated for `{name}`; this is a bug in kgents, not in the \
         specification: please report it and attach `{}`", kept.display()
    )]
    Refused {
        /// The reflex.
        name: String,
        /// rustc's error output.
        message: String,
        /// The folder in which the generated code and the output were saved.
        kept: PathBuf,
    },
    /// rustc timed out.
    #[error(
        "rustc timed out after {seconds} s; the machine is overloaded or the rule is very large"
    )]
    Slow {
        /// The timeout.
        seconds: u64,
    },
    /// rustc was killed by a signal, usually for lack of memory or at a resource limit.
    #[error("rustc was killed ({status}); it may have run out of memory")]
    Stopped {
        /// The exit status.
        status: String,
        /// Whether it hit a sandbox resource limit, so that a retry would fail too.
        hit_resource_limit: bool,
    },
    /// rustc hit a resource limit while compiling the rule itself.
    #[error(
        "the rule is too large to compile within one minute and 4 GiB of memory; split it into \
         smaller rules"
    )]
    Large,
    /// A file operation failed, or a process could not be started.
    #[error("`{}`: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
}

impl Error {
    /// Stable name of the failure.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::NoRustc => "reflex-no-rustc",
            Self::OldRustc { .. } => "reflex-old-rustc",
            Self::NoTarget { .. } => "reflex-no-target",
            Self::Refused { .. } => "reflex-refused",
            Self::Slow { .. } => "reflex-slow",
            Self::Stopped { .. } => "reflex-rustc-stopped",
            Self::Large => "reflex-large",
            Self::File { .. } => "reflex-file",
        }
    }

    /// Whether the rule is at fault, rather than the machine or this crate.
    pub const fn is_of_rule(&self) -> bool {
        matches!(self, Self::Large)
    }

    /// Whether rustc or its target must be installed or updated.
    pub const fn is_of_toolchain(&self) -> bool {
        matches!(
            self,
            Self::NoRustc | Self::OldRustc { .. } | Self::NoTarget { .. }
        )
    }

    /// Converts a hit resource limit to [`Self::Large`], for an error from compiling a rule.
    pub(super) fn for_rule(self) -> Self {
        match self {
            Self::Stopped {
                hit_resource_limit: true,
                ..
            } => Self::Large,
            other => other,
        }
    }
}

/// Returns a function that adds `path` to an I/O error.
pub(super) fn at(path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_owned();
    move |source| Error::File { path, source }
}

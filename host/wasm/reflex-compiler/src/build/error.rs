//! Errors from building a rule's component.

use std::io;
use std::path::{Path, PathBuf};

/// A rule did not become a component.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no Rust compiler.
    #[error(
        "rustc is not on the PATH; install it from https://rustup.rs to compile reflexes \
         (compiled reflexes run without it)"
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
        /// The first version that will do.
        needed: String,
    },
    /// The Rust compiler cannot write WebAssembly yet.
    #[error("rustc has no WebAssembly target installed; run `rustup target add {target}`")]
    NoTarget {
        /// The missing target.
        target: &'static str,
    },
    /// The Rust compiler refused what this one wrote.
    #[error(
        "rustc rejected the code generated for `{name}`; this is a bug in kgents, not in the \
         specification: please report it and attach `{}`", kept.display()
    )]
    Refused {
        /// The reflex.
        name: String,
        /// What rustc said.
        message: String,
        /// Folder with the Rust and the message.
        kept: PathBuf,
    },
    /// It took too long.
    #[error(
        "rustc timed out after {seconds} s; the machine is overloaded or the rule is very large"
    )]
    Slow {
        /// How long it may take.
        seconds: u64,
    },
    /// The system stopped it, as it used more than it may or there is.
    #[error("rustc was killed ({status}); it may have run out of memory")]
    Stopped {
        /// How it ended.
        status: String,
        /// Whether it used more than it may, as it would again.
        is_at_bounds: bool,
    },
    /// It was stopped at a rule.
    #[error(
        "the rule is too large to compile within one minute and 4 GiB of memory; split it into \
         smaller rules"
    )]
    Large,
    /// A file or process cannot be had.
    #[error("`{}`: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What the operating system said.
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

    /// Whether the rule has to change, and not the machine or this crate.
    pub const fn is_of_rule(&self) -> bool {
        matches!(self, Self::Large)
    }

    /// The same, said of a rule, which is too large if rustc came to its bounds.
    pub(super) fn at_rule(self) -> Self {
        match self {
            Self::Stopped {
                is_at_bounds: true, ..
            } => Self::Large,
            other => other,
        }
    }
}

/// Says which file it was.
pub(super) fn at(path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_owned();
    move |source| Error::File { path, source }
}

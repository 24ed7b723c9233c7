//! Errors from reading, packing and verifying a model.

use std::path::PathBuf;

/// A model cannot be packed, loaded or used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The packed file cannot be read from disk.
    #[error("cannot read model `{}`; pack it again or check its permissions", path.display())]
    Unreadable {
        /// Path of the model file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The packed file no longer has the content that was loaded.
    #[error("model `{}` was overwritten or became unreadable while in use; run `kgents encoder install`", path.display())]
    Changed {
        /// Path of the model file.
        path: PathBuf,
        /// The I/O error, or the checksum mismatch.
        #[source]
        source: std::io::Error,
    },
    /// The file lacks the magic bytes of a packed model.
    #[error("not a packed model: it does not begin with `kgmodel`; pack the model again")]
    NotAModel,
    /// The file is a packed model of another format version.
    #[error(
        "unsupported packed model version {found} (this build reads version {known}); pack the \
         model again"
    )]
    Version {
        /// Version the file states.
        found: u32,
        /// The one version this build reads.
        known: u32,
    },
    /// The file ends before the named section does.
    #[error("the packed model is truncated in its {section}; pack the model again")]
    Truncated {
        /// The section that is incomplete.
        section: &'static str,
    },
    /// The file's content does not match its digest.
    #[error(
        "the packed model is corrupt: its sha256 is {found}, its trailer says {stated}; pack the model again"
    )]
    Corrupt {
        /// SHA-256 of the content, lower-case hexadecimal.
        found: String,
        /// SHA-256 that the file's last 32 bytes state.
        stated: String,
    },
    /// A length or count in the file is outside the supported range.
    #[error("the packed model's {field} is {found}, expected {allowed}; pack the model again")]
    Dimension {
        /// The header's field.
        field: &'static str,
        /// The value found.
        found: u64,
        /// A description of the allowed values.
        allowed: &'static str,
    },
    /// The file is intact but is not the model that this build is pinned to.
    #[error(
        "{what} has sha256 {found}, but this build is pinned to {pinned}; fetch \
         sentence-transformers/all-MiniLM-L6-v2 and pack it again"
    )]
    NotPinned {
        /// The file's conventional name.
        what: &'static str,
        /// SHA-256 of what was given, lower-case hexadecimal.
        found: String,
        /// SHA-256 that was expected, lower-case hexadecimal.
        pinned: &'static str,
    },
    /// The vocabulary is invalid.
    #[error("the vocabulary {problem}")]
    Vocabulary {
        /// What is wrong, in words that follow "the vocabulary".
        problem: String,
    },
    /// The published weights lack a tensor, or it has another shape or element type.
    #[error("tensor `{name}` {problem}")]
    Tensor {
        /// The tensor's name in the file.
        name: String,
        /// What is wrong, in words that follow the name.
        problem: String,
    },
    /// The published weights are not a safetensors file.
    #[error("model.safetensors is not a safetensors file: {problem}")]
    Weights {
        /// The parser's error message.
        problem: String,
    },
    /// A stored vector has the wrong length or scale.
    #[error("a stored vector {problem}; embed its text again")]
    Vector {
        /// What is wrong, in words that follow "a stored vector".
        problem: &'static str,
    },
}

impl Error {
    /// A stable, lower-case name for metrics, audit and replies. Never changes for a variant.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Error::Unreadable { .. } => "model-unreadable",
            Error::Changed { .. } => "model-changed",
            Error::NotAModel => "model-unknown-format",
            Error::Version { .. } => "model-version",
            Error::Truncated { .. } => "model-truncated",
            Error::Corrupt { .. } => "model-corrupt",
            Error::Dimension { .. } => "model-dimension",
            Error::NotPinned { .. } => "model-not-pinned",
            Error::Vocabulary { .. } => "model-vocabulary",
            Error::Tensor { .. } => "model-tensor",
            Error::Weights { .. } => "model-weights",
            Error::Vector { .. } => "vector-malformed",
        }
    }
}

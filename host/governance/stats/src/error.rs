//! The errors of this crate.

/// The statistics cannot be computed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The question is invalid.
    #[error("{0}")]
    Usage(String),
    /// The audit trail cannot be read.
    #[error(transparent)]
    Audit(#[from] kgents_audit::Error),
    /// A stored day cannot be read or written.
    #[error("cannot read or write the stored statistics: {0}")]
    Storage(#[from] std::io::Error),
    /// A stored day is missing or damaged, so the trail is being counted again.
    #[error("the stored statistics `{0}` are missing or damaged, and are being counted again")]
    Damaged(String),
}

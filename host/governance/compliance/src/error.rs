//! The errors of this crate.

/// A report, proof, search or export failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An argument is invalid.
    #[error("{0}")]
    Usage(String),
    /// A trail cannot be read.
    #[error(transparent)]
    Audit(#[from] kgents_audit::Error),
    /// A trail fails verification.
    #[error("the trail in `{dir}` is changed or damaged at record {index}: {why}")]
    Damaged {
        /// Its folder or database.
        dir: String,
        /// The first bad record.
        index: u64,
        /// What is wrong with it.
        why: String,
    },
    /// A trail has lost records, and no event says so yet.
    #[error(
        "the trail has a gap: {0}. The mesh records a GAP at its next start; repeat the report then"
    )]
    Lost(String),
    /// A report or proof fails verification, or cannot be produced.
    #[error("{0}")]
    Unproven(String),
    /// The `agents` decider failed, so the anomalies are unknown.
    #[error("cannot check for anomalies")]
    Decider(#[from] kgents_engine::Error),
    /// The output cannot be written.
    #[error("cannot write the export")]
    Write(#[from] std::io::Error),
}

impl Error {
    /// Stable name of the failure.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Usage(_) => "usage",
            Self::Audit(error) => error.code(),
            Self::Damaged { .. } => "audit-damaged",
            Self::Lost(_) => "audit-gap",
            Self::Unproven(_) => "not-proven",
            Self::Decider(error) => error.code(),
            Self::Write(_) => "write",
        }
    }
}

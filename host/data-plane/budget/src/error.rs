//! Why the ledger refuses a change.

/// Why the ledger says no.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum Error {
    /// There is no such account.
    #[error("account `{account}` not found")]
    NoAccount {
        /// The account asked for.
        account: String,
    },
    /// More is asked than is free.
    #[error("`{account}` has {available} tokens available, but {asked} were requested")]
    Insufficient {
        /// The paying account.
        account: String,
        /// The tokens requested.
        asked: u64,
        /// What is there.
        available: u64,
    },
    /// The price is above the money that is left.
    #[error("`{account}` has too little left of its cost limit for this call")]
    CostLimit {
        /// The paying account.
        account: String,
    },
    /// The account counts in windows of another length than the mesh, so a
    /// token here is not a token there: moving one would make or lose some.
    #[error(
        "cannot transfer tokens: the budget of `{account}` is per {window}, and the mesh's is not"
    )]
    OtherWindow {
        /// The account asked for.
        account: String,
        /// How it counts: `day`, `hour` or `total`.
        window: &'static str,
    },
}

impl Error {
    /// Stable name of the failure.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::NoAccount { .. } => "no-account",
            Self::Insufficient { .. } => "insufficient-tokens",
            Self::CostLimit { .. } => "cost-limit",
            Self::OtherWindow { .. } => "other-window",
        }
    }
}

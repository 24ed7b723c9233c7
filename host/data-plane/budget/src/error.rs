//! Why the ledger refuses a change.

/// A refused ledger entry.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum Error {
    /// There is no such account.
    #[error("account `{account}` not found")]
    NoAccount {
        /// The account's name.
        account: String,
    },
    /// Too few tokens are free.
    #[error("`{account}` has {available} tokens available, but {asked} were requested")]
    Insufficient {
        /// The paying account.
        account: String,
        /// The tokens requested.
        asked: u64,
        /// The tokens that are free.
        available: u64,
    },
    /// The cost exceeds the remaining money.
    #[error("`{account}` has too little left of its cost limit for this call")]
    CostLimit {
        /// The paying account.
        account: String,
    },
    /// The account's window differs from the mesh's, so a transfer would create or destroy tokens.
    #[error(
        "cannot transfer tokens: the budget of `{account}` is per {window}, and the mesh's is not"
    )]
    OtherWindow {
        /// The target account.
        account: String,
        /// The name of its window, such as `hour`.
        window: &'static str,
    },
    /// The default budget has its maximum of users in this window.
    #[error(
        "no room for `{account}`: {} users have a default budget in this window",
        crate::USERS_MAX
    )]
    TooManyUsers {
        /// The user's default account.
        account: String,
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
            Self::TooManyUsers { .. } => "too-many-users",
        }
    }
}

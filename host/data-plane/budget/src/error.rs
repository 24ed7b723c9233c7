//! Why the ledger refuses a change.

use kgents_types::caller::display_account;

/// A refused ledger entry. Its fields have the stored account name, and its message the display name.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum Error {
    /// There is no such account.
    #[error("account `{}` not found", display_account(account))]
    NoAccount {
        /// The account's name.
        account: String,
    },
    /// Too few tokens are free.
    #[error(
        "`{}` has {available} tokens available, but {asked} were requested",
        display_account(account)
    )]
    Insufficient {
        /// The paying account.
        account: String,
        /// The tokens requested.
        asked: u64,
        /// The tokens that are free.
        available: u64,
    },
    /// The cost exceeds the remaining money.
    #[error(
        "`{}` has too little left of its cost limit for this call",
        display_account(account)
    )]
    CostLimit {
        /// The paying account.
        account: String,
    },
    /// The account's window differs from the mesh's, so a transfer would create or destroy tokens.
    #[error(
        "cannot transfer tokens: the budget of `{}` is per {window}, and the mesh's is not",
        display_account(account)
    )]
    OtherWindow {
        /// The target account.
        account: String,
        /// The name of its window, such as `hour`.
        window: &'static str,
    },
    /// The default budget has its maximum of users in this window.
    #[error(
        "no room for `{}`: {} users have a default budget in this window",
        display_account(account),
        crate::USERS_MAX
    )]
    TooManyUsers {
        /// The user's default account.
        account: String,
    },
}

impl Error {
    /// The stored name of the account that refused.
    pub fn account(&self) -> &str {
        match self {
            Self::NoAccount { account }
            | Self::Insufficient { account, .. }
            | Self::CostLimit { account }
            | Self::OtherWindow { account, .. }
            | Self::TooManyUsers { account } => account,
        }
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_a_user_by_her_address() {
        let account = || "users/ada_40example.com".to_owned();
        for error in [
            Error::NoAccount { account: account() },
            Error::Insufficient {
                account: account(),
                asked: 2,
                available: 1,
            },
            Error::CostLimit { account: account() },
            Error::TooManyUsers { account: account() },
        ] {
            assert!(
                error.to_string().contains("`users/ada@example.com`"),
                "{error}"
            );
        }
    }
}

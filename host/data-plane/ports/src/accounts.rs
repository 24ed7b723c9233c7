//! The port through which a model call reads the balance of the account that pays.

use super::Reservation;
use crate::principal::Principal;
use futures_util::future::BoxFuture;
use kgents_types::Failure;

/// The amounts that an account can reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Available {
    /// Tokens.
    pub tokens: u64,
    /// Money in millionths; `None` without a limit.
    pub cost_micros: Option<u64>,
}

impl Available {
    /// The amounts that both have.
    #[must_use]
    pub fn min(self, other: Self) -> Self {
        Self {
            tokens: self.tokens.min(other.tokens),
            cost_micros: self.cost_micros.into_iter().chain(other.cost_micros).min(),
        }
    }
}

/// The state of the paying account.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
pub struct Balance {
    /// The amount that can be reserved now.
    pub free: Available,
    /// The amount that could be reserved if the calls in flight cost nothing.
    pub unspent: Available,
}

impl Balance {
    /// The balance of a call to which both limits apply.
    #[must_use]
    pub fn min(self, other: Self) -> Self {
        Self {
            free: self.free.min(other.free),
            unspent: self.unspent.min(other.unspent),
        }
    }
}

/// Reads the ledger, which may be in another process.
pub trait Accounts: Send + Sync {
    /// An empty reservation on the account that pays for a caller, and that account's balance.
    fn balance<'a>(
        &'a self,
        principal: &'a Principal,
        now_ms: u64,
    ) -> BoxFuture<'a, Result<(Reservation, Balance), Failure>>;
}

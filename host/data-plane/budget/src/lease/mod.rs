//! Budget leases: a sidecar spends tokens that the ledger reserved for it beforehand.
//!
//! The ledger's side is [`Grant`] and the sidecar's is [`Wallet`]. All counts in their messages
//! are totals since the lease began, so a lost or repeated message changes nothing. A lease whose
//! holder disappears counts as spent.

mod grant;
#[cfg(test)]
mod simulation;
mod wallet;

pub use grant::{Grant, LeaseLimits, Renewal};
pub use wallet::Wallet;

use serde::{Deserialize, Serialize};

/// What a sidecar reports and asks for, in tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The lease; the sidecar picks the number.
    pub lease: u64,
    /// The total that the sidecar knows to be granted.
    pub granted: u64,
    /// The total spent.
    pub used: u64,
    /// The number of calls that spent it.
    #[serde(default)]
    pub calls: u64,
    /// The total given back.
    pub returned: u64,
    /// How many it needs to hold for its calls in flight and waiting.
    pub needed: u64,
    /// How many it would like to hold.
    pub wanted: u64,
}

/// The ledger's answer to a [`Report`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The lease goes on.
    Open {
        /// The total granted.
        granted: u64,
        /// How many the sidecar may hold; it returns what is above that.
        keep: u64,
    },
    /// The lease was counted as spent. The sidecar starts another.
    Closed,
}

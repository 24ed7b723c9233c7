//! Budget leases: a sidecar spends tokens that the ledger reserved for it beforehand.
//!
//! The ledger's side is [`Grant`] and the sidecar's is [`Wallet`]. All counts in their messages
//! are totals since the lease began, so a lost or repeated message changes nothing.
//!
//! If a holder disappears, its lease is written off as spent. The write-off is reversed when the
//! holder reports again, or when its next process settles the lease from the last logged
//! [`Balance`]. A holder can also lie, so [`Arrears`] compares its reports with its callees' records.

mod arrears;
mod grant;
#[cfg(test)]
mod simulation;
mod wallet;

pub use arrears::{Advance, Arrears, Cover, Credit};
pub use grant::{Grant, LeaseLimits, Renewal};
pub use wallet::Wallet;

use serde::{Deserialize, Serialize};

/// A sidecar's usage report and renewal request, in tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The lease id, chosen by the sidecar.
    pub lease: u64,
    /// The total that the sidecar knows to be granted.
    pub granted: u64,
    /// The total spent.
    pub used: u64,
    /// The number of calls that spent it. The ledger accepts `limits.claim_tokens` for each, so a
    /// larger call, of an agent that the operator has added, counts as several.
    #[serde(default)]
    pub calls: u64,
    /// The total given back.
    pub returned: u64,
    /// The tokens needed for calls in flight and waiting calls.
    pub needed: u64,
    /// The desired lease size.
    pub wanted: u64,
    /// Set if the holder's process has exited, which ends the lease. It is the most that the
    /// process may have spent in addition to `used`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_doubt: Option<u64>,
}

/// The state of a wallet, which a sidecar logs with each reservation and settlement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Balance {
    /// The lease.
    pub lease: u64,
    /// The total spent.
    pub used: u64,
    /// The number of calls that spent it.
    pub calls: u64,
    /// Reserved for calls in flight.
    pub reserved: u64,
}

impl Balance {
    /// The report that ends the lease of a process whose log ends with this balance. No call leaves
    /// before its reservation is in the log.
    pub fn final_report(self) -> Report {
        Report {
            lease: self.lease,
            // Older nuclei would read 0 as the start of a lease.
            granted: 1,
            used: self.used,
            calls: self.calls,
            in_doubt: Some(self.reserved),
            ..Report::default()
        }
    }
}

/// The ledger's answer to a [`Report`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The lease continues.
    Open {
        /// The total granted.
        granted: u64,
        /// The most tokens that the sidecar may hold. It returns any excess.
        keep: u64,
    },
    /// The lease has ended. The sidecar starts another.
    Closed,
}

//! Ledger entries.

use kgents_ports::Reservation;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// A change to the ledger. Entries are stored in audit records and replayed from them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "op")]
pub enum Entry {
    /// Reserve tokens.
    Reserve(Reservation),
    /// Release a reservation and charge the actual usage.
    Settle {
        /// The reservation.
        reserved: Reservation,
        /// The tokens used.
        used: u64,
    },
    /// Charge the price of settled tokens.
    Spend {
        /// The account to charge.
        account: String,
        /// In millionths of the currency.
        micros: u64,
        /// The reservation's [`Reservation::user_accounts`].
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        user_accounts: Vec<SmolStr>,
    },
    /// Move tokens from the mesh's free pool to an account.
    Allocate {
        /// The account that gets them.
        account: String,
        /// The number of tokens.
        tokens: u64,
    },
    /// Charge tokens used outside the mesh.
    Charge {
        /// The account to charge.
        account: String,
        /// The consumer.
        consumer: String,
        /// The number of tokens.
        tokens: u64,
    },
    /// Refund the charge for a forfeited lease, unless its window has ended.
    Refund {
        /// The account, consumer and tokens of the charge.
        charged: Reservation,
        /// The time of the charge, in milliseconds since the epoch.
        charged_ms: u64,
    },
}

impl Entry {
    /// Charges `micros` to the accounts of a reservation.
    pub fn spend(reserved: &Reservation, micros: u64) -> Self {
        Self::Spend {
            account: reserved.account.to_string(),
            micros,
            user_accounts: reserved.user_accounts.clone(),
        }
    }
}

//! The changes of the ledger.

use kgents_exchange::ports::Reservation;
use serde::{Deserialize, Serialize};

/// A change to the ledger, as it rides in audit records and is replayed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "op")]
pub enum Entry {
    /// Set tokens aside.
    Reserve(Reservation),
    /// Give a reservation back and charge what was really used.
    Settle {
        /// The reservation.
        reserved: Reservation,
        /// The tokens used.
        used: u64,
    },
    /// Charge the price of settled tokens.
    Spend {
        /// Who pays.
        account: String,
        /// In millionths of the currency.
        micros: u64,
    },
    /// Move tokens from the mesh's free pool to an account.
    Allocate {
        /// The account that gets them.
        account: String,
        /// How many.
        tokens: u64,
    },
    /// Charge tokens used outside the mesh.
    Charge {
        /// Who pays.
        account: String,
        /// The consumer.
        consumer: String,
        /// How many.
        tokens: u64,
    },
}

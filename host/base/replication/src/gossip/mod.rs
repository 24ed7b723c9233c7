//! Replicates many publishers' items among all of them, by push-pull anti-entropy. No I/O: time
//! and randomness are arguments.
//!
//! Each cluster signs a [`Head`] that lists the digests of its items. Two [`Node`]s compare
//! versions, send each other newer heads, and then fetch the items that they lack.
//!
//! Invariants:
//! - Only a cluster's current key changes its head, and items are checked against that head. So
//!   any member can relay both.
//! - No decision compares the clocks of two clusters.
//! - Any member may admit or evict a cluster. An eviction is final for that key.
//!
//! Design: gossip uses digests instead of [`Publisher`](crate::Publisher) deltas. A cursor is valid
//! only for its publisher, so deltas cannot be relayed.

mod contact;
mod entry;
mod exchange;
mod node;
#[cfg(any(test, feature = "simulation"))]
pub mod simulation;

pub use contact::{Contact, Fault, Reachability, Timing};
pub use entry::{CLUSTER_BYTES_MAX, ITEM_BYTES_MAX, ITEMS_MAX};
pub use entry::{Content, Digest, Entry, Head, Id, Identity, Listing, Verified, digest};
pub use exchange::{LEGS_MAX, MESSAGE_BYTES_MAX, Message};
pub use node::{Cluster, Node, Snapshot};

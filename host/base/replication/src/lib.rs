//! Replicates a set of keyed items from one publisher to any number of replicas. No I/O.
//!
//! A replica sends its [`Cursor`] and a nonce. The [`Publisher`] answers with an [`Update`]: the
//! changes since the cursor, or a snapshot if it no longer knows them. [`signing`] signs the
//! update together with the nonce, so an old one cannot be replayed and its age is known.
//!
//! Items are opaque bytes. A replica ignores keys that it does not know, so kinds can be added.
//!
//! [`gossip`] replicates among clusters, where each is a publisher and a replica.

pub mod gossip;
mod publisher;
pub mod signing;

pub use publisher::{Cursor, Publisher, Update};

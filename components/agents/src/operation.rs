//! The types and limits of operations. `wit/agents` documents the types.

pub use crate::bindings::conversing::{
    Account, Amount, Consumer, Listing, Message, Operation, Outcome, Reply, Unclear,
};

/// Maximum number of consumers in one query.
pub const CONSUMERS_MAX: u32 = 100;

/// Default number of consumers in a query, small enough for a short reply.
pub const CONSUMERS_DEFAULT: u32 = 5;

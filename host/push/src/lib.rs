//! Push notifications: stores the webhooks that callers register for tasks, and signs and
//! delivers task updates to them.

pub mod metrics;
pub mod push;

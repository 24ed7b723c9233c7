//! Metered calls of language models, through the exchange: policy on the model, a reservation,
//! the call with failover, and settlement on the usage that the provider reports.
//!
//! Invariants:
//! - The reservation covers an upper bound of the input and the output cap, so a provider that
//!   obeys the cap cannot exceed a budget.
//! - A call without reported usage is charged its whole reservation, unless the provider refused it.
//! - A call runs to its end or its timeout, whether or not the caller stays.
//! - Keys and prompts reach no log, span or audit event.
//!
//! Reading order: `provider`, then `request` and `usage` (pure), `client`, `gateway`, `call`.

mod call;
mod client;
mod gateway;
mod provider;
mod request;
mod usage;

pub use gateway::Gateway;
pub use provider::{Price, Provider};

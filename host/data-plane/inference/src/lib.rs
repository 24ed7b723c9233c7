//! Metered calls of language models, through the exchange: policy on the model, a reservation,
//! the call with failover, and settlement on the usage that the provider reports.
//!
//! Invariants:
//! - The reservation covers an upper bound of the input and the output cap, so a provider that
//!   obeys the cap cannot exceed a budget.
//! - Under a limit, a request has only features that the mesh or the operator can bound and price.
//! - A provider gets an id of stored state only from the caller that it gave the id to.
//! - A call without reported usage is charged its whole reservation, unless the provider refused it.
//! - A call runs to its end or its timeout, whether or not the caller stays.
//! - Keys and prompts reach no log, span or audit event.
//!
//! Reading order: `provider`, then `features`, `stored`, `request`, `admission` and `usage` (pure),
//! `client`, `gateway`, `call`.

mod admission;
mod call;
mod client;
mod features;
mod gateway;
mod provider;
mod request;
mod stored;
mod usage;

pub use gateway::Gateway;
pub use provider::{Price, Provider, Surcharge};

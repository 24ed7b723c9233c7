//! Metered calls of language models, through the exchange: policy on the model, a reservation,
//! the call with failover, and settlement on the usage that the provider reports.
//!
//! Invariants:
//! - In [`Mode::WorstCase`], the reservation covers an upper bound of the input and of the output, so
//!   a provider that obeys its caps cannot exceed a budget. Under a limit, a request then uses only
//!   features that the mesh or the operator can bound and price.
//! - In [`Mode::Estimate`], it covers an estimate of the input, and unknown features pass.
//! - A call that offers a hosted tool also reserves what such calls have used.
//! - Every model that a request names is authorized and priced. No caller's cap is raised.
//! - What a call used without a price is named in its audit event.
//! - A request goes only to providers in whose region it is authorized.
//! - Requests, responses and errors pass as they were sent, except where the budget, the operator
//!   or an alias requires a change.
//! - An id of provider-side state is forwarded only for the caller to whom the provider issued it.
//! - Another provider is tried only while the caller has received no event.
//! - The health decider only orders the providers that were admitted. If it fails, the operator's order holds.
//! - Keys and prompts reach no log, span or audit event. A key that a provider repeats is masked.
//!
//! Reading order: the settings in `provider`, `price`, `catalog` and `error`; the pure `features`, `stored`,
//! `files`, `named`, `input`, `prompt`, `tier`, `request`, `candidates`, `cap`, `body`, `usage`, `uses`,
//! `meter`, `unpriced`, `bill`, `fault` and `recent`; then `failover`, `prefixes`, `hosted`, `owners`, `headers`, `client`,
//! `gateway`, `admission`, `reservation`, `call`, `attempt`, `relay`, `settlement`, `caller`, `listing` and `metrics`.

mod admission;
#[expect(clippy::result_large_err, reason = "the event is about as large")]
mod attempt;
mod bill;
mod body;
mod call;
mod caller;
mod candidates;
mod cap;
mod catalog;
mod client;
mod error;
mod failover;
mod fault;
mod features;
mod files;
mod gateway;
mod headers;
mod hosted;
mod input;
mod listing;
mod lookup;
mod meter;
mod metrics;
mod named;
mod owners;
mod prefixes;
mod price;
mod prompt;
mod provider;
mod recent;
#[expect(clippy::result_large_err, reason = "the event is about as large")]
mod relay;
mod request;
mod reservation;
mod settlement;
mod stored;
mod tier;
mod unpriced;
mod usage;
mod uses;
mod vendor;

pub use catalog::Catalog;
pub use error::{CatalogError, HeaderProblem};
pub use gateway::Gateway;
pub use price::{Price, Rates, Surcharge};
pub use provider::Provider;
pub use request::Mode;

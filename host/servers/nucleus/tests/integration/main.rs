//! Tests of the exchange together with the adapters of the nucleus, in one binary.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests fail by panicking"
)]

mod dial;
mod encoder;
mod exchange;
mod journal;
mod learning;
mod ledger;
mod notify;
mod nucleus;
mod routing;

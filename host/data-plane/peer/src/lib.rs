//! The protocol between sidecars, and between a sidecar and the nucleus: HTTP over mutual TLS.
//!
//! [`messages`] are a sidecar's requests to the nucleus, and [`items`] the state that it
//! replicates. [`call`] carries a call from one exchange to the next. [`Peers`] is the client of
//! all three, [`server`] their common server side, and [`identity`] maps IDs to principals.
//! A [`receipt`] proves who made a call, and a [`chain`] on whose behalf. A callee serves a call
//! only within the caller's [`credit`]. [`conversations`] get their owner before the call's record is shipped.
//!
//! Invariant: a receiver trusts nothing that a sidecar derived from a request. It decodes the
//! request again, and takes the caller from the certificate.

pub mod call;
pub mod chain;
mod client;
pub mod conversations;
pub mod credit;
pub mod identity;
pub mod items;
pub mod join;
pub mod messages;
pub mod receipt;
pub mod server;

pub use client::{Endpoint, Peers, read_body};

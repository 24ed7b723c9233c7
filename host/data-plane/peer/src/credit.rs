//! Credit: the tokens that a callee's sidecar may serve to a caller before the nucleus has the records.
//!
//! The nucleus publishes an upper bound of each caller's lease, which lasts through an outage. A
//! sidecar asks for the exact amount if that bound does not cover a call.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A [`CreditRequest`], answered by a [`CreditAnswer`].
pub const CREDIT: &str = "/v1/sidecar/credit";
/// The most callers in a [`CreditRequest`].
pub const CALLERS_MAX: usize = 128;
/// Key prefix for a [`CreditTable`]. If several tables have a caller, the least amount applies.
pub const TABLE: &str = "credit/";

/// The tokens of each caller, by [`caller_key`].
pub type CreditTable = BTreeMap<String, u64>;

/// A hash of a SPIFFE ID, so that a table lists no agents that its reader may not know of.
pub fn caller_key(svid: &str) -> String {
    let hash = digest(&SHA256, svid.as_bytes());
    URL_SAFE_NO_PAD.encode(hash.as_ref().get(..12).unwrap_or_default())
}

/// Asks for the exact credit of callers.
#[derive(Debug, Serialize, Deserialize)]
pub struct CreditRequest {
    /// The sidecar's id.
    pub id: String,
    /// The callers' SPIFFE IDs.
    pub callers: Vec<String>,
}

/// The exact credit of callers.
#[derive(Debug, Serialize, Deserialize)]
pub struct CreditAnswer {
    /// One for each caller. The amounts include the records that the nucleus had acknowledged.
    pub callers: Vec<CallerCredit>,
}

/// The nucleus's verdict on one caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CallerCredit {
    /// The caller's budget has these tokens.
    Open {
        /// The amount.
        tokens: u64,
        /// The part of them that its sidecars have leased.
        leased: u64,
        /// When a call that the amount does not cover should be tried again.
        retry_after_seconds: u64,
    },
    /// The caller has sent this agent a call whose receipt was forged or used before.
    Forged,
    /// The caller has no running sidecar that may call this one.
    NoSidecar,
}

//! The JSON format of `/v1/decide`, shared by its server (the component) and its client (the
//! nucleus). The records are generated from `wit/` by two generators that cannot add serde
//! attributes, so this crate implements the mapping:
//!
//! - A record is an object with camelCase field names (`now-ms` is `nowMs`). An unknown, duplicate
//!   or missing field is an error that names it.
//! - A variant case is its name as a string, or a single-field object if it has a value:
//!   `"unreachable"`, `{"timedOut": 5000}`. A `result` is `{"ok": …}` or `{"err": …}`.
//! - An absent option is omitted. `null` is only the inner `none` of a nested option, which means
//!   that a lookup ran and found nothing.
//! - Numbers are finite and round-trip exactly.
//!
//! Reading order: this file, `read` and `write` (the mapping), `fault` and `error`, [`answer`]
//! (statuses and error bodies).
//!
//! Invariant: no input causes a panic.

pub mod answer;
mod error;
mod fault;
mod name;
mod read;
mod write;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use answer::{Answer, Body, Refusal};
pub use error::Error;
pub use name::json_name;

/// Largest body of a request, in bytes. It fits a tool's arguments of the default `limits.body`,
/// which escaping may double, and their policies.
pub const BODY_BYTES_MAX: usize = 10 * 1024 * 1024;

/// The path that lists the deciders. Each decider is served at `PATH/NAME`.
pub const PATH: &str = "/v1/decide";

/// The path of one decider, for example `/v1/decide/router`.
#[must_use]
pub fn path(decider: &str) -> String {
    format!("{PATH}/{decider}")
}

/// The response to `GET /v1/decide/NAME/digest`.
#[derive(Debug, Serialize, Deserialize)]
pub struct DigestResponse {
    /// `sha256:HEX` of the decider's component, if the application states it.
    pub digest: Option<String>,
}

/// Serializes a decider record.
///
/// # Errors
/// [`Error::Unwritable`] for a non-finite number, or a Rust type that no record uses.
pub fn to_json<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    write::write(value)
}

/// Deserializes a decider record.
pub fn from_json<T: DeserializeOwned>(json: &[u8]) -> Result<T, Error> {
    let value = kgents_types::json::parse_value(json);
    read::read(value.map_err(|error| Error::Syntax(error.to_string()))?)
}

//! Signs and verifies A2A agent cards (JWS over canonical JSON). No I/O and no clock;
//! randomness is used only for keys and signing.
//!
//! Reading order: `json` (strict parsing and RFC 8785), `schema` (the fields of a card), `form`
//! (the signed payload, on which the specification and the SDKs differ), `algorithm`, `fault`,
//! `header`, `key`, `verify`, `sign`.
//!
//! Invariants: no input causes a panic; a card with a duplicate key is rejected before any
//! cryptography runs; the key determines the algorithm, never the card alone.
//!
//! Design:
//! - The SDKs sign less of a card than the specification does. So a card is verified in both
//!   forms, the uncovered fields are named, and the mesh signs in both.
//! - Documents are `serde_json::Value`s. Only the canonical writer (RFC 8785) is written here; see
//!   `json`.

mod algorithm;
mod fault;
mod form;
mod header;
mod json;
mod key;
mod schema;
mod sign;
mod verify;

pub use algorithm::Algorithm;
pub use fault::Fault;
pub use form::{AmbiguousField, Form, NAMED_MAX, Signed, signed};
pub use header::Protected;
pub use json::{Unreadable, read_json};
pub use key::{KeyError, KeySet, PublicKey};
pub use sign::{PrivateKey, SignError, jwks, sign, with_signatures};
pub use verify::{Signature, Trusted, Unverified, Verified, protected, verify};

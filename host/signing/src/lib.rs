//! Signed agent cards: is this card as its signer wrote it, and what exactly did they sign?
//! No I/O and no clock; random numbers only to sign.
//!
//! Reading order: `json` (a document without double meanings, and RFC 8785), `schema`
//! (the members of an A2A card), `form` (what of a card is signed: the specification and
//! the SDKs differ), `header` (what a signature says of itself), `key` (whose it may be),
//! `verify`, `sign`.
//!
//! Invariants: nothing panics on any input; a card with a name given twice is refused
//! before anything is computed; the algorithm is the key's, never the card's word alone.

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
pub use form::{Form, NAMED_MAX, Signed, signed};
pub use header::Protected;
pub use json::{Json, Unreadable};
pub use key::{KeyError, KeySet, PublicKey};
pub use sign::{PrivateKey, SignError, jwks, sign, with_signatures};
pub use verify::{Signature, Trusted, Unverified, Verified, protected, verify};

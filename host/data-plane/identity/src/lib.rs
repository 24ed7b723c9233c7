//! Authentication and signing keys. [`Authority`] issues and verifies the JWT-SVIDs of the mesh,
//! [`Issuer`] verifies the access tokens of an OAuth server, and [`Authenticator`] combines both
//! into the identity port. [`keyring`] rotates the keys that sign cards and notifications.
//!
//! Design:
//! - An OAuth token for any of the mesh's configured addresses is valid on all its routes. A
//!   `Host` header never adds an address.
//! - OAuth users get a name prefix. Otherwise anyone who can choose a name at the OAuth server
//!   could impersonate the operator.

mod account;
mod authenticator;
mod authority;
mod es512;
mod groups;
mod issuer;
mod key_endpoint;
pub mod keyring;
pub mod kubernetes;
mod user;

pub use account::account;
pub use authenticator::Authenticator;
pub use authority::{Authority, Error, Grant, TTL_MAX};
pub use issuer::{Issuer, IssuerKeys, IssuerSettings};
pub use key_endpoint::{KeyEndpoint, KeysError, key_set};
pub use user::unverified_claims;

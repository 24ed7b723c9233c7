//! Authentication and signing keys. [`Authority`] issues and verifies the JWT-SVIDs of the
//! mesh, [`Issuer`] verifies the access tokens of an OAuth server, and [`Door`] combines both
//! into the identity port. [`keyring`] rotates the keys that sign cards and notifications.

mod authority;
mod door;
mod es512;
mod groups;
mod issuer;
mod key_endpoint;
pub mod keyring;

pub use authority::{Authority, Error, Grant, TTL_MAX};
pub use door::Door;
pub use issuer::{Issuer, IssuerKeys, IssuerSettings, key_set};
pub use key_endpoint::KeyEndpoint;

//! API keys: long-lived bearer tokens that can be revoked. [`ApiKeys`] holds them, and
//! [`KeyIdentity`] adds them to the identity port. That port also refuses every credential of the
//! [`RemovedUsers`] and of the agents whose card was deleted, and a second account with one of the
//! [`LoginNames`].
//!
//! Invariants:
//! - Only a key's SHA-256 hash is stored. A key has 256 random bits, so a slow hash adds nothing.
//! - A creation or revocation is durable before it returns.
//! - No verification is cached, and none writes to disk.
//! - Revocations are also kept in a file ([`Revocations`]), because a restore must carry them over
//!   and cannot rely on the database that it replaces.

mod addresses;
mod deleted_agents;
mod identity;
mod key;
mod keys;
mod login_names;
mod removals;
mod removed_addresses;
mod revocations;
mod suspension;
#[cfg(test)]
mod tests;

pub use addresses::Addresses;
pub use identity::KeyIdentity;
pub use key::{
    ApiKey, CreatedKey, KeyList, NewKey, Status, TTL_SECONDS_MAX, check_address, check_groups,
    is_key_id,
};
pub use keys::{ApiKeys, Settings};
pub use login_names::LoginNames;
pub use removals::{Removals, RemovedUsers};
pub use removed_addresses::{AddressChange, RemovedAddresses, Unreached};
pub use revocations::Revocations;
pub use suspension::Suspension;

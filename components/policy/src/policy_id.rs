//! Reads the id of a policy.

use cedar_policy::Policy;

/// A policy's id as written. Cedar's `Display` would escape its quotes.
pub(crate) fn id_of(policy: &Policy) -> String {
    AsRef::<str>::as_ref(policy.id()).to_owned()
}

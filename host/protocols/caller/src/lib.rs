//! A caller's identity, and every form in which it is written. No other module builds a SPIFFE ID
//! or takes one apart, except for the certificate code.
//!
//! | Form | Example | Used in | Written by |
//! |---|---|---|---|
//! | SPIFFE ID | `spiffe://mesh.local/users/ada_40example.com` | tokens, certificates, audit events | [`CallerId::as_str`] |
//! | Cedar ID | `ada_40example.com` | policies, JSON fields | [`CallerRef::cedar_id`] |
//! | Owner | `user/ada_40example.com` | stored tasks, keys and conversations | [`PrincipalKind::owner`] |
//! | Account | `users/ada_40example.com` | default budgets | [`user_account`] |
//! | Display name | `ada@example.com` | text for people | [`display_name`], [`display`] |
//! | Address key | `(address) 9f86d081…` | matching an email address in a policy or a Budget | [`address_key`] |
//! | Typed name | any of `ada@example.com`, the Cedar ID and the SPIFFE ID | commands, queries | [`CallerName`] |
//!
//! Invariants: distinct callers have distinct SPIFFE IDs and Cedar IDs. A display name has no
//! control character, space, backtick, double quote or angle bracket, and is accepted as a typed name.
//! No I/O; builds for WebAssembly.

mod address;
mod display;
mod error;
mod escape;
mod id;
mod kind;
mod typed;

pub use address::{
    POSSIBLE_GROUP, address_key, address_keys, folded_name, id_key, is_address, is_name_key,
};
pub use display::{
    display, display_account, display_name, display_path, is_same_person, shell_word,
};
pub use error::Error;
pub use escape::{escape_name, is_escaped, is_segment, local_user, removal_id};
pub use id::{
    ANONYMOUS, CallerId, CallerRef, USER_ACCOUNT_PREFIX, anonymous_id, is_spiffe_id, nucleus_id,
    recorded_name, trust_domain_id, user_account,
};
pub use kind::PrincipalKind;
pub use typed::CallerName;

/// The prefix of the names of Kubernetes users and groups.
pub const KUBERNETES_PREFIX: &str = "k8s.";
/// The prefix of the names of an OAuth issuer's users and groups, unless mesh.yaml sets another.
pub const OAUTH_PREFIX_DEFAULT: &str = "oauth.";

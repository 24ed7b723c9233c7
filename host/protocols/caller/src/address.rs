//! Compares email addresses in any letter case, and finds the addresses in a user's name.

use sha2::{Digest as _, Sha256};

use crate::display::display_path;
use crate::escape::{ESCAPED_AT, local_user};
use crate::id::is_spiffe_id;
use crate::{KUBERNETES_PREFIX, OAUTH_PREFIX_DEFAULT};

const ADDRESS_KEY: &str = "(address) ";
const ID_KEY: &str = "(id) ";
/// The part of a digest that is kept. Nobody can find a second address for 128 bits.
const DIGEST_BYTES: usize = 16;

/// Before a group's name, tells the policy decider that a user may be in that group. A `forbid` of
/// the group then applies to her, and a `permit` does not.
pub const POSSIBLE_GROUP: &str = "(possibly) ";

/// Whether a user's name has an email address, escaped or not.
pub fn is_address(name: &str) -> bool {
    name.contains('@') || (name.contains(ESCAPED_AT) && display_path(name).contains('@'))
}

/// The form in which the spellings of a user's name or SPIFFE ID are equal: an email address is not
/// escaped, and in lower case. Any other name stays as it is.
pub fn folded_name(name: &str) -> String {
    let escaped = match name.rsplit_once('/').filter(|_| is_spiffe_id(name)) {
        Some((path, name)) => format!("{path}/{}", local_user(name)),
        None => local_user(name),
    };
    if !is_address(name) {
        return escaped;
    }
    let address = display_path(&escaped);
    let lower = address.to_lowercase();
    // A look-alike such as the Kelvin sign shares only the lower case of a letter.
    if lower.to_uppercase() == address.to_uppercase() {
        lower
    } else {
        address.to_ascii_lowercase()
    }
}

/// Stands for the person with an email address, wherever she logs in. It does not show the address.
pub fn address_key(address: &str) -> String {
    let digest = Sha256::digest(folded_name(address));
    let kept = digest.get(..DIGEST_BYTES).unwrap_or_default();
    format!("{ADDRESS_KEY}{}", hex::encode(kept))
}

/// Stands for the one user with this name in policies or SPIFFE ID, in any case of an address.
pub fn id_key(name: &str) -> String {
    format!("{ID_KEY}{}", folded_name(name))
}

/// Whether a text has the form of an [`address_key`] or an [`id_key`].
pub fn is_name_key(text: &str) -> bool {
    text.starts_with(ADDRESS_KEY) || text.starts_with(ID_KEY)
}

/// The [`address_key`]s of a user's name in policies: of the whole name, and of the address after one
/// of the usual prefixes. Empty unless the name has an address.
pub fn address_keys(name: &str) -> Vec<String> {
    fn without_prefix(name: &str) -> Option<&str> {
        name.strip_prefix(OAUTH_PREFIX_DEFAULT)
            .or_else(|| name.strip_prefix(KUBERNETES_PREFIX))
    }
    if !is_address(name) {
        return Vec::new();
    }
    // The issuer's user `k8s.ada@example.com` must not pass for the Kubernetes user.
    let address = without_prefix(name)
        .filter(|address| without_prefix(&address.to_ascii_lowercase()).is_none());
    [name].into_iter().chain(address).map(address_key).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_in_the_names_of_one_person() {
        for (address, name, expected) in [
            ("ada@acme.example", "ada_40acme.example", true),
            ("ADA@acme.example", "oauth.ada_40Acme.example", true),
            ("ada@acme.example", "k8s.ada_40acme.example", true),
            ("RENÉ@acme.example", "ren_c3_a9_40acme.example", true),
            ("a_b+c@acme.example", "oauth.a_5fb_2bc_40acme.example", true),
            ("oauth.ada@acme.example", "oauth.Ada_40acme.example", true),
            ("sso_ada@acme.example", "sso_ada_40acme.example", true),
            ("oauth.ada@acme.example", "ada_40acme.example", false),
            (
                "k8s.ada@acme.example",
                "oauth.K8s.ada_40acme.example",
                false,
            ),
            ("ada@acme.example", "x.ada_40acme.example", false),
            ("kim@acme.example", "_e2_84_aaim_40acme.example", false),
            ("ada", "oauth.ada", false),
        ] {
            let found = address_keys(name).contains(&address_key(address));
            assert_eq!(found, expected, "{address} {name}");
        }
    }

    #[test]
    fn only_an_address_in_an_id_ignores_case() {
        assert_eq!(
            id_key("spiffe://m/users/Ada@acme.example"),
            id_key("spiffe://m/users/ada_40acme.example")
        );
        assert_ne!(id_key("Ada"), id_key("ada"));
    }
}

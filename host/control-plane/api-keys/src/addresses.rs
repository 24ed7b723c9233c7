//! Remembers single sign-on users by email address, so that an address finds a user whom her issuer
//! names by an id, or in another case. It is only in memory, and fills again as people call.

use std::collections::BTreeMap;

use kgents_ports::principal::Principal;
use kgents_types::caller::{CallerId, CallerRef, escape_name, is_segment};
use parking_lot::RwLock;

/// Bounds the memory to about 20 MB. Later users are not remembered.
const USERS_MAX: usize = 100_000;

/// The addresses in users' tokens, by SPIFFE ID.
#[derive(Default)]
pub struct Addresses(RwLock<BTreeMap<String, Vec<String>>>);

impl Addresses {
    /// Remembers a user's addresses, unless it has some already.
    pub(crate) fn note(&self, user: &Principal, addresses: impl FnOnce() -> Vec<String>) {
        let svid = user.svid();
        let all = self.0.read();
        let is_new = match all.get(svid) {
            Some(known) if known.is_empty() => false,
            None if all.len() < USERS_MAX => true,
            _ => return,
        };
        drop(all);
        let mut addresses = addresses();
        addresses.retain(|address| is_segment(&escape_name(address)));
        if !addresses.is_empty() || (is_new && user.display_name().contains('@')) {
            let mut all = self.0.write();
            all.entry(svid.to_owned()).or_default().extend(addresses);
        }
    }

    /// The names in policies of the remembered users, as their issuer writes them.
    pub fn names(&self) -> Vec<String> {
        let all = self.0.read();
        let users = all.keys().filter_map(|svid| CallerRef::of(svid));
        users.map(|user| user.name().to_owned()).collect()
    }

    /// The users who have had this address, in any case.
    pub fn users(&self, address: &str) -> Vec<CallerId> {
        let address = address.to_lowercase();
        let all = self.0.read();
        all.iter()
            .filter(|(_, known)| known.iter().any(|known| known.to_lowercase() == address))
            .filter_map(|(svid, _)| svid.parse().ok())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_remembered_by_her_name_and_by_a_later_claim() {
        let name = "oauth.Zed_40example.com";
        let user = Principal::parse(&format!("spiffe://m/users/{name}"), "m").unwrap();
        let addresses = Addresses::default();
        addresses.note(&user, Vec::new);
        assert_eq!(addresses.names(), [name]);
        addresses.note(&user, || vec!["rené@example.com".to_owned()]);
        assert_eq!(addresses.users("RENÉ@example.com").len(), 1);
    }
}

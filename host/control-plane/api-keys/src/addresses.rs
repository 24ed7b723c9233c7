//! Remembers the email addresses of single sign-on users, so that a removal by address finds a user
//! whom her issuer names by an id. It is only in memory, and fills again as people call.

use std::collections::BTreeMap;

use kgents_ports::principal::Principal;
use kgents_types::caller::{CallerId, escape_name, is_segment};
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
        let is_needless = |all: &BTreeMap<_, _>| all.len() >= USERS_MAX || all.contains_key(svid);
        if is_needless(&self.0.read()) {
            return;
        }
        let mut addresses = addresses();
        addresses.retain(|address| is_segment(&escape_name(address)));
        if !addresses.is_empty() {
            self.0.write().insert(svid.to_owned(), addresses);
        }
    }

    /// The users who have had this address, in any case.
    pub fn users(&self, address: &str) -> Vec<CallerId> {
        let all = self.0.read();
        all.iter()
            .filter(|(_, known)| {
                known
                    .iter()
                    .any(|known| known.eq_ignore_ascii_case(address))
            })
            .filter_map(|(svid, _)| svid.parse().ok())
            .collect()
    }
}

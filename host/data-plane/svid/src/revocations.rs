//! The revoked identities.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// Maps each revoked SPIFFE ID to a time in milliseconds since the epoch. Credentials issued up to
/// that time are invalid. Every sidecar gets this list, so the IDs are stored as digests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocations(BTreeMap<String, u64>);

impl Revocations {
    /// When this ID was last revoked.
    pub fn revoked_ms(&self, id: &str) -> Option<u64> {
        if self.0.is_empty() {
            return None;
        }
        self.0.get(&digest(id)).copied()
    }
}

impl Extend<(String, u64)> for Revocations {
    fn extend<I: IntoIterator<Item = (String, u64)>>(&mut self, more: I) {
        self.0.extend(Self::from_iter(more).0);
    }
}

impl FromIterator<(String, u64)> for Revocations {
    fn from_iter<I: IntoIterator<Item = (String, u64)>>(all: I) -> Self {
        let all = all.into_iter();
        Self(all.map(|(id, at_ms)| (digest(&id), at_ms)).collect())
    }
}

fn digest(id: &str) -> String {
    hex::encode(Sha256::digest(id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Authorities, Certificate, KeyRequest, Subject};
    use std::time::Duration;

    const NOW_MS: u64 = 1_800_000_000_500;

    #[test]
    fn a_revocation_voids_every_svid_of_an_earlier_grant_whenever_it_was_signed() {
        let authorities = Authorities::generate("mesh.local", NOW_MS).unwrap();
        let revoked: Revocations = [("spiffe://mesh.local/agents/a".to_owned(), NOW_MS)]
            .into_iter()
            .collect();
        for (name, granted_ms, signed_ms, is_void) in [
            ("a", NOW_MS, NOW_MS, true),
            ("a", NOW_MS - 1, NOW_MS + 100_000, true),
            ("a", NOW_MS + 1, NOW_MS + 1, false),
            ("b", NOW_MS - 1, NOW_MS - 1, false),
        ] {
            let subject = Subject {
                id: &format!("spiffe://mesh.local/agents/{name}"),
                hosts: &[],
                ttl: Duration::from_secs(60),
            };
            let request = KeyRequest::generate().unwrap().request;
            let der = authorities.issue_granted(&request, subject, (granted_ms, signed_ms));
            let certificate = Certificate::parse(&der.unwrap()).unwrap();
            assert_eq!(certificate.is_revoked(&revoked), is_void, "{certificate:?}");
        }
    }
}

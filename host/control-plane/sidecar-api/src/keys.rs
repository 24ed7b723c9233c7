//! The documents in `identity/` that the nucleus and commands both use. The
//! nucleus reads them again every second.

use crate::lock::Lock;
use kgents_replication::signing::Signer;
use kgents_storage_api::Documents;
use kgents_svid::{Authorities, Error, documents};
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

const MESH_KEY: &str = "mesh-key.json";
const REVOKED: &str = "revoked.json";
/// The CAs of earlier trust domains, by domain. They are not trusted.
const FORMER_CAS: &str = "former-cas.json";
/// For each agent, the latest issue time of a join token.
const ISSUED: &str = "issued.json";

/// The `identity/` folder.
#[derive(Clone, Debug)]
pub struct Keys(pub(crate) Documents);

impl Keys {
    /// Locates the folder among a mesh's documents.
    pub fn of(root: impl Into<Documents>) -> Self {
        Self(root.into().folder("identity"))
    }

    /// Loads the key that signs join tokens and replicated state. It is created on first use.
    pub fn signer(&self) -> Result<Signer, Error> {
        let invalid = |cause: io::Error| documents::at(&self.0, MESH_KEY)(cause);
        let stored = || documents::read_json::<[u8; 32]>(&self.0, MESH_KEY);
        // A start does not wait for the lock unless it must create the key.
        let _lock = stored()?.is_none().then(|| self.lock()).transpose()?;
        let seed = match stored()? {
            Some(seed) => seed,
            None => {
                let mut seed = [0; 32];
                getrandom::fill(&mut seed)
                    .map_err(|error| invalid(io::Error::other(error.to_string())))?;
                documents::write_json(&self.0, MESH_KEY, &seed)?;
                seed
            }
        };
        Signer::from_seed(&seed).map_err(|error| invalid(io::Error::other(error)))
    }

    /// Loads the CAs. They are created on a trust domain's first use, and kept when it changes.
    pub fn authorities(&self, trust_domain: &str, now_ms: u64) -> Result<Authorities, Error> {
        let stored = self.stored_authorities()?;
        if let Some(stored) = stored.filter(|stored| stored.trust_domain() == trust_domain) {
            return Ok(stored);
        }
        let _lock = self.lock()?;
        self.load_or_create(trust_domain, now_ms)
    }

    /// Loads the CAs, if a mesh has created them.
    pub fn stored_authorities(&self) -> Result<Option<Authorities>, Error> {
        Authorities::load(&self.0)
    }

    /// Adds a CA that starts signing after `delay`.
    pub fn rotate(
        &self,
        trust_domain: &str,
        delay: Duration,
        now_ms: u64,
    ) -> Result<Authorities, Error> {
        let _lock = self.lock()?;
        let mut authorities = self.load_or_create(trust_domain, now_ms)?;
        authorities.rotate(delay, now_ms)?;
        authorities.save(&self.0)?;
        Ok(authorities)
    }

    /// Returns, for each revoked agent or `ACCOUNT.NAMESPACE`, the time up to which its tokens are void.
    pub fn revoked(&self) -> Result<BTreeMap<String, u64>, Error> {
        Ok(documents::read_json(&self.0, REVOKED)?.unwrap_or_default())
    }

    /// Revokes an identity's existing tokens, and the SVIDs that were issued for them. Returns the
    /// time up to which its tokens are void.
    pub fn revoke(&self, agent: &str, now_ms: u64) -> Result<u64, Error> {
        let _lock = self.lock()?;
        let mut revoked = self.revoked()?;
        // Tokens must stay revoked if the clock is set back.
        let at_ms = revoked.entry(agent.to_owned()).or_default();
        let issued_ms = self.issued()?.get(agent).copied().unwrap_or_default();
        let revoked_ms = now_ms.max(*at_ms).max(issued_ms);
        *at_ms = revoked_ms;
        documents::write_json(&self.0, REVOKED, &revoked).map(|()| revoked_ms)
    }

    /// Records and returns the issue time of a new join token. Even if the clock is set back, that
    /// time is after the agent's earlier revocations, and later revocations cover it.
    pub fn record_token(&self, agent: &str, now_ms: u64) -> Result<u64, Error> {
        let _lock = self.lock()?;
        let revoked_ms = self.revoked()?.get(agent).copied();
        let issued_ms = revoked_ms.map_or(now_ms, |at_ms| now_ms.max(at_ms.saturating_add(1)));
        let mut issued = self.issued()?;
        let latest_ms = issued.entry(agent.to_owned()).or_default();
        *latest_ms = issued_ms.max(*latest_ms);
        documents::write_json(&self.0, ISSUED, &issued).map(|()| issued_ms)
    }

    pub(crate) fn issued(&self) -> Result<BTreeMap<String, u64>, Error> {
        Ok(documents::read_json(&self.0, ISSUED)?.unwrap_or_default())
    }

    pub(crate) fn are_files(&self) -> bool {
        self.0.file(REVOKED).is_some()
    }

    pub(crate) const fn folder(&self) -> &Documents {
        &self.0
    }

    fn load_or_create(&self, trust_domain: &str, now_ms: u64) -> Result<Authorities, Error> {
        let replaced = match Authorities::load(&self.0)? {
            Some(stored) if stored.trust_domain() == trust_domain => return Ok(stored),
            other => other,
        };
        let mut former: BTreeMap<String, Authorities> =
            documents::read_json(&self.0, FORMER_CAS)?.unwrap_or_default();
        // Without `ca.json` the operator wants a new CA, not a former one.
        let restored = replaced.as_ref().and(former.get(trust_domain)).cloned();
        if let Some(replaced) = replaced {
            tracing::warn!(
                from = replaced.trust_domain(),
                to = trust_domain,
                "the trust domain changed; restart the sidecars that run with the former one"
            );
            former.insert(replaced.trust_domain().to_owned(), replaced);
            documents::write_json(&self.0, FORMER_CAS, &former)?;
        }
        let authorities = match restored {
            Some(restored) => restored,
            None => Authorities::generate(trust_domain, now_ms)?,
        };
        authorities.save(&self.0)?;
        Ok(authorities)
    }

    fn lock(&self) -> Result<Lock, Error> {
        Lock::acquire(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_storage_api::MemoryStore;
    use std::sync::Arc;

    #[test]
    fn a_failed_read_replaces_no_key_and_drops_no_revocation() {
        let store = Arc::new(MemoryStore::default());
        let now_ms = 1_800_000_000_000;
        let keys = Keys::of(Documents::new(Arc::clone(&store) as _));
        let key = keys.signer().unwrap().public_key();
        let authorities = keys.authorities("mesh.local", now_ms).unwrap();
        keys.revoke("a", now_ms).unwrap();
        store.fail_reads(true);
        assert!(keys.signer().is_err() && keys.authorities("mesh.local", now_ms).is_err());
        assert!(keys.revoked().is_err() && keys.revoke("b", now_ms).is_err());
        store.fail_reads(false);
        assert!(keys.signer().unwrap().public_key() == key);
        assert!(keys.authorities("mesh.local", now_ms).unwrap() == authorities);
        assert_eq!(
            keys.revoked().unwrap(),
            BTreeMap::from([("a".to_owned(), now_ms)])
        );
    }

    #[test]
    fn concurrent_revocations_in_a_database_all_last() {
        let keys = &Keys::of(Documents::new(Arc::new(MemoryStore::default())));
        std::thread::scope(|scope| {
            for agent in ["a", "b", "c", "d"] {
                scope.spawn(move || keys.revoke(agent, 1).unwrap());
            }
        });
        assert_eq!(keys.revoked().unwrap().len(), 4);
    }

    #[test]
    fn tokens_and_revocations_keep_their_order_when_the_clock_is_set_back() {
        let folder = tempfile::tempdir().unwrap();
        let keys = Keys::of(folder.path());
        for now_ms in [9000, 5000, 1000] {
            let revoked_ms = keys.revoked().unwrap().get("a").copied();
            let issued_ms = keys.record_token("a", now_ms).unwrap();
            assert!(Some(issued_ms) > revoked_ms);
            keys.revoke("a", now_ms - 500).unwrap();
            assert!(keys.revoked().unwrap()["a"] >= issued_ms);
        }
    }

    #[test]
    fn changing_the_trust_domain_back_restores_its_cas() {
        let folder = tempfile::tempdir().unwrap();
        let keys = Keys::of(folder.path());
        let now_ms = 1_800_000_000_000;
        let load = |domain| keys.authorities(domain, now_ms).unwrap();
        let first = load("mesh.local");
        let second = load("acme.example");
        assert_eq!(second.trust_domain(), "acme.example");
        assert!(load("mesh.local") == first);
        let rotated = keys.rotate("mesh.local", Duration::ZERO, now_ms).unwrap();
        assert!(load("acme.example") == second);
        assert!(load("mesh.local") == rotated);
    }
}

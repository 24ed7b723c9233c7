//! The sidecars that joined with a token, by the digest of their secret.

use crate::keys::Keys;
use kgents_peer::identity;
use kgents_peer::join::JoinGrant;
use kgents_replication::signing::PublicKey;
use kgents_svid::{Error, documents};
use kgents_types::{Failure, FailureKind};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

const FILE: &str = "joined.json";
/// A secret has 256 bits, in hexadecimal.
const SECRET_BYTES: usize = 64;
/// The maximum number of sidecars that can join with one reusable token.
const USES_MAX: usize = 10_000;

pub(crate) struct Joins {
    keys: Keys,
    grants: BTreeMap<String, JoinGrant>,
}

impl Joins {
    pub fn open(keys: Keys) -> Result<Self, Error> {
        let grants = documents::read_json(keys.folder(), FILE)?.unwrap_or_default();
        Ok(Self { keys, grants })
    }

    /// The issue time of the newest token with which a sidecar of this agent has joined.
    pub fn latest_issue_ms(&self, agent: &str) -> Option<u64> {
        let own = self.grants.values().filter(|grant| grant.agent == agent);
        own.map(|grant| grant.issued_ms).max()
    }

    /// Returns the grant for a secret, and whether this call created it from `token`. Blocks.
    pub fn grant(
        &mut self,
        secret: &str,
        token: Option<&str>,
        key: PublicKey,
        now_ms: u64,
    ) -> Result<(JoinGrant, bool), Failure> {
        let revoked = self.keys.revoked().map_err(|error| unavailable(&error))?;
        let is_revoked = |grant: &JoinGrant| {
            revoked
                .get(&grant.agent)
                .is_some_and(|at_ms| grant.issued_ms <= *at_ms)
        };
        let digest = hex::encode(Sha256::digest(secret));
        let known = self.grants.get(&digest);
        if let Some(grant) = known.filter(|grant| !is_revoked(grant)) {
            return Ok((grant.clone(), false));
        }
        let grant = match token.map(JoinGrant::read) {
            None => {
                let revoked = known.map(|grant| identity::revoked(&grant.agent));
                return Err(
                    revoked.unwrap_or_else(|| refused("this sidecar has not joined the mesh"))
                );
            }
            Some(Some((signer, grant))) if signer == key && secret.len() == SECRET_BYTES => grant,
            Some(_) => return Err(refused("the join token is not from this mesh")),
        };
        let uses = self
            .grants
            .values()
            .filter(|used| used.serial == grant.serial)
            .count();
        let spent = |why| refused_as(&grant.agent, why);
        if is_revoked(&grant) {
            return Err(spent("the join token was revoked"));
        } else if now_ms >= grant.expires_ms {
            return Err(spent("the join token has expired"));
        } else if uses >= if grant.is_reusable { USES_MAX } else { 1 } {
            return Err(spent("the join token was already used"));
        } else if let Some(known) = known {
            // A revoked secret may be stolen. The sidecar tries again with a new one.
            return Err(identity::revoked(&known.agent));
        }
        let mut grants = self.grants.clone();
        grants.insert(digest, grant.clone());
        documents::write_json(self.keys.folder(), FILE, &grants)
            .map_err(|error| unavailable(&error))?;
        self.grants = grants;
        Ok((grant, true))
    }
}

fn refused(why: &str) -> Failure {
    refused_as("AGENT", why)
}

fn refused_as(agent: &str, why: &str) -> Failure {
    let hint = format!("pass a new token with --join, from `kgents identity join {agent}`");
    Failure::new(FailureKind::Unauthenticated, why).hint(hint)
}

pub(crate) fn unavailable(error: &Error) -> Failure {
    tracing::error!(%error, "cannot use a file for sidecars");
    Failure::new(
        FailureKind::Unavailable,
        "the nucleus cannot use its data folder; see its log",
    )
}

//! An incremental digest of the registry. It is equal in processes that have the same cards and
//! the same failing agents.

use super::key::text;
use kgents_directory::Agent;
use sha2::{Digest, Sha256};

/// The sum of the agents' digests, so updates are incremental and independent of order. After
/// Bellare and Micciancio, "A new paradigm for collision-free hashing", 1997.
///
/// An attacker who may register thousands of cards can construct a collision. The only effect is
/// that one mesh reuses another's decisions.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct RegistryDigest([u64; 4]);

impl RegistryDigest {
    pub(super) fn add(&mut self, agent: &Agent) {
        self.sum(card(agent), u64::wrapping_add);
    }

    pub(super) fn remove(&mut self, agent: &Agent) {
        self.sum(card(agent), u64::wrapping_sub);
    }

    /// Marks an agent as failing its probes.
    pub(super) fn fails(&mut self, name: &str) {
        self.sum(failing(name), u64::wrapping_add);
    }

    /// Marks an agent as no longer failing.
    pub(super) fn recovers(&mut self, name: &str) {
        self.sum(failing(name), u64::wrapping_sub);
    }

    /// Returns the digest in hex.
    pub(super) fn digest(&self) -> String {
        let bytes: Vec<u8> = self.0.iter().flat_map(|lane| lane.to_le_bytes()).collect();
        hex::encode(&bytes)
    }

    fn sum(&mut self, digest: Sha256, with: fn(u64, u64) -> u64) {
        let bytes: [u8; 32] = digest.finalize().into();
        let (lanes, _) = bytes.as_chunks::<8>();
        for (sum, lane) in self.0.iter_mut().zip(lanes) {
            *sum = with(*sum, u64::from_le_bytes(*lane));
        }
    }
}

fn card(agent: &Agent) -> Sha256 {
    let mut digest = Sha256::new();
    digest.update(b"card");
    text(&mut digest, &agent.name);
    text(&mut digest, &agent.cluster);
    // The same card counts as signed only in a mesh that trusts its signer.
    text(
        &mut digest,
        agent.signature_status.signer().unwrap_or_default(),
    );
    digest.update(agent.card.raw().as_bytes());
    digest
}

fn failing(name: &str) -> Sha256 {
    let mut digest = Sha256::new();
    digest.update(b"fail");
    text(&mut digest, name);
    digest
}

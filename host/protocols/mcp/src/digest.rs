//! Short, stable names for sessions and clients.

use sha2::{Digest as _, Sha256};

/// The length of a digest. It only tells sessions apart.
const DIGEST_BYTES: usize = 12;

/// A short digest that is the same in every process and version.
pub(crate) fn digest(parts: &[&str]) -> String {
    let hash = parts.iter().fold(Sha256::new(), |hash, part| {
        hash.chain_update(part).chain_update([0])
    });
    hex::encode(hash.finalize().get(..DIGEST_BYTES).unwrap_or_default())
}

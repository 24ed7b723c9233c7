//! Reports each change of the active policies, by digests.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{Generation, PolicyStore};

pub(crate) type Listener = Box<dyn Fn(PolicyDigests) + Send + Sync>;

/// Identifies the active policies without their text. Each digest is `sha256:HEX`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyDigests {
    /// Of all sets.
    pub digest: String,
    /// Of the Cedar text of each source: `policies/FILE`, or `Policy/NAMESPACE/NAME` in Kubernetes.
    pub sources: BTreeMap<String, String>,
}

impl PolicyStore {
    /// Returns the digests of the active policies, and passes `listener` those after each later load,
    /// in order. It replaces an earlier listener, and must not block.
    pub fn watch(&self, listener: impl Fn(PolicyDigests) + Send + Sync + 'static) -> PolicyDigests {
        let _one_at_a_time = self.loading.lock();
        *self.listener.lock() = Some(Box::new(listener));
        self.current.load().digests()
    }

    /// Puts policies in force. The caller holds `loading`.
    pub(crate) fn activate(&self, generation: Generation) {
        tracing::debug!(
            generation = generation.number,
            folder_policies = generation.folder.ids.len(),
            namespaces = generation.namespaces.len(),
            "activating policies"
        );
        let generation = Arc::new(generation);
        self.current.store(Arc::clone(&generation));
        if let Some(listener) = &*self.listener.lock() {
            listener(generation.digests());
        }
    }
}

impl Generation {
    fn digests(&self) -> PolicyDigests {
        let text = |digest: &[u8]| {
            digest.iter().fold("sha256:".to_owned(), |text, byte| {
                format!("{text}{byte:02x}")
            })
        };
        let namespaces = self
            .namespaces
            .values()
            .map(|set| (format!("Policy/{}", set.namespace), set));
        let mut sources = BTreeMap::new();
        for (place, set) in namespaces.chain([("policies".to_owned(), &self.folder)]) {
            for source in &set.sources {
                let digest = text(&Sha256::digest(&source.text));
                sources.insert(format!("{place}/{}", source.name), digest);
            }
        }
        PolicyDigests {
            digest: text(&self.digest),
            sources,
        }
    }
}

//! Stores the replacements that are in force, in the mesh's state. Standbys follow them, and a
//! start needs neither the registry nor a valid file.

use std::collections::BTreeMap;

use anyhow::Context as _;
use kgents_engine::checksummed::Digest;
use kgents_storage_api::Documents;
use serde::{Deserialize, Serialize};

use super::DeciderComponent;

const FOLDER: &str = "replacements";
const IN_FORCE: &str = "in-force.json";

/// A replacement in force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub source: String,
    /// The component's SHA-256, in hexadecimal.
    pub digest: String,
}

/// By the decider's name.
pub(super) type InForce = BTreeMap<String, Entry>;

/// All functions block.
pub(super) struct Stored(Documents);

impl Stored {
    pub fn of(documents: &Documents) -> Self {
        Self(documents.folder(FOLDER))
    }

    pub fn read(&self) -> anyhow::Result<InForce> {
        let read = || match self.0.read(IN_FORCE)? {
            Some(json) => Ok(serde_json::from_slice(&json)?),
            None => anyhow::Ok(InForce::new()),
        };
        read().with_context(|| format!("cannot read {}", self.0.place(IN_FORCE)))
    }

    pub fn component(&self, entry: &Entry) -> anyhow::Result<DeciderComponent> {
        let name = file_name(&entry.digest);
        let place = self.0.place(&name);
        let wasm = self.0.read_existing(&name);
        let wasm = wasm.with_context(|| format!("cannot read {place}"))?;
        let is_intact = Digest::of(&wasm).to_string() == entry.digest;
        anyhow::ensure!(is_intact, "{place} does not match its digest");
        let source = entry.source.clone();
        Ok(DeciderComponent { source, wasm })
    }

    pub fn add(&self, wasm: &[u8]) -> anyhow::Result<()> {
        let name = file_name(&Digest::of(wasm).to_string());
        let written = self.0.write(&name, wasm);
        written.with_context(|| format!("cannot write {}", self.0.place(&name)))
    }

    /// Stores the list if it has changed, and deletes the components that are not on it.
    pub fn write(&self, in_force: &InForce) -> anyhow::Result<()> {
        let write = || {
            if self.read().ok().as_ref() != Some(in_force) {
                let json = serde_json::to_vec_pretty(in_force)?;
                self.0.write(IN_FORCE, &json)?;
            }
            let mut used = vec![IN_FORCE.to_owned()];
            used.extend(in_force.values().map(|entry| file_name(&entry.digest)));
            for name in self.0.list()?.iter().filter(|name| !used.contains(name)) {
                self.0.remove(name)?;
            }
            std::io::Result::Ok(())
        };
        write().with_context(|| format!("cannot write {}", self.0.place(IN_FORCE)))
    }
}

fn file_name(digest: &str) -> String {
    format!("{digest}.wasm")
}

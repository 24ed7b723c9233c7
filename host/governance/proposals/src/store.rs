//! Keeps each proposal in a JSON document.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kgents_storage_api::Documents;

use crate::proposal::Proposal;

const EXTENSION: &str = ".json";

pub(crate) struct Store {
    folder: Documents,
    all: Mutex<BTreeMap<String, Arc<Proposal>>>,
}

impl Store {
    pub fn open(folder: Documents) -> io::Result<Self> {
        let mut all = BTreeMap::new();
        for name in folder
            .list()?
            .iter()
            .filter(|name| name.ends_with(EXTENSION))
        {
            let Some(bytes) = folder.read(name)? else {
                continue;
            };
            let proposal: Proposal = serde_json::from_slice(&bytes).map_err(|error| {
                io::Error::other(format!(
                    "cannot read `{}`: {error}; move it away",
                    folder.place(name)
                ))
            })?;
            all.insert(proposal.id.clone(), Arc::new(proposal));
        }
        Ok(Self {
            folder,
            all: Mutex::new(all),
        })
    }

    pub fn all(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Proposal>>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub async fn save(&self, proposal: Proposal) -> io::Result<Arc<Proposal>> {
        let name = document(&proposal.id);
        let bytes = serde_json::to_vec(&proposal)?;
        let folder = self.folder.clone();
        tokio::task::spawn_blocking(move || folder.write(&name, &bytes)).await??;
        let proposal = Arc::new(proposal);
        self.all()
            .insert(proposal.id.clone(), Arc::clone(&proposal));
        Ok(proposal)
    }

    pub fn remove(&self, id: &str) {
        match self.folder.remove(&document(id)) {
            Ok(_) => drop(self.all().remove(id)),
            Err(error) => {
                tracing::warn!(%error, id, "cannot remove an old proposal; retrying later")
            }
        }
    }
}

fn document(id: &str) -> String {
    format!("{id}{EXTENSION}")
}

//! Keeps each proposal in a JSON file.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::proposal::Proposal;

pub(crate) struct Store {
    dir: PathBuf,
    all: Mutex<BTreeMap<String, Arc<Proposal>>>,
}

impl Store {
    pub fn open(dir: PathBuf) -> io::Result<Self> {
        let mut all = BTreeMap::new();
        let entries = match fs::read_dir(&dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            entries => entries?.collect::<io::Result<_>>()?,
        };
        for path in entries
            .iter()
            .map(fs::DirEntry::path)
            .filter(|path| path.extension().is_some_and(|it| it == "json"))
        {
            let proposal: Proposal =
                serde_json::from_slice(&fs::read(&path)?).map_err(|error| {
                    io::Error::other(format!(
                        "cannot read `{}`: {error}; move it away",
                        path.display()
                    ))
                })?;
            all.insert(proposal.id.clone(), Arc::new(proposal));
        }
        Ok(Self {
            dir,
            all: Mutex::new(all),
        })
    }

    pub fn all(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Proposal>>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub async fn save(&self, proposal: Proposal) -> io::Result<Arc<Proposal>> {
        let (path, bytes) = (self.path(&proposal.id), serde_json::to_vec(&proposal)?);
        tokio::task::spawn_blocking(move || kgents_atomic_file::update(&path, &bytes)).await??;
        let proposal = Arc::new(proposal);
        self.all()
            .insert(proposal.id.clone(), Arc::clone(&proposal));
        Ok(proposal)
    }

    pub fn remove(&self, id: &str) {
        if fs::remove_file(self.path(id)).is_ok() {
            self.all().remove(id);
        }
    }

    fn path(&self, id: &str) -> PathBuf {
        self.dir.join(format!("{id}.json"))
    }
}

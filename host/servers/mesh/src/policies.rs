//! Puts the mesh folder's policies in force, also while some of their files are invalid.
//!
//! The policies in force are stored, so an invalid file keeps its last valid version across a restart
//! or a failover. A mesh that has stored none denies everything until all files are valid.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use kgents_authorization::partial::Latest;
use kgents_authorization::{PolicyStore, describe};
use kgents_config::PolicyFile;
use kgents_config::folder::{self, PolicyScan};
use kgents_engine::LoadError;
use kgents_engine::deciders::policy::Source;
use kgents_storage_api::Documents;
use parking_lot::Mutex;

use crate::deciders::{sources, without_suspended};

/// The document with the policies in force, before grants are suspended.
pub(crate) const FILE: &str = "policies-in-force.json";

/// Loads the mesh folder's policies. All functions block.
pub struct PolicyLoader {
    store: Arc<PolicyStore>,
    documents: Documents,
    /// Locked from reading the files until they are in force, so that a slow reload cannot bring
    /// back a policy that a later one has removed.
    in_force: Mutex<Option<Vec<Source>>>,
}

impl PolicyLoader {
    /// Reads the stored policies. `store` was opened with the policies `opened_with`, and gets others
    /// if a file in the mesh folder `dir` is invalid.
    pub fn start(
        store: Arc<PolicyStore>,
        documents: Documents,
        dir: Option<&Path>,
        opened_with: &[PolicyFile],
    ) -> anyhow::Result<Self> {
        let place = documents.place(FILE);
        let stored = documents
            .read(FILE)
            .with_context(|| format!("cannot read {place}"))?;
        let stored: Option<Vec<Source>> = stored.and_then(|bytes| {
            let damaged = |error: &_| tracing::warn!(%place, %error, "an invalid policy file has no last valid version");
            serde_json::from_slice(&bytes).inspect_err(damaged).ok()
        });
        let loader = Self {
            store,
            documents,
            in_force: Mutex::new(stored),
        };
        let Some(dir) = dir else {
            return Ok(loader);
        };
        let scan = folder::scan_policies(dir);
        let latest = latest(&scan);
        let mut in_force = loader.in_force.lock();
        if scan.policies == opened_with
            && latest.is_complete(in_force.as_deref().unwrap_or_default())
            && loader.store.status().problems.is_empty()
        {
            loader.remember(&mut in_force, latest.sources);
            drop(in_force);
        } else {
            drop(in_force);
            loader.reload(dir);
        }
        Ok(loader)
    }

    /// Loads the files of the mesh folder `dir`. Their problems appear in the store's status.
    pub fn reload(&self, dir: &Path) {
        let mut in_force = self.in_force.lock();
        match self.load(&folder::scan_policies(dir), in_force.as_deref()) {
            Ok(Some(sources)) => self.remember(&mut in_force, sources),
            Ok(None) => {}
            Err(error) => self.store.unreadable(format!("{error:#}")),
        }
        let status = self.store.status();
        for problem in &status.problems {
            if status.in_force == 0 {
                let fix = "no policies are loaded, so every request is denied; run `kgents check`";
                tracing::error!(problem, "{fix}");
            } else {
                tracing::error!(
                    problem,
                    "invalid policy file; keeping its last valid version"
                );
            }
        }
        tracing::info!(policies = status.in_force, "policies");
    }

    /// Returns the sources that are now in force, or `None` if the earlier ones stay.
    fn load(
        &self,
        scan: &PolicyScan,
        before: Option<&[Source]>,
    ) -> anyhow::Result<Option<Vec<Source>>> {
        let latest = latest(scan);
        let active = |sources: &[Source]| without_suspended(sources.to_vec(), &self.documents);
        if latest.is_complete(before.unwrap_or_default())
            && self.store.reload(&active(&latest.sources)?).is_ok()
        {
            return Ok(Some(latest.sources));
        }
        let mut problems: Vec<String> = scan.errors.iter().map(ToString::to_string).collect();
        let Some(before) = before else {
            if !problems.is_empty() {
                self.store.unreadable(problems.join("; "));
            }
            return Ok(None);
        };
        let selection = latest.select(self.store.decider(), before)?;
        for (name, error) in &selection.invalid {
            match error {
                LoadError::Problems(found) => problems.extend(found.iter().map(describe)),
                LoadError::Engine(error) => problems.push(format!("{name}: {error}")),
            }
        }
        problems.extend(selection.notes);
        let loaded = self
            .store
            .reload_partly(&active(&selection.sources)?, problems);
        Ok(loaded.is_ok().then_some(selection.sources))
    }

    fn remember(&self, in_force: &mut Option<Vec<Source>>, sources: Vec<Source>) {
        if in_force.as_ref() == Some(&sources) {
            return;
        }
        let json = serde_json::to_vec(&sources).map_err(std::io::Error::from);
        if let Err(error) = json.and_then(|json| self.documents.write(FILE, &json)) {
            // An older list could bring a deleted permit back.
            let is_removed = self.documents.remove(FILE).is_ok();
            tracing::error!(%error, is_removed, "cannot store the policies in force");
        }
        *in_force = Some(sources);
    }
}

/// Describes the files of a mesh folder for the choice of what applies.
pub(crate) fn latest(scan: &PolicyScan) -> Latest {
    Latest {
        sources: sources(&scan.policies),
        unreadable: scan.unreadable.clone(),
        emptied: scan.emptied.clone(),
        change_together: true,
    }
}

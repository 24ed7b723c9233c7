//! Finds the rule files that are saved and not loaded yet, so that the calls which they guard
//! wait for them. This does not wait for a compilation in progress.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use kgents_config::folder::{self, RuleFile};
use kgents_engine::checksummed::Digest;
use kgents_reflex_host::reflexes::LoadingRule;

use super::files::{Files, name};
use super::guards::{guarded_calls, manifest};
use super::{ReflexLoader, SOURCE};

/// The difference between the folder and the last reload.
#[derive(Default)]
pub(super) struct Pending {
    /// The files that the last reload read.
    loaded: BTreeMap<PathBuf, LoadedFile>,
    /// The files that have changed since, with their digests.
    changed: Vec<(PathBuf, Digest, LoadingRule)>,
    /// How often `changed` was replaced. A reload follows each time.
    announcements: u64,
}

struct LoadedFile {
    digest: Option<Digest>,
    has_active_version: bool,
}

impl Pending {
    fn rules(&self) -> Vec<LoadingRule> {
        self.changed.iter().map(|(.., rule)| rule.clone()).collect()
    }

    /// Records the files of a reload that began after this many `announcements`.
    fn settle(&mut self, loaded: BTreeMap<PathBuf, LoadedFile>, announcements: u64) {
        // Only a file that was saved during the reload can count on another one. An earlier change
        // that the reload did not find was undone, and polling may never notice that.
        let is_reload_due = self.announcements != announcements;
        self.changed.retain(|(path, digest, _)| {
            let file = loaded.get(path);
            is_reload_due && file.is_none_or(|file| file.digest != Some(*digest))
        });
        self.loaded = loaded;
    }
}

impl ReflexLoader {
    /// Reports the changed files as loading. A [reload](Self::reload) must follow. Blocks.
    pub fn announce(&self, dir: &Path) {
        let mut pending = self.pending.lock();
        // The reload reports what cannot be read.
        let read = folder::read_rules(dir).unwrap_or_default();
        let changed = read.iter().filter_map(|file| {
            let digest = digest(file)?;
            let loaded = pending.loaded.get(&file.path);
            if loaded.is_some_and(|loaded| loaded.digest == Some(digest)) {
                return None;
            }
            let had_version = loaded.is_some_and(|loaded| loaded.has_active_version);
            Some((
                file.path.clone(),
                digest,
                self.loading_rule(file, had_version)?,
            ))
        });
        pending.changed = changed.collect();
        pending.announcements += 1;
        self.reflexes.set_loading(SOURCE, pending.rules());
    }

    /// The value for [`Self::settle`], which a reload gets before it reads the folder.
    pub(super) fn announcements(&self) -> u64 {
        self.pending.lock().announcements
    }

    /// Ends the wait for a file that is in force, while a reload compiles the others.
    pub(super) fn settle_file(&self, file: &RuleFile) {
        let mut pending = self.pending.lock();
        pending
            .changed
            .retain(|(path, changed, _)| *path != file.path || digest(file) != Some(*changed));
        self.reflexes.set_loading(SOURCE, pending.rules());
    }

    /// Ends the wait for the files that a reload has `read`, and has loaded or reported as failed.
    pub(super) fn settle(&self, read: &[RuleFile], files: &Files, announcements: u64) {
        let loaded = read.iter().map(|file| {
            let state = files.get(&file.path);
            let loaded = LoadedFile {
                digest: digest(file),
                has_active_version: state.is_some_and(|state| state.good.is_some()),
            };
            (file.path.clone(), loaded)
        });
        let loaded = loaded.collect();
        let mut pending = self.pending.lock();
        pending.settle(loaded, announcements);
        self.reflexes.set_loading(SOURCE, pending.rules());
    }

    /// Describes a changed file; `None` if its rule is in force already, as after a rename.
    fn loading_rule(&self, file: &RuleFile, had_version: bool) -> Option<LoadingRule> {
        let manifest = manifest(file);
        if manifest.as_ref().is_some_and(|rule| self.is_in_force(rule)) {
            return None;
        }
        let path = file.path.display().to_string();
        let name = name(file).unwrap_or_else(|| path.clone());
        Some(LoadingRule {
            has_active_version: had_version || self.reflexes.owner(&name).is_some(),
            calls: guarded_calls(file, manifest.as_ref()),
            name,
            file: path,
            is_of_tenant: false,
        })
    }
}

fn digest(file: &RuleFile) -> Option<Digest> {
    file.read.as_ref().ok().map(|bytes| Digest::of(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_a_reload_misses_is_waited_for_only_if_another_reload_follows() {
        let rule = LoadingRule {
            name: "a".to_owned(),
            file: "reflexes/a.yaml".to_owned(),
            calls: None,
            has_active_version: false,
            is_of_tenant: false,
        };
        let mut pending = Pending {
            changed: vec![(rule.file.clone().into(), Digest::of(b"a"), rule)],
            announcements: 1,
            ..Pending::default()
        };
        pending.settle(BTreeMap::new(), 0);
        assert_eq!(pending.rules().len(), 1);
        pending.settle(BTreeMap::new(), 1);
        assert_eq!(pending.rules(), []);
    }
}

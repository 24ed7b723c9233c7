//! The state of each reflex file, and the part of it that is saved across restarts.

use kgents_config::folder::RuleFile;
use kgents_engine::checksummed::Digest;
use kgents_engine::reflexes::Manifest;
use kgents_reflex_host::reflexes::MissingCause;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The state of each file, by path.
pub type Files = BTreeMap<PathBuf, FileState>;

/// The result of loading a file.
#[derive(Clone, Debug, Default)]
pub struct FileState {
    /// The digest of its contents; `None` if this process has not read it yet.
    pub read: Option<Digest>,
    /// Its last good version, which is deployed.
    pub good: Option<ActiveVersion>,
    /// The problems of its current contents.
    pub problems: Vec<String>,
    /// The kind of those problems.
    pub cause: MissingCause,
}

impl FileState {
    /// Whether the file renamed its reflex, and the new name is still taken.
    pub fn is_rename_pending(&self) -> bool {
        self.cause == MissingCause::NameTaken
    }
}

/// The deployed reflex of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ActiveVersion {
    pub reflex: String,
    /// The hexadecimal SHA-256 of its component; `None` after a rollback to a remote reflex.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub component: Option<String>,
    /// The digest of the file's component that failed and was rolled back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken_back: Option<String>,
}

impl ActiveVersion {
    /// Records a rollback to `component`, or to a remote reflex if that is `None`.
    pub fn record_rollback(&mut self, component: Option<Digest>) {
        let component = component.map(|component| component.to_string());
        if self.component != component {
            self.taken_back = std::mem::replace(&mut self.component, component);
        }
    }
}

/// Finds the file other than `path` that has deployed a reflex of this name.
pub fn holder<'a>(
    files: &'a mut Files,
    reflex: &str,
    path: &Path,
) -> Option<(&'a PathBuf, &'a mut FileState)> {
    let holds = |known: &FileState| {
        known
            .good
            .as_ref()
            .is_some_and(|version| version.reflex == reflex)
    };
    let mut files = files.iter_mut();
    files.find(|(other, known)| other.as_path() != path && holds(known))
}

/// Adds the known later documents (`PATH#2`) of each file that cannot be read or split, as
/// unreadable. Otherwise they would count as deleted, and lose their last good versions.
pub fn keep_unsplit_documents(files: &Files, read: &mut Vec<RuleFile>) {
    let is_unsplit = |file: &&RuleFile| {
        let bytes = file.read.as_ref().ok();
        !file.is_component && bytes.is_none_or(|it| kgents_reflex_compiler::split(it).is_none())
    };
    let prefix = |file: &RuleFile| format!("{}#", file.path.display());
    let prefixes: Vec<String> = read.iter().filter(is_unsplit).map(prefix).collect();
    for path in files.keys() {
        let is_later_document = |prefix: &String| path.to_string_lossy().starts_with(prefix);
        if prefixes.iter().any(is_later_document) && !read.iter().any(|it| it.path == *path) {
            read.push(RuleFile {
                path: path.clone(),
                is_component: false,
                read: Err("its file cannot be read".to_owned()),
            });
        }
    }
}

/// Forgets deleted files. A deleted file's state moves to a file that defines the same reflex and
/// has no deployed version. Returns the reflexes that no file defines any more.
pub fn track_renames(files: &mut Files, read: &[RuleFile]) -> BTreeMap<PathBuf, ActiveVersion> {
    let present: BTreeSet<&Path> = read.iter().map(|file| file.path.as_path()).collect();
    let (remaining, deleted): (Files, Files) = std::mem::take(files)
        .into_iter()
        .partition(|(path, _)| present.contains(path.as_path()));
    *files = remaining;
    let mut removed = BTreeMap::new();
    if deleted.is_empty() {
        return removed;
    }
    let named = read
        .iter()
        .filter_map(|file| Some((&file.path, name(file)?)));
    let named: Vec<(&PathBuf, String)> = named.collect();
    for (path, known) in deleted {
        let Some(good) = known.good.clone() else {
            continue;
        };
        let candidates = named.iter().filter(|(_, name)| *name == good.reflex);
        let candidates: Vec<&PathBuf> = candidates.map(|(path, _)| *path).collect();
        let is_free = |path: &&PathBuf| files.get(*path).is_none_or(|other| other.good.is_none());
        if let Some(renamed) = candidates.iter().copied().find(is_free) {
            files.insert(renamed.clone(), known);
        } else if candidates.is_empty() {
            removed.insert(path, good);
        }
    }
    removed
}

/// Reads the name of a file's reflex without compiling it.
pub fn name(file: &RuleFile) -> Option<String> {
    let bytes = file.read.as_ref().ok()?;
    if file.is_component {
        return Some(Manifest::read(bytes).ok()?.name);
    }
    kgents_reflex_compiler::name(kgents_reflex_compiler::text(bytes).ok()?)
}

/// Returns the deployed version of each file.
pub fn active_versions(files: &Files) -> BTreeMap<PathBuf, ActiveVersion> {
    let good = |(path, known): (&PathBuf, &FileState)| Some((path.clone(), known.good.clone()?));
    files.iter().filter_map(good).collect()
}

/// Returns the problems of all files, one line each.
pub fn problems(files: &Files) -> Vec<String> {
    let lines = |(path, known): (&PathBuf, &FileState)| {
        let path = path.display().to_string();
        let problems = known.problems.clone().into_iter();
        problems.map(move |problem| format!("{path}: {problem}"))
    };
    files.iter().flat_map(lines).collect()
}

/// Returns the state of the files that had these versions before the restart.
pub fn known(active_versions: BTreeMap<PathBuf, ActiveVersion>) -> Files {
    let known = |(path, good)| {
        let known = FileState {
            good: Some(good),
            ..FileState::default()
        };
        (path, known)
    };
    active_versions.into_iter().map(known).collect()
}

//! The state of each reflex file, and the part of it that is saved across restarts.

use crate::config::folder::RuleFile;
use kgents_engine::checksummed::Digest;
use kgents_engine::reflexes::Manifest;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// By the path of each file.
pub type Files = BTreeMap<PathBuf, FileState>;

/// What a file came to.
#[derive(Clone, Debug, Default)]
pub struct FileState {
    /// Of its bytes; none for one that was read by an earlier process only.
    pub read: Option<Digest>,
    /// The reflex in force because of it.
    pub good: Option<ActiveVersion>,
    /// What is wrong with it as it is now.
    pub problems: Vec<String>,
    /// Whether it is another reflex now, whose name is not free yet.
    pub is_moving: bool,
}

/// A reflex that is in force because of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ActiveVersion {
    pub reflex: String,
    /// Hexadecimal SHA-256 of its component; none where the file's own erred, and one that
    /// is elsewhere took over again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub component: Option<String>,
    /// The same of the file's own, where that erred and this one took over again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken_back: Option<String>,
}

impl ActiveVersion {
    /// What is in force after the mesh took this one back for `component`, or for one that
    /// is elsewhere.
    pub fn taken_back_for(&mut self, component: Option<Digest>) {
        let component = component.map(|component| component.to_string());
        if self.component != component {
            self.taken_back = std::mem::replace(&mut self.component, component);
        }
    }
}

/// The file beside `path` because of which a reflex of this name is in force.
pub fn holder<'a>(
    files: &'a mut Files,
    reflex: &str,
    path: &Path,
) -> Option<(&'a PathBuf, &'a mut FileState)> {
    let holds = |known: &FileState| known.good.as_ref().is_some_and(|g| g.reflex == reflex);
    let mut files = files.iter_mut();
    files.find(|(other, known)| other.as_path() != path && holds(known))
}

/// Forgets the files that are not there any more. What was known of one goes to a file that
/// names the same reflex and has none in force. Returns what no file names any more.
pub fn track_renames(files: &mut Files, read: &[RuleFile]) -> BTreeMap<PathBuf, ActiveVersion> {
    let there: BTreeSet<&Path> = read.iter().map(|file| file.path.as_path()).collect();
    let (keep_last_good, gone): (Files, Files) = std::mem::take(files)
        .into_iter()
        .partition(|(path, _)| there.contains(path.as_path()));
    *files = keep_last_good;
    let mut out = BTreeMap::new();
    if gone.is_empty() {
        return out;
    }
    let named = read
        .iter()
        .filter_map(|file| Some((&file.path, name(file)?)));
    let named: Vec<(&PathBuf, String)> = named.collect();
    for (path, known) in gone {
        let Some(good) = known.good.clone() else {
            continue;
        };
        let same = named.iter().filter(|(_, name)| *name == good.reflex);
        let same: Vec<&PathBuf> = same.map(|(path, _)| *path).collect();
        let is_free = |path: &&PathBuf| files.get(*path).is_none_or(|other| other.good.is_none());
        if let Some(heir) = same.iter().copied().find(is_free) {
            files.insert(heir.clone(), known);
        } else if same.is_empty() {
            out.insert(path, good);
        }
    }
    out
}

/// The name that a file gives its reflex, without compiling it.
fn name(file: &RuleFile) -> Option<String> {
    let bytes = file.read.as_ref().ok()?;
    if file.is_component {
        return Some(Manifest::read(bytes).ok()?.name);
    }
    kgents_reflex_compiler::name(kgents_reflex_compiler::text(bytes).ok()?)
}

/// What is in force because of which file.
pub fn active_versions(files: &Files) -> BTreeMap<PathBuf, ActiveVersion> {
    let good = |(path, known): (&PathBuf, &FileState)| Some((path.clone(), known.good.clone()?));
    files.iter().filter_map(good).collect()
}

/// What is wrong with files, one line each.
pub fn problems(files: &Files) -> Vec<String> {
    let lines = |(path, known): (&PathBuf, &FileState)| {
        let path = path.display().to_string();
        let problems = known.problems.clone().into_iter();
        problems.map(move |problem| format!("{path}: {problem}"))
    };
    files.iter().flat_map(lines).collect()
}

/// What an earlier process had in force. All of it can be made again from the files, but
/// for those that are broken now, so a mesh does without where it cannot be read.
pub fn known(in_force: &Path) -> Files {
    let read = || -> anyhow::Result<BTreeMap<PathBuf, ActiveVersion>> {
        Ok(serde_json::from_slice(&std::fs::read(in_force)?)?)
    };
    let active_versions = read().unwrap_or_else(|error| {
        if in_force.exists() {
            let file = in_force.display();
            tracing::warn!(%file, %error, "cannot read the list of active reflexes; an invalid reflex has no last good \
                 version");
        }
        BTreeMap::new()
    });
    let known = |(path, good)| {
        let known = FileState {
            good: Some(good),
            ..FileState::default()
        };
        (path, known)
    };
    active_versions.into_iter().map(known).collect()
}

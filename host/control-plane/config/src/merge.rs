//! A three-way merge, by whole files, of a replica's mesh folder into the stored configuration.
//!
//! A file's base is its last version that was both in the folder and stored. A file counts as
//! edited only if its base is still the stored version, so a stale file never replaces a newer one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::MESH_FILE;
use crate::snapshot::{Snapshot, part_of};

/// The two sides of a merge.
#[derive(Clone, Copy)]
pub struct Sides<'a> {
    /// The replica's mesh folder.
    pub folder: &'a Snapshot,
    /// The stored configuration.
    pub stored: &'a Snapshot,
}

/// The merge base of one mesh folder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    /// Digests by path.
    versions: BTreeMap<String, String>,
    /// The edits from before the replica's election, which do not count. `None` is a deletion.
    #[serde(skip)]
    held: BTreeMap<String, Option<String>>,
}

impl Base {
    /// The base of a folder that descends from `snapshot`.
    pub fn of(snapshot: &Snapshot) -> Self {
        let files = snapshot.0.iter();
        Self {
            versions: files
                .map(|(path, file)| (path.clone(), file.digest.clone()))
                .collect(),
            held: BTreeMap::new(),
        }
    }

    /// Advances the base of each file on which both sides agree. Call it after either has changed.
    pub fn advance(&mut self, Sides { folder, stored }: Sides<'_>) {
        let differs = |path: &String| folder.version(path) != stored.version(path);
        self.versions.retain(|path, _| differs(path));
        let agreed = Self::of(folder).versions.into_iter();
        self.versions
            .extend(agreed.filter(|(path, _)| !differs(path)));
        self.held
            .retain(|path, held| differs(path) && folder.version(path) == held.as_ref());
    }

    /// Whether `snapshot` has the base version of a file.
    pub fn matches(&self, path: &str, snapshot: &Snapshot) -> bool {
        self.versions.get(path) == snapshot.version(path)
    }

    /// The paths of the files that were edited from a stale version.
    pub fn conflicts(&self, Sides { folder, stored }: Sides<'_>) -> Vec<String> {
        let differences = folder.differences(stored).into_iter();
        differences
            .filter(|path| !self.matches(path, stored) && !self.matches(path, folder))
            .collect()
    }

    /// Lets the edits of stale files count.
    pub fn accept_conflicts(&mut self, sides: Sides<'_>) {
        for path in self.conflicts(sides) {
            match sides.stored.version(&path) {
                Some(version) => self.versions.insert(path, version.clone()),
                None => self.versions.remove(&path),
            };
        }
    }

    /// The paths of the folder's edits that count. Beside a conflict only new files do, since a rule
    /// may have moved into the conflicting file.
    pub fn edits(&self, sides: Sides<'_>) -> Vec<String> {
        let conflicts = self.conflicts(sides);
        let is_blocked = |path: &String| {
            sides.stored.version(path).is_some()
                && conflicts.iter().any(|it| part_of(it) == part_of(path))
        };
        let edits = self.unheld_edits(sides).into_iter();
        edits.filter(|path| !is_blocked(path)).collect()
    }

    fn unheld_edits(&self, Sides { folder, stored }: Sides<'_>) -> Vec<String> {
        let counts = |path: &String| self.matches(path, stored) && !self.held.contains_key(path);
        let differences = folder.differences(stored).into_iter();
        differences.filter(counts).collect()
    }

    /// The stored configuration with the folder's edits.
    pub fn merge(&self, sides: Sides<'_>) -> Snapshot {
        let mut merged = sides.stored.clone();
        for path in self.edits(sides) {
            merged.take(&path, sides.folder);
        }
        merged
    }

    /// Ignores each current edit until its file changes again, or until [`Self::release`]. An edit
    /// of mesh.yaml waits for a restart anyway.
    pub fn hold(&mut self, sides: Sides<'_>) {
        for path in self
            .unheld_edits(sides)
            .iter()
            .filter(|path| *path != MESH_FILE)
        {
            self.held
                .insert(path.clone(), sides.folder.version(path).cloned());
        }
    }

    /// Whether any edit is held.
    pub fn is_holding(&self) -> bool {
        !self.held.is_empty()
    }

    /// Lets the held edits count.
    pub fn release(&mut self) {
        self.held.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::File;

    /// `a1 b2` has version 1 of the file `a`, and version 2 of `b`.
    fn snapshot(files: &str) -> Snapshot {
        let file = |word: &str| {
            let file = File::new(Some(word.into()), std::time::UNIX_EPOCH);
            (word[..1].to_owned(), file)
        };
        Snapshot(files.split_whitespace().map(file).collect())
    }

    #[test]
    fn only_an_edit_of_the_stored_version_after_the_election_counts() {
        // The folder's base is `a1`. The replica is elected with the first of the folders.
        for (stored, folders, expected) in [
            ("a1", &["a1", "a2 b1"][..], "a2 b1"),
            ("a1", &["a1", ""], ""),
            ("a1", &["a1", "a2", "a1"], "a1"),
            ("a1 b1", &["a1", "a2"], "a2 b1"),
            ("a2", &["a1", "a3"], "a2"),
            ("a2", &["a1", ""], "a2"),
            ("a2 b1", &["a1 b1", "a3"], "a2 b1"),
            ("", &["a1", "a2 b1"], "b1"),
            ("a2", &["a1", "a2", "a3"], "a3"),
            ("a1", &["b1", "b1 c1"], "a1 c1"),
            ("a1", &["a2", "a3", "a2"], "a2"),
        ] {
            let mut base = Base::of(&snapshot("a1"));
            let mut stored = snapshot(stored);
            for (index, folder) in folders.iter().enumerate() {
                let folder = &snapshot(folder);
                let sides = Sides {
                    folder,
                    stored: &stored,
                };
                base.advance(sides);
                if index == 0 {
                    base.hold(sides);
                }
                stored = base.merge(sides);
                base.advance(Sides {
                    folder,
                    stored: &stored,
                });
            }
            assert_eq!(stored, snapshot(expected), "{folders:?}");
        }
    }
}

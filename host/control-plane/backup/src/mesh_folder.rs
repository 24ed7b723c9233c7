//! Reads the mesh folder for a backup, rebuilds a lost one, and updates a stale one for an export.
//!
//! A mesh folder may be a project's root, so only the files that the mesh reads or names are taken.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};

use kgents_config::deciders::{Configured, DECIDERS};
use kgents_config::folder::{self, KINDS, is_mesh_file, mesh_file};
use kgents_config::mesh_id::MESH_ID_FILE;
use kgents_config::run::{Found, find};
use kgents_config::snapshot::Snapshot;
use kgents_config::walk::{files_below, has_extension, is_rust_reflex};
use kgents_config::{Card, MeshFile};
use serde::Serialize;
use serde_json::Value;

use crate::archive::{MeshFiles, is_plain};

/// The file in the data folder with the path of the last mesh folder; empty for the built-in defaults.
const NOTE: &str = ".mesh-folder";
/// Marks a mesh folder that a restore has begun to write.
const UNFINISHED: &str = ".restoring";
/// The folder in which `kgents agents add` stores credentials.
const SECRETS: &str = "secrets";
/// Well over the size of a compiled reflex.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Records the mesh folder of a data folder, so that a backup finds it after the mesh has stopped.
///
/// # Errors
/// If the data folder cannot be written.
pub fn note_mesh_folder(data_dir: &Path, mesh_dir: Option<&Path>) -> io::Result<()> {
    let text = mesh_dir.map(Path::to_string_lossy).unwrap_or_default();
    let path = data_dir.join(NOTE);
    if fs::read_to_string(&path).is_ok_and(|noted| noted == text) {
        Ok(())
    } else {
        kgents_atomic_file::write(&path, text.as_bytes(), kgents_atomic_file::PRIVATE)
    }
}

/// The mesh folder of the last start, if it is known.
pub fn last_mesh_folder(data_dir: &Path) -> Option<PathBuf> {
    if let Found::Running(run) | Found::Stale(run) = find(data_dir) {
        return run.mesh_dir;
    }
    let noted = fs::read_to_string(data_dir.join(NOTE)).ok();
    noted.filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// Whether the last start had no mesh folder, so that its policies say nothing about the folder's.
pub(crate) fn ran_on_defaults(data_dir: &Path) -> bool {
    fs::read(data_dir.join(NOTE)).is_ok_and(|noted| noted.is_empty())
}

/// Makes the last mesh folder equal to the `stored` configuration, except for mesh.yaml. Otherwise a
/// stale folder would bring revoked grants back after an export. Returns the changed files, whose
/// earlier versions are copied to `aside`.
pub(crate) fn update(data_dir: &Path, stored: &Snapshot, aside: &Path) -> io::Result<Vec<PathBuf>> {
    let Some(dir) = last_mesh_folder(data_dir).filter(|dir| mesh_file(dir).is_some()) else {
        return Ok(Vec::new());
    };
    let own = Snapshot::read(&dir, &MeshFile::default()).map_err(io::Error::other)?;
    let differences = own.differences(stored);
    let is_lacking = |name: &&String| is_decider(name) && stored.0.contains_key(*name);
    if let Some(key) = differences.iter().find(is_lacking) {
        return Err(io::Error::other(format!(
            "`{key}` of its mesh.yaml is not the replacement in force; copy the key and its file \
             from the last leader's folder"
        )));
    }
    let mut changed = Vec::new();
    for name in differences {
        if is_mesh_file(&name) || is_decider(&name) || !is_plain(Path::new(&name)) {
            continue;
        }
        let bytes = |snapshot: &Snapshot| snapshot.0.get(&name)?.bytes.clone();
        if let Some(earlier) = bytes(&own) {
            kgents_atomic_file::write(&aside.join(&name), &earlier, kgents_atomic_file::PRIVATE)?;
        }
        let path = dir.join(&name);
        match bytes(stored) {
            Some(bytes) => kgents_atomic_file::write(&path, &bytes, kgents_atomic_file::PRIVATE)?,
            None if !stored.0.contains_key(&name) => fs::remove_file(&path)?,
            None => continue,
        }
        changed.push(path);
    }
    Ok(changed)
}

/// The part of a mesh folder that a backup has.
#[derive(Default)]
pub(crate) struct Collected {
    pub files: MeshFiles,
    /// The folder's other entries, and the files elsewhere that it names.
    pub left_out: BTreeSet<String>,
}

impl Collected {
    /// Reads a mesh folder. On a database, the files of the `stored` configuration replace its own.
    pub fn read(dir: Option<&Path>, stored: Option<&Snapshot>) -> Self {
        let mut collected = Self::default();
        let own = dir.and_then(|dir| Snapshot::read(dir, &MeshFile::default()).ok());
        // Without `own`, stale files cannot be told from the stored ones.
        if let Some(dir) = dir.filter(|_| own.is_some() || stored.is_none()) {
            collected.add_folder(dir);
        }
        if let Some(stored) = stored {
            let own = own.unwrap_or_default();
            for path in own.differences(stored) {
                if is_decider(&path) {
                    collected.add_replacement(&path, [&own, stored]);
                    continue;
                }
                let bytes = stored.0.get(&path).and_then(|file| file.bytes.clone());
                if collected.files.remove(Path::new(&path)).is_some() {
                    collected
                        .left_out
                        .insert(format!("this replica's version of {path}"));
                }
                let file = Some(PathBuf::from(path)).filter(|path| is_plain(path));
                collected.files.extend(file.zip(bytes));
            }
        }
        collected
    }

    /// Takes the stored version of a replacement whose file this replica's mesh.yaml names too.
    fn add_replacement(&mut self, key: &str, own_and_stored: [&Snapshot; 2]) {
        let [own, stored] = own_and_stored
            .map(|files| Configured::from_entry(files.0.get(key)?.bytes.as_ref()?).ok());
        if let Some((own, stored)) = own.zip(stored)
            && let Some(file) = own.source.file().filter(|_| own.source == stored.source)
        {
            let name = file.components().filter(|part| *part != Component::CurDir);
            self.files.insert(name.collect(), stored.wasm);
            self.left_out
                .insert(format!("this replica's version of {}", file.display()));
        } else {
            let lacking =
                format!("the `{key}` in force, which this replica's mesh.yaml does not have");
            self.left_out.insert(lacking);
        }
    }

    fn add_folder(&mut self, dir: &Path) {
        let Some(settings) = mesh_file(dir) else {
            return;
        };
        self.add(dir, &settings);
        self.add(dir, Path::new(".gitignore"));
        self.add(dir, Path::new(MESH_ID_FILE));
        for subfolder in KINDS.map(|kind| kind.1).into_iter().chain([SECRETS]) {
            let root = dir.join(subfolder);
            let is_build = |path: &Path| {
                path.ends_with("target") && root.join(path).parent().is_some_and(is_rust_reflex)
            };
            for file in files_below(&root, |path| !is_build(path)).unwrap_or_default() {
                let file = Path::new(subfolder).join(file);
                self.add(dir, &file);
                if subfolder == SECRETS {
                    // It keeps the restored secret out of Git.
                    self.add(dir, &file.with_file_name(".gitignore"));
                }
            }
        }
        let real_dir = dir.canonicalize().unwrap_or_default();
        for path in named_files(dir) {
            let is_inside = path
                .canonicalize()
                .is_ok_and(|real| real.starts_with(&real_dir));
            // The archive keeps no modes, so a program would not run. Cargo marks a .wasm file as one.
            let is_executable = path
                .metadata()
                .is_ok_and(|metadata| metadata.permissions().mode() & 0o100 != 0);
            let is_program = is_executable && !has_extension(&path, &["wasm"]);
            match path.strip_prefix(dir) {
                Ok(name) if self.files.contains_key(name) => {}
                Ok(name) if is_inside && is_plain(name) && !is_program => self.add(dir, name),
                _ => drop(self.left_out.insert(path.display().to_string())),
            }
        }
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_empty = fs::read_dir(entry.path()).is_ok_and(|mut all| all.next().is_none());
            let is_taken = self.files.keys().any(|file| file.starts_with(&name));
            if !name.starts_with('.') && !is_empty && !is_taken {
                self.left_out.insert(entry.path().display().to_string());
            }
        }
    }

    fn add(&mut self, dir: &Path, name: &Path) {
        let path = dir.join(name);
        let is_fit = path
            .metadata()
            .is_ok_and(|it| it.is_file() && it.len() <= FILE_BYTES_MAX);
        if let Some(bytes) = is_fit.then(|| fs::read(&path).ok()).flatten() {
            self.files.insert(name.to_owned(), bytes);
        } else if path.symlink_metadata().is_ok() {
            self.left_out.insert(path.display().to_string());
        }
    }
}

/// Whether a path of a snapshot stands for a key of `deciders`, and is no file of the mesh folder.
fn is_decider(path: &str) -> bool {
    DECIDERS.iter().any(|(_, entry)| *entry == path)
}

/// The existing files that any value of mesh.yaml or of a card names, such as keys and certificates.
fn named_files(dir: &Path) -> BTreeSet<PathBuf> {
    let mesh = folder::read_mesh(dir).unwrap_or_default();
    let cards = folder::read_cards(dir, &mesh).unwrap_or_default();
    let cards = cards.iter().filter_map(|card| match card {
        Card::File { json, .. } => serde_json::from_str::<Value>(json)
            .ok()?
            .get("spec")
            .cloned(),
        Card::Url(_) => None,
    });
    let mut pending: Vec<Value> = cards.chain([serde_json::json!(mesh)]).collect();
    let mut files = BTreeSet::new();
    while let Some(value) = pending.pop() {
        match value {
            Value::String(text) if dir.join(&text).is_file() => {
                files.insert(dir.join(text).components().collect());
            }
            Value::Array(items) => pending.extend(items),
            Value::Object(fields) => pending.extend(fields.into_values()),
            _ => {}
        }
    }
    files
}

/// A restore's effect on the mesh folder.
#[derive(Clone, Debug, Serialize)]
pub struct MeshFolder {
    /// The folder.
    pub path: PathBuf,
    /// Whether it is written from the backup. Otherwise it exists, and stays as it is.
    pub is_written: bool,
    /// The backup's files that it lacks afterwards, or has in another version.
    pub left_out: BTreeSet<PathBuf>,
    #[serde(skip)]
    files: MeshFiles,
}

impl MeshFolder {
    /// Compares the backup's `files` with a folder. The `deleted` ones are never written.
    pub(crate) fn plan(path: PathBuf, mut files: MeshFiles, deleted: &BTreeSet<String>) -> Self {
        let has_rules = KINDS.iter().any(|kind| path.join(kind.1).exists());
        let is_written =
            mesh_file(&path).is_none() && (!has_rules || path.join(UNFINISHED).exists());
        let is_left_out = |(name, bytes): &(&PathBuf, &Vec<u8>)| match fs::read(path.join(name)) {
            Ok(found) => found != **bytes,
            Err(_) => !is_written || deleted.contains(&*name.to_string_lossy()),
        };
        let left_out = files.iter().filter(is_left_out).map(|file| file.0.clone());
        let left_out: BTreeSet<_> = left_out.collect();
        files.retain(|name, _| is_written && !left_out.contains(name));
        Self {
            path,
            is_written,
            left_out,
            files,
        }
    }

    /// Whether this process may write the folder, or need not.
    pub(crate) fn is_feasible(&self) -> bool {
        let existing = self.path.ancestors().find(|dir| dir.exists());
        !self.is_written || existing.is_some_and(|dir| tempfile::tempfile_in(dir).is_ok())
    }

    /// Writes all files but mesh.yaml, without which no mesh starts on the folder.
    pub(crate) fn begin(&self) -> io::Result<()> {
        kgents_atomic_file::update(&self.path.join(UNFINISHED), b"")?;
        self.write(false)
    }

    /// Makes it a mesh folder.
    pub(crate) fn finish(&self) -> io::Result<()> {
        self.write(true)?;
        fs::remove_file(self.path.join(UNFINISHED))
    }

    /// Any file may hold a secret, so all are private.
    fn write(&self, settings: bool) -> io::Result<()> {
        let is_due = |(name, _): &(&PathBuf, _)| is_mesh_file(&name.to_string_lossy()) == settings;
        self.files
            .iter()
            .filter(is_due)
            .try_for_each(|(name, bytes)| {
                kgents_atomic_file::write(&self.path.join(name), bytes, kgents_atomic_file::PRIVATE)
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(names: &[&str]) -> MeshFiles {
        let file = |name: &&str| (PathBuf::from(name), b"{}".to_vec());
        names.iter().map(file).collect()
    }

    #[test]
    fn a_folder_whose_restore_was_killed_is_no_mesh_folder_and_is_written_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("m");
        let all = files(&["mesh.yaml", "policies/a"]);
        let plan = || MeshFolder::plan(path.clone(), all.clone(), &BTreeSet::new());
        plan().begin().unwrap();
        assert_eq!(mesh_file(&path), None);
        let again = plan();
        again.begin().and_then(|()| again.finish()).unwrap();
        assert_eq!(Collected::read(Some(&path), None).files, all);
        assert!(!plan().is_written);
    }

    #[test]
    fn a_folder_that_has_lost_only_its_settings_gets_no_policy_back() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("policies")).unwrap();
        let all = files(&["mesh.yaml", "policies/a"]);
        let plan = MeshFolder::plan(dir.path().into(), all, &BTreeSet::new());
        assert!(!plan.is_written && plan.left_out.len() == 2);
    }
}

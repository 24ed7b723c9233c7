//! The files of a mesh folder as a value, which replicas store and compare. A snapshot has no file
//! that holds a key or a secret, and none of the settings that belong to one replica.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, symlink};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use kgents_engine::checksummed::Digest;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::deciders::{Configured, DECIDERS};
use crate::files::{bytes_of, files, text_of};
use crate::folder::{
    AGENTS, KINDS, PHEROMONES, POLICIES, endings, is_policy_file, mesh_file, read_mesh,
};
use crate::values::CardSource;
use crate::walk::is_of_rust_reflex;
use crate::{MESH_FILE, MeshFile, Problems};

/// One version of a file.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct File {
    /// The SHA-256 of the contents; empty if the file is unreadable.
    pub digest: String,
    /// `None` if the file is unreadable, or an invalid mesh.yaml.
    pub bytes: Option<Vec<u8>>,
    /// When the file was saved. A pheromone decays from this time.
    pub modified: SystemTime,
}

impl File {
    pub(crate) fn new(bytes: Option<Vec<u8>>, modified: SystemTime) -> Arc<Self> {
        let digest = bytes.as_ref().map(|bytes| Digest::of(bytes).to_string());
        Arc::new(Self {
            digest: digest.unwrap_or_default(),
            bytes,
            modified,
        })
    }

    /// The shared settings of `mesh`, in JSON. Defaults are left out, so that releases with
    /// different sets of keys produce the same file.
    pub fn of_settings(mesh: &MeshFile) -> Arc<Self> {
        let defaults = MeshFile::default();
        let mut shared = serde_json::json!(mesh.clone().with_replica_settings(&defaults));
        remove_defaults(&mut shared, &serde_json::json!(defaults));
        shared.sort_all_objects();
        Self::new(Some(format!("{shared:#}\n").into_bytes()), UNIX_EPOCH)
    }
}

fn remove_defaults(value: &mut Value, defaults: &Value) {
    if let Value::Object(fields) = value {
        fields.retain(|key, field| {
            let default = defaults.get(key).unwrap_or(&Value::Null);
            let is_set = field != default;
            remove_defaults(field, default);
            is_set
        });
    }
}

impl MeshFile {
    /// Takes from `replica` the settings that are not shared: those of one machine, and the URLs
    /// that are secrets.
    #[must_use]
    pub fn with_replica_settings(mut self, replica: &Self) -> Self {
        let replica = replica.clone();
        self.listen = replica.listen;
        self.admin = replica.admin;
        self.tls.certificate = replica.tls.certificate;
        self.tls.key = replica.tls.key;
        self.drain_timeout = replica.drain_timeout;
        self.deciders = replica.deciders;
        self.federation = replica.federation;
        self.decisions.shared = replica.decisions.shared;
        self.approvals.webhook = replica.approvals.webhook;
        self
    }

    /// Whether a mesh that runs on `self` needs a restart for the settings `next`.
    pub fn needs_restart_for(&self, next: &Self) -> bool {
        let urls = |mesh: &Self| {
            let urls = mesh.deciders.iter().flat_map(|deciders| deciders.urls());
            urls.map(|(name, url)| (name, url.to_owned()))
                .collect::<Vec<_>>()
        };
        let with_same_deciders = Self {
            deciders: self.deciders.clone(),
            ..next.clone()
        };
        urls(self) != urls(next) || *self != with_same_deciders
    }
}

/// Returns an entry for each replaced decider. The key `deciders` belongs to one replica, but all
/// must run the same components. While mesh.yaml is invalid, each decider's entry is unreadable.
fn replacements(dir: &Path, mesh: Option<&MeshFile>) -> Vec<(String, Arc<File>)> {
    let entry = |(name, path): (&str, &str)| {
        let configured = match mesh {
            Some(mesh) => Configured::read(dir, mesh.deciders.as_ref()?.replacement(name)?).ok(),
            None => None,
        };
        let bytes = configured.as_ref().map(Configured::to_entry);
        Some((path.to_owned(), File::new(bytes, UNIX_EPOCH)))
    };
    DECIDERS.into_iter().filter_map(entry).collect()
}

/// Files by their path in the mesh folder. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot(pub BTreeMap<String, Arc<File>>);

impl Snapshot {
    /// Reads the files that a mesh would load, valid or not. The card files that `running` lists
    /// count too, since a mesh loads them until it restarts.
    ///
    /// # Errors
    /// If the folder is gone, or a subfolder cannot be listed.
    pub fn read(dir: &Path, running: &MeshFile) -> Result<Self, Problems> {
        mesh_file(dir).ok_or_else(|| Problems::NotAMeshFolder(dir.to_owned()))?;
        let mesh = read_mesh(dir).ok();
        let mut paths = Vec::new();
        for (_, subfolder) in KINDS {
            paths.extend(files(dir, subfolder, endings(subfolder)).map_err(Problems::Mistakes)?);
        }
        paths.retain(|path| is_loaded(dir, path));
        for source in mesh.iter().chain([running]).flat_map(|mesh| &mesh.agents) {
            if let CardSource::File(file) = source
                && dir.join(file).exists()
            {
                let parts = Path::new(file).components();
                paths.push(parts.filter(|part| *part != Component::CurDir).collect());
            }
        }
        let read = |path: PathBuf| {
            let modified = dir.join(&path).metadata().and_then(|file| file.modified());
            let modified = modified.unwrap_or(UNIX_EPOCH).max(UNIX_EPOCH);
            let file = File::new(bytes_of(dir, &path).ok(), modified);
            (path.to_string_lossy().into_owned(), file)
        };
        let settings = mesh.as_ref().map(File::of_settings);
        let settings = settings.unwrap_or_else(|| File::new(None, UNIX_EPOCH));
        let files = paths
            .into_iter()
            .map(read)
            .chain(replacements(dir, mesh.as_ref()));
        Ok(Self(files.chain([(MESH_FILE.into(), settings)]).collect()))
    }

    /// The digest of one file; `None` if there is no such file.
    pub fn version(&self, path: &str) -> Option<&String> {
        self.0.get(path).map(|file| &file.digest)
    }

    /// A digest of all paths and contents.
    pub fn digest(&self) -> String {
        let parts = self
            .0
            .iter()
            .flat_map(|(path, file)| [&**path, &*file.digest]);
        Digest::of(parts.collect::<Vec<_>>().join("\0").as_bytes()).to_string()
    }

    /// The paths whose contents differ, or that only one of the snapshots has.
    pub fn differences(&self, other: &Self) -> BTreeSet<String> {
        let paths = self.0.keys().chain(other.0.keys());
        let differs = |path: &&String| self.version(path) != other.version(path);
        paths.filter(differs).cloned().collect()
    }

    /// Makes one file as it is in `other`, which may remove the file.
    pub fn take(&mut self, path: &str, other: &Self) {
        match other.0.get(path) {
            Some(file) => self.0.insert(path.to_owned(), Arc::clone(file)),
            None => self.0.remove(path),
        };
    }

    /// Updates the folder `copy`, which holds `self`, to `next`. An unreadable file becomes a link to
    /// its original in `origin`, so that reading the copy reports the same cause.
    pub fn update_copy(&mut self, copy: &Path, next: &Self, origin: &Path) -> io::Result<()> {
        let temporary = copy.join(".tmp");
        for (path, file) in &next.0 {
            if self.0.get(path) == Some(file) {
                continue;
            }
            let target = copy.join(path);
            crate::paths::make_data_dir(target.parent().unwrap_or(copy))?;
            // Left by a failed update. If it stays, creating it reports why.
            let _ = std::fs::remove_file(&temporary);
            if let Some(bytes) = &file.bytes {
                let mut options = std::fs::File::options();
                options.write(true).create_new(true).mode(0o600);
                let mut created = options.open(&temporary)?;
                created.write_all(bytes)?;
                created.set_modified(file.modified)?;
            } else if path == MESH_FILE || bytes_of(origin, path.as_ref()).is_err() {
                symlink(origin.join(path), &temporary)?;
            } else {
                symlink(".unreadable-on-another-replica", &temporary)?;
            }
            std::fs::rename(&temporary, target)?;
            self.take(path, next);
        }
        for path in self.differences(next) {
            std::fs::remove_file(copy.join(&path))?;
            self.take(&path, next);
        }
        Ok(())
    }
}

/// The part of the folder that a file is valid or invalid with: mesh.yaml, a subfolder, or a decider.
pub fn part_of(path: &str) -> &'static str {
    let deciders = DECIDERS.iter().map(|(_, entry)| *entry);
    let mut parts = KINDS
        .iter()
        .map(|kind| kind.1)
        .chain([MESH_FILE])
        .chain(deciders);
    // Any other file is a card that mesh.yaml lists.
    parts
        .find(|part| Path::new(path).starts_with(part))
        .unwrap_or(AGENTS)
}

/// Excludes what a mesh skips: the crates of reflexes, and other YAML such as policy tests.
fn is_loaded(dir: &Path, path: &Path) -> bool {
    // An emptied policy file is not a deleted one: it keeps its `forbid`s.
    let is_policy = |text: &str| {
        path.starts_with(POLICIES) && (text.trim().is_empty() || is_policy_file(path, text))
    };
    let is_other_yaml = (path.starts_with(POLICIES) || path.starts_with(PHEROMONES))
        && text_of(dir, path).is_ok_and(|text| !text.contains("kgents.io/") && !is_policy(&text));
    !is_other_yaml && !is_of_rust_reflex(dir, path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cards::raw_card;
    use crate::folder;

    const SETTINGS: &str = "\u{feff}agents: [./more/b.json]\r\nlisten: 127.0.0.1:1\r\n\
        decisions: {entries: 5, shared: 'redis://:SECRET@127.0.0.1/1'}\n\
        approvals: {webhook: 'https://chat.example/SECRET'}\nupstreams: {allow: []}\n\
        reflexes: {shipped: []}\nkubernetes: {namespace: a}\naudit: {retention: 400d}\n\
        oauth: {issuer: 'https://login.example/', keys: keys/login.json}\n\
        mcp: {files: {command: [files], env: {A: '1.10', B: {file: keys/p}}}}\n\
        providers: {p: {url: 'http://p/v1', models: ['*'], key_file: keys/p, \
        prices: {'*': {input: 0.15, output: 0.0000001}}, features: {x: {}}}}\n";

    #[test]
    fn a_copy_loads_as_its_folder_does_and_holds_no_secret() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [dir, copy] = dirs.each_ref().map(|dir| dir.path());
        let write = |path: &str, text: &str| {
            kgents_atomic_file::update(&dir.join(path), text.as_bytes()).unwrap();
        };
        write("mesh.yml", SETTINGS);
        write("more/b.json", &raw_card("b"));
        write("keys/p", "SECRET");
        write("policies/other.yaml", "password: SECRET");
        write("policies/team/a.cedar", "// a");
        let mut copied = Snapshot::default();
        let mut update = || {
            let read = Snapshot::read(dir, &MeshFile::default()).unwrap();
            copied.update_copy(copy, &read, dir).unwrap();
            read
        };
        for file in update().0.values() {
            assert!(!String::from_utf8_lossy(file.bytes.as_ref().unwrap()).contains("SECRET"));
        }
        let expected = folder::read(dir).unwrap();
        let mut content = folder::read_copy(copy, dir).unwrap();
        content.mesh = content.mesh.with_replica_settings(&expected.mesh);
        assert_eq!(content, expected);

        write("policies/team/a.cedar", &"/".repeat(2 << 20));
        update();
        let error = folder::read_policies(dir).unwrap_err();
        assert_eq!(folder::read_policies(copy), Err(error));
        std::fs::remove_file(dir.join("policies/team/a.cedar")).unwrap();
        update();
        assert_eq!(folder::read_policies(copy), Ok(Vec::new()));
    }
}

//! The archive format: a tar file with a header, the files under `mesh/` and `data/`, and their
//! checksums.
//!
//! The checksums come last, so that an archive can be streamed and a truncated one lacks them.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::error::{Error, cannot};

/// Format 1 has no `mesh/`.
const FORMAT: u32 = 2;
const HEADER: &str = "kgents-backup.json";
const HEADER_BYTES_MAX: u64 = 64 * 1024;
const DATA: &str = "data";
const MESH: &str = "mesh";
/// In the format of `sha256sum`.
const CHECKSUMS: &str = "SHA256SUMS";
/// The folder in which a restore keeps the previous state.
pub(crate) const REPLACED: &str = "replaced";
/// The file with the cluster's private keys in a federation.
pub(crate) const FEDERATION_KEYS: &str = "federation/keys.json";
/// Entries of the data folder that belong to the machine. They are neither archived nor replaced.
pub(crate) const LOCAL: [&str; 5] = ["lock", "sidecars", "programs", "lost+found", REPLACED];

/// The files of a mesh folder, by their path in it.
pub(crate) type MeshFiles = BTreeMap<PathBuf, Vec<u8>>;

/// The first entry of an archive. Fields may be added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The version of the archive format.
    pub format: u32,
    /// The version of kgents that wrote it.
    pub version: String,
    /// When the backup began, in milliseconds since the epoch.
    pub created_ms: u64,
    /// Where the mesh folder was.
    #[serde(default)]
    pub mesh_dir: Option<String>,
    /// The mesh folder's other entries, and the files elsewhere that it names.
    #[serde(default)]
    pub left_out: Vec<String>,
}

impl Header {
    pub(crate) fn new(now_ms: u64) -> Self {
        Self {
            format: FORMAT,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            created_ms: now_ms,
            mesh_dir: None,
            left_out: Vec::new(),
        }
    }
}

/// A summary of an archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Contents {
    /// Its header.
    #[serde(flatten)]
    pub header: Header,
    /// The number of files from the data folder.
    pub files: u64,
    /// Their total size.
    pub bytes: u64,
    /// The number of files from the mesh folder.
    pub mesh_files: u64,
    /// The files that were already damaged in the data folder.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub damaged: Vec<Damaged>,
}

/// A damaged file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Damaged {
    /// Its path in the data folder.
    pub file: String,
    /// The description of the damage.
    pub why: String,
}

impl Damaged {
    pub(crate) fn new(file: &str, why: impl ToString) -> Self {
        Self {
            file: file.to_owned(),
            why: why.to_string(),
        }
    }

    pub(crate) fn in_log(bad: &kgents_audit::FirstBad) -> Self {
        Self::new(&format!("audit/{}", bad.file), &bad.why)
    }
}

/// Hashes and counts the bytes that are read through it.
struct Hashing<R> {
    inner: R,
    hash: Sha256,
    bytes: u64,
}

impl<R> Hashing<R> {
    fn new(inner: R) -> Self {
        Self {
            inner,
            hash: Sha256::new(),
            bytes: 0,
        }
    }

    fn checksum_line(self, name: &Path) -> String {
        let checksum = hex::encode(self.hash.finalize());
        format!("{checksum}  {}\n", name.display())
    }
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.hash.update(buffer.get(..count).unwrap_or_default());
        self.bytes += count as u64;
        Ok(count)
    }
}

pub(crate) struct Writer<W: Write> {
    tar: tar::Builder<W>,
    checksums: String,
    contents: Contents,
}

impl<W: Write> Writer<W> {
    pub fn new(output: W, header: Header, mesh: &MeshFiles) -> io::Result<Self> {
        let json = serde_json::to_vec(&header)?;
        let mut writer = Self {
            tar: tar::Builder::new(output),
            checksums: String::new(),
            contents: Contents {
                header,
                files: 0,
                bytes: 0,
                mesh_files: mesh.len() as u64,
                damaged: Vec::new(),
            },
        };
        writer.append(Path::new(HEADER), &*json, json.len() as u64)?;
        for (name, bytes) in mesh {
            writer.append(&Path::new(MESH).join(name), &**bytes, bytes.len() as u64)?;
        }
        Ok(writer)
    }

    /// Adds the first `bytes` of a file. `name` is relative to the data folder.
    pub fn add(&mut self, name: &Path, file: impl Read, bytes: u64) -> io::Result<()> {
        self.contents.files += 1;
        self.contents.bytes += bytes;
        self.append(&Path::new(DATA).join(name), file, bytes)
    }

    /// Notes damaged files, each once.
    pub fn note(&mut self, found: impl IntoIterator<Item = Damaged>) {
        let known = &mut self.contents.damaged;
        for damaged in found {
            if known.iter().all(|other| other.file != damaged.file) {
                known.push(damaged);
            }
        }
    }

    pub fn finish(mut self) -> io::Result<Contents> {
        let checksums = std::mem::take(&mut self.checksums);
        let bytes = checksums.len() as u64;
        self.append(Path::new(CHECKSUMS), checksums.as_bytes(), bytes)?;
        self.tar.into_inner()?.flush()?;
        Ok(self.contents)
    }

    fn append(&mut self, name: &Path, file: impl Read, bytes: u64) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes);
        header.set_mode(kgents_atomic_file::PRIVATE);
        header.set_mtime(self.contents.header.created_ms / 1000);
        let mut file = Hashing::new(file.take(bytes));
        self.tar.append_data(&mut header, name, &mut file)?;
        if file.bytes < bytes {
            return Err(io::Error::other("it shrank while it was read; try again"));
        }
        self.checksums.push_str(&file.checksum_line(name));
        Ok(())
    }
}

/// Checks an archive and writes its data, synced, into the empty folder `target`.
pub(crate) fn extract(input: impl Read, target: &Path) -> Result<(Contents, MeshFiles), Error> {
    let mut tar = tar::Archive::new(input);
    let mut entries = tar.entries().map_err(damaged)?;
    let first = entries.next().and_then(Result::ok);
    let first = first.filter(|entry| *entry.path_bytes() == *HEADER.as_bytes());
    let first = first.ok_or_else(|| damaged(format!("it does not begin with `{HEADER}`")))?;
    let mut first = Hashing::new(first.take(HEADER_BYTES_MAX));
    let header: Header = serde_json::from_reader(&mut first).map_err(damaged)?;
    if header.format > FORMAT {
        return Err(Error::Newer(header.version));
    }
    let mut checksums = first.checksum_line(Path::new(HEADER));
    let mut contents = Contents {
        header,
        files: 0,
        bytes: 0,
        mesh_files: 0,
        damaged: Vec::new(),
    };
    let mut mesh = MeshFiles::new();
    for entry in entries {
        let entry = entry.map_err(damaged)?;
        let name = entry.path().map_err(damaged)?.into_owned();
        if name == Path::new(CHECKSUMS) {
            let mut stated = Vec::new();
            let mut entry = entry.take(checksums.len() as u64 + 1);
            entry.read_to_end(&mut stated).map_err(damaged)?;
            return if stated == checksums.as_bytes() {
                Ok((contents, mesh))
            } else {
                Err(damaged("its checksums do not match"))
            };
        }
        let is_file = entry.header().entry_type().is_file();
        if let Some(file) = name
            .strip_prefix(MESH)
            .ok()
            .filter(|it| is_file && is_plain(it))
        {
            let mut entry = Hashing::new(entry);
            let bytes = mesh.entry(file.into()).or_default();
            entry.read_to_end(bytes).map_err(damaged)?;
            contents.mesh_files += 1;
            checksums.push_str(&entry.checksum_line(&name));
            continue;
        }
        let relative = data_path(&name).filter(|_| is_file);
        let relative = relative.ok_or_else(|| damaged(format!("unexpected entry {name:?}")))?;
        let path = target.join(relative);
        let mut entry = Hashing::new(entry);
        write_private(&path, &mut entry).map_err(cannot("extract", &path))?;
        contents.files += 1;
        contents.bytes += entry.bytes;
        checksums.push_str(&entry.checksum_line(&name));
    }
    Err(damaged("it is truncated"))
}

/// Whether an entry at the top of the data folder is part of the mesh's state.
pub(crate) fn is_state(name: &str) -> bool {
    !name.starts_with('.') && !LOCAL.contains(&name)
}

/// Returns an entry's path within the data folder, or `None` if it is not valid in a backup.
fn data_path(name: &Path) -> Option<&Path> {
    let relative = name.strip_prefix(DATA).ok()?;
    let top = relative.iter().next()?.to_str()?;
    (is_plain(relative) && is_state(top)).then_some(relative)
}

/// Whether a path names something inside the folder that it is joined to.
pub(crate) fn is_plain(path: &Path) -> bool {
    let is_name = |part| matches!(part, Component::Normal(_));
    path.file_name().is_some() && path.components().all(is_name)
}

/// Creates a folder and its parents, for their owner only.
pub(crate) fn create_private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn write_private(path: &Path, content: &mut impl Read) -> io::Result<()> {
    path.parent().map(create_private_dir).transpose()?;
    let mut options = File::options();
    options.write(true).create_new(true);
    let mut file = options.mode(kgents_atomic_file::PRIVATE).open(path)?;
    io::copy(content, &mut file)?;
    file.sync_all()?;
    kgents_atomic_file::sync_parent(path)
}

fn damaged(why: impl std::fmt::Display) -> Error {
    Error::Damaged(why.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive() -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut writer = Writer::new(&mut bytes, Header::new(7), &MeshFiles::new()).unwrap();
        let name = Path::new("identity/key");
        writer.add(name, &b"secret and more"[..], 6).unwrap();
        writer.finish().unwrap();
        bytes
    }

    fn code(bytes: &[u8]) -> Option<&'static str> {
        let dir = tempfile::tempdir().unwrap();
        let error = extract(bytes, &dir.path().join("in")).err();
        assert!(!dir.path().join("out").exists());
        error.map(|error| error.code())
    }

    fn replaced(from: &str, to: &str) -> Vec<u8> {
        let mut bytes = archive();
        let mut windows = bytes.windows(from.len());
        let at = windows
            .position(|window| window == from.as_bytes())
            .unwrap();
        bytes[at..at + to.len()].copy_from_slice(to.as_bytes());
        bytes
    }

    #[test]
    fn an_archive_extracts_to_what_was_added() {
        let dir = tempfile::tempdir().unwrap();
        let (contents, _) = extract(&*archive(), dir.path()).unwrap();
        assert_eq!((contents.files, contents.header.created_ms), (1, 7));
        let key = std::fs::read(dir.path().join("identity/key")).unwrap();
        assert_eq!(key, b"secret");
    }

    #[test]
    fn a_truncated_changed_or_newer_archive_is_refused() {
        let whole = archive();
        let end = whole.iter().rposition(|byte| *byte != 0).unwrap();
        for length in (0..end).step_by(101).chain([end]) {
            assert_eq!(code(&whole[..length]), Some("BACKUP_DAMAGED"), "{length}");
        }
        assert_eq!(code(&replaced("secret", "Secret")), Some("BACKUP_DAMAGED"));
        assert_eq!(code(&replaced("ms\":7", "ms\":8")), Some("BACKUP_DAMAGED"));
        assert_eq!(code(&replaced("at\":2", "at\":3")), Some("BACKUP_NEWER"));
    }

    #[test]
    fn foreign_paths_and_links_are_refused_despite_valid_checksums() {
        use tar::EntryType::{Regular, Symlink};
        for (name, kind) in [
            ("data/../out", Regular),
            ("out", Regular),
            ("mesh/../out", Regular),
            ("mesh/policies", Symlink),
            ("data/lock", Regular),
            ("data/.restore/ready", Regular),
            ("data/audit", Symlink),
        ] {
            let mut bytes = Vec::new();
            let mut writer = Writer::new(&mut bytes, Header::new(7), &MeshFiles::new()).unwrap();
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_entry_type(kind);
            header.set_size(0);
            header.set_cksum();
            writer.tar.append(&header, io::empty()).unwrap();
            writer.checksums += &Hashing::new(()).checksum_line(Path::new(name));
            writer.finish().unwrap();
            assert_eq!(code(&bytes), Some("BACKUP_DAMAGED"), "{name}");
        }
    }

    #[test]
    fn a_file_that_shrinks_fails_the_backup() {
        let mut writer = Writer::new(Vec::new(), Header::new(7), &MeshFiles::new()).unwrap();
        assert!(writer.add(Path::new("a"), &b"ab"[..], 3).is_err());
    }
}

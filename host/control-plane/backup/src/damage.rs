//! Finds the damaged files of a mesh, for a backup and for a restore.

use std::fs;
use std::io;
use std::path::Path;

use kgents_audit::anchor::{Anchor, has_segments};
use kgents_audit::erased::{self, Tombstone};
use kgents_audit::keys::{INPUT_FILE, NEXT_SIGNER_FILE, SIGNER_FILE};
use kgents_audit::subjects::SubjectKey;
use kgents_audit::{Disk, Keys, repair};
use kgents_card_signing::PrivateKey;
use kgents_config::paths::STATE_FILE;
use kgents_config::walk::has_extension;
use kgents_records::store::{self, FileTables};
use kgents_storage_api::Documents;
use kgents_svid::Authorities;
use kgents_types::error_chain;
use serde::de::IgnoredAny;

use crate::archive::{Damaged, is_state};
use crate::transfer::RESOURCES_FILE;

/// The files with tables.
pub(crate) const TABLE_FILES: [&str; 2] = [STATE_FILE, RESOURCES_FILE];
/// The entries that are not checked as documents: the log, and what the mesh rebuilds or skips if it is
/// damaged.
const UNCHECKED: [&str; 12] = [
    "audit",
    "approvals",
    "apps",
    "classifier",
    "connections",
    "controller",
    "history",
    "mcp-sessions",
    "pods.json",
    "reflexes",
    "run.json",
    "stats",
];

/// Finds the first damage in a mesh's log, or a loss since the mesh's last start. A log that cannot be
/// verified counts as damaged.
pub(crate) fn in_log(documents: &Documents, disk: &dyn Disk) -> Option<Damaged> {
    let find = || -> Result<_, kgents_audit::Error> {
        let anchor = Anchor::load(documents.clone())?;
        if let Some(bad) = repair::find_damage(disk, &documents.folder("identity"))? {
            return Ok(Some(Damaged::in_log(&bad)));
        }
        // A repair that kept nothing has noted its loss.
        let is_missing = !has_segments(disk)? && anchor.losses().is_empty();
        let missing = is_missing.then(|| "the log is missing".to_owned());
        let loss = anchor.find_loss(disk)?.or(missing);
        Ok(loss.map(|why| Damaged::new("audit", why)))
    };
    find().unwrap_or_else(|error| Some(Damaged::new("audit", error_chain(&error))))
}

/// Checks a file of tables in `dir`, if there is one, through a copy in `scratch` or else in the
/// system's temporary folder. Opening the file itself would change it.
pub(crate) fn in_tables(dir: &Path, name: &str, scratch: &Path) -> io::Result<Option<Damaged>> {
    let path = dir.join(name);
    if !path.try_exists()? {
        return Ok(None);
    }
    let copy_to = |folder: &Path| -> io::Result<_> {
        let copy = tempfile::NamedTempFile::new_in(folder)?;
        io::copy(&mut fs::File::open(&path)?, &mut copy.as_file())?;
        Ok(copy)
    };
    let copy = copy_to(scratch).or_else(|_| copy_to(&std::env::temp_dir()))?;
    match FileTables::open(copy.path(), &[]) {
        Ok(_) => Ok(None),
        Err(store::Error::Damaged { why, .. }) => Ok(Some(Damaged::new(name, why))),
        Err(error) => Err(io::Error::other(error_chain(&error))),
    }
}

/// The paths of the documents in a data folder that can be checked.
pub(crate) fn document_paths(data_dir: &Path) -> io::Result<Vec<String>> {
    let mut paths = Vec::new();
    let mut folders = vec![String::new()];
    while let Some(folder) = folders.pop() {
        let entries = crate::error::if_present(fs::read_dir(data_dir.join(&folder)))?;
        for entry in entries.into_iter().flatten() {
            let entry = entry?;
            let path = format!("{folder}{}", entry.file_name().to_string_lossy());
            if !is_checked(&path) {
                continue;
            }
            if entry.path().is_dir() {
                folders.push(format!("{path}/"));
            } else {
                paths.push(path);
            }
        }
    }
    paths.sort_unstable();
    Ok(paths)
}

fn is_checked(path: &str) -> bool {
    let top = path.split('/').next().unwrap_or_default();
    // The manual has operators move damaged files to such names.
    let is_set_aside = |name: &str| name.starts_with(".tmp") || name.ends_with(".damaged");
    is_state(top) && !UNCHECKED.contains(&top) && !path.split('/').any(is_set_aside)
}

/// Finds the keys and JSON documents among `paths` that cannot be read or parsed.
pub(crate) fn in_documents(documents: &Documents, paths: &[String]) -> Vec<Damaged> {
    let check = |path: &String| {
        let is_valid = validator(path).filter(|_| is_checked(path))?;
        match documents.read(path) {
            Err(error) => Some(Damaged::new(path, error)),
            // The parser's message could quote a key.
            Ok(bytes) => (!is_valid(&bytes?)).then(|| Damaged::new(path, "its content is invalid")),
        }
    };
    let mut found: Vec<_> = paths.iter().filter_map(check).collect();
    if paths.iter().any(|path| path.starts_with(erased::FOLDER)) {
        let tombstones = Tombstone::read_all(documents).into_iter().flatten();
        for damaged in tombstones.filter_map(Result::err) {
            let path = format!("{}/{}", erased::FOLDER, damaged.name);
            if paths.contains(&path) && found.iter().all(|known| known.file != path) {
                found.push(Damaged::new(&path, "its content does not match its name"));
            }
        }
    }
    found
}

/// The test of a document's content; `None` if it has no known format.
fn validator(path: &str) -> Option<fn(&[u8]) -> bool> {
    let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
    let validator: fn(&[u8]) -> bool = match (folder, name) {
        ("identity", SIGNER_FILE | NEXT_SIGNER_FILE | INPUT_FILE) => {
            |bytes| Keys::public_key(bytes, "any").is_some()
        }
        // These keys have 32 bytes, raw or in base64.
        ("identity", "approvals.key" | "connections.key") => {
            |bytes| matches!(bytes.len(), 32 | 44 | 45)
        }
        ("identity", "mesh-key.json") => |bytes| serde_json::from_slice::<[u8; 32]>(bytes).is_ok(),
        ("identity", "ca.json") => |bytes| serde_json::from_slice::<Authorities>(bytes).is_ok(),
        ("identity", _) if has_extension(name.as_ref(), &["p8"]) => {
            |bytes| PrivateKey::of_pkcs8(bytes).is_ok()
        }
        ("subjects", _) => |bytes| SubjectKey::parse(bytes).is_some(),
        _ if has_extension(name.as_ref(), &["json"]) => {
            |bytes| serde_json::from_slice::<IgnoredAny>(bytes).is_ok()
        }
        _ => return None,
    };
    Some(validator)
}

//! Copies a mesh's state and reads it back, a page or chunk at a time.

use std::collections::BTreeMap;
use std::io;

use kgents_audit::{Disk, Failure, verify_disk};
use kgents_storage_api::{Rows, Table};
use sha2::{Digest as _, Sha256};

use super::TrailSummary;
use super::storage::{Storage, tables};
use crate::error::Error;

/// One statement writes this much of the trail, and a reader fetches whole chunks.
const CHUNK_BYTES: usize = 256 * 1024;

/// A digest of each part of the state, by the part's description.
pub(super) type Digests = BTreeMap<String, [u8; 32]>;

/// Copies everything to an empty `target`, and checks that it then has the same bytes and `trail`.
pub(super) fn copy_and_check(
    source: &dyn Storage,
    target: &mut dyn Storage,
    trail: &TrailSummary,
) -> Result<(), Error> {
    copy(source, target)?;
    compare(&digests(source)?, &digests(target)?)?;
    if verify_trail(target)? == *trail {
        Ok(())
    } else {
        Err(Error::Differs("the Merkle root".to_owned()))
    }
}

fn copy(source: &dyn Storage, target: &mut dyn Storage) -> Result<(), Error> {
    for path in source.document_paths()? {
        target.write_document(&path, &document(source, &path)?)?;
    }
    for table in tables() {
        for_each_page(source, table, |rows| {
            let changes = rows.into_iter().map(|(key, value)| table.put(key, value));
            target.commit(table, &changes.collect::<Vec<_>>())
        })?;
    }
    let from = source.read_trail();
    let to = target.write_trail()?;
    for name in source.trail_names()? {
        let mut file = to.create(&name).map_err(failed("create", &*to, &name))?;
        for_each_chunk(&*from, &name, |chunk| {
            let written = file.append(chunk).and_then(|()| file.sync());
            written.map_err(failed("write", &*to, &name))
        })?;
    }
    to.sync_dir().map_err(failed("sync", &*to, ""))
}

/// Verifies the audit trail. A mesh has none before its first start, or if it was moved away.
pub(super) fn verify_trail(storage: &dyn Storage) -> Result<TrailSummary, Error> {
    if storage.trail_names()?.is_empty() {
        return Ok(TrailSummary::default());
    }
    let disk = storage.read_trail();
    let report = verify_disk(&*disk, None)?;
    match report.first_bad {
        Some(bad) => Err(Error::TrailDamaged {
            place: disk.place(),
            index: bad.index,
            why: bad.why,
        }),
        None => Ok(TrailSummary {
            head: report.head,
            unsigned: report.unsigned,
        }),
    }
}

/// Fails with the first part that is missing on one side or differs.
pub(super) fn compare(source: &Digests, target: &Digests) -> Result<(), Error> {
    let mut parts = source.keys().chain(target.keys());
    match parts.find(|part| source.get(*part) != target.get(*part)) {
        Some(part) => Err(Error::Differs(part.clone())),
        None => Ok(()),
    }
}

pub(super) fn document_digests(storage: &dyn Storage) -> Result<Digests, Error> {
    let mut digests = Digests::new();
    for path in storage.document_paths()? {
        let digest = Sha256::digest(document(storage, &path)?);
        digests.insert(format!("`{path}`"), digest.into());
    }
    Ok(digests)
}

fn digests(storage: &dyn Storage) -> Result<Digests, Error> {
    let mut digests = document_digests(storage)?;
    for table in tables() {
        // Rows come in any order and their keys are unique, so their digests are combined by XOR.
        let mut combined = [0_u8; 32];
        for_each_page(storage, table, |rows| {
            for (key, value) in rows {
                let hash = Sha256::new_with_prefix(Sha256::digest(key)).chain_update(value);
                for (byte, other) in combined.iter_mut().zip(hash.finalize()) {
                    *byte ^= other;
                }
            }
            Ok(())
        })?;
        digests.insert(format!("the table `{}`", table.0), combined);
    }
    let disk = storage.read_trail();
    for name in storage.trail_names()? {
        let mut hash = Sha256::new();
        for_each_chunk(&*disk, &name, |chunk| {
            hash.update(chunk);
            Ok(())
        })?;
        digests.insert(format!("`audit/{name}`"), hash.finalize().into());
    }
    Ok(digests)
}

fn document(storage: &dyn Storage, path: &str) -> Result<Vec<u8>, Error> {
    let bytes = storage.read_document(path)?;
    bytes.ok_or_else(|| Error::Differs(format!("`{path}`")))
}

pub(super) fn for_each_page(
    storage: &dyn Storage,
    table: Table,
    mut visit: impl FnMut(Rows) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut after: Option<String> = None;
    loop {
        let rows = storage.page(table, after.as_deref())?;
        after = rows.last().map(|(key, _)| key.clone());
        if after.is_none() {
            return Ok(());
        }
        visit(rows)?;
    }
}

fn for_each_chunk(
    disk: &dyn Disk,
    name: &str,
    mut visit: impl FnMut(&[u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    let file = disk.open(name).map_err(failed("open", disk, name))?;
    let mut buffer = vec![0; CHUNK_BYTES];
    let mut offset = 0;
    loop {
        let read = file.read(offset, &mut buffer);
        let count = read.map_err(failed("read", disk, name))?;
        if count == 0 {
            return Ok(());
        }
        visit(buffer.get(..count).unwrap_or_default())?;
        offset += count as u64;
    }
}

fn failed(
    operation: &'static str,
    disk: &dyn Disk,
    name: &str,
) -> impl FnOnce(io::Error) -> Error + use<> {
    let place = format!("{}/{name}", disk.place());
    move |cause| Error::Trail(Failure::new(operation, &place, cause).into())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use super::super::storage::Folder;
    use super::*;

    /// Several pages in each table, and a file of several chunks.
    fn filled(dir: &std::path::Path) -> Folder {
        let mut folder = Folder::create(dir).unwrap();
        folder.write_document("identity/a/key", b"secret").unwrap();
        for table in tables() {
            let rows = (0..450).map(|number| table.put(format!("{number:020}"), "value"));
            folder.commit(table, &rows.collect::<Vec<_>>()).unwrap();
        }
        let trail = folder.write_trail().unwrap();
        trail.create("empty").unwrap();
        let bytes: Vec<u8> = (0..=250).cycle().take(CHUNK_BYTES * 2 + 1).collect();
        trail.create("long").unwrap().append(&bytes).unwrap();
        folder
    }

    #[test]
    fn a_copy_has_every_row_and_byte_and_is_private() {
        let dir = tempfile::tempdir().unwrap();
        let [from, to] = ["from", "to"].map(|name| dir.path().join(name));
        let source = filled(&from);
        let mut target = Folder::create(&to).unwrap();
        copy(&source, &mut target).unwrap();
        compare(&digests(&source).unwrap(), &digests(&target).unwrap()).unwrap();
        for table in tables() {
            let mut count = 0;
            let add = |rows: Rows| {
                count += rows.len();
                Ok(())
            };
            for_each_page(&target, table, add).unwrap();
            assert_eq!(count, 450, "{table:?}");
        }
        for name in ["identity/a/key", "audit/empty", "audit/long"] {
            assert!(fs::read(from.join(name)).unwrap() == fs::read(to.join(name)).unwrap());
        }
        for name in ["identity", "identity/a/key", "audit/long", "resources.redb"] {
            let mode = to.join(name).metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0, "{name}");
        }
    }

    #[test]
    fn a_difference_in_any_part_is_found_and_named() {
        let dir = tempfile::tempdir().unwrap();
        let mut folder = filled(dir.path());
        let mut before = digests(&folder).unwrap();
        let mut check = |folder: &Folder, part: &str| {
            let after = digests(folder).unwrap();
            let error = compare(&before, &after).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
            before = after;
        };
        folder.write_document("holds.json", b"{}").unwrap();
        check(&folder, "holds.json");
        let table = Table("tasks/1");
        let key = format!("{:020}", 449);
        folder.commit(table, &[table.put(key, "other")]).unwrap();
        check(&folder, "tasks/1");
        fs::remove_file(dir.path().join("audit/empty")).unwrap();
        check(&folder, "audit/empty");
    }
}

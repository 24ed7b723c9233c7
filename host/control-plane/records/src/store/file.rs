//! Opens the database file. It is created atomically and checked for integrity before use, and
//! a corrupt file is never treated as a new one.

use super::Error;
use redb::Database;
use std::fs::{self, File, OpenOptions};
use std::io::ErrorKind;
use std::os::unix::fs::OpenOptionsExt as _;
use std::panic::{UnwindSafe, catch_unwind};
use std::path::Path;

/// The size of the page cache. redb's default of 1 GiB would fill up as tasks accumulate, and
/// callers cache hot data themselves.
const CACHE_BYTES: usize = 16 * 1024 * 1024;

/// Opens or creates the file, then runs `prepare` on it.
pub(super) fn open(
    path: &Path,
    prepare: impl FnOnce(&Database) -> Result<(), Error> + UnwindSafe,
) -> Result<Database, Error> {
    if !path.try_exists()? {
        make(path)?;
    }
    if path.metadata()?.len() == 0 {
        return Err(damaged(path, "the file is empty"));
    }
    let opening = move || -> Result<Database, Error> {
        let db = Database::builder()
            .set_cache_size(CACHE_BYTES)
            // Reads the whole file. An undetected corrupt page would cause a panic later,
            // possibly during a call.
            .set_check_integrity_on_open(true)
            .open(path)?;
        prepare(&db)?;
        Ok(db)
    };
    // redb may still panic on corruption that the check misses.
    match catch_unwind(opening) {
        Ok(Err(Error::Database(error))) => Err(match corruption_reason(&error) {
            Some(why) => damaged(path, &why),
            None => Error::Database(error),
        }),
        Ok(opened) => opened,
        Err(_) => Err(damaged(path, "the file cannot be read")),
    }
}

/// Creates the file atomically. A crash never leaves an empty file, so an empty file always
/// means corruption.
pub(super) fn make(path: &Path) -> Result<(), Error> {
    let fresh = path.with_extension("new");
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    drop(options.open(&fresh)?);
    Database::create(&fresh)?.close()?;
    fs::rename(&fresh, path)?;
    if let Some(folder) = path.parent() {
        File::open(folder)?.sync_all()?;
    }
    Ok(())
}

fn damaged(path: &Path, why: &str) -> Error {
    Error::Damaged {
        path: path.to_owned(),
        why: why.to_owned(),
    }
}

/// Describes the corruption behind an error; `None` if the error has another cause.
fn corruption_reason(error: &redb::Error) -> Option<String> {
    match error {
        redb::Error::Corrupted(why) => Some(why.clone()),
        // The mesh never wrote another format, so the version byte is corrupt.
        redb::Error::UpgradeRequired(_) => Some("unknown file format".to_owned()),
        redb::Error::Io(error) => {
            let is_content = matches!(
                error.kind(),
                ErrorKind::InvalidData | ErrorKind::UnexpectedEof
            );
            is_content.then(|| error.to_string())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use crate::store::Store;
    use std::fs;
    use std::path::{Path, PathBuf};

    const CARD: &[u8] = b"{\"name\": \"a card\"}";

    /// Creates and closes a store with one card, and returns its path and bytes.
    fn state(dir: &Path) -> (PathBuf, Vec<u8>) {
        let path = dir.join("state.redb");
        let store = Store::open(&path).unwrap();
        store.change_cards(1, &[("a", Some(CARD))]).unwrap();
        drop(store);
        let bytes = fs::read(&path).unwrap();
        (path, bytes)
    }

    /// Changes one byte in each copy of the card.
    fn forged(mut bytes: Vec<u8>) -> Vec<u8> {
        let offsets: Vec<usize> = bytes
            .windows(CARD.len())
            .enumerate()
            .filter(|(_, window)| *window == CARD)
            .map(|(offset, _)| offset)
            .collect();
        assert!(!offsets.is_empty());
        for offset in offsets {
            bytes[offset + 10] = b'A';
        }
        bytes
    }

    #[test]
    fn a_corrupt_file_is_refused_with_recovery_instructions() {
        let dir = tempfile::tempdir().unwrap();
        let (path, intact) = state(dir.path());
        let half = intact[..intact.len() / 2].to_vec();
        for (case, bytes) in [
            ("emptied", Vec::new()),
            ("cut", half),
            ("replaced", b"no database".to_vec()),
            ("changed", forged(intact.clone())),
        ] {
            fs::write(&path, bytes).unwrap();
            let error = Store::open(&path).err().unwrap();
            assert_eq!(error.code(), "store-damaged", "{case}: {error}");
            assert!(error.to_string().contains("state.redb"), "{case}: {error}");
            let recovery_hint = error.recovery_hint().unwrap();
            assert!(
                recovery_hint.contains("state.redb.damaged"),
                "{case}: {recovery_hint}"
            );
            assert!(
                recovery_hint.contains("you lose"),
                "{case}: {recovery_hint}"
            );
        }
        fs::write(&path, intact).unwrap();
        let (_, cards) = Store::open(&path).unwrap().cards().unwrap();
        assert_eq!(cards, [("a".to_owned(), CARD.to_vec())]);
    }

    #[test]
    fn no_corrupt_byte_causes_a_panic() {
        let dir = tempfile::tempdir().unwrap();
        let (path, intact) = state(dir.path());
        // Sample the header, which no page checksum covers, densely, and the pages sparsely.
        for offset in (0..320).step_by(3).chain((320..intact.len()).step_by(997)) {
            let mut bytes = intact.clone();
            bytes[offset] ^= 0xff;
            fs::write(&path, bytes).unwrap();
            match Store::open(&path) {
                Ok(store) => assert!(store.cards().is_ok(), "byte {offset}"),
                Err(error) => assert_eq!(error.code(), "store-damaged", "byte {offset}: {error}"),
            }
        }
    }

    #[test]
    fn a_temporary_file_left_by_a_crash_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("state.new"), "half").unwrap();
        let (path, _) = state(dir.path());
        let names = fs::read_dir(dir.path()).unwrap();
        let names: Vec<PathBuf> = names.map(|entry| entry.unwrap().path()).collect();
        assert_eq!(names, [path]);
    }
}

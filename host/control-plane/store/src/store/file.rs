//! Opens the database file. It is created atomically and checked for integrity before use, and
//! a corrupt file is never treated as a new one.

use super::Error;
use redb::Database;
use std::fs::{self, File, OpenOptions};
use std::io::ErrorKind;
use std::os::unix::fs::OpenOptionsExt as _;
use std::panic::catch_unwind;
use std::path::Path;

/// Pages that are kept in memory, in bytes. The library's own default is 1 GiB,
/// which grows with every task there ever was; what is asked for often is kept
/// in memory by those who ask.
const CACHE_BYTES: usize = 16 * 1024 * 1024;

/// Opens the file, made where it is absent, and has it prepared.
pub(super) fn open(
    path: &Path,
    prepare: fn(&Database) -> Result<(), Error>,
) -> Result<Database, Error> {
    if !path.try_exists()? {
        make(path)?;
    }
    if path.metadata()?.len() == 0 {
        return Err(damaged(path, "the file is empty"));
    }
    let opening = || -> Result<Database, Error> {
        let db = Database::builder()
            .set_cache_size(CACHE_BYTES)
            // Reads the file through. A damaged page that is trusted unseen ends in a panic,
            // perhaps in the midst of a call.
            .set_check_integrity_on_open(true)
            .open(path)?;
        prepare(&db)?;
        Ok(db)
    };
    // What the look does not find may still be a panic of the library's.
    match catch_unwind(opening) {
        Ok(Err(Error::Database(error))) => Err(match damage(&error) {
            Some(why) => damaged(path, &why),
            None => Error::Database(error),
        }),
        Ok(opened) => opened,
        Err(_) => Err(damaged(path, "the file cannot be read")),
    }
}

/// Makes the file beside its place and moves it there: a process that is killed meanwhile
/// leaves none, so that an empty one is known to have been something else.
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

/// What is wrong with the bytes of the file; none where it is something else that fails.
fn damage(error: &redb::Error) -> Option<String> {
    match error {
        redb::Error::Corrupted(why) => Some(why.clone()),
        // No mesh ever wrote another format, so that byte was changed.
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

    /// A state with one card in it, closed, and its bytes.
    fn state(dir: &Path) -> (PathBuf, Vec<u8>) {
        let path = dir.join("state.redb");
        let store = Store::open(&path).unwrap();
        store.change_cards(1, &[("a", Some(CARD))]).unwrap();
        drop(store);
        let bytes = fs::read(&path).unwrap();
        (path, bytes)
    }

    /// The same with another letter in each copy of the card.
    fn forged(mut bytes: Vec<u8>) -> Vec<u8> {
        let places: Vec<usize> = bytes
            .windows(CARD.len())
            .enumerate()
            .filter(|(_, window)| *window == CARD)
            .map(|(place, _)| place)
            .collect();
        assert!(!places.is_empty());
        for place in places {
            bytes[place + 10] = b'A';
        }
        bytes
    }

    #[test]
    fn a_damaged_file_is_refused_by_its_name_with_what_is_lost_without_it() {
        let dir = tempfile::tempdir().unwrap();
        let (path, whole) = state(dir.path());
        let half = whole[..whole.len() / 2].to_vec();
        for (what, bytes) in [
            ("emptied", Vec::new()),
            ("cut", half),
            ("replaced", b"no database".to_vec()),
            ("changed", forged(whole.clone())),
        ] {
            fs::write(&path, bytes).unwrap();
            let error = Store::open(&path).err().unwrap();
            assert_eq!(error.code(), "store-damaged", "{what}: {error}");
            assert!(error.to_string().contains("state.redb"), "{what}: {error}");
            let mend = error.mend().unwrap();
            assert!(mend.contains("state.redb.damaged"), "{what}: {mend}");
            assert!(mend.contains("you lose"), "{what}: {mend}");
        }
        fs::write(&path, whole).unwrap();
        let (_, cards) = Store::open(&path).unwrap().cards().unwrap();
        assert_eq!(cards, [("a".to_owned(), CARD.to_vec())]);
    }

    #[test]
    fn whichever_byte_is_changed_nothing_panics() {
        let dir = tempfile::tempdir().unwrap();
        let (path, whole) = state(dir.path());
        // The head, which no page's checksum covers, and here and there in the pages.
        for place in (0..320).step_by(3).chain((320..whole.len()).step_by(997)) {
            let mut bytes = whole.clone();
            bytes[place] ^= 0xff;
            fs::write(&path, bytes).unwrap();
            match Store::open(&path) {
                Ok(store) => assert!(store.cards().is_ok(), "byte {place}"),
                Err(error) => assert_eq!(error.code(), "store-damaged", "byte {place}: {error}"),
            }
        }
    }

    #[test]
    fn what_a_killed_process_left_of_a_new_file_is_no_hindrance() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("state.new"), "half").unwrap();
        let (path, _) = state(dir.path());
        let names = fs::read_dir(dir.path()).unwrap();
        let names: Vec<PathBuf> = names.map(|entry| entry.unwrap().path()).collect();
        assert_eq!(names, [path]);
    }
}

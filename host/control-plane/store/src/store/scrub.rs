//! Removes deleted rows from the files. redb neither clears free pages nor drops all of them
//! when it compacts, so the live rows are copied to a new file, which replaces the old one.

use std::fs::{self, File};

use redb::{
    Database, Key, ReadTransaction, ReadableDatabase as _, ReadableTable as _, TableDefinition,
    Value, WriteTransaction,
};

use super::{BY_NAME, CALLERS, Error, META, PHEROMONES, Store, VECTORS_CLEAN, file};

impl Store {
    /// Removes pheromones, in one commit.
    pub fn remove_pheromones(&self, numbers: &[u64]) -> Result<(), Error> {
        let db = self.db.read();
        let write = db.begin_write()?;
        for number in numbers {
            write.open_table(PHEROMONES)?.remove(number)?;
        }
        Ok(write.commit()?)
    }

    /// Whether the embeddings may include those of deleted feedback.
    pub fn has_stale_vectors(&self) -> Result<bool, Error> {
        let db = self.db.read();
        let meta = db.begin_read()?.open_table(META)?;
        Ok(meta.get(VECTORS_CLEAN)?.is_none())
    }

    /// Deletes all embeddings. They are keyed by digest, so those of deleted texts cannot be
    /// singled out.
    pub fn clear_vectors(&self) -> Result<(), Error> {
        self.vectors.clear()?;
        mark_vectors_clean(&self.db.read())
    }

    /// Rewrites the file without deleted rows. Blocks all other use of the store until it is done.
    ///
    /// # Errors
    /// When the store fails, or the disk has no room for a copy. No row is lost then.
    pub fn scrub(&self) -> Result<(), Error> {
        let mut db = self.db.write();
        let path = self.path.with_extension("copy");
        let replace = || -> Result<Database, Error> {
            file::make(&path)?;
            let copy = file::open(&path, |_| Ok(()))?;
            copy_all(&db, &copy)?;
            fs::rename(&path, &self.path)?;
            Ok(copy)
        };
        *db = replace().inspect_err(|_| drop(fs::remove_file(&path)))?;
        if let Some(folder) = self.path.parent() {
            File::open(folder)?.sync_all()?;
        }
        Ok(())
    }
}

pub(super) fn mark_vectors_clean(db: &Database) -> Result<(), Error> {
    let write = db.begin_write()?;
    write
        .open_table(META)?
        .insert(VECTORS_CLEAN, b"true".as_slice())?;
    Ok(write.commit()?)
}

fn copy_all(from: &Database, to: &Database) -> Result<(), Error> {
    let (read, write) = (from.begin_read()?, to.begin_write()?);
    for table in BY_NAME {
        copy_table(&read, &write, table)?;
    }
    copy_table(&read, &write, CALLERS)?;
    copy_table(&read, &write, PHEROMONES)?;
    Ok(write.commit()?)
}

fn copy_table<K: Key + 'static, V: Value + 'static>(
    read: &ReadTransaction,
    write: &WriteTransaction,
    table: TableDefinition<K, V>,
) -> Result<(), Error> {
    let mut copy = write.open_table(table)?;
    for row in read.open_table(table)?.iter()? {
        let (key, value) = row?;
        copy.insert(key.value(), value.value())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use kgents_exchange::ownership::TaskOwner;
    use redb::{ReadableTableMetadata as _, TableHandle as _};

    use super::*;
    use crate::store::LedgerCheckpoint;

    /// The number of rows in each table but `META`.
    fn sizes(store: &Store) -> Vec<(String, u64)> {
        let read = store.db.read().begin_read().unwrap();
        let tables = read
            .list_tables()
            .unwrap()
            .filter(|table| table.name() != META.name());
        tables
            .map(|table| {
                (
                    table.name().to_owned(),
                    read.open_untyped_table(table).unwrap().len().unwrap(),
                )
            })
            .collect()
    }

    #[test]
    fn embeddings_stay_stale_across_a_restart_until_cleared() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Store::open(&dir.path().join("state.redb")).unwrap();
        let has_text = || {
            let bytes = fs::read(dir.path().join("vectors.redb")).unwrap();
            bytes.windows(7).any(|window| window == b"Mallory")
        };
        let store = open();
        assert!(!store.has_stale_vectors().unwrap());
        store.put_vectors(&[([1; 32], b"Mallory".to_vec())]);
        store.change_feedback(&[("f", None)]).unwrap();
        drop(store);

        let store = open();
        store.put_vectors(&[([2; 32], b"Mallory".to_vec())]);
        assert!(store.has_stale_vectors().unwrap() && has_text());
        store.clear_vectors().unwrap();
        assert_eq!(store.vector(&[1; 32]).unwrap(), None);
        drop(store);
        assert!(!open().has_stale_vectors().unwrap() && !has_text());
    }

    #[test]
    fn a_scrub_erases_deleted_feedback_and_keeps_all_other_rows() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.redb");
        let has_text = || {
            fs::read(&path)
                .unwrap()
                .windows(7)
                .any(|window| window == b"Mallory")
        };
        let store = Store::open(&path).unwrap();
        let owner = TaskOwner {
            agent: "a".into(),
            task: "t".into(),
            caller: "ada".into(),
        };
        let ledger = LedgerCheckpoint {
            position: 7,
            ..LedgerCheckpoint::default()
        };
        store.write_checkpoint(&ledger, &[owner]).unwrap();
        store.change_cards(3, &[("a", Some(b"{}"))]).unwrap();
        store.change_push("p", Some(b"{}")).unwrap();
        store.put_pheromone(1, b"{}", &[]).unwrap();
        store
            .change_reflex_memory(&[("r".into(), Some(vec![1]))].into())
            .unwrap();
        store.change_feedback(&[("kept", Some(b"{}"))]).unwrap();
        let before = sizes(&store);
        assert!(before.iter().all(|(_, rows)| *rows == 1), "{before:?}");
        fs::write(path.with_extension("copy"), "left by a crash").unwrap();

        for _ in 0..2 {
            store.change_feedback(&[("f", Some(b"Mallory"))]).unwrap();
            store.change_feedback(&[("f", None)]).unwrap();
            assert!(has_text());
            store.scrub().unwrap();
            assert!(!has_text());
        }
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
        assert!(Store::open(&path).err().unwrap().is_in_use());

        store.change_cards(4, &[]).unwrap();
        drop(store);
        let store = Store::open(&path).unwrap();
        assert_eq!(sizes(&store), before);
        assert_eq!(
            (store.cards().unwrap().0, store.ledger().unwrap().position),
            (4, 7)
        );
    }
}

//! Removes deleted rows and their embeddings from the files, and copies the files.

use std::path::Path;

use kgents_storage_api::Tables;

use super::{
    CHAINS, Error, FEEDBACK, MASKED_VALUES, META, PHEROMONES, PUSH, REFLEXES, Store, VECTORS_CLEAN,
};

impl Store {
    /// Whether the embeddings may include those of deleted feedback.
    pub fn has_stale_vectors(&self) -> Result<bool, Error> {
        Ok(self.tables.get(META, VECTORS_CLEAN)?.is_none())
    }

    /// Notes that no embedding is stale, if the data folder has none. The leader calls this before it
    /// trains, so that an erasure does not wait for a training that it does not need.
    pub fn note_if_no_vectors(&self) -> Result<(), Error> {
        if !self.vectors.has_file() && self.has_stale_vectors()? {
            mark_vectors_clean(&*self.tables)
        } else {
            Ok(())
        }
    }

    /// Deletes all embeddings. They are keyed by digest, so those of deleted texts cannot be
    /// singled out.
    pub fn clear_vectors(&self) -> Result<(), Error> {
        self.vectors.clear()?;
        mark_vectors_clean(&*self.tables)
    }

    /// Copies the file to `folder`, as [`FileTables::copy_into`](super::FileTables::copy_into) does.
    ///
    /// # Errors
    /// Also if the tables are in a database, which has backups of its own.
    pub fn copy_into(&self, folder: &Path) -> Result<(), Error> {
        let file = self.file.as_ref();
        file.ok_or_else(|| std::io::Error::other("the state is in a database"))?
            .copy_into(folder)
    }

    /// Deletes every row that an erasure could delete or change, and scrubs the file.
    ///
    /// # Errors
    /// As [`Self::scrub`].
    pub fn delete_content(&self) -> Result<(), Error> {
        for table in [PUSH, PHEROMONES, FEEDBACK, REFLEXES, MASKED_VALUES, CHAINS] {
            let rows = self.tables.scan(table, "")?.into_iter();
            self.commit(rows.map(|(key, _)| table.delete(key)))?;
        }
        self.scrub()
    }

    /// Rewrites the file without deleted rows. Blocks all other use of the store until it is done.
    /// A database removes deleted rows by itself.
    ///
    /// # Errors
    /// When the store fails, or the disk has no room for a copy. No row is lost then.
    pub fn scrub(&self) -> Result<(), Error> {
        self.file.as_ref().map_or(Ok(()), |file| file.scrub())
    }
}

pub(super) fn mark_vectors_clean(tables: &dyn Tables) -> Result<(), Error> {
    Ok(tables.commit(&[META.put(VECTORS_CLEAN, "true")])?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use kgents_ports::ownership::TaskOwner;
    use redb::{ReadableTableMetadata as _, TableHandle as _};

    use super::*;
    use crate::store::LedgerCheckpoint;
    use redb::ReadableDatabase as _;
    use std::fs;

    /// The number of rows in each table but `META`.
    fn sizes(store: &Store) -> Vec<(String, u64)> {
        let read = store
            .file
            .as_ref()
            .unwrap()
            .database()
            .unwrap()
            .begin_read()
            .unwrap();
        let tables = read
            .list_tables()
            .unwrap()
            .filter(|table| table.name() != META.0);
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
        store.note_if_no_vectors().unwrap();
        assert!(store.has_stale_vectors().unwrap() && has_text());
        store.clear_vectors().unwrap();
        assert_eq!(store.vector(&[1; 32]).unwrap(), None);
        drop(store);
        assert!(!open().has_stale_vectors().unwrap() && !has_text());
    }

    #[test]
    fn a_data_folder_without_embeddings_has_no_stale_ones() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(&dir.path().join("state.redb")).unwrap();
        store.change_feedback(&[("f", None)]).unwrap();
        assert!(store.has_stale_vectors().unwrap());
        store.note_if_no_vectors().unwrap();
        assert!(!store.has_stale_vectors().unwrap());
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
        let owner = TaskOwner::new("a".into(), "t".into(), "ada".into());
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
        store
            .change_api_keys(&[("k".into(), b"{}".to_vec())], &[])
            .unwrap();
        store
            .change_chains(&[("c".into(), Some(b"{}".to_vec()))])
            .unwrap();
        store
            .change_masked_values([("m", Some(&b"{}"[..]))])
            .unwrap();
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

//! Tables and documents, as encrypted rows of one table.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use kgents_storage_api::{Change, DocumentStore, Rows, Table, Tables};
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::pool::{Pool, column};

/// The table of the documents, by path, for reading or changing many in one statement.
pub const DOCUMENTS: Table = Table("documents/1");
/// The indexed part of a key. An index entry may have about 2,700 bytes.
const PREFIX_BYTES: usize = 512;
/// The rows whose indexed part starts with `$2`. No UTF-8 text has the byte 0xff.
const WITH_PREFIX: &str =
    r"from kgents_rows where kind = $1 and prefix >= $2 and prefix < $2 || '\xff'::bytea";

pub(super) struct RowStore(pub Arc<Pool>);

fn indexed(key: &str) -> &[u8] {
    key.as_bytes().get(..PREFIX_BYTES).unwrap_or(key.as_bytes())
}

fn key_of(row: &Row) -> io::Result<String> {
    String::from_utf8(column(row, 0)?).map_err(io::Error::other)
}

impl RowStore {
    /// Decrypts rows of a key and a value.
    fn open<T: FromIterator<(String, Vec<u8>)>>(
        &self,
        table: Table,
        rows: &[Row],
    ) -> io::Result<T> {
        let open = |row: &Row| -> io::Result<(String, Vec<u8>)> {
            let key = key_of(row)?;
            let value = self.0.cipher.open(table.0, &key, column(row, 1)?)?;
            Ok((key, value))
        };
        rows.iter().map(open).collect()
    }

    fn put(&self, changes: &[Change], replaces: bool) -> io::Result<()> {
        let last: BTreeMap<_, _> = changes
            .iter()
            .map(|it| ((it.table.0, it.key.as_str()), &it.value))
            .collect();
        let mut kinds = Vec::new();
        let mut prefixes = Vec::new();
        let mut keys = Vec::new();
        let mut values = Vec::new();
        for ((kind, key), value) in last {
            kinds.push(kind);
            prefixes.push(indexed(key));
            keys.push(key.as_bytes());
            values.push(
                value
                    .as_ref()
                    .map(|value| self.0.cipher.seal(kind, key, value))
                    .transpose()?,
            );
        }
        self.0.write(
            &self.0.rows,
            "select kgents_put_rows($1, $2, $3, $4, $5, $6, $7, $8)",
            &[
                (&replaces, Type::BOOL),
                (&kinds, Type::TEXT_ARRAY),
                (&prefixes, Type::BYTEA_ARRAY),
                (&keys, Type::BYTEA_ARRAY),
                (&values, Type::BYTEA_ARRAY),
            ],
        )
    }

    /// The paths of the documents that start with `prefix`, sorted.
    pub fn paths(&self, prefix: &str) -> io::Result<Vec<String>> {
        let sql = format!("select key {WITH_PREFIX} order by key");
        let rows = self.0.read(
            &sql,
            &[(&DOCUMENTS.0, Type::TEXT), (&indexed(prefix), Type::BYTEA)],
        )?;
        rows.iter().map(key_of).collect()
    }
}

impl Tables for RowStore {
    /// Up to `count` rows that follow the key `after`, in the order of the keys' digests.
    fn rows_after(&self, table: Table, after: Option<&str>, count: usize) -> io::Result<Rows> {
        let sql = "select key, value from kgents_rows where kind = $1 and \
                   digest > coalesce(sha256($2), ''::bytea) order by digest limit $3";
        let after = after.map(str::as_bytes);
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        let rows = self.0.read(
            sql,
            &[
                (&table.0, Type::TEXT),
                (&after, Type::BYTEA),
                (&count, Type::INT8),
            ],
        )?;
        self.open(table, &rows)
    }

    fn get_many(&self, table: Table, keys: &[&str]) -> io::Result<Vec<Option<Vec<u8>>>> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let sql = "select key, value from kgents_rows where kind = $1 and digest = any (array (select sha256(unnest($2))))";
        let bytes: Vec<_> = keys.iter().map(|key| key.as_bytes()).collect();
        let rows = self
            .0
            .read(sql, &[(&table.0, Type::TEXT), (&bytes, Type::BYTEA_ARRAY)])?;
        let found: BTreeMap<_, _> = self.open(table, &rows)?;
        Ok(keys.iter().map(|key| found.get(*key).cloned()).collect())
    }

    fn scan(&self, table: Table, prefix: &str) -> io::Result<Rows> {
        let sql = format!("select key, value {WITH_PREFIX}");
        let rows = self.0.read(
            &sql,
            &[(&table.0, Type::TEXT), (&indexed(prefix), Type::BYTEA)],
        )?;
        Ok(self
            .open::<BTreeMap<_, _>>(table, &rows)?
            .into_iter()
            .filter(|(key, _)| key.starts_with(prefix))
            .collect())
    }

    fn commit(&self, changes: &[Change]) -> io::Result<()> {
        self.put(changes, true)
    }
}

impl DocumentStore for RowStore {
    fn read(&self, path: &str) -> io::Result<Option<Vec<u8>>> {
        self.get(DOCUMENTS, path)
    }

    fn write(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        self.commit(&[DOCUMENTS.put(path, bytes)])
    }

    /// A repeated statement cannot tell whether it created the row, so the row is read back. Two
    /// processes that create equal documents at once therefore both succeed.
    fn create(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        if self.read(path)?.is_none() {
            self.put(&[DOCUMENTS.put(path, bytes)], false)?;
            if self.read(path)?.as_deref() == Some(bytes) {
                return Ok(());
            }
        }
        Err(io::ErrorKind::AlreadyExists.into())
    }

    fn remove(&self, path: &str) -> io::Result<bool> {
        let existed = self.read(path)?.is_some();
        self.commit(&[DOCUMENTS.delete(path)]).map(|()| existed)
    }

    fn list(&self, prefix: &str) -> io::Result<Vec<String>> {
        let paths = self.paths(prefix)?;
        let names = paths.iter().filter_map(|path| path.strip_prefix(prefix));
        Ok(names
            .filter(|name| !name.contains('/'))
            .map(str::to_owned)
            .collect())
    }

    fn read_all(&self, prefix: &str) -> io::Result<Rows> {
        let named = |(path, bytes): (String, _)| {
            let name = path.strip_prefix(prefix).filter(|name| !name.contains('/'));
            Some((name?.to_owned(), bytes))
        };
        Ok(self
            .scan(DOCUMENTS, prefix)?
            .into_iter()
            .filter_map(named)
            .collect())
    }

    fn place(&self, path: &str) -> String {
        format!("{}/{path}", self.0.hosts.place)
    }
}

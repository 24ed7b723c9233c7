//! Rows that change in atomic batches.

use std::io;

/// Keys and their values.
pub type Rows = Vec<(String, Vec<u8>)>;

/// The name of a table, with the version of its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Table(pub &'static str);

/// Writes or removes one row.
#[derive(Clone, Debug)]
pub struct Change {
    /// The row's table.
    pub table: Table,
    /// Its key: any text, also with NUL.
    pub key: String,
    /// Its new value; `None` removes it.
    pub value: Option<Vec<u8>>,
}

impl Table {
    /// The change that sets a row, or removes it for `None`.
    pub fn change(self, key: impl Into<String>, value: Option<impl Into<Vec<u8>>>) -> Change {
        Change {
            table: self,
            key: key.into(),
            value: value.map(Into::into),
        }
    }

    /// The change that sets a row.
    pub fn put(self, key: impl Into<String>, value: impl Into<Vec<u8>>) -> Change {
        self.change(key, Some(value))
    }

    /// The change that removes a row.
    pub fn delete(self, key: impl Into<String>) -> Change {
        self.change(key, None::<Vec<u8>>)
    }
}

/// Tables of rows. One process writes them at a time.
pub trait Tables: Send + Sync {
    /// Reads one value for each key, in order.
    fn get_many(&self, table: Table, keys: &[&str]) -> io::Result<Vec<Option<Vec<u8>>>>;

    /// Reads the rows whose keys start with `prefix`, sorted by key.
    fn scan(&self, table: Table, prefix: &str) -> io::Result<Rows>;

    /// Reads up to `count` rows that follow the key `after`, in an order that does not change.
    fn rows_after(&self, table: Table, after: Option<&str>, count: usize) -> io::Result<Rows>;

    /// Applies all changes or none. Of several changes to one row, the last counts.
    fn commit(&self, changes: &[Change]) -> io::Result<()>;

    /// Reads one value.
    fn get(&self, table: Table, key: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.get_many(table, &[key])?.pop().flatten())
    }
}

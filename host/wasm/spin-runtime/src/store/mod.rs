//! Key-value store backends: a local file (`local`) or a Redis server (`remote`).
//!
//! Each application and label has its own namespace, even within one file or server. Spin uses
//! one keyspace per Redis URL, so data that Spin wrote is not visible here.

mod local;
mod remote;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kgents_spin_app::{KeyValueStore, RuntimeConfig};

use crate::bindings::fermyon::spin::key_value::Error;
use crate::error::RunError;

use local::Local;
use remote::Remote;

/// The store that every application has, configured or not.
const DEFAULT_LABEL: &str = "default";

/// The default store's file, in the data folder.
const FILE: &str = "key-value.redb";

/// Longest key, in bytes.
const KEY_BYTES_MAX: usize = 1024;

/// Value size limit. A value is copied several times in memory.
const VALUE_BYTES_MAX: usize = 8 << 20;

/// Size limit of a `get-keys` result.
const KEYS_BYTES_MAX: usize = 8 << 20;

/// The namespace of one application and store label.
#[derive(Clone)]
pub(crate) enum Store {
    Local(Local),
    Remote(Box<Remote>),
}

/// Opens an application's stores on demand.
pub(crate) struct Stores<'a> {
    app: &'a str,
    config: &'a RuntimeConfig,
    data: Option<&'a Path>,
    files: BTreeMap<Option<PathBuf>, Arc<local::File>>,
}

impl<'a> Stores<'a> {
    /// `data` is the folder of the default store and the base of relative paths. With `None`, the
    /// default store is in memory.
    pub(crate) fn new(app: &'a str, config: &'a RuntimeConfig, data: Option<&'a Path>) -> Self {
        Self {
            app,
            config,
            data,
            files: BTreeMap::new(),
        }
    }

    /// Opens the store `label` for `component`. Fails if it is not configured or cannot be opened.
    pub(crate) fn get(&mut self, component: &str, label: &str) -> Result<Store, RunError> {
        let path = match self.config.key_value_stores.get(label) {
            Some(KeyValueStore::Redis { url }) => {
                return Remote::new(self.app, label, url)
                    .map(|store| Store::Remote(Box::new(store)));
            }
            Some(KeyValueStore::Spin { path }) => path.as_deref(),
            None if label == DEFAULT_LABEL => None,
            None => {
                return Err(RunError::StoreLabel {
                    component: component.to_owned(),
                    label: label.to_owned(),
                });
            }
        };
        let file = match (path, self.data) {
            (Some(path), Some(data)) => Some(data.join(path)),
            (Some(path), None) if path.is_absolute() => Some(path.to_owned()),
            (Some(path), None) => {
                return Err(RunError::StoreConfig {
                    label: label.to_owned(),
                    detail: format!(
                        "`path` is the relative path `{}`, but there is no data directory; use \
                         an absolute path",
                        path.display()
                    ),
                });
            }
            (None, data) => data.map(|data| data.join(FILE)),
        };
        let opened = match self.files.get(&file) {
            Some(opened) => Arc::clone(opened),
            None => {
                let opened = Arc::new(local::File::open(file.as_deref())?);
                self.files.insert(file, Arc::clone(&opened));
                opened
            }
        };
        Ok(Store::Local(Local::new(opened, self.app, label)))
    }
}

impl Store {
    pub(crate) async fn get(&self, key: String) -> Result<Option<Vec<u8>>, Error> {
        match self {
            Self::Local(store) => store.get(key).await,
            Self::Remote(store) => store.get(key).await,
        }
    }

    pub(crate) async fn set(&self, key: String, value: Vec<u8>) -> Result<(), Error> {
        match self {
            Self::Local(store) => store.set(key, Some(value)).await,
            Self::Remote(store) => store.set(key, value).await,
        }
    }

    pub(crate) async fn delete(&self, key: String) -> Result<(), Error> {
        match self {
            Self::Local(store) => store.set(key, None).await,
            Self::Remote(store) => store.delete(key).await,
        }
    }

    pub(crate) async fn exists(&self, key: String) -> Result<bool, Error> {
        match self {
            Self::Local(store) => store.exists(key).await,
            Self::Remote(store) => store.exists(key).await,
        }
    }

    pub(crate) async fn keys(&self) -> Result<Vec<String>, Error> {
        match self {
            Self::Local(store) => store.keys().await,
            Self::Remote(store) => store.keys().await,
        }
    }
}

/// Collects keys up to [`KEYS_BYTES_MAX`].
#[derive(Debug, Default)]
struct Keys {
    keys: Vec<String>,
    bytes: usize,
}

impl Keys {
    fn push(&mut self, key: String) -> Result<(), Error> {
        // Each key also takes a pointer and a length in guest memory.
        self.bytes = self.bytes.saturating_add(key.len()).saturating_add(8);
        if self.bytes > KEYS_BYTES_MAX {
            return Err(Error::Other(format!(
                "the store has too many keys to list (limit {KEYS_BYTES_MAX} bytes)"
            )));
        }
        self.keys.push(key);
        Ok(())
    }
}

/// Validates a key's length. The error goes to the guest.
pub(crate) fn check_key(key: &str) -> Result<(), Error> {
    if key.is_empty() {
        return Err(Error::Other("the key is empty".to_owned()));
    }
    if key.len() > KEY_BYTES_MAX {
        return Err(Error::Other(format!(
            "the key is too long ({} bytes, limit {KEY_BYTES_MAX})",
            key.len()
        )));
    }
    Ok(())
}

pub(crate) fn check_value(value: &[u8]) -> Result<(), Error> {
    if value.len() > VALUE_BYTES_MAX {
        return Err(Error::Other(format!(
            "the value is too large ({} bytes, limit {VALUE_BYTES_MAX})",
            value.len()
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_store_needs_no_configuration() {
        let config = RuntimeConfig::default();
        let mut stores = Stores::new("app", &config, None);
        assert!(matches!(stores.get("web", "default"), Ok(Store::Local(_))));
        let error = stores.get("web", "cache").map(|_| ()).unwrap_err();
        let text = error.to_string();
        assert!(
            text.contains("`web`") && text.contains("[key_value_store.cache]"),
            "{text}"
        );
    }

    #[test]
    fn key_and_value_limits_are_enforced() {
        assert!(check_key(&"k".repeat(KEY_BYTES_MAX)).is_ok());
        for key in [String::new(), "k".repeat(KEY_BYTES_MAX + 1)] {
            assert!(matches!(check_key(&key), Err(Error::Other(_))));
        }
        assert!(check_value(&vec![0; VALUE_BYTES_MAX]).is_ok());
        assert!(check_value(&vec![0; VALUE_BYTES_MAX + 1]).is_err());
        let mut keys = Keys::default();
        let pushed = (0..100_000).try_for_each(|_| keys.push("k".repeat(1000)));
        assert!(pushed.is_err());
    }
}

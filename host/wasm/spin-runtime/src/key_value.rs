//! Implements Spin's `key-value` interface for guests.

use wasmtime::component::Resource;

use crate::bindings::OpenStore;
use crate::bindings::fermyon::spin::key_value::{Error, Host, HostStore};
use crate::state::Guest;
use crate::store::{Store, check_key, check_value};

/// Limit on open stores per instance, as in Spin.
const OPEN_MAX: usize = 256;

impl Guest {
    fn resolve_store(&self, store: &Resource<OpenStore>) -> wasmtime::Result<Store> {
        let OpenStore { label } = self.table.get(store)?;
        let store = self.permissions.stores.get(label).cloned();
        store.ok_or_else(|| wasmtime::format_err!("unknown store `{label}`"))
    }
}

impl Host for Guest {}

impl HostStore for Guest {
    async fn open(
        &mut self,
        label: String,
    ) -> wasmtime::Result<Result<Resource<OpenStore>, Error>> {
        if !self.permissions.stores.contains_key(&label) {
            return Ok(Err(Error::AccessDenied));
        }
        if self.stores_open >= OPEN_MAX {
            return Ok(Err(Error::StoreTableFull));
        }
        let handle = self.table.push(OpenStore { label })?;
        self.stores_open += 1;
        Ok(Ok(handle))
    }

    async fn get(
        &mut self,
        store: Resource<OpenStore>,
        key: String,
    ) -> wasmtime::Result<Result<Option<Vec<u8>>, Error>> {
        let store = self.resolve_store(&store)?;
        Ok(match check_key(&key) {
            Ok(()) => store.get(key).await,
            Err(error) => Err(error),
        })
    }

    async fn set(
        &mut self,
        store: Resource<OpenStore>,
        key: String,
        value: Vec<u8>,
    ) -> wasmtime::Result<Result<(), Error>> {
        let store = self.resolve_store(&store)?;
        Ok(match check_key(&key).and_then(|()| check_value(&value)) {
            Ok(()) => store.set(key, value).await,
            Err(error) => Err(error),
        })
    }

    async fn delete(
        &mut self,
        store: Resource<OpenStore>,
        key: String,
    ) -> wasmtime::Result<Result<(), Error>> {
        let store = self.resolve_store(&store)?;
        Ok(match check_key(&key) {
            Ok(()) => store.delete(key).await,
            Err(error) => Err(error),
        })
    }

    async fn exists(
        &mut self,
        store: Resource<OpenStore>,
        key: String,
    ) -> wasmtime::Result<Result<bool, Error>> {
        let store = self.resolve_store(&store)?;
        Ok(match check_key(&key) {
            Ok(()) => store.exists(key).await,
            Err(error) => Err(error),
        })
    }

    async fn get_keys(
        &mut self,
        store: Resource<OpenStore>,
    ) -> wasmtime::Result<Result<Vec<String>, Error>> {
        let store = self.resolve_store(&store)?;
        Ok(store.keys().await)
    }

    async fn drop(&mut self, store: Resource<OpenStore>) -> wasmtime::Result<()> {
        self.table.delete(store)?;
        self.stores_open = self.stores_open.saturating_sub(1);
        Ok(())
    }
}

//! Changes a log that no process has open, as a restore does with an extracted backup.
//!
//! These steps cannot be resumed after a crash, so they are only for a copy.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kgents_storage_api::Documents;

use crate::config::Config;
use crate::disk::{Disk, FsDisk};
use crate::error::Error;
use crate::keyring::Keyring;
use crate::keys::{self, Keys, NEXT_SIGNER_FILE};
use crate::recovery::recover;
use crate::store::Store;

/// A recovered log without a writer thread.
pub struct ClosedLog {
    store: Store,
    keys: Documents,
}

impl ClosedLog {
    /// Opens the log in `dir`, whose secrets are in `keys`. Heads are signed at `now_ms`.
    ///
    /// # Errors
    /// As [`Log::open`](crate::Log::open), and if there is no log.
    pub fn open(dir: &Path, keys: Documents, now_ms: u64) -> Result<Self, Error> {
        let keyring = Keyring::read(&FsDisk::read_only(dir))?;
        let config = Config::new(keyring.cluster(), Arc::new(move || now_ms));
        let disk: Arc<dyn Disk> = Arc::new(FsDisk::open(dir)?);
        let (store, _) = recover(&disk, config, &Keys::load_or_create(&keys)?)?;
        let expired = crate::retention::first_kept(&*disk, Some(&keyring))?;
        store.signing.lock().expired = expired;
        Ok(Self { store, keys })
    }

    /// Begins an empty log of `cluster` in `dir`.
    ///
    /// # Errors
    /// As [`Log::open`](crate::Log::open).
    pub fn create(dir: &Path, keys: &Documents, cluster: &str) -> Result<(), Error> {
        let disk: Arc<dyn Disk> = Arc::new(FsDisk::open(dir)?);
        let config = Config::new(cluster, Arc::new(|| 0));
        recover(&disk, config, &Keys::load_or_create(keys.clone())?).map(drop)
    }

    /// Retires the signing key in favour of the stored next one, which is generated if there is none.
    ///
    /// # Errors
    /// If a file cannot be read or written.
    pub fn rotate(&mut self) -> Result<(), Error> {
        let seed = keys::secret(&self.keys, NEXT_SIGNER_FILE)?;
        let mut signing = self.store.signing.lock();
        signing.next = Some(keys::signer_of(signing.keyring.current.name(), &seed)?);
        drop(signing);
        self.store.prepare()?;
        keys::promote(&self.keys, &seed)
    }

    /// Begins a new segment, so that all records so far can expire. Returns their number.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn seal(&mut self) -> Result<u64, Error> {
        self.store.seal.store(true, Ordering::Relaxed);
        self.store.prepare()?;
        Ok(self.store.count())
    }
}

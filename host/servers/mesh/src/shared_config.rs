//! Keeps one configuration for all replicas of a mesh on a database.
//!
//! The database has the last valid files. Each replica keeps a copy of them in its data folder, and
//! the mesh loads that copy. The leader merges the edits of its own mesh folder into both.
//!
//! Invariants: an edit is stored before it is in force, and mesh.yaml is stored only once a leader
//! has started with it.

mod leader;
mod own_settings;
mod replica;
mod store;
mod transition;
mod valid_files;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kgents_config::folder::{self, Content};
use kgents_config::{Config, Problems};
use kgents_storage_backend::{LINK_FILE, State};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::Options;
use crate::listener::Addresses;
use replica::{Memory, Replica};

/// The copy's name in the data folder. Backups and exports skip hidden entries.
const COPY: &str = ".configuration";
/// How often a replica compares its folder with the stored configuration.
const COMPARE_EVERY: Duration = Duration::from_secs(1);

/// Reads the mesh folder. A replica on a database can serve the stored configuration instead, so
/// from an invalid folder it needs only its own settings, such as `listen`. Any mesh that has run
/// before has the last valid version of an invalid policy file.
///
/// # Errors
/// If the folder is invalid, and there is no database or no such settings.
pub fn read_folder(
    dir: &Path,
    data_dir: &Path,
    is_database_given: bool,
) -> Result<Content, Problems> {
    let content = if data_dir.join(crate::policies::FILE).exists() {
        folder::read_beside_invalid_policies(dir)
    } else {
        folder::read(dir)
    };
    content.or_else(|problems| {
        let has_database = is_database_given || data_dir.join(LINK_FILE).exists();
        let mesh = folder::read_mesh(dir).ok();
        let mesh = mesh.or_else(|| Memory::read(data_dir).map(|memory| memory.settings));
        Ok(Content {
            mesh: mesh.filter(|_| has_database).ok_or(problems)?,
            ..Content::default()
        })
    })
}

/// A replica's handle of the stored configuration.
pub(crate) struct SharedConfig {
    /// All of its functions block.
    pub replica: Mutex<Replica>,
    /// Notified when the leader's copy has changed outside a reload.
    pub changed: Notify,
    /// Why this standby is not ready to lead. The replica's next report has it.
    pub lead_problem: Mutex<Option<String>>,
}

impl SharedConfig {
    /// Replaces `config` by the configuration to serve, and keeps comparing until the handle is
    /// dropped. `address` names the replica. Returns `None` on a data folder, and if there is neither
    /// a mesh folder nor a stored configuration. Blocks.
    pub fn open(
        config: &mut Config,
        state: &State,
        options: &Options,
        address: SocketAddr,
        addresses: Addresses,
    ) -> anyhow::Result<Option<Arc<Self>>> {
        let Some(mut replica) = Replica::open(config, state, options, address, addresses)? else {
            return Ok(None);
        };
        *config = replica.start()?;
        let shared = Arc::new(Self {
            replica: Mutex::new(replica),
            changed: Notify::new(),
            lead_problem: Mutex::default(),
        });
        let weak = Arc::downgrade(&shared);
        tokio::spawn(async move {
            let mut has_failed = false;
            loop {
                tokio::time::sleep(COMPARE_EVERY).await;
                let Some(shared) = weak.upgrade() else { return };
                let compared = tokio::task::spawn_blocking(move || shared.compare()).await;
                let error = compared.unwrap_or_else(|error| Err(error.into())).err();
                if let Some(error) = error.as_ref().filter(|_| !has_failed) {
                    let error = format!("{error:#}");
                    tracing::warn!(error, "cannot sync the stored configuration; retrying");
                }
                has_failed = error.is_some();
            }
        });
        Ok(Some(shared))
    }

    /// Follows the stored configuration, or as the leader merges the edits that are left. Blocks.
    pub fn compare(&self) -> anyhow::Result<()> {
        let mut replica = self.replica.lock();
        if !replica.is_elected {
            replica.follow()?;
        } else if replica.catch_up()? {
            self.changed.notify_one();
        }
        let lead_problem = self.lead_problem.lock().clone();
        replica.report(lead_problem)
    }
}

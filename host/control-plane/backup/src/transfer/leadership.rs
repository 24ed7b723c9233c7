//! Makes a transfer the database's only writer, and records which folder takes part in it.

use std::path::Path;
use std::time::{Duration, Instant};

use kgents_storage_api::Table;
use kgents_storage_backend::Link;
use kgents_storage_backend::postgres::{
    Database, Leader, Lease, POLL_EVERY, Phase, Poll, Settings,
};

use super::storage::unavailable;
use crate::error::Error;

/// Well over the time in which the lease of a dead leader expires.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Key: a direction. Value: the id of the folder. It is not part of the mesh, and is not copied.
const TRANSFERS: Table = Table("transfers/1");

#[derive(Clone, Copy)]
pub(super) enum Direction {
    Import,
    Export,
}

impl Direction {
    const fn key(self) -> &'static str {
        match self {
            Self::Import => "import",
            Self::Export => "export",
        }
    }

    /// Links the folder to the database, and records it there.
    pub fn link(
        self,
        data_dir: &Path,
        database: &Database,
        settings: &Settings,
    ) -> Result<(), Error> {
        let link = Link::write(data_dir, settings)?;
        let row = TRANSFERS.put(self.key(), link.folder_id);
        database.tables().commit(&[row]).map_err(unavailable)
    }

    /// Whether the mesh has already moved in this direction, from or to the linked folder.
    pub fn has_moved(self, database: &Database, link: Option<&Link>) -> Result<bool, Error> {
        let is_past = matches!(
            (self, database.phase()?),
            (Self::Import, Some(Phase::Active)) | (_, Some(Phase::Exported))
        );
        let Some(link) = link.filter(|_| is_past) else {
            return Ok(false);
        };
        let recorded = database.tables().get(TRANSFERS, self.key());
        Ok(recorded.map_err(unavailable)?.as_deref() == Some(link.folder_id.as_bytes()))
    }
}

/// Fails if the folder is linked to another database than that of `settings`.
pub(super) fn require_same_database(link: &Link, settings: &Settings) -> Result<(), Error> {
    let linked = Database::connect(&Settings {
        url: link.settings.url.clone(),
        key_file: settings.key_file.clone(),
    })?;
    if linked.place() == Database::connect(settings)?.place() {
        Ok(())
    } else {
        Err(Error::OtherDatabase(linked.place().to_owned()))
    }
}

/// The lease, until this is dropped. No write of an earlier leader or transfer takes effect any more.
pub(super) struct Leadership(Lease);

impl Leadership {
    pub fn take(database: &Database) -> Result<Self, Error> {
        let mut election = database.election(Leader::default()).map_err(unavailable)?;
        let started = Instant::now();
        while started.elapsed() < ELECTION_TIMEOUT {
            if let Poll::Elected(lease) = election.poll().map_err(unavailable)? {
                return Ok(Self(lease));
            }
            std::thread::sleep(POLL_EVERY);
        }
        Err(Error::Led(database.place().to_owned()))
    }
}

impl Drop for Leadership {
    fn drop(&mut self) {
        // Otherwise it expires.
        let _ = self.0.release();
    }
}

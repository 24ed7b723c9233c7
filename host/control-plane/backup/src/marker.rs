//! The marker file that lists the work pending after a restore.

use std::io;
use std::path::Path;

use kgents_audit::erased::Erased;
use kgents_audit::timestamp;
use kgents_ports::ownership::TaskOwner;
use kgents_records::journal::LaterUsage;
use kgents_storage_api::Documents;
use serde::{Deserialize, Serialize};

use crate::error::{Error, cannot};

pub(crate) const MARKER: &str = "restored.json";

/// A file that a restore leaves behind, so that the next start records a `GAP` audit event and
/// deletes erased data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    /// When the backup began, in milliseconds since the epoch.
    pub backup_ms: u64,
    /// When it was restored.
    pub restored_ms: u64,
    /// The owners of the tasks and conversations that began since the backup, as far as they are known.
    #[serde(default)]
    pub owners: Vec<TaskOwner>,
    /// The ledgers that have what was spent since the backup, the most recent last.
    #[serde(default)]
    pub usage: Vec<LaterUsage>,
    /// The amounts that each restore undid and kept, in lines of `NAME: VALUE`.
    #[serde(default)]
    pub summary: String,
    /// The erased subjects whose data the backup still has.
    #[serde(default)]
    pub erased: Erased,
    /// The index of the first audit record that had not expired.
    #[serde(default)]
    pub expired_before: u64,
}

impl Marker {
    /// Describes the gap in the audit trail.
    pub fn description(&self) -> String {
        format!(
            "restored at {} from a backup of {}; the records between are missing, unless sidecars ship them again",
            timestamp(self.restored_ms),
            timestamp(self.backup_ms)
        )
    }

    /// Reads the marker among a mesh's documents, if there is one. An import copies it.
    ///
    /// # Errors
    /// If it is unreadable.
    pub fn read(root: impl Into<Documents>) -> Result<Option<Self>, Error> {
        let root: Documents = root.into();
        let read = || -> io::Result<Option<Self>> {
            let bytes = root.read(MARKER)?;
            Ok(bytes
                .map(|bytes| serde_json::from_slice(&bytes))
                .transpose()?)
        };
        read().map_err(cannot("read", Path::new(&root.place(MARKER))))
    }

    /// Writes the marker into an extracted backup.
    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        Documents::from(dir).write(MARKER, &serde_json::to_vec(self)?)
    }

    /// Removes the marker, once its `GAP` is durable.
    ///
    /// # Errors
    /// If it cannot be removed.
    pub fn remove(root: &Documents) -> Result<(), Error> {
        let failed = cannot("remove", Path::new(&root.place(MARKER)));
        root.remove(MARKER).map(drop).map_err(failed)
    }
}

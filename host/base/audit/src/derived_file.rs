//! A file derived from a segment: its leaf hashes or heads. Writing it never delays an
//! acknowledgement, and a failed write is retried later.

use crate::disk::{Disk, DiskFile};
use crate::error::Failure;
use crate::segment::{Part, file_name};

pub(crate) struct DerivedFile {
    name: String,
    file: Box<dyn DiskFile>,
    /// Length of the synced prefix.
    durable: u64,
    /// Bytes to append at the next flush.
    pending: Vec<u8>,
    /// Whether the file may hold unsynced bytes beyond `durable`.
    needs_truncate: bool,
}

impl DerivedFile {
    pub(crate) fn create(disk: &dyn Disk, segment: u64, part: Part) -> Result<Self, Failure> {
        let name = file_name(segment, part);
        let file = disk.create(&name);
        let file = file.map_err(|error| Failure::new("create", &name, error))?;
        Ok(Self {
            name,
            file,
            durable: 0,
            pending: Vec::new(),
            needs_truncate: false,
        })
    }

    /// Opens an existing file whose first `durable` bytes are valid.
    pub(crate) fn open(
        disk: &dyn Disk,
        segment: u64,
        part: Part,
        durable: u64,
    ) -> Result<Self, Failure> {
        let name = file_name(segment, part);
        let file = disk.open(&name);
        let file = file.map_err(|error| Failure::new("open", &name, error))?;
        Ok(Self {
            name,
            file,
            durable,
            pending: Vec::new(),
            needs_truncate: true,
        })
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.pending.extend_from_slice(bytes);
    }

    pub(crate) fn forget_pending(&mut self) {
        self.pending.clear();
    }

    /// Writes and syncs the pending bytes. On failure they stay pending.
    pub(crate) fn flush(&mut self) -> Result<(), Failure> {
        let fail = |operation| {
            let name = self.name.clone();
            move |error| Failure::new(operation, &name, error)
        };
        if self.needs_truncate {
            self.file.truncate(self.durable).map_err(fail("truncate"))?;
        }
        if self.pending.is_empty() && !self.needs_truncate {
            return Ok(());
        }
        self.needs_truncate = true;
        self.file.append(&self.pending).map_err(fail("write"))?;
        self.file.sync().map_err(fail("sync"))?;
        self.needs_truncate = false;
        self.durable = self.durable.saturating_add(self.pending.len() as u64);
        self.pending.clear();
        Ok(())
    }
}

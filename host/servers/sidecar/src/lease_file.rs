//! Names the current lease in the data folder, so that the next process can settle it from the log.

use kgents_audit::{Log, Position, Record};
use kgents_budget::lease::Balance;
use kgents_svid::files;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The last balance is searched for among this many of the newest records first.
const TAIL_RECORDS: u64 = 1024;

/// The inode and change time of a file. A copy of the file cannot keep them.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Fingerprint {
    inode: u64,
    changed_seconds: i64,
    changed_nanoseconds: i64,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    lease: u64,
    /// The number of records in the log when the lease began.
    from: u64,
    folder: Fingerprint,
}

pub struct LeaseFile {
    path: PathBuf,
    folder: Fingerprint,
    log: Log,
}

impl LeaseFile {
    /// `identity` is a file of the data folder that does not change, by which a copy is recognised.
    pub fn new(path: PathBuf, identity: &Path, log: Log) -> std::io::Result<Self> {
        let metadata = identity.metadata()?;
        let folder = Fingerprint {
            inode: metadata.ino(),
            changed_seconds: metadata.ctime(),
            changed_nanoseconds: metadata.ctime_nsec(),
        };
        Ok(Self { path, folder, log })
    }

    /// Stores the number of a lease that has no tokens yet. Blocks.
    pub fn begin(&self, lease: u64) -> Result<(), kgents_svid::Error> {
        let from = self.log.records();
        let folder = self.folder;
        files::write_json(
            &self.path,
            &Stored {
                lease,
                from,
                folder,
            },
        )
    }

    /// Returns the last balance of the stored lease, if there is such a lease. Blocks.
    ///
    /// # Errors
    /// When the log may lack some of its calls.
    pub fn last_balance(&self) -> anyhow::Result<Option<Balance>> {
        let Some(Stored {
            lease,
            from,
            folder,
        }) = files::read_json(&self.path)?
        else {
            return Ok(None);
        };
        let first_kept = self.log.discard_before(0)?;
        let records = self.log.records();
        anyhow::ensure!(
            folder == self.folder && from <= records,
            "the data folder was copied or changed since the lease began"
        );
        let first = from.max(first_kept);
        for start in [records.saturating_sub(TAIL_RECORDS).max(first), first] {
            let mut last = None;
            for item in self.log.replay(Position::at(start)) {
                let balance = remove_balance(&mut item?.1);
                let balance =
                    balance.and_then(|raw| serde_json::from_str::<Balance>(raw.get()).ok());
                last = balance.filter(|balance| balance.lease == lease).or(last);
            }
            if last.is_some() {
                return Ok(last);
            }
        }
        anyhow::ensure!(first == from, "the records of the lease were discarded");
        Ok(Some(Balance {
            lease,
            ..Balance::default()
        }))
    }
}

/// Removes and returns the balance that a record carries. Owners and cancelled calls, which are lists, stay.
pub fn remove_balance(record: &mut Record) -> Option<Box<RawValue>> {
    let carried = match record {
        Record::Intent(intent) => &mut intent.carried,
        Record::Outcome(outcome) => &mut outcome.carried,
    };
    carried.take_if(|raw| raw.get().starts_with('{'))
}

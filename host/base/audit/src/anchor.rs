//! A copy of the log's last head, stored outside the log.
//!
//! A log that was removed, or cut short together with its heads, still verifies. It lacks the
//! anchor's head, however, so the loss shows. The anchor then keeps the loss until a `GAP` records it.
//!
//! INVARIANT: the anchor has only a head that is durable in the log, so a crash is never a loss.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kgents_storage_api::Documents;
use serde::{Deserialize, Serialize};

use crate::config::Config;
use crate::disk::Disk;
use crate::error::{Error, Failure};
use crate::heads::note_at;
use crate::keys::Keys;
use crate::log::Log;
use crate::merkle::to_hex;
use crate::note::Head;
use crate::recovery::Recovery;
use crate::segment::parse_name;
use crate::verify::verify_from;

/// The anchor's document, next to the log's folder.
pub const FILE: &str = "audit-anchor.json";
/// A replica's own copy. The dot keeps it out of backups and exports.
const LOCAL_FILE: &str = ".audit-anchor.json";

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    /// The log's first key; `None` if no log is expected.
    log: Option<String>,
    head: Option<Checkpoint>,
    /// Descriptions of the losses that have no event yet.
    losses: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Checkpoint {
    size: u64,
    /// In hex.
    root: String,
    signed_at: String,
}

impl Checkpoint {
    fn of(head: Head) -> Self {
        Self {
            size: head.size,
            root: to_hex(&head.root),
            signed_at: head.signed_at.unwrap_or_default(),
        }
    }

    /// Whether this is the head in a stored note.
    fn is_in(&self, note: Option<String>) -> bool {
        let head = note.and_then(|note| {
            let text = note.split_inclusive("\n\n").next()?.strip_suffix('\n')?;
            Head::parse(text).ok()
        });
        head.is_some_and(|head| to_hex(&head.root) == self.root)
    }
}

impl Stored {
    fn describe_loss(&self) -> String {
        match &self.head {
            Some(Checkpoint {
                size, signed_at, ..
            }) => format!(
                "the log lacks its checkpoint of {size} records, signed at {signed_at}; it was \
                 removed, replaced or cut short, so records are missing"
            ),
            None => "the log was removed, so any records that it had are missing".to_owned(),
        }
    }
}

/// The anchor of one log. All methods block.
pub struct Anchor {
    documents: Documents,
    name: &'static str,
    stored: Mutex<Stored>,
}

impl Anchor {
    /// Reads the anchor among a mesh's or sidecar's documents. A missing or damaged one expects nothing.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn load(documents: Documents) -> Result<Self, Error> {
        Self::load_named(documents, FILE)
    }

    /// Reads a replica's own anchor, which a rollback of its database does not reach.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn load_local(data_dir: &Path) -> Result<Self, Error> {
        Self::load_named(data_dir.into(), LOCAL_FILE)
    }

    fn load_named(documents: Documents, name: &'static str) -> Result<Self, Error> {
        let parse = |bytes: Vec<u8>| {
            serde_json::from_slice(&bytes)
                .map_err(|why| io::Error::new(ErrorKind::InvalidData, why))
        };
        let read = documents.read(name);
        let stored = match read.and_then(|bytes| bytes.map(parse).transpose()) {
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                tracing::warn!(file = name, %error, "ignoring the audit log's damaged anchor");
                None
            }
            read => read.map_err(|error| Failure::new("read", name, error))?,
        };
        Ok(Self {
            documents,
            name,
            stored: Mutex::new(stored.unwrap_or_default()),
        })
    }

    /// Opens the log as [`Log::open`] does, and notes a loss if the log lacks the anchor's head.
    ///
    /// # Errors
    /// As [`Log::open`], and if a loss cannot be stored.
    pub fn open_log(
        &self,
        disk: Arc<dyn Disk>,
        config: Config,
        keys: Keys,
    ) -> Result<(Log, Recovery), Error> {
        let is_new = !has_segments(&*disk)?;
        let (log, recovery) = Log::open(disk, config, keys)?;
        let stored = self.lock().clone();
        if stored.log.is_some() && (is_new || !has_head(&log, &stored)?) {
            self.note_loss(stored.describe_loss())?;
        }
        if let Err(error) = self.advance(&log) {
            tracing::warn!(code = error.code(), %error, "cannot store the audit log's anchor");
        }
        Ok((log, recovery))
    }

    /// Describes the loss, if the log on `disk` lacks the anchor's head. A mesh may be writing to it.
    ///
    /// # Errors
    /// If the log is unreadable or damaged.
    pub fn find_loss(&self, disk: &dyn Disk) -> Result<Option<String>, Error> {
        let stored = self.lock().clone();
        let is_whole = match &stored.head {
            _ if stored.log.is_none() => true,
            _ if !has_segments(disk)? => false,
            Some(head) => head.is_in(note_at(disk, head.size)?),
            None => true,
        };
        Ok((!is_whole).then(|| stored.describe_loss()))
    }

    /// Describes the loss, if `log` is this anchor's log in an earlier state, and has recorded no gap
    /// in its own records since the anchor's head.
    ///
    /// # Errors
    /// If the log cannot be read.
    pub fn find_rollback(&self, log: &Log) -> Result<Option<String>, Error> {
        let stored = self.lock().clone();
        let is_same_log = stored.log == Some(log.keyring().first().to_string());
        let Some(head) = stored.head.as_ref().filter(|_| is_same_log) else {
            return Ok(None);
        };
        if has_head(log, &stored)? {
            return Ok(None);
        }
        let gaps = verify_from(log.disk(), None, 0)?.gaps;
        let is_recorded = gaps.iter().any(|gap| {
            gap.target == crate::gaps::TARGET && gap.timestamp.as_ref() >= Some(&head.signed_at)
        });
        Ok((!is_recorded).then(|| stored.describe_loss()))
    }

    /// The log's first key, if a log is expected.
    pub fn log_key(&self) -> Option<String> {
        self.lock().log.clone()
    }

    /// Stores the last head of `log`, if that has changed.
    ///
    /// # Errors
    /// If the document cannot be written.
    pub fn advance(&self, log: &Log) -> Result<(), Error> {
        self.change(|stored| {
            stored.log = Some(log.keyring().first().to_string());
            stored.head = log.head().filter(|head| head.size > 0).map(Checkpoint::of);
        })
    }

    /// Stores a loss for the next `GAP`. It explains why the log lacks the anchor's head.
    ///
    /// # Errors
    /// If the document cannot be written.
    pub fn note_loss(&self, description: String) -> Result<(), Error> {
        self.change(|stored| {
            stored.log = None;
            stored.head = None;
            stored.losses.push(description);
        })
    }

    /// Describes the losses that have no event yet, oldest first.
    pub fn losses(&self) -> Vec<String> {
        self.lock().losses.clone()
    }

    /// Forgets the losses, once their events are durable.
    ///
    /// # Errors
    /// If the document cannot be written.
    pub fn clear_losses(&self) -> Result<(), Error> {
        self.change(|stored| stored.losses.clear())
    }

    fn change(&self, edit: impl FnOnce(&mut Stored)) -> Result<(), Error> {
        let mut stored = self.lock();
        let mut changed = stored.clone();
        edit(&mut changed);
        if changed != *stored {
            let json = serde_json::to_vec(&changed).map_err(io::Error::from);
            json.and_then(|json| self.documents.write(self.name, &json))
                .map_err(|error| Failure::new("write", self.name, error))?;
            *stored = changed;
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Stored> {
        self.stored.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn has_head(log: &Log, stored: &Stored) -> Result<bool, Error> {
    match &stored.head {
        Some(head) if log.head().map(Checkpoint::of).as_ref() != Some(head) => {
            Ok(head.is_in(log.note_at(head.size)?))
        }
        _ => Ok(true),
    }
}

/// Whether `disk` has any file of a segment.
///
/// # Errors
/// If it cannot be listed.
pub fn has_segments(disk: &dyn Disk) -> Result<bool, Error> {
    match disk.list() {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(Failure::new("list", &disk.place(), error).into()),
        Ok(names) => Ok(names.iter().any(|name| parse_name(name).is_some())),
    }
}

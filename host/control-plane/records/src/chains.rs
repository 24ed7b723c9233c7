//! Stores the chains of open tasks, their spending, and the stopped requests.
//!
//! The rows are a checkpoint of what the audit records carry. A data subject is only in its row,
//! encrypted with the subject's key, because nothing in the log can be erased. An ended chain that
//! comes back does no harm, since its agent is asked about the task before it is used.
//!
//! A subject's key can be unreadable for a while. A stored chain then keeps its row, and a start loads
//! it with [`UNREAD_SUBJECT`]. A new chain is marked as unstored, so its task is not acknowledged.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::sync::Arc;

use kgents_audit::subjects::{SealedSubject, Subjects};
use kgents_ports::delegation::{
    AccountRecord, CallRecord, ChainEffects, ERASED_SUBJECT, OpenCalls, Restorer, Token,
    UNREAD_SUBJECT, is_cancellation,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::store::{Error, Store};

const TASK: &str = "task/";
const STOPPED: &str = "stopped/";
/// The caller that a stop counts against. Earlier releases need the stop's own row to be a number.
const STOPPED_BY: &str = "stopped-by/";

/// The row of a call.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Row {
    /// A replica of a release that would ignore the cap or the subject cannot read this form.
    Private {
        call: CallRecord,
        accounts: Vec<AccountRecord>,
        subject: Option<SealedSubject>,
    },
    Plain(CallRecord),
}

/// The open calls of a nucleus, and their rows.
pub struct Chains {
    /// The calls.
    pub calls: Arc<OpenCalls>,
    store: Arc<Store>,
    subjects: Subjects,
    /// The cancellations that have a row. Held during a write, so that rows are written in order.
    cancellations: Mutex<BTreeSet<String>>,
    /// The subject in each row, so that writing the row again needs no key.
    stored_subjects: Mutex<HashMap<Token, StoredSubject>>,
}

#[derive(Clone)]
struct StoredSubject {
    /// [`UNREAD_SUBJECT`] until `sealed` has been opened.
    id: String,
    sealed: SealedSubject,
}

impl Chains {
    /// An empty table. [`Journal::open`](crate::journal::Journal::open) fills it.
    ///
    /// # Errors
    /// If the system has no randomness.
    pub fn new(store: Arc<Store>, subjects: Subjects) -> io::Result<Self> {
        Ok(Self {
            calls: Arc::new(OpenCalls::new()?),
            store,
            subjects,
            cancellations: Mutex::default(),
            stored_subjects: Mutex::default(),
        })
    }

    /// Loads the stored rows. Returns the restorer for the records after them. Blocks.
    pub(crate) fn load(&self) -> Result<Restorer<'_>, Error> {
        let mut restorer = Restorer::new(&self.calls);
        let rows = self.store.chains()?.into_iter();
        let (owners, rows): (Vec<_>, _) = rows.partition(|(key, _)| key.starts_with(STOPPED_BY));
        for (key, row) in rows {
            let loaded = match key.strip_prefix(STOPPED) {
                Some(name) => self.load_stop(name, &row),
                None => self.decode(&row).map(|effects| restorer.apply(effects, 0)),
            };
            if let Err(error) = loaded {
                tracing::warn!(%error, "cannot load a stored chain; its agent's calls lose their caller");
            }
        }
        for (key, svid) in owners {
            let name = key.trim_start_matches(STOPPED_BY);
            self.calls
                .restore_stop_owner(name, &String::from_utf8_lossy(&svid));
        }
        drop(self.calls.take_changes());
        Ok(restorer)
    }

    fn load_stop(&self, name: &str, row: &[u8]) -> io::Result<()> {
        let at_ms = serde_json::from_slice(row)?;
        self.calls
            .change_stopped(|stopped| stopped.extend([(name.to_owned(), at_ms)]));
        self.cancellations
            .lock()
            .extend(is_cancellation(name).then(|| name.to_owned()));
        Ok(())
    }

    fn decode(&self, row: &[u8]) -> io::Result<ChainEffects> {
        let (mut call, accounts, subject) = match serde_json::from_slice(row)? {
            Row::Private {
                call,
                accounts,
                subject,
            } => (call, accounts, subject),
            Row::Plain(call) => (call, Vec::new(), None),
        };
        if let Some((sealed, origin)) = subject.zip(call.hop.callers.first_mut()) {
            let id = self.open_subject(&sealed).unwrap_or_else(|error| {
                tracing::error!(%error, "a chain's calls are refused until its subject's key can be read");
                UNREAD_SUBJECT.to_owned()
            });
            *origin = origin.clone().about(&id);
            let stored = StoredSubject { id, sealed };
            self.stored_subjects.lock().insert(call.token, stored);
        }
        Ok(ChainEffects {
            call: Some(Box::new(call)),
            accounts,
            ..ChainEffects::default()
        })
    }

    fn open_subject(&self, sealed: &SealedSubject) -> Result<String, kgents_audit::Error> {
        let id = self.subjects.open(sealed)?;
        Ok(id.unwrap_or_else(|| ERASED_SUBJECT.to_owned()))
    }

    /// Gives the loaded chains their subjects, if those keys can be read by now. Blocks.
    fn open_unread_subjects(&self) {
        let mut stored_subjects = self.stored_subjects.lock();
        stored_subjects.retain(|token, stored| {
            let Some(call) = self.calls.get(*token) else {
                return false;
            };
            if stored.id == UNREAD_SUBJECT
                && let Ok(id) = self.open_subject(&stored.sealed)
            {
                self.calls.replace_subject(&call, UNREAD_SUBJECT, &id);
                stored.id = id;
            }
            true
        });
    }

    /// Encrypts the subject of a call; `None` if it was erased.
    fn seal_subject(&self, token: Token, id: &str) -> io::Result<Option<SealedSubject>> {
        let mut stored_subjects = self.stored_subjects.lock();
        if let Some(stored) = stored_subjects.get(&token).filter(|stored| stored.id == id) {
            return Ok(Some(stored.sealed.clone()));
        }
        stored_subjects.remove(&token);
        if id == ERASED_SUBJECT {
            return Ok(None);
        }
        let sealed = self.subjects.seal(id).map_err(io::Error::other)?;
        if let Some(sealed) = sealed.clone() {
            let id = id.to_owned();
            stored_subjects.insert(token, StoredSubject { id, sealed });
        }
        Ok(sealed)
    }

    fn encode(&self, mut call: CallRecord) -> io::Result<Vec<u8>> {
        if !call.hop.is_private() {
            return Ok(serde_json::to_vec(&Row::Plain(call))?);
        }
        let sealing = call
            .hop
            .subject()
            .map(|subject| self.seal_subject(call.token, subject));
        let subject = sealing.transpose()?;
        // Only an erased subject has no key.
        let is_erased = matches!(subject, Some(None));
        for caller in &mut call.hop.callers {
            *caller = if is_erased {
                caller.clone().about(ERASED_SUBJECT)
            } else {
                caller.without_subject()
            };
        }
        let subject = subject.flatten();
        let accounts = call
            .hop
            .account
            .iter()
            .flat_map(|it| it.records())
            .collect();
        Ok(serde_json::to_vec(&Row::Private {
            call,
            accounts,
            subject,
        })?)
    }

    /// Removes a data subject's id from the chains and their rows. Blocks.
    ///
    /// # Errors
    /// If the store fails.
    pub fn erase(&self, subject: &str, now_ms: u64) -> Result<(), Error> {
        self.open_unread_subjects();
        self.calls.forget_subject(subject);
        self.save(now_ms)
    }

    /// Writes what has changed, and forgets old stops. After a failure the next call retries. Blocks.
    pub(crate) fn save(&self, now_ms: u64) -> Result<(), Error> {
        let mut cancellations = self.cancellations.lock();
        self.open_unread_subjects();
        let changes = self.calls.take_changes();
        let expired = self.calls.expired_stops(now_ms);
        let tokens: Vec<_> = changes.iter().map(|(token, _)| *token).collect();
        let mut current = self.calls.stopped();
        current.retain(|name, _| is_cancellation(name) && !expired.contains(name));
        let added = current
            .iter()
            .filter(|(name, _)| !cancellations.contains(*name));
        let added = added.flat_map(|(name, at_ms)| stop_rows(&self.calls, name, Some(*at_ms)));
        // Another cluster's cancellation ends when that cluster no longer lists it.
        let removed = cancellations
            .iter()
            .filter(|name| !current.contains_key(*name));
        let removed: BTreeSet<_> = removed.chain(&expired).collect();
        let mut rows: Vec<_> = added
            .chain(
                removed
                    .iter()
                    .flat_map(|it| stop_rows(&self.calls, it, None)),
            )
            .collect();
        for (token, record) in changes {
            let row = record.map(|record| self.encode(record)).transpose();
            if let Some(call) = self.calls.get(token) {
                if let (Err(error), false) = (&row, call.is_unstored()) {
                    tracing::error!(%error, "cannot store a chain; retrying");
                }
                call.set_unstored(row.is_err());
            }
            match row {
                Ok(row) => rows.push((format!("{TASK}{}", token.text()), row)),
                // The earlier row stays. A message that would restrict it further is refused.
                Err(_) => self.calls.restore_changes(std::iter::once(token)),
            }
        }
        if !rows.is_empty() {
            let written = self.store.change_chains(&rows);
            written.inspect_err(|_| self.calls.restore_changes(tokens.into_iter()))?;
        }
        self.calls
            .change_stopped(|all| all.retain(|name, _| !expired.contains(name)));
        *cancellations = current.into_keys().collect();
        Ok(())
    }
}

/// Stops a request for the operator, durably. It is stopped in this process even if the write
/// fails. Blocks.
pub fn stop(store: &Store, calls: &OpenCalls, request: &str, now_ms: u64) -> Result<(), Error> {
    // A stop without an owner has no limit.
    let _ = calls.stop(request, None, now_ms);
    store_stop(store, calls, request, now_ms)
}

/// Stores a stop that [`OpenCalls::stop`] has made at `at_ms`. Blocks.
pub fn store_stop(
    store: &Store,
    calls: &OpenCalls,
    request: &str,
    at_ms: u64,
) -> Result<(), Error> {
    store.change_chains(&stop_rows(calls, request, Some(at_ms)))
}

/// The rows of a stop or a cancellation. Without a time, they delete it.
fn stop_rows(calls: &OpenCalls, name: &str, at_ms: Option<u64>) -> [(String, Option<Vec<u8>>); 2] {
    let owner = at_ms.and_then(|_| calls.stop_owner(name));
    [
        (
            format!("{STOPPED}{name}"),
            at_ms.map(|it| it.to_string().into_bytes()),
        ),
        (
            format!("{STOPPED_BY}{name}"),
            owner.map(|it| it.as_bytes().to_vec()),
        ),
    ]
}

#[cfg(test)]
mod tests;

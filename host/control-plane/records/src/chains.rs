//! Stores the chains of open tasks, their spending, and the stopped requests.
//!
//! The rows are a checkpoint of what the audit records carry. A data subject is only in its row,
//! encrypted with the subject's key, because nothing in the log can be erased. An ended chain that
//! comes back does no harm, since its agent is asked about the task before it is used.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use kgents_audit::subjects::{SealedSubject, Subjects};
use kgents_ports::delegation::{
    AccountRecord, CallRecord, ChainEffects, ERASED_SUBJECT, OpenCalls, Restorer, is_cancellation,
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
            let subject = self.subjects.open(&sealed).map_err(io::Error::other)?;
            *origin = origin
                .clone()
                .about(subject.as_deref().unwrap_or(ERASED_SUBJECT));
        }
        Ok(ChainEffects {
            call: Some(Box::new(call)),
            accounts,
            ..ChainEffects::default()
        })
    }

    fn encode(&self, mut call: CallRecord) -> io::Result<Vec<u8>> {
        if !call.hop.is_private() {
            return Ok(serde_json::to_vec(&Row::Plain(call))?);
        }
        let sealing = call
            .hop
            .subject()
            .map(|subject| self.subjects.seal(subject));
        let subject = sealing.transpose().map_err(io::Error::other)?;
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
        self.calls.forget_subject(subject);
        self.save(now_ms)
    }

    /// Writes what has changed, and forgets old stops. After a failure the next call retries. Blocks.
    pub(crate) fn save(&self, now_ms: u64) -> Result<(), Error> {
        let mut cancellations = self.cancellations.lock();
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
            if let Err(error) = &row {
                tracing::error!(%error, "cannot store a chain; retrying");
                self.calls.restore_changes(std::iter::once(token));
            }
            // After an error the earlier row is deleted, since it may lack a later restriction.
            rows.push((format!("{TASK}{}", token.text()), row.unwrap_or_default()));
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
mod tests {
    use kgents_ports::delegation::{Callee, Flags, Hop};
    use kgents_ports::principal::Principal;
    use kgents_storage_api::{Documents, MemoryStore};

    use super::*;

    #[test]
    fn a_chain_is_stored_once_its_subjects_key_can_be_read_again() {
        let folder = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(&folder.path().join("state.redb")).unwrap());
        let keys = Arc::new(MemoryStore::default());
        let subjects = Subjects::of(Documents::new(Arc::clone(&keys) as _));
        subjects.get_or_create("customer").unwrap();
        let chains = Chains::new(Arc::clone(&store), subjects.clone()).unwrap();
        let user = Principal::anonymous("mesh.local").about("customer");
        let token = chains.calls.issue(Flags::default());
        chains.calls.keep(CallRecord {
            token,
            hop: Hop::default().made_by(user, "event".into()),
            callee: Callee {
                name: "planner".to_owned(),
                namespace: None,
                is_remote: false,
            },
            opened_ms: 0,
            task: Some("task".to_owned()),
        });

        keys.fail_reads(true);
        chains.save(0).unwrap();
        keys.fail_reads(false);
        chains.save(0).unwrap();

        let restarted = Chains::new(store, subjects).unwrap();
        restarted.load().unwrap();
        let call = restarted.calls.get(token).unwrap();
        assert_eq!(call.hop.subject(), Some("customer"));
    }
}

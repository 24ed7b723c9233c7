//! Stores the chains of the agent's open tasks, one file each, so that they outlast a restart.
//!
//! The files are not synced: after a crash of the machine, the agent's tasks are gone too. An ended
//! chain that comes back does no harm, since the agent is asked about the task before it is used.

use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, mem};

use kgents_ports::delegation::{CallRecord, OpenCalls, Token};
use kgents_types::Payload;
use serde::{Deserialize, Serialize};

use crate::link::FailureLog;

const SAVE_EVERY: Duration = Duration::from_millis(250);

/// A call with the parts of its hop that a [`CallRecord`] does not serialize.
#[derive(Serialize, Deserialize)]
struct Stored {
    record: CallRecord,
    proof: Vec<Payload>,
    proven_ms: Option<u64>,
}

pub struct ChainFiles {
    folder: PathBuf,
    calls: Arc<OpenCalls>,
}

impl ChainFiles {
    /// Loads the chains in the data folder into `calls`. Blocks.
    pub fn open(data: &Path, calls: Arc<OpenCalls>) -> io::Result<Self> {
        let folder = data.join("chains");
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&folder)?;
        for entry in fs::read_dir(&folder)? {
            let path = entry?.path();
            match serde_json::from_slice::<Stored>(&fs::read(&path)?) {
                Ok(mut stored) => {
                    let hop = &mut stored.record.hop;
                    hop.proof = stored.proof;
                    hop.proven_ms = stored.proven_ms;
                    drop(calls.restore(stored.record));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot read a stored chain; its task's calls lose their caller");
                    fs::remove_file(path)?;
                }
            }
        }
        drop(calls.take_changes());
        Ok(Self { folder, calls })
    }

    /// Saves the changes, for ever.
    pub async fn keep_saving(&self) {
        let mut failure_log = FailureLog::default();
        loop {
            tokio::time::sleep(SAVE_EVERY).await;
            failure_log.note("store the chains of open tasks", &self.save());
        }
    }

    /// Writes what has changed. After a failure the next call retries.
    pub fn save(&self) -> anyhow::Result<()> {
        let changes = self.calls.take_changes();
        if changes.is_empty() {
            return Ok(());
        }
        let tokens: Vec<Token> = changes.iter().map(|(token, _)| *token).collect();
        let mut each = changes.into_iter();
        let written = tokio::task::block_in_place(|| each.try_for_each(|it| self.write(it)));
        Ok(written.inspect_err(|_| self.calls.restore_changes(tokens.into_iter()))?)
    }

    fn write(&self, (token, record): (Token, Option<CallRecord>)) -> io::Result<()> {
        let path = self.folder.join(token.text());
        let Some(mut record) = record.filter(|it| !it.hop.is_private()) else {
            return match fs::remove_file(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed,
            };
        };
        let stored = Stored {
            proof: mem::take(&mut record.hop.proof),
            proven_ms: record.hop.proven_ms,
            record,
        };
        let mut options = fs::OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        options.open(path)?.write_all(&serde_json::to_vec(&stored)?)
    }
}

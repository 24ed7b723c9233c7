//! Audits the commands that change the documents without the leader, such as `kgents identity revoke`.
//!
//! INVARIANT: an entry of the outbox notes the log's size before its event is appended, and is removed
//! once the event is durable. So a later attempt or leader finds the event, and does not repeat it.

use std::time::Duration;

use kgents_audit::{DecisionOutcome, Log, Position, Record};
use kgents_backup::unaudited::{Command, Entry};
use kgents_exchange::{Exchange, Notice};
use kgents_nucleus::Nucleus;
use kgents_ports::Effects;
use kgents_storage_api::Documents;
use kgents_types::caller::nucleus_id;
use tokio::task::{block_in_place, spawn_blocking};

/// As often as the nucleus reads the revocations themselves.
const POLL_EVERY: Duration = Duration::from_secs(1);

struct Recorder {
    exchange: Exchange,
    log: Log,
    documents: Documents,
    svid: String,
}

/// Records the commands since the last run, and returns the task that records later ones.
pub(crate) async fn start(nucleus: &Nucleus) -> impl Future<Output = ()> + use<> {
    let recorder = Recorder {
        exchange: nucleus.exchange.clone(),
        log: nucleus.log.clone(),
        documents: nucleus.state.documents(),
        svid: nucleus_id(nucleus.authority.trust_domain()),
    };
    // A full disk must not stop the start. The task tries again, and logs the failure.
    let _ = recorder.record_all().await;
    async move {
        let mut was_failing = false;
        loop {
            tokio::time::sleep(POLL_EVERY).await;
            let error = recorder.record_all().await.err();
            if let Some(error) = error.as_ref().filter(|_| !was_failing) {
                tracing::warn!(%error, "cannot audit the offline commands; retrying");
            }
            was_failing = error.is_some();
        }
    }
}

impl Recorder {
    /// An entry that fails does not hold up the others.
    async fn record_all(&self) -> anyhow::Result<()> {
        let documents = self.documents.clone();
        let entries = spawn_blocking(move || Entry::read_all(&documents)).await??;
        let mut result = Ok(());
        for entry in entries {
            let recorded = match entry {
                Ok(entry) => self.record(entry).await,
                Err(damaged) => Err(damaged.into()),
            };
            result = result.and(recorded);
        }
        result
    }

    async fn record(&self, mut entry: Entry) -> anyhow::Result<()> {
        if !block_in_place(|| self.is_recorded(&entry)) {
            entry.from_index = Some(self.log.records());
            block_in_place(|| entry.write(&self.documents))?;
            let command = &entry.command;
            let mut event = self.exchange.event(Notice {
                kind: command.kind(),
                svid: &self.svid,
                target: &command.target(),
                operation: command.operation(),
                outcome: DecisionOutcome::Allowed,
                reason: None,
            });
            event.spec.action.method = command.method();
            event.spec.action.diff = Some(serde_json::to_string(command)?);
            let audit = &self.exchange.audit;
            let position = audit.conclude(event, Effects::default())?;
            audit.durable(position).await?;
        }
        Ok(block_in_place(|| entry.remove(&self.documents))?)
    }

    /// Whether an earlier attempt has appended the event. A damaged log counts as lacking it.
    fn is_recorded(&self, entry: &Entry) -> bool {
        let Some(from_index) = entry.from_index else {
            return false;
        };
        let records = self.log.replay(Position::at(from_index));
        records.map_while(Result::ok).any(|(_, record)| {
            let Record::Outcome(outcome) = record else {
                return false;
            };
            let command = Command::from_action(&outcome.event.spec.action);
            outcome.event.metadata.recorded_by.is_none() && command.as_ref() == Some(&entry.command)
        })
    }
}

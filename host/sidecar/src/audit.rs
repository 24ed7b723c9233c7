//! The sidecar's own audit log, in the same format as that of the nucleus.

use anyhow::Context as _;
use futures_util::future::BoxFuture;
use kgents_audit::{AgentAuditEvent, Config, FsDisk, Intent, Keys, Log, Outcome, Record};
use kgents_exchange::clock::{Clock as _, SystemClock};
use kgents_exchange::ports::{Audit, Effects, LogPosition, Reservation};
use kgents_types::{Failure, FailureKind};
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::Arc;

/// Opens or creates the log and its keys under `data`.
pub fn open(data: &Path, cluster: &str) -> anyhow::Result<Log> {
    let mut folder = DirBuilder::new();
    folder
        .recursive(true)
        .mode(0o700)
        .create(data)
        .with_context(|| format!("cannot create `{}`", data.display()))?;
    let open = || {
        let keys = Keys::load_or_create(&data.join("identity"))?;
        let disk = Arc::new(FsDisk::open(&data.join("audit"))?);
        Log::open(
            disk,
            Config::new(cluster, Arc::new(|| SystemClock.now_ms())),
            keys,
        )
    };
    let (log, _) =
        open().with_context(|| format!("cannot open the audit log in `{}`", data.display()))?;
    Ok(log)
}

/// The audit port over a log. No ledger rides on it, since the sidecar has no budgets.
pub struct AuditLog(pub Log);

impl Audit for AuditLog {
    fn intend(
        &self,
        intent: Intent,
        _reserve: Option<Reservation>,
    ) -> Result<LogPosition, Failure> {
        self.0.append(&Record::Intent(intent)).map_err(unavailable)
    }

    fn conclude(&self, event: AgentAuditEvent, _effects: Effects) -> Result<LogPosition, Failure> {
        let outcome = Outcome {
            event,
            carried: None,
        };
        self.0
            .append(&Record::Outcome(outcome))
            .map_err(unavailable)
    }

    fn durable(&self, place: LogPosition) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move { self.0.durable(place).await.map_err(unavailable) })
    }

    fn is_failing(&self) -> bool {
        self.0.is_failing()
    }

    fn input_hash(&self, input: &[u8]) -> String {
        self.0.input_hash(input)
    }
}

fn unavailable(error: kgents_audit::Error) -> Failure {
    tracing::error!(code = error.code(), %error, "cannot write to the audit log");
    Failure::new(FailureKind::Unavailable, "cannot write to the audit log")
        .hint("check the disk of the sidecar's data folder")
}

//! The audit port: the sidecar's own log, in the format of the nucleus's, and its reservations.

use crate::credit::{Credit, had_old_receipt};
use crate::credit_book::Counted;
use crate::leases::Leases;
use crate::shipper::Shipper;
use futures_util::future::BoxFuture;
use kgents_audit::{AgentAuditEvent, Intent, Log, Record};
use kgents_peer::messages::{CancelledCalls, StartedTasks};
use kgents_ports::{Audit, Effects, LogPosition, Reservation};
use kgents_types::{Failure, FailureKind};
use serde_json::value::to_raw_value;
use std::sync::Arc;
use std::time::Instant;

#[derive(Clone)]
pub struct Journal {
    pub log: Log,
    pub leases: Arc<Leases>,
    pub credit: Arc<Credit>,
    pub shipper: Arc<Shipper>,
    pub steering: Arc<kgents_ports::steering::Steering>,
    /// Whether a record is durable only once the nucleus has it.
    pub is_strict: bool,
    /// Whether its calls go to the sidecar's agent, whose tasks the nucleus must learn of.
    pub is_inbound: bool,
}

impl Journal {
    fn append(&self, record: Record) -> Result<LogPosition, Failure> {
        self.log.append(record).map_err(unavailable)
    }
}

impl Audit for Journal {
    /// A reservation without an account is charged by another process.
    fn intend(
        &self,
        mut intent: Intent,
        reserve: Option<Reservation>,
    ) -> Result<LogPosition, Failure> {
        if let Some(reservation) = reserve.as_ref().filter(|_| self.is_inbound) {
            self.credit
                .reserve(&intent, &reservation.consumer, reservation.tokens)?;
        }
        let Some(reservation) = reserve.filter(|reservation| !reservation.account.is_empty())
        else {
            return self.append(Record::Intent(intent));
        };
        self.leases
            .reserve(intent.event.clone(), reservation.tokens, |balance| {
                intent.carried = to_raw_value(&balance).ok();
                self.append(Record::Intent(intent))
            })
    }

    fn conclude(
        &self,
        mut event: AgentAuditEvent,
        effects: Effects,
    ) -> Result<LogPosition, Failure> {
        if let Some(text) = effects.failure {
            self.shipper.add_failure(&event.metadata.name, *text);
        }
        if !self.is_inbound {
            self.steering.note(&event);
            let name = event.metadata.name.clone();
            return self.leases.settle(&name, effects.used, |balance| {
                let carried = balance.and_then(|balance| to_raw_value(&balance).ok());
                self.append(Record::outcome(event, carried))
            });
        }
        // A refused request may have named another agent, but it came to this one.
        event.spec.action.target = self.shipper.agent().into();
        let owners: StartedTasks = effects
            .task
            .into_iter()
            .chain(effects.conversations)
            .collect();
        let cancelled: CancelledCalls = effects.chain.cancelled;
        let carried = if cancelled.is_empty() {
            to_raw_value(&owners).ok().filter(|_| !owners.is_empty())
        } else {
            to_raw_value(&cancelled).ok()
        };
        let name = event.metadata.name.clone();
        let is_doubtful = effects.used > 0 && had_old_receipt(&event);
        let appended = self.append(Record::outcome(event, carried));
        let counted = match &appended {
            Ok(position) if !is_doubtful => Counted::AtRecord(position.index()),
            _ => Counted::Doubtful(Instant::now()),
        };
        self.credit.settle(&name, effects.used, counted);
        appended
    }

    fn durable(&self, place: LogPosition) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            self.log.durable(place).await.map_err(unavailable)?;
            if self.is_strict {
                self.shipper.shipped(place.next().index()).await
            } else {
                Ok(())
            }
        })
    }

    fn is_unavailable(&self) -> bool {
        self.log.is_failing()
    }

    fn input_hash(&self, input: &[u8]) -> smol_str::SmolStr {
        self.log.input_hash(input)
    }
}

fn unavailable(error: kgents_audit::Error) -> Failure {
    tracing::error!(code = error.code(), %error, "cannot write to the audit log");
    Failure::new(FailureKind::Unavailable, "cannot write to the audit log")
        .hint("check the disk of the sidecar's data folder")
}

//! The audit port: the sidecar's own log, in the format of the nucleus's, and its reservations.

use crate::leases::Leases;
use crate::shipper::Shipper;
use futures_util::future::BoxFuture;
use kgents_audit::{AgentAuditEvent, Intent, Log, Outcome, Record};
use kgents_exchange::ports::{Audit, Effects, LogPosition, Reservation};
use kgents_peer::messages::Carried;
use kgents_types::{Failure, FailureKind};
use std::sync::Arc;

#[derive(Clone)]
pub struct Journal {
    pub log: Log,
    pub leases: Arc<Leases>,
    pub shipper: Arc<Shipper>,
    /// Whether a record is durable only once the nucleus has it.
    pub is_strict: bool,
    /// Whether its calls go to the sidecar's agent, whose tasks the nucleus must learn of.
    pub is_inbound: bool,
}

impl Audit for Journal {
    /// A reservation without an account is charged by another process.
    fn intend(&self, intent: Intent, reserve: Option<Reservation>) -> Result<LogPosition, Failure> {
        if let Some(reservation) = reserve.filter(|reservation| !reservation.account.is_empty()) {
            self.leases.reserve(&intent.event, reservation.tokens)?;
        }
        // If this fails, the outcome that follows ends the reservation.
        self.log
            .append(&Record::Intent(intent))
            .map_err(unavailable)
    }

    fn conclude(
        &self,
        mut event: AgentAuditEvent,
        effects: Effects,
    ) -> Result<LogPosition, Failure> {
        let mut carried = None;
        if self.is_inbound {
            // A refused request may have named another agent, but it came to this one.
            self.shipper
                .agent()
                .clone_into(&mut event.spec.action.target);
            let owners: Carried = effects
                .task
                .into_iter()
                .chain(effects.conversations)
                .collect();
            carried = serde_json::value::to_raw_value(&owners)
                .ok()
                .filter(|_| !owners.is_empty());
        } else {
            self.leases.settle(&event.metadata.name, effects.used);
        }
        self.log
            .append(&Record::Outcome(Outcome { event, carried }))
            .map_err(unavailable)
    }

    fn durable(&self, place: LogPosition) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            self.log.durable(place).await.map_err(unavailable)?;
            match self.is_strict {
                true => self.shipper.shipped(place.next().index()).await,
                false => Ok(()),
            }
        })
    }

    fn is_failing(&self) -> bool {
        self.log.is_failing()
    }

    fn input_hash(&self, input: &[u8]) -> String {
        self.log.input_hash(input)
    }
}

fn unavailable(error: kgents_audit::Error) -> Failure {
    tracing::error!(code = error.code(), %error, "cannot write to the audit log");
    Failure::new(FailureKind::Unavailable, "cannot write to the audit log")
        .hint("check the disk of the sidecar's data folder")
}

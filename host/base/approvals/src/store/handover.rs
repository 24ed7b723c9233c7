//! Lets held calls go on waiting on a former leader, while reviewers decide at the next one.
//!
//! The former leader polls for changes. It writes by compare-and-swap, so an approval is still used
//! at most once.

use kgents_types::Failure;
use serde::{Deserialize, Serialize};

use super::{Approvals, Record};
use crate::approval::{Kind, Status};
use crate::cannot_store;

type Ask = dyn Fn(LeaderRequest) -> Result<LeaderResponse, Failure> + Send + Sync;

pub(super) struct Leader {
    ask: Box<Ask>,
    /// When this process ends its calls at the latest.
    until_ms: u64,
}

/// The parts of a record that decide what may happen to it next.
#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct Version {
    status: Status,
    key: String,
    has_call: bool,
    has_result: bool,
}

/// A request of a former leader.
#[derive(Serialize, Deserialize)]
pub struct LeaderRequest {
    /// The versions that it has, by id.
    known: Vec<(String, Option<Version>)>,
    /// Stored only if those versions are current.
    write: Option<Box<Record>>,
}

/// The records of which a former leader has an outdated version.
#[derive(Serialize, Deserialize)]
pub struct LeaderResponse(Vec<Record>);

impl Record {
    fn version(&self) -> Version {
        let message = self.message.as_ref();
        Version {
            status: self.approval.status,
            key: self.key.clone(),
            has_call: message.is_some_and(|message| message.call.is_some()),
            has_result: message.is_some_and(|message| message.result.is_some()),
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.message
            .as_ref()
            .is_some_and(|message| message.is_running)
    }

    /// Whether a call can be waiting for a change of this record.
    fn may_change(&self) -> bool {
        match self.approval.status {
            Status::Pending | Status::Approved => self.approval.kind == Kind::Call,
            Status::Used => self
                .message
                .as_ref()
                .is_some_and(|message| message.result.is_none()),
            _ => false,
        }
    }

    fn for_other_replica(&self, until_ms: u64) -> Self {
        let mut record = self.clone();
        if let Some(message) = record.message.as_mut().filter(|message| message.is_running) {
            message.runs_elsewhere_until_ms = Some(until_ms);
        }
        record
    }
}

impl Approvals {
    /// Makes all further changes through `ask`, which blocks until the next leader has passed the
    /// request to [`Self::answer`]. This process ends its calls by `until_ms`.
    pub fn hand_over(&self, until_ms: u64, ask: Box<Ask>) {
        let _writing = self.writing.lock();
        for record in self
            .records
            .read()
            .values()
            .filter(|record| record.is_running())
        {
            // A failure is logged. The task then reads as failed until its response is stored.
            let _ = self.write(&record.for_other_replica(until_ms));
        }
        self.leader.get_or_init(|| Leader { ask, until_ms });
    }

    /// Whether this process has sent an approved message, and has not stored its response yet.
    pub fn has_running_message(&self) -> bool {
        self.records.read().values().any(Record::is_running)
    }

    /// Copies the leader's changes, after a handover.
    ///
    /// # Errors
    /// If no leader answers.
    pub fn refresh(&self) -> Result<(), Failure> {
        let _writing = self.writing.lock();
        let known: Vec<_> = self
            .records
            .read()
            .iter()
            .filter(|(_, record)| record.may_change())
            .map(|(id, record)| (id.clone(), Some(record.version())))
            .collect();
        match self.leader.get().filter(|_| !known.is_empty()) {
            Some(leader) => self
                .send(leader, LeaderRequest { known, write: None })
                .map(drop),
            None => Ok(()),
        }
    }

    /// Answers a former leader.
    ///
    /// # Errors
    /// If its record cannot be stored.
    pub fn answer(&self, request: LeaderRequest) -> Result<LeaderResponse, Failure> {
        let _writing = self.writing.lock();
        if let Some(leader) = self.leader.get() {
            return (leader.ask)(request);
        }
        let newer = request.known.into_iter().filter_map(|(id, known)| {
            let records = self.records.read();
            let record = records
                .get(&id)
                .filter(|record| Some(record.version()) != known)?;
            Some(record.for_other_replica(u64::MAX))
        });
        let newer: Vec<Record> = newer.collect();
        if let Some(record) = request.write.filter(|_| newer.is_empty()) {
            self.save(self.with_local_state(*record))?;
        }
        Ok(LeaderResponse(newer))
    }

    pub(super) fn version(&self, id: &str) -> Option<Version> {
        self.records.read().get(id).map(Record::version)
    }

    pub(super) fn write_at(&self, leader: &Leader, record: &Record) -> Result<(), Failure> {
        let id = &record.approval.id;
        let request = LeaderRequest {
            known: vec![(id.clone(), self.version(id))],
            write: Some(Box::new(record.for_other_replica(leader.until_ms))),
        };
        if self.send(leader, request)? {
            Ok(())
        } else {
            Err(cannot_store("another replica has changed the approval"))
        }
    }

    /// Returns whether the request's versions were current.
    fn send(&self, leader: &Leader, request: LeaderRequest) -> Result<bool, Failure> {
        let LeaderResponse(newer) = (leader.ask)(request)?;
        let was_current = newer.is_empty();
        for record in newer {
            self.publish(self.with_local_state(record));
        }
        Ok(was_current)
    }

    /// Adds what only this process knows to another replica's record.
    fn with_local_state(&self, mut record: Record) -> Record {
        if let Some(own) = self.records.read().get(&record.approval.id) {
            record.requests = own.requests;
            record.is_announced = own.is_announced;
            if let Some(message) = &mut record.message {
                message.is_running = own.is_running();
            }
        }
        record
    }
}

//! Erases the content of held calls.
//!
//! The record stays without it, so that a waiting caller learns of the end, and a response that
//! arrives later is not stored.

use kgents_types::{Failure, FailureKind};

use super::{Approvals, HeldMessage, Record};
use crate::approval::{Approval, Kind, Status};

const ERASED: &str = "its content was erased";

impl Record {
    /// A key is a digest of the arguments, so an erasure deletes it too.
    pub(super) fn is_erased(&self) -> bool {
        self.key.is_empty()
    }

    fn erase(&mut self, now_ms: u64) {
        let was_sent = self.approval.status == Status::Used || self.is_running();
        if self.is_open(now_ms) {
            self.set_status(Status::Cancelled, now_ms);
        }
        self.approval.arguments = None;
        // A reviewer may have quoted the call.
        self.approval.comment = Some(ERASED.to_owned());
        self.key.clear();
        self.first_key.clear();
        self.subject = None;
        self.denial_event = None;
        if let Some(message) = &mut self.message {
            let text = format!("approval `{}`: {ERASED}", self.approval.id);
            *message = HeldMessage {
                result: was_sent.then(|| Err(Failure::new(FailureKind::Denied, text))),
                is_running: message.is_running,
                ..HeldMessage::default()
            };
        }
    }
}

impl Approvals {
    /// Deletes the arguments, messages and responses of the calls that `matches` selects by their
    /// approval and their subject's pseudonym, and withdraws those that wait. Returns their number.
    ///
    /// # Errors
    /// `Unavailable` if one cannot be stored.
    pub fn erase(
        &self,
        matches: impl Fn(&Approval, Option<&String>) -> bool,
        now_ms: u64,
    ) -> Result<usize, Failure> {
        let ids = Vec::from_iter(self.records.read().keys().cloned());
        let mut count = 0;
        for id in ids {
            let erased = self.update(&id, |record| {
                let is_selected = record.approval.kind == Kind::Call
                    && !record.is_erased()
                    && matches(&record.approval, record.subject.as_ref());
                is_selected.then(|| record.erase(now_ms))
            })?;
            count += usize::from(erased.is_some());
        }
        Ok(count)
    }
}

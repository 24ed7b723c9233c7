//! The nucleus's lookups for the validation of a sidecar's records.

use crate::quota::Quota;
use crate::shipped::{Evidence, Sender};
use crate::sidecars::Sidecars;
use kgents_audit::{AgentAuditEvent, DecisionOutcome, Record};
use kgents_directory::Directory;
use kgents_peer::receipt::ReceiptKey;
use kgents_ports::Action;
use kgents_types::Failure;
use kgents_types::audit::{ActionType, Reason};
use std::collections::HashSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

/// The evidence for one batch of records.
pub(crate) struct Facts<'a> {
    pub sidecars: &'a Sidecars,
    pub sender: &'a Sender<'a>,
    pub directory: &'a Directory,
    pub quota: &'a Quota,
    pub called: &'a mut HashSet<String>,
    pub without_receipts: HashSet<String>,
    /// Set if the policies could not be evaluated. The sidecar then ships the batch again.
    pub failure: Option<Failure>,
}

impl Evidence for Facts<'_> {
    fn denial(
        &mut self,
        target: &str,
        is_invoke: bool,
        data_class: Option<&str>,
    ) -> Option<String> {
        if self.failure.is_some() || target == "mesh" || self.called.contains(target) {
            return None;
        }
        let action = if is_invoke {
            Action::Invoke
        } else {
            Action::List
        };
        let ask = |caller| self.sidecars.denial(self.directory, caller, action, target);
        // The data class may have been declared by the caller or by the card, so try both.
        let declaring = data_class.map(|class| self.sender.principal.clone().declaring(class));
        let denial = match (ask(self.sender.principal), &declaring) {
            (Ok(Some(_)), Some(declaring)) => ask(declaring),
            (denial, _) => denial,
        };
        if is_invoke && matches!(denial, Ok(None)) && self.directory.agent(target).is_some() {
            self.called.insert(target.to_owned());
        }
        let denial = denial.map_err(|failure| self.failure = Some(failure));
        Some(denial.ok()??.policy.to_string())
    }

    fn proves_caller(&mut self, svid: &str, caller_event: Option<&str>, index: u64) -> bool {
        let key = ReceiptKey::new(&self.sidecars.receipt_key.derive(svid));
        let callee = self.sender.principal.agent_name();
        let Some(receipt) = caller_event.filter(|text| key.verifies(text, callee)) else {
            return caller_event.is_some() && self.without_receipts.contains(svid);
        };
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let receipt = hasher.hash_one(receipt);
        let record = hasher.hash_one((self.sender.id, index));
        let first = self
            .sidecars
            .receipts
            .get_or_insert_with(&receipt, || Ok::<_, ()>(record));
        first == Ok(record)
    }

    fn has_room(&mut self, record: &Record) -> bool {
        self.quota.admits_record(record)
    }

    fn rejection(&mut self, what: &str) -> AgentAuditEvent {
        let svid = self.sender.principal.svid();
        let id = self.sender.id;
        let mut event = self.sidecars.event(
            ActionType::Sidecar,
            svid,
            id,
            what,
            Some(Reason::RecordRejected),
        );
        event.spec.decision.outcome = DecisionOutcome::Denied;
        event
    }
}

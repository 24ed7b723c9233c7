//! The nucleus's lookups for the validation of a sidecar's records.

use crate::quota::Quota;
use crate::shipped::{Evidence, Sender};
use crate::sidecars::Sidecars;
use kgents_audit::{AgentAuditEvent, DecisionOutcome, Record};
use kgents_directory::Directory;
use kgents_peer::chain::seal::{Claim, Verified};
use kgents_peer::receipt::{ReceiptKey, free_of_charge};
use kgents_ports::Action;
use kgents_ports::delegation::{OpenCall, PROOF_TTL_MS};
use kgents_ports::principal::Principal;
use kgents_types::Failure;
use kgents_types::audit::{ActionType, Reason};
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

/// The evidence for one batch of records.
pub(crate) struct Facts<'a> {
    pub sidecars: &'a Sidecars,
    pub sender: &'a Sender<'a>,
    pub directory: &'a Directory,
    pub quota: &'a Quota,
    pub called: &'a mut HashSet<String>,
    /// The nucleus's open calls by request, once a record has needed them.
    pub open_calls: Option<HashMap<String, Vec<Arc<OpenCall>>>>,
    /// Set if the policies could not be evaluated. The sidecar then ships the batch again.
    pub failure: Option<Failure>,
}

impl Facts<'_> {
    /// The policy that denies `caller` access to a registered agent, if any.
    fn denial_of(
        &mut self,
        caller: &Principal,
        target: &str,
        is_invoke: bool,
        data_class: Option<&str>,
    ) -> Option<String> {
        let action = if is_invoke {
            Action::Invoke
        } else {
            Action::List
        };
        let ask = |caller| self.sidecars.denial(self.directory, caller, action, target);
        // The data class may have been declared by the caller or by the card, so try both.
        let declaring = data_class.map(|class| caller.clone().declaring(class));
        let denial = match (ask(caller), &declaring) {
            (Ok(Some(_)), Some(declaring)) => ask(declaring),
            (denial, _) => denial,
        };
        let denial = denial.map_err(|failure| self.failure = Some(failure));
        Some(denial.ok()??.policy.to_string())
    }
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
        let denial = self.denial_of(self.sender.principal, target, is_invoke, data_class);
        let is_allowed = denial.is_none() && self.failure.is_none();
        if is_invoke && is_allowed && self.directory.agent(target).is_some() {
            self.called.insert(target.to_owned());
        }
        denial
    }

    fn allows(&mut self, acting: &Principal, event: &AgentAuditEvent, is_invoke: bool) -> bool {
        let target = &event.spec.action.target;
        let class = event.spec.processing.data_class.as_deref();
        self.denial_of(acting, target, is_invoke, class).is_none()
    }

    fn proves_caller(&mut self, event: &AgentAuditEvent, index: u64) -> bool {
        let svid = event.spec.agent.svid.as_str();
        let caller_event = event.metadata.caller_event.as_deref();
        let key = ReceiptKey::new(&self.sidecars.receipt_key.derive(svid));
        let callee = self.sender.principal.agent_name();
        let spec = &event.spec;
        let is_free = spec.action.kind != ActionType::Invoke && spec.processing.tokens.is_none();
        // A sidecar of an earlier release makes the same receipt for every request.
        let is_valid = |text: &&str| {
            (is_free && key.verifies(text, &free_of_charge(callee))) || key.verifies(text, callee)
        };
        let Some(receipt) = caller_event.filter(is_valid) else {
            return false;
        };
        // A call that a draining replica has refused goes to another one with the same receipt.
        let has_failed = event.spec.decision.outcome == DecisionOutcome::Failed;
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let receipt = hasher.hash_one((receipt, has_failed));
        let record = hasher.hash_one((self.sender.id, index));
        let first = self
            .sidecars
            .receipts
            .get_or_insert_with(&receipt, || Ok::<_, ()>(record));
        first == Ok(record)
    }

    fn verify_seal(&self, claim: &Claim<'_>, seal: &str) -> Option<Verified> {
        let trust_domain = self.sender.principal.trust_domain();
        claim.verify(seal, &self.sidecars.receipt_key, trust_domain)
    }

    fn last_open_ms(&mut self, claim: &Claim<'_>, request: &str) -> Option<u64> {
        let delivered_ms = self
            .sidecars
            .certificates
            .peers
            .deliveries()
            .latest_ms(claim);
        let now_ms = self.sender.now_ms;
        // Listing the open calls takes long, and would add little to a recent delivery.
        if delivered_ms.is_some_and(|at_ms| now_ms.saturating_sub(at_ms) < PROOF_TTL_MS) {
            return delivered_ms;
        }
        let open_calls = self.open_calls.get_or_insert_with(|| {
            let mut by_request = HashMap::<_, Vec<_>>::new();
            for call in self.sidecars.services.exchange.delegation.calls.all() {
                let request = call.hop.request.to_string();
                by_request.entry(request).or_default().push(call);
            }
            by_request
        });
        let endpoints = self.sidecars.endpoints();
        let has_claim = |call: &Arc<OpenCall>| {
            let callee = endpoints.get(&call.callee.name);
            let held = callee.and_then(|item| Claim::of_hop(&call.hop, &item.endpoint.id));
            held.as_ref() == Some(claim)
        };
        let is_open = open_calls.get(request).into_iter().flatten().any(has_claim);
        is_open.then_some(now_ms).or(delivered_ms)
    }

    fn is_name_taken(&self, event: &str) -> bool {
        self.sidecars
            .certificates
            .peers
            .deliveries()
            .has_request(event)
    }

    fn remote_cluster(&self, target: &str) -> Option<String> {
        let agent = self.directory.agent(target)?;
        agent.is_remote().then(|| agent.cluster.to_string())
    }

    fn is_usage_trusted(&self, target: &str) -> bool {
        let agent = self.directory.agent(target);
        agent.is_some_and(|agent| agent.is_usage_trusted)
    }

    fn has_room(&mut self, record: &Record) -> bool {
        self.quota.admits_record(record)
    }

    fn lost_log(&self, description: &str) -> AgentAuditEvent {
        self.sidecars.event(
            ActionType::Gap,
            self.sender.principal.svid(),
            self.sender.id,
            &format!("the sidecar says: {description}"),
            Some(Reason::LogLost),
        )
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

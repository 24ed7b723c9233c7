//! Finds the direct calls with usage in a callee's records.

use crate::receipts::ServedCall;
use crate::sidecars::Sidecars;
use kgents_audit::Record;
use kgents_peer::receipt::{self, ReceiptKey};
use kgents_ports::principal::Principal;
use kgents_types::audit::{ActionType, Reason};

impl Sidecars {
    /// The direct calls with usage that `callee` has served, in records as its sidecar sent them.
    pub(crate) fn served_calls(
        &self,
        callee: &Principal,
        records: &[(u64, Record)],
    ) -> Vec<ServedCall> {
        let directory = self.services.registry.directory();
        let agent = directory.agent(callee.agent_name());
        let Some(agent) = agent.filter(|agent| callee.serves(agent)) else {
            return Vec::new();
        };
        let claim_tokens_max =
            agent.claim_tokens_max(self.services.exchange.limits.claim_tokens_max);
        let served = |(index, record): &(u64, Record)| {
            let Record::Outcome(outcome) = record else {
                return None;
            };
            let spec = &outcome.event.spec;
            // As everywhere, a caller that leaves before the usage is known pays the reservation.
            let has_left = spec.processing.sent && spec.decision.reason == Some(Reason::Cancelled);
            let reserved = has_left.then(|| agent.reserve_tokens());
            let tokens = spec.processing.tokens.or(reserved)?;
            let is_call =
                spec.action.kind == ActionType::Invoke && spec.action.target == agent.name;
            let receipt = outcome.event.metadata.caller_event.as_deref();
            let receipt = receipt.filter(|_| is_call && tokens > 0)?;
            // One sidecar alone must not be able to push the others' receipts out of the memory.
            let caller =
                Some(spec.agent.svid.as_str()).filter(|caller| *caller != callee.svid())?;
            let key = ReceiptKey::new(&self.receipt_key.derive(caller));
            Some(ServedCall {
                index: *index,
                caller: caller.to_owned(),
                callee: callee.svid().to_owned(),
                event: record.event().to_owned(),
                tokens: tokens.min(claim_tokens_max),
                caller_event: receipt::event(receipt).to_owned(),
                is_verified: key.verifies(receipt, &agent.name),
            })
        };
        records.iter().filter_map(served).collect()
    }
}

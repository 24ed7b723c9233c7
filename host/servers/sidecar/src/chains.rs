//! The sidecar's part in delegation: it keeps the chains that the nucleus delivers, and knows which
//! calls only the nucleus can decide.

use kgents_audit::DecisionOutcome;
use kgents_codecs::card::declarations::enforces_delegation;
use kgents_directory::Agent;
use kgents_exchange::{AuditContext, Exchange, Notice};
use kgents_peer::chain::SentHop;
use kgents_ports::Effects;
use kgents_ports::clock::{Clock as _, SystemClock};
use kgents_ports::delegation::{CallGuard, Callee, End, Flags, Hop, PROOF_TTL_MS, Token};
use kgents_ports::principal::{OriginCheck, Principal};
use kgents_ports::trace::TraceContext;
use kgents_types::audit::ActionType;
use kgents_types::{Call, Operation, Target};
use std::sync::Arc;

use crate::inbound::Inbound;
use crate::relay_reason::RelayReason;

/// A proof must still be valid when it arrives, also by a clock that is a minute ahead.
const PROOF_MARGIN_MS: u64 = 2 * 60 * 1000;

/// Why an outbound call's chain or cap sends it through the nucleus, if it does. `is_up` says
/// whether the nucleus can be reached; if not, the sidecar does what it safely can.
pub fn needs_nucleus(
    exchange: &Exchange,
    context: &AuditContext,
    call: &Call,
    is_up: bool,
) -> Option<RelayReason> {
    let hop = context.trace.hop.as_ref()?;
    let delegation = &exchange.delegation;
    // Only the nucleus knows the tasks of the earlier callers.
    let refers_to_others = !hop.has_own_references
        && matches!(&call.operation, Operation::SendMessage(message) | Operation::StreamMessage(message)
            if !message.reference_task_ids.is_empty());
    if hop.account.is_some() {
        return Some(RelayReason::Capped);
    }
    if context.caller.presented.needs_nucleus {
        return Some(RelayReason::ChainAtNucleus);
    }
    if is_up && refers_to_others {
        return Some(RelayReason::OtherCallersTasks);
    }
    if context.caller.presented.parent.is_none() {
        let presented = &context.caller.presented;
        let flags = presented.token?.flags();
        let end = presented.ended.as_ref().map(|ended| ended.end);
        // A later message may have given a revoked chain a cap that its token does not show.
        let is_revoked = end == Some(End::Revoked);
        // The sidecar could only refuse the chain as ended, though the nucleus may have it open.
        let has_unknown_restrictions = flags.is_restricted && end.is_none();
        let is_needed = is_up || flags.is_strict || is_revoked || has_unknown_restrictions;
        return (flags.is_from_nucleus && is_needed).then_some(RelayReason::ChainAtNucleus);
    }
    let age_ms = hop
        .proven_ms
        .map(|ms| context.timing.began_ms.saturating_sub(ms));
    let is_old = age_ms.is_some_and(|age_ms| age_ms > PROOF_TTL_MS - PROOF_MARGIN_MS);
    // The callee's sidecar has the original caller's policies only if the whole mesh enforces them.
    let is_unchecked = hop.is_enforced && !delegation.settings.is_enforced;
    // Only the nucleus knows what the original caller may use, or what the chain makes visible.
    let is_better_there = match &call.target {
        Target::Mesh => delegation.settings.is_enforced,
        Target::Agent(name) => exchange.catalog.directory().agent(name).is_none(),
    };
    if delegation.settings.charges_origin {
        Some(RelayReason::ChargesOrigin)
    } else if is_old {
        Some(RelayReason::OldProof)
    } else if is_unchecked {
        Some(RelayReason::OriginPolicies)
    } else {
        (is_up && is_better_there).then_some(RelayReason::ChainVisibility)
    }
}

impl Inbound {
    /// Ends the chains of a task that the nucleus cancels. If another sidecar began the task,
    /// the nucleus does not know its calls, so an audit record reports them.
    pub fn cancel_delivered(&self, exchange: &Exchange, task: &str) {
        let agent = &self.link.who;
        let calls = &exchange.delegation.calls;
        let name = agent.agent_name();
        let latest = calls.of_task(name, task);
        let is_unknown = latest.is_some_and(|call| !call.token.flags().is_from_nucleus);
        let cancelled = calls.cancel_task(name, task, exchange.clock.now_ms());
        if !is_unknown {
            return;
        }
        let mut event = exchange.event(Notice {
            kind: ActionType::Connect,
            svid: agent.svid(),
            target: name,
            operation: "the nucleus has cancelled a task that a sidecar began",
            outcome: DecisionOutcome::Allowed,
            reason: None,
        });
        event.spec.processing.task = Some(task.to_owned());
        let mut effects = Effects::default();
        effects.chain.cancelled = cancelled;
        // The log reports a failure itself.
        let _ = exchange.audit.conclude(event, effects);
    }

    /// Opens a call that the nucleus delivers, under the nucleus's own token.
    pub fn open_delivered(&self, sent: Option<SentHop>, trace: &TraceContext) -> Option<CallGuard> {
        let token = trace.token?;
        let own = self.replica.agents.own()?;
        // Without an entry, the agent's calls are relayed, and the nucleus finds their chain.
        let mut hop = self.link.peers.verify(sent?, &self.link.nucleus.id).ok()?;
        hop.tickets.push(token);
        hop.traceparent = Some(trace.traceparent());
        let hop = Arc::new(hop);
        let now_ms = SystemClock.now_ms();
        Some(
            self.replica
                .calls
                .open(token, hop, Callee::of(&own), now_ms),
        )
    }

    /// Has the restrictions of a delivered message apply to its task. If only the nucleus has them, the
    /// task's chains end here, so that their calls are relayed.
    pub fn restrict_delivered(&self, task: &str, delivered: Option<&CallGuard>) {
        let calls = &self.replica.calls;
        let agent = self.link.who.agent_name();
        if let Some(guard) = delivered {
            guard.call.set_continued_task(task);
            calls.restrict_task(agent, task, &guard.call.hop);
            return;
        }
        for call in calls.all_of_task(agent, task) {
            if call.token.flags().is_from_nucleus {
                calls.close_as(call.token, End::Revoked);
            }
        }
    }

    /// Notes a delivered call whose chain only the nucleus has, for the check of shared MCP sessions.
    /// Nobody gets the entry's own token, so it continues no chain.
    pub fn open_relayed(&self, caller: &Principal, ticket: Token) -> Option<CallGuard> {
        let calls = &self.replica.calls;
        let callee = Callee::of(&*self.replica.agents.own()?);
        let mut hop = Hop::default().made_by(caller.origin().clone(), "relayed".into());
        hop.tickets.push(ticket);
        let token = calls.issue(Flags::default());
        Some(calls.open(token, Arc::new(hop), callee, SystemClock.now_ms()))
    }

    /// Whether this call needs the original caller's policies, and the replica lacks them.
    pub fn lacks_policies_of(&self, caller: &Principal) -> bool {
        let is_labelled = |own: Arc<Agent>| enforces_delegation(&own.card.labels);
        caller
            .chain()
            .is_some_and(|chain| chain.check == OriginCheck::Always)
            && !self
                .replica
                .settings
                .load()
                .as_ref()
                .is_some_and(|settings| settings.delegation.is_enforced)
            && !self.replica.agents.own().is_some_and(is_labelled)
    }
}

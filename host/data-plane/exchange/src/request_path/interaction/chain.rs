//! Ends a call's part in its chain, and collects the changes of its request for its audit records.

use kgents_ports::delegation::{Account, AccountRecord, Amount, CallGuard, CallRecord, Role};
use kgents_types::Failure;
use std::sync::Arc;

use crate::request_path::Interaction;
use crate::request_path::arrival::declared::unreadable_subject_key;

impl Interaction {
    /// Keeps the token that the agent gets valid, if one was issued.
    pub(crate) fn keep_open(&mut self, guard: Option<CallGuard>) {
        if let Some(guard) = guard {
            self.exchange.control.call_opened(&guard.call);
            self.open_call = Some(Arc::new(guard));
        }
    }

    /// Ends the chains that a finished task of its agent has kept open.
    pub(super) fn end_task(&mut self, task: &str) {
        let Some(agent) = &self.context.action.agent else {
            return;
        };
        if self.exchange.delegation.calls.end_task(agent, task) {
            self.chain_effects.ended_task = Some((agent.to_string(), task.to_owned()));
        }
        self.exchange.control.task_ended(agent, task, None);
    }

    /// Ends the chains of a task of `agent`, and all that the agent has begun for it.
    pub(crate) fn cancel_task(&mut self, agent: &str, task: &str) {
        let exchange = &self.exchange;
        let now_ms = self.exchange.clock.now_ms();
        let cancelled = exchange.delegation.calls.cancel_task(agent, task, now_ms);
        if !cancelled.is_empty() {
            self.chain_effects.ended_task = Some((agent.to_owned(), task.to_owned()));
            self.chain_effects.cancelled = cancelled;
        }
        exchange.control.task_ended(agent, task, Some(now_ms));
    }

    /// Waits until a new task and its chain are durable, if its outcome record cannot do that. A stream's
    /// record comes too late, and no record may hold a data subject.
    pub(crate) async fn store_chain(&self, is_stream: bool) -> Result<(), Failure> {
        let is_needed = self.open_call.as_ref().is_some_and(|guard| {
            (is_stream || guard.call.hop.subject().is_some()) && guard.call.task().is_some()
        });
        if !is_needed {
            return Ok(());
        }
        self.exchange.audit.chains_durable().await?;
        if self.open_call.iter().any(|guard| guard.call.is_unstored()) {
            return Err(unreadable_subject_key());
        }
        Ok(())
    }

    /// Has a message's restrictions apply to the task that it continues, before the agent gets it.
    pub(crate) async fn restrict_task(&self, task: &str) -> Result<(), Failure> {
        let calls = &self.exchange.delegation.calls;
        let Some(guard) = &self.open_call else {
            return Ok(());
        };
        let agent = &guard.call.callee.name;
        let is_unstored = || {
            let earlier = calls.all_of_task(agent, task);
            earlier.iter().any(|call| call.is_unstored())
        };
        if !calls.restrict_task(agent, task, &guard.call.hop) && !is_unstored() {
            return Ok(());
        }
        let storing = self.exchange.audit.chains_durable();
        storing.await.map_err(Failure::undelivered)?;
        if is_unstored() {
            return Err(unreadable_subject_key().undelivered());
        }
        Ok(())
    }

    /// Ends the agent's token and settles the request's cap. Returns the tokens to charge.
    pub(super) fn end_chain(&mut self) -> u64 {
        let used = self.tokens.unwrap_or(self.unreported_tokens);
        let inference = self.context.processing.inference.as_ref();
        let cost_micros = inference
            .and_then(|inference| inference.cost_micros)
            .unwrap_or(0);
        if let Some(parent) = self
            .context
            .caller
            .presented
            .parent
            .as_ref()
            .filter(|_| inference.is_some())
        {
            parent.add_model_tokens(used);
        }
        // An agent's report includes its model calls, which the request has paid for already.
        let open_call = self.open_call.take();
        self.chain_effects.call = open_call
            .as_deref()
            .and_then(|guard| self.task_record(guard));
        let tokens = open_call.map_or(used, |open| open.call.beyond_model_tokens(used));
        if let Some(reserved) = self.under_cap.take() {
            reserved.settle(Amount {
                calls: 1,
                tokens,
                cost_micros,
            });
        } else if let Some(share) = self.share_of_other_cluster() {
            // That cluster charges the whole report.
            share.refund(used - tokens);
        }
        // Without a call of its own under the cap, it may still have a task that counts there.
        if self.context.decision.reserved_tokens.is_some() || self.chain_effects.call.is_some() {
            self.chain_effects.accounts = self.accounts();
        }
        let settings = &self.exchange.delegation.settings;
        let origin = self.context.trace.hop.as_ref().and_then(|hop| hop.origin());
        if origin.is_some_and(|origin| settings.charges_model_calls_to(origin.kind())) {
            tokens
        } else {
            used
        }
    }

    /// The cap of a call that another cluster has sent.
    fn share_of_other_cluster(&self) -> Option<&Account> {
        self.context.caller.principal.as_ref()?.home_cluster()?;
        self.context.trace.hop.as_ref()?.account.as_deref()
    }

    fn accounts(&self) -> Vec<AccountRecord> {
        let call = self.chain_effects.call.as_ref().map(|call| &call.hop);
        let hop = call.or(self.context.trace.hop.as_deref());
        let account = hop.and_then(|hop| hop.account.as_ref());
        account.map(|account| account.records()).unwrap_or_default()
    }

    /// The call, if its task keeps it open and an audit record may hold it. A sidecar stores its own.
    fn task_record(&self, guard: &CallGuard) -> Option<Box<CallRecord>> {
        let is_carried = self.exchange.delegation.role == Role::Nucleus
            && guard.call.current_hop().subject().is_none();
        is_carried.then(|| guard.task_record())?.map(Box::new)
    }
}

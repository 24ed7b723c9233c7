//! Refuses requests that cannot be decoded or authenticated, or whose caller is not served at all.

use crate::request_path::Refusal;
use crate::request_path::{AuditContext, Exchange, Interaction, Reply};
use kgents_types::{Call, Failure};
use tokio::time::Instant;

use crate::request_path::operation_facts::input;
use kgents_ports::metrics::Refused;
use kgents_ports::principal::{API_KEY_FACT, Principal};

impl Exchange {
    /// Counts a request without auditing it.
    pub(crate) fn refuse(&self, failure: Failure) -> Reply {
        let code = failure.kind.code();
        tracing::debug!(code, "refused a request without an audit event");
        self.metrics.refused.get_or_create(&Refused { code }).inc();
        Reply::plain(Err(failure))
    }

    /// Refuses a caller, with an audit event up to a rate. `principal` is `None` if it is unauthenticated.
    pub(crate) async fn refuse_at_rate(
        &self,
        principal: Option<Principal>,
        call: &Call,
        failure: Failure,
    ) -> Reply {
        self.refuse_forwarded(principal, None, call, failure.into())
            .await
    }

    /// Like [`Self::refuse_at_rate`], for a call that another process has recorded as `caller_event`.
    pub(super) async fn refuse_forwarded(
        &self,
        principal: Option<Principal>,
        caller_event: Option<String>,
        call: &Call,
        refusal: Refusal,
    ) -> Reply {
        let Some(left_out) = self.0.unauthenticated_limit.record(Instant::now()) else {
            return self.refuse(refusal.failure);
        };
        let input_hash = self.audit.input_hash(input(&call.operation));
        let mut audit_context = AuditContext::open(
            call,
            None,
            principal,
            input_hash,
            self.clock.now_ms(),
            self.random.as_ref(),
        );
        audit_context.caller.event = caller_event;
        let failure = audit_context.refuse(refusal);
        let api_key = failure
            .metadata
            .iter()
            .find(|(name, _)| name == API_KEY_FACT);
        audit_context.caller.api_key = api_key.map(|(_, id)| id.clone());
        tracing::debug!(event = %audit_context.event, code = failure.kind.code(), is_authenticated = audit_context.caller.principal.is_some(), "refused a caller");
        let mut interaction = Interaction::begin(self, audit_context);
        interaction.context.decision.left_out = left_out;
        interaction.finish(Err(failure)).await
    }
}

//! Takes the results of a request's steps into its audit event and response headers.

use crate::request_path::{Interaction, Refusal};
use kgents_ports::PolicyDecision;
use kgents_types::Failure;
use kgents_types::audit::ActionType;
use tokio::time::Instant;

impl Interaction {
    /// Records the decision behind a refusal, and returns the failure for the caller.
    pub fn refuse(&mut self, refusal: Refusal) -> Failure {
        self.context.refuse(refusal)
    }

    /// Sets the deciding policy result.
    pub fn set_decision(&mut self, decision: impl Into<Option<PolicyDecision>>) {
        self.context.decision.judgement = decision.into();
    }

    /// Cancels the `log` and `count` actions of its request reflexes, because the nucleus gets the call
    /// and runs them again.
    pub fn cancel_reflex_reports(&mut self) {
        self.reflex_state.reports.cancel();
    }

    /// Sets whether the caller may not know that the target exists.
    pub const fn set_hidden(&mut self, is_hidden: bool) {
        self.context.decision.is_hidden = is_hidden;
    }

    /// Replaces the action type that the operation implies.
    pub fn set_action_type(&mut self, kind: ActionType) {
        self.context.action.kind = kind;
    }

    /// Names what the request acts on.
    pub fn set_target(&mut self, target: impl AsRef<str>) {
        self.context.set_target(target);
    }

    /// Names the agent that answers.
    pub fn set_agent(&mut self, agent: &str) {
        self.context.action.agent = Some(agent.into());
    }

    /// Describes what the mesh itself did for the request.
    pub fn set_operation(&mut self, operation: String) {
        self.context.action.operation = Some(operation);
    }

    /// Names the approval that the request is about, and its tool.
    pub fn set_approval(&mut self, id: String, tool: Option<String>) {
        self.context.action.approval = Some(id);
        self.context.action.tool = tool;
    }

    /// Names the agents or providers that did not respond to a fan-out request.
    pub fn set_missing(&mut self, missing: Vec<String>) {
        self.context.reply.missing = missing;
    }

    /// Describes a model call. It counts as sent once it names a provider.
    pub fn set_inference(&mut self, inference: kgents_audit::Inference) {
        self.context.set_inference(inference);
    }

    /// Records the regions of the providers that received a model call, in order.
    pub fn set_provider_regions(&mut self, regions: &[Option<&str>]) {
        let Some((last, earlier)) = regions.split_last() else {
            return;
        };
        let unknown = kgents_audit::Processing::UNKNOWN_REGION;
        let earlier = earlier
            .iter()
            .map(|region| region.unwrap_or(unknown).to_owned());
        self.context.processing.earlier_regions = earlier.collect();
        self.context.processing.to_region = last.map(str::to_owned);
    }

    /// Sets the further response headers of a model call.
    pub fn set_reply_headers(&mut self, headers: Vec<(String, String)>) {
        self.context.reply.headers = headers;
    }

    /// Records the latency of a routing call that began at `started`.
    pub fn end_routing(&mut self, started: Instant) {
        self.context.end_routing(started);
    }
}

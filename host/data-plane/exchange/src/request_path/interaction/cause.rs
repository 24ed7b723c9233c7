//! Keeps what lies behind a failure: facts for the audit event, and words for the leader's memory.

use crate::request_path::Interaction;
use kgents_audit::Cause;
use kgents_ports::FailureText;
use kgents_types::audit::Reason;
use kgents_types::cause::{ACCOUNT, ACTION};
use kgents_types::fault::AGENT_STATUS;
use kgents_types::json::clip;
use kgents_types::{Failure, FailureKind, Payload};
use serde_json::Value;

/// A failure may come from a sidecar or another cluster.
const NAME_CHARS_MAX: usize = 256;
/// The most permits with a condition that an event names.
const PERMITS_MAX: usize = 8;
/// Where a tool's error or a failed task has its first text.
const TEXT_POINTERS: [&str; 4] = [
    "/result/content/0/text",
    "/task/status/message/parts/0/text",
    "/statusUpdate/status/message/parts/0/text",
    "/status/message/parts/0/text",
];

impl Interaction {
    pub(super) fn note_failure(&mut self, failure: &Failure) {
        let name = |fact| {
            failure
                .find_fact(fact)
                .map(|value| clip(value, NAME_CHARS_MAX))
        };
        // A denial by the callee's side has an action too, but this side's policies allowed the call.
        let denial = self
            .context
            .decision
            .judgement
            .as_ref()
            .filter(|decision| !decision.allowed);
        let hidden = self.context.decision.is_hidden.then(|| "list".to_owned());
        let provider = failure.provider_error.as_ref();
        let status = failure.find_fact(AGENT_STATUS);
        let status = status.and_then(|status| status.parse().ok());
        let permits = denial
            .iter()
            .flat_map(|decision| &decision.conditional_permits);
        let cause = Cause {
            conditional_permits: permits.take(PERMITS_MAX).map(ToString::to_string).collect(),
            code: failure.cause().map(|cause| cause.code().to_owned()),
            status: status.or(provider.map(|error| error.status)),
            account: name(ACCOUNT),
            action: denial.and_then(|_| name(ACTION).or(hidden)),
            denies_origin: denial.is_some_and(|decision| decision.denies_origin),
        };
        self.cause = (cause != Cause::default()).then(|| Box::new(cause));
        let output = self.output_of_hung_program(failure);
        let detail = failure.detail.as_deref().or(output.as_deref());
        let detail = detail.or(provider.map(|error| error.body.as_str()));
        let detail = detail.or(denial.and_then(|decision| decision.error.as_deref()));
        let hint = failure.hint.as_deref().unwrap_or_default();
        let text = FailureText::new(&failure.message, hint, detail.unwrap_or_default());
        self.failure_text = Some(Box::new(text));
    }

    /// A program often says on standard error what it waits for.
    fn output_of_hung_program(&self, failure: &Failure) -> Option<String> {
        if failure.kind != FailureKind::TimedOut || !self.called_upstream {
            return None;
        }
        let directory = self.exchange.catalog.directory();
        let agent = directory.agent(&self.context.action.target)?;
        self.exchange.upstream.program_output(agent)
    }

    /// A failed task fails its message. A later read of the task succeeds, and records what it saw.
    pub(super) fn note_failed_task(&mut self, response: &Payload) {
        if self.context.action.is_message {
            self.reported_failure = Some(Reason::TaskFailed);
        } else {
            self.cause = Some(Box::new(Cause {
                code: Some(Reason::TaskFailed.to_string()),
                ..Cause::default()
            }));
        }
        self.note_reported_text(response);
    }

    /// Keeps the words of a response that says that its tool or task failed.
    pub(super) fn note_reported_text(&mut self, response: &Payload) {
        // The reflexes on responses have yet to redact it.
        if self.response_rules.is_some() {
            return;
        }
        let response: Value = serde_json::from_slice(response.as_bytes()).unwrap_or_default();
        let mut texts = TEXT_POINTERS.iter();
        let text = texts.find_map(|pointer| response.pointer(pointer)?.as_str());
        let text = text.map(|text| FailureText::new("", "", text));
        self.failure_text = text.map(Box::new);
    }
}

//! An explanation as the API returns it.

use kgents_engine::deciders::agents::explaining::{Explanation, Request};
use kgents_exchange::with_rule_names;
use kgents_types::Cause;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::waterfall::Waterfall;

/// Why a request ended as it did.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RequestExplanation")]
pub struct Why {
    /// The event that was asked about; null if no call has failed lately.
    pub event: Option<String>,
    /// The whole explanation, for a fixed-width font. Its wording may change.
    pub text: String,
    /// Its first line.
    pub summary: String,
    /// The calls that it shows, each followed by those below it.
    pub calls: Vec<ExplainedCall>,
    /// The cause of the failure; null if no call has failed.
    pub cause: Option<FailureCause>,
    /// The advice, if there is any.
    pub next: Option<NextStep>,
    /// The request's calls with their times, costs and rules.
    #[serde(default)]
    pub waterfall: Waterfall,
    /// Whether the demo generated the request.
    #[serde(default)]
    pub generated: bool,
}

/// A call of an explained request.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExplainedCall {
    /// Its event.
    pub event: String,
    /// 0 for a call without a known parent.
    pub depth: u32,
    /// The caller's name.
    pub caller: String,
    /// The target, with its tool and its cluster.
    pub target: String,
    /// `ok`, `denied`, `failed`, `held`, `running` or `unknown`.
    pub outcome: String,
    /// Null if its outcome is unknown.
    pub duration_ms: Option<u64>,
    /// Such as `allowed by grant-staff`.
    pub notes: Vec<String>,
    /// Whether it caused the failure.
    pub is_cause: bool,
}

/// The call that caused a failure, and the step that decided it.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct FailureCause {
    /// The call's event.
    pub event: String,
    /// The caller's name.
    pub caller: String,
    /// The agent, `model:NAME`, or `mesh`.
    pub target: String,
    /// `authentication`, `routing`, `policy`, `reflex`, `rate-limit`, `budget`, `delegation`,
    /// `approval`, `login`, `connection`, `target`, `timeout`, `caller`, `request` or `mesh`.
    pub step: String,
    /// The code of the cause, such as `CERTIFICATE_EXPIRED`, or else that of the error.
    pub code: Option<String>,
    /// The policy, reflex, limit, account or approval that decided.
    pub name: Option<String>,
    /// What happened, in sentences.
    pub message: String,
    /// The source of the error. Only for the action `audit`, and while the mesh has it in memory.
    pub detail: Option<String>,
}

/// What to do next.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct NextStep {
    /// The advice.
    pub text: String,
    /// The command that follows it, for a POSIX shell.
    pub command: Option<String>,
}

impl Why {
    pub(super) fn new(
        request: &Request,
        explanation: Explanation,
        waterfall: Waterfall,
        generated: bool,
    ) -> Self {
        // The decider needs the names of placeholders to choose its advice.
        let mut text = with_rule_names(&explanation.text);
        if generated {
            text.push_str("\n\nGenerated history: the demo made up this request.");
        }
        let call = |index: u32| request.calls.get(index as usize);
        let present = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let cause_index = explanation.cause.as_ref().map(|cause| cause.index);
        let calls = explanation.rows.into_iter().filter_map(|row| {
            let call = call(row.index)?;
            Some(ExplainedCall {
                event: call.event.clone(),
                depth: call.depth,
                caller: call.caller.clone(),
                target: row.target,
                outcome: row.outcome,
                duration_ms: call.duration_ms,
                notes: row.notes.iter().map(|note| with_rule_names(note)).collect(),
                is_cause: cause_index == Some(row.index),
            })
        });
        let cause = explanation.cause.and_then(|cause| {
            let call = call(cause.index)?;
            // The error's code says more than the place of a refusal does.
            let code = present(&call.cause).filter(|code| code != Cause::SidecarRefused.code());
            Some(FailureCause {
                event: call.event.clone(),
                caller: call.caller.clone(),
                target: call.target.clone(),
                step: cause.step,
                code: code.or_else(|| present(&call.reason)),
                name: present(&cause.name),
                message: with_rule_names(&cause.message),
                detail: present(&call.detail.join("\n")),
            })
        });
        Self {
            event: call(request.focus).map(|call| call.event.clone()),
            text,
            summary: with_rule_names(&explanation.summary),
            calls: calls.collect(),
            cause,
            next: explanation.next.map(|next| NextStep {
                text: next.text,
                command: next.command,
            }),
            waterfall,
            generated,
        }
    }
}

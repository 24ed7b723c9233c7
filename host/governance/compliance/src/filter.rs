//! Selects events.

use kgents_audit::DecisionOutcome;

use crate::period::Period;
use crate::trails::Row;

/// An event filter. An event must match every field that is set.
#[derive(Clone, Debug)]
pub struct Filter {
    /// The period in which the event began.
    pub period: Period,
    /// The caller's name or SPIFFE ID.
    pub caller: Option<String>,
    /// The id of the API key that it used, created or revoked.
    pub key: Option<String>,
    /// Its target.
    pub target: Option<String>,
    /// Its MCP tool, by the name at the server.
    pub tool: Option<String>,
    /// How it ended.
    pub outcome: Option<DecisionOutcome>,
    /// Its task.
    pub task: Option<String>,
    /// Its trace id.
    pub trace: Option<String>,
    /// The pseudonym of its data subject.
    pub subject: Option<String>,
    /// Its action type; any if empty.
    pub actions: Vec<String>,
}

impl Filter {
    /// All events of a period.
    pub const fn of(period: Period) -> Self {
        Self {
            period,
            caller: None,
            key: None,
            target: None,
            tool: None,
            outcome: None,
            task: None,
            trace: None,
            subject: None,
            actions: Vec::new(),
        }
    }

    /// Whether the event matches.
    pub fn matches(&self, row: &Row<'_>) -> bool {
        let spec = &row.event.spec;
        self.caller
            .as_ref()
            .is_none_or(|caller| *caller == spec.agent.name || *caller == spec.agent.svid)
            && self
                .target
                .as_ref()
                .is_none_or(|target| *target == spec.action.target)
            && self
                .outcome
                .is_none_or(|outcome| outcome == spec.decision.outcome)
            && self.key.as_ref().is_none_or(|key| {
                row.event.metadata.api_key.as_ref() == Some(key) || *key == spec.action.target
            })
            && (self.subject.is_none() || self.subject == spec.processing.subject)
            && (self.actions.is_empty()
                || self
                    .actions
                    .iter()
                    .any(|kind| kind.eq_ignore_ascii_case(&spec.action.kind)))
            && (self.tool.is_none() || self.tool == spec.action.tool)
            && (self.task.is_none() || self.task == spec.processing.task)
            && self
                .trace
                .as_ref()
                .is_none_or(|trace| trace.eq_ignore_ascii_case(&spec.trace.trace_id))
            && self.period.has(self.period.day_of(row.time))
    }
}

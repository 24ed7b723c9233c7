//! Reduces an audit event to a key and its totals. Pure.

use kgents_audit::DecisionOutcome;
use kgents_audit::event::GENERATED;
use kgents_compliance::Row;
use kgents_types::FailureKind;
use kgents_types::audit::{ActionType, Reason};
use serde::{Deserialize, Serialize};

use crate::totals::Totals;

/// Stands for the names that a day has no room for.
pub(crate) const OTHER: &str = "(other)";
/// Stands for a missing group, and for a target that does not exist.
pub(crate) const NONE: &str = "(none)";

/// The caller and the target of a call. `Name` is a string, or its number in a day's table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Key<Name> {
    /// The caller's SPIFFE ID, or its name if it has none.
    pub caller: Name,
    /// The same for the caller that began the request.
    pub user: Name,
    pub agent: Option<Name>,
    pub tool: Option<Name>,
    pub model: Option<Name>,
    /// Whether an agent made the call while serving another.
    pub is_delegated: bool,
    pub is_generated: bool,
}

impl<Name> Key<Name> {
    /// Converts each name; `None` if one cannot be converted.
    pub fn try_map<T>(self, mut convert: impl FnMut(Name) -> Option<T>) -> Option<Key<T>> {
        let caller = convert(self.caller)?;
        let user = convert(self.user)?;
        let mut optional =
            |name: Option<Name>| name.map_or(Some(None), |name| convert(name).map(Some));
        Some(Key {
            caller,
            user,
            agent: optional(self.agent)?,
            tool: optional(self.tool)?,
            model: optional(self.model)?,
            is_delegated: self.is_delegated,
            is_generated: self.is_generated,
        })
    }
}

impl<'a> Key<&'a str> {
    /// The key of an event; `None` unless it is a call of an agent, a tool or a model.
    pub fn of(row: &'a Row<'_>) -> Option<Self> {
        let action = &row.event.spec.action;
        let processing = &row.event.spec.processing;
        // The target of a message is `mesh` until the router has chosen an agent.
        let is_unrouted = action.target.is_empty() || (action.target == "mesh" && !processing.sent);
        let (agent, model) = match action.kind {
            ActionType::Invoke
                if is_unrouted
                    || row.reason() == Some(Reason::Failure(FailureKind::UnknownAgent)) =>
            {
                (Some(NONE), None)
            }
            ActionType::Invoke => (Some(action.target.as_str()), None),
            ActionType::Infer => {
                let used = processing
                    .inference
                    .as_ref()
                    .map(|call| call.model.as_str());
                let asked = action.target.strip_prefix("model:");
                (None, used.or(asked).or(Some(NONE)))
            }
            _ => return None,
        };
        let key = Self {
            caller: row.caller(),
            user: row.origin(),
            agent,
            tool: action.tool.as_deref(),
            model,
            is_delegated: row
                .chain()
                .is_some_and(|chain| chain.on_behalf_of.is_some()),
            is_generated: action.input_hash == GENERATED,
        };
        key.try_map(|name| name.get(..name.floor_char_boundary(NAME_BYTES_MAX)))
    }

    /// The same key with `name` for its target.
    pub fn with_target(self, name: &'a str) -> Self {
        Self {
            agent: self.agent.map(|_| name),
            tool: self.tool.map(|_| name),
            model: self.model.map(|_| name),
            ..self
        }
    }

    /// Whether it stands for several callers or targets.
    pub fn is_merged(self) -> bool {
        self.try_map(|name| (name != OTHER).then_some(())).is_none()
    }
}

/// Has room for the longest SPIFFE ID. A sidecar writes its own events, and could send longer names.
const NAME_BYTES_MAX: usize = 512;

/// The totals of one event. A call's second event adds only a model's usage, which the first lacks.
pub(crate) fn totals_of(row: &Row<'_>) -> Totals {
    let decision = &row.event.spec.decision;
    let [agent_tokens, model_tokens, cost_micros] = row.spending();
    let has = |outcome| u64::from(row.is_interaction && decision.outcome == outcome);
    let mut totals = Totals {
        calls: u64::from(row.is_interaction),
        failures: has(DecisionOutcome::Failed),
        denials: has(DecisionOutcome::Denied),
        agent_tokens,
        model_tokens,
        cost_micros,
        ..Totals::default()
    };
    if totals.calls > totals.denials {
        totals.record_latency(decision.latency_ms);
    }
    totals
}

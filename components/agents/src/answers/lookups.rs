//! Says which data the host must read for a topic.

use super::text::Words;
use super::vocabulary::{FAILED, REFUSED};
use super::{guides, state, trail};
use crate::bindings::answering::{EventOutcome, EventQuery, Source};
use crate::codes::ActionType;

/// Returns `None` for a skill that only the grammar serves. `target` is a visible agent.
pub(super) fn source(topic: &str, words: &Words, target: Option<&str>) -> Option<Source> {
    use EventOutcome::{Allowed, Denied, Failed};
    let query = |target: Option<&str>, outcome, actions: &[ActionType]| EventQuery {
        target: target.map(str::to_owned),
        outcome,
        actions: actions
            .iter()
            .filter_map(|action| action.name())
            .map(str::to_owned)
            .collect(),
    };
    let events = |outcome, actions| Source::Events(vec![query(target, outcome, actions)]);
    Some(match topic {
        "my-spending" => Source::Spending,
        "list-tools" => Source::Tools(state::SERVERS_DETAILED_MAX),
        "mesh-health" => Source::Health,
        "pending-approvals" => Source::Approvals,
        "list-policies" => Source::Policies,
        "list-budgets" => Source::Budgets,
        "list-access" => Source::Nothing,
        "model-cost" => events(None, &[ActionType::Infer]),
        "call-counts" => events(None, &[ActionType::Invoke, ActionType::Infer]),
        "slowest-agents" => events(Some(Allowed), &[ActionType::Invoke]),
        "agent-callers" => events(None, &[ActionType::Invoke, ActionType::HoldCall]),
        "recent-activity" => match trail::outcome_asked(words) {
            None if words.has(REFUSED) && words.has(FAILED) => {
                let outcomes = [Denied, Failed];
                Source::Events(outcomes.map(|one| query(target, Some(one), &[])).into())
            }
            None if words.has("succeed succeeded successful") => {
                events(Some(Allowed), &[ActionType::Invoke, ActionType::Infer])
            }
            None => events(
                None,
                &[
                    ActionType::Invoke,
                    ActionType::Infer,
                    ActionType::HoldCall,
                    ActionType::Register,
                    ActionType::Remove,
                ],
            ),
            outcome => events(outcome, &[]),
        },
        "last-denial" => {
            // In "why was planner denied?" the agent can be the caller.
            let denied = query(None, Some(Denied), &[]);
            let failed = trail::asks_for_failure(words).then(|| query(target, Some(Failed), &[]));
            Source::Events([denied].into_iter().chain(failed).collect())
        }
        _ => guides::guide(topic).map(|_| Source::Nothing)?,
    })
}

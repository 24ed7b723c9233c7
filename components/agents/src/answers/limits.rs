//! Refuses a question that the chosen answer does not fit. An answer without one of the question's
//! names, its time range or its negation would be the answer to another question.

use super::guides::guide;
use super::period::{Period, Range, Unit, When};
use super::scope::Scope;
use super::text::{Words, is_in, plain};
use super::vocabulary::{ACT, ACTIVITY, APPROVAL, CALL, FAILED, HEALTH, REFUSED, SPENDING, TOOLS};
use crate::bindings::answering::Step;
use crate::usage::unclear;

/// The topics that search the audit trail.
const EVENT_TOPICS: &str =
    "agent-callers recent-activity last-denial call-counts slowest-agents model-cost";

/// Replies that `agent` cannot answer, and why.
pub(super) fn cannot(agent: &str, why: &str) -> Step {
    let example = match agent {
        "b-gent" => "how many tokens does research have left?",
        "l-gent" => "is planner healthy?",
        "n-gent" => "did ada call planner yesterday?",
        _ => "may ada call planner?",
    };
    let message = format!("{agent} cannot answer this: {why}");
    Step::Unclear(unclear(message, &[example]))
}

/// Whether the question has a word of the topic. The classifier always chooses a skill, however
/// far the question is from all of them.
pub(super) fn has_cue(topic: &str, words: &Words, scope: &Scope<'_>) -> bool {
    let has = |lists: &[&str]| lists.iter().any(|list| words.has(list));
    let asks_fact = words.starts_with("did do does was were has have is are who when why which")
        || has(&[REFUSED, "many much"]);
    let asks_how_to = words.has_pair("how", "do can to");
    if guide(topic).is_some() && asks_fact && !words.has("way possible command") {
        return false;
    }
    match topic {
        "balance" | "my-spending" => has(&[SPENDING]) || scope.target.is_some(),
        "top-consumers" => {
            has(&[SPENDING, "consumers spenders expensive"])
                && has(&["who which top most rank biggest consumers spenders eating where by"])
        }
        "list-agents" => !has(&[TOOLS]) && !asks_how_to,
        "list-tools" => has(&[TOOLS, "offer offers provide provides expose"]),
        "mesh-health" if scope.has_name() => has(&[HEALTH, FAILED, "doing available"]),
        "mesh-health" => !has(&[TOOLS]) && !asks_how_to,
        "agent-callers" | "recent-activity" => has(&[CALL, ACT, ACTIVITY, "new recent latest"]),
        "last-denial" => has(&[
            REFUSED,
            FAILED,
            "why 401 403 429 permission unauthorized stopped block allowed",
        ]),
        "pending-approvals" => has(&[APPROVAL]) && !words.has_pair("who", "approved"),
        "add-agent" => has(&[
            "add adding register registering connect join hook plug install set setup onboard \
             onboarding deploy remove unregister delete started",
        ]),
        "set-budget" => has(&[SPENDING, "cap limits"]),
        "create-key" => has(&["key keys token credentials authenticate"]),
        "write-policy" => has(&[
            "policy policies rule rules cedar access permission permissions allow let block forbid \
             forbidding restrict grant deny",
        ]),
        _ => true,
    }
}

/// Returns why the answer `topic` would ignore a part of the question.
pub(super) fn objection(topic: &str, words: &Words, scope: &Scope<'_>) -> Option<String> {
    if guide(topic).is_some() {
        return None;
    }
    // The access report has no filter for the one who asks.
    if topic == "list-access" && scope.is_own && scope.caller.is_none() {
        return Some(format!("it needs the caller's name. {}", elsewhere(topic)));
    }
    let names = match topic {
        "agent-callers" | "recent-activity" | "last-denial" | "call-counts" | "slowest-agents"
        | "list-access" | "explain" | "balance" => [None; 4],
        "model-cost" => [scope.target, scope.subject, scope.tool, None],
        "list-tools" | "mesh-health" => [scope.caller, scope.tool, None, None],
        _ => [scope.target, scope.caller, scope.subject, scope.tool],
    };
    let unused = names.into_iter().flatten().next().or(scope.condition);
    let unused = unused.map(|word| {
        let word = plain(word);
        format!(
            "it has no answer that takes `{word}` into account. {}",
            elsewhere(topic)
        )
    });
    time_objection(topic, words, scope.when)
        .or_else(|| is_inverted(topic, words, scope).then(|| NEGATED.to_owned()))
        .or(unused)
}

const NEGATED: &str = "it cannot list what is not so. Ask without the negation";

/// Whether a negation asks for the opposite of the answer. "why can't I call it?" does not.
fn is_inverted(topic: &str, words: &Words, scope: &Scope<'_>) -> bool {
    scope.is_negated
        && match topic {
            "balance" | "my-spending" | "mesh-health" | "explain" => false,
            "last-denial" => {
                let after = words.iter().skip_while(|word| !is_in("not t never", word));
                after
                    .take(4)
                    .any(|word| is_in(REFUSED, word) || is_in(FAILED, word))
            }
            _ => true,
        }
}

fn time_objection(topic: &str, words: &Words, when: When) -> Option<String> {
    if is_in(EVENT_TOPICS, topic) {
        let advice = "the time range is not understood. Say `today`, `yesterday`, `last week`, \
            `since Monday`, `on 2026-03-01` or `in the last 2 hours`, or use `kgents audit search`";
        return (when == When::Unclear).then(|| advice.to_owned());
    }
    let is_budget = is_in("balance my-spending top-consumers list-budgets", topic);
    let is_present = match when {
        When::Unsaid => true,
        When::Within(Period {
            range: Range::Current(unit),
            ..
        }) => is_budget || unit == Unit::Day,
        _ => false,
    };
    if is_budget {
        let advice =
            "it knows only each account's current window. For other times, see `kgents stats`";
        (!is_present || words.starts_with("when")).then(|| advice.to_owned())
    } else {
        let is_past = words.starts_with("when was were")
            || words.has_pair("how", "long often")
            || words.has_pair("who", "paused resumed");
        let advice = "it knows only the present state. For past calls, ask n-gent";
        (!is_present || is_past).then(|| advice.to_owned())
    }
}

/// Says where more can be found.
fn elsewhere(topic: &str) -> &'static str {
    match topic {
        "balance" | "my-spending" | "list-budgets" => "Ask about one account at a time",
        "top-consumers" | "model-cost" => "See `kgents stats`",
        "pending-approvals" => "See `kgents approvals list`",
        "list-access" | "explain" | "list-policies" => "See `kgents access show`",
        _ if is_in(EVENT_TOPICS, topic) => {
            "Name one caller, agent and tool at most, or use `kgents audit search`"
        }
        _ => "Ask about one agent at a time",
    }
}

/// Returns a note if the question asks about another window than the account's.
pub fn compare_window(text: &str, window: &str) -> Option<String> {
    let words = Words::of(text);
    let When::Within(period) = Scope::of(&words, &[]).when else {
        return None;
    };
    let Range::Current(unit) = period.range else {
        return None;
    };
    (unit.name() != window).then(|| {
        format!(
            "b-gent cannot tell the usage of this {}, because the budget's window is `{window}`. See: kgents stats",
            unit.name()
        )
    })
}

//! Chooses an answer by keywords. Most of these answers are no skills on a card, because every
//! example there takes probability from the users' agents.

use super::period::When;
use super::scope::Scope;
use super::text::Words;
use super::vocabulary::{ACT, ACTIVITY, CALL, FAILED, HEALTH, PERMITTED, REFUSED, SLOW, TOOLS};

const ID_BYTES_MAX: usize = 256;
const CHANGE: &str = "how where set create add write change edit raise increase configure \
    configured define";

/// Returns the answer that the words ask `agent` for.
pub(super) fn topic(agent: &str, words: &Words, scope: &Scope<'_>) -> Option<&'static str> {
    match agent {
        "b-gent" => budget_topic(words, scope),
        "l-gent" => library_topic(words, scope),
        "n-gent" => trail_topic(words, scope),
        "t-gent" => policy_topic(words, scope),
        _ => None,
    }
}

fn budget_topic(words: &Words, scope: &Scope<'_>) -> Option<&'static str> {
    let has = |list: &str| words.has(list);
    if has("cost costs spend spent spending") && has("model models llm inference") && !has("who") {
        return Some("model-cost");
    }
    // A name that is no account's can still be a caller's.
    if scope.subject.is_some() && has("cost") && has("did has") {
        return Some("model-cost");
    }
    if words.has_pair("over", "budget") && has("who anyone anybody") && !scope.has_name() {
        return Some("list-budgets");
    }
    let is_list = has("budgets") && !has(CHANGE)
        || has("budget") && (words.starts_with("which") || has("any") && !has("left"));
    (is_list && !scope.has_name() && !has("i my who")).then_some("list-budgets")
}

fn library_topic(words: &Words, scope: &Scope<'_>) -> Option<&'static str> {
    let has = |list: &str| words.has(list);
    let asks_health = (has(HEALTH) || has(FAILED)) && !words.has_pair("how", "do does can");
    let asks_health =
        asks_health || words.starts_with("is was") && has("available") && !has("there");
    if scope.target.is_some() && has(TOOLS) {
        Some("list-tools")
    } else if scope.target.is_some() && asks_health || scope.caller.is_some() && has("doing") {
        Some("mesh-health")
    } else {
        let asks_which = has("agents servers") && has("is are") && !has("there");
        (asks_health && asks_which && scope.strays.is_empty()).then_some("mesh-health")
    }
}

fn trail_topic(words: &Words, scope: &Scope<'_>) -> Option<&'static str> {
    let has = |list: &str| words.has(list);
    let is_unsuccessful = has(REFUSED) || has(FAILED);
    let counts_calls = has("many number") && has("calls requests");
    let asks_callers = has("who anyone anybody someone often times callers which when")
        || words.starts_with("did has have was were does is");
    let doubts_trail = has("tampered tampering intact verify integrity")
        || has("audit") && has("modified altered changed");
    Some(if doubts_trail {
        "verify-trail"
    } else if has(SLOW) && !has("why") || words.has_pair("how", "long") && has("take takes") {
        "slowest-agents"
    } else if has("why") && (is_unsuccessful || has(HEALTH)) || has("wrong") && scope.has_name() {
        "last-denial"
    } else if is_unsuccessful {
        "recent-activity"
    } else if counts_calls && scope.target.is_none() {
        "call-counts"
    } else if !scope.has_name() || has("why task") {
        return None;
    } else if counts_calls || asks_callers && (has(CALL) || has("callers requests")) {
        "agent-callers"
    } else if has(CALL) || has(ACT) || has(ACTIVITY) {
        "recent-activity"
    } else {
        return None;
    })
}

fn policy_topic(words: &Words, scope: &Scope<'_>) -> Option<&'static str> {
    let has = |list: &str| words.has(list);
    let asks_permission = has(PERMITTED) && (has(CALL) || has("do permissions rights"))
        || words.has_pair("available", "to");
    let asks_cause = has("why") || words.has_pair("which what", "policy policies rule");
    let lists_denials = words.starts_with("who was were has have did how any show list");
    Some(
        if asks_cause && (has(REFUSED) || asks_permission && scope.is_negated) {
            "last-denial"
        } else if has(REFUSED) {
            lists_denials.then_some("recent-activity")?
        } else if has(CHANGE) && (scope.tool.is_none() || has("how where")) {
            return None;
        } else if scope.has_name() && (asks_permission || has("policies applies")) {
            "list-access"
        } else if has("policies") && !has("why") {
            "list-policies"
        } else {
            return None;
        },
    )
}

/// Whether the text asks why a request ended as it did. It then names an event, a trace or a task,
/// or else means the caller's last failure.
pub(super) fn request_to_explain(text: &str) -> Option<Option<String>> {
    let words = Words::of(text);
    if !words.has("why explain") {
        return None;
    }
    // A task's id keeps its case.
    let raw = text.split_whitespace().take(words.iter().count() + 8);
    let raw = raw.map(|word| word.trim_matches(|letter: char| !letter.is_alphanumeric()));
    let mut previous = "";
    for word in raw {
        let is_trace = word.len() == 32 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_task = previous.eq_ignore_ascii_case("task") && word.contains(char::is_numeric);
        if (word.starts_with("evt-") || is_trace || is_task) && word.len() <= ID_BYTES_MAX {
            return Some(Some(word.to_owned()));
        }
        previous = word;
    }
    let is_last = words.has("my") && words.has("call request message") && words.has(FAILED);
    // Any other word may be a name or a time, which `kgents why` would ignore.
    let scope = Scope::of(&words, &[]);
    let is_plain = !scope.has_name() && scope.condition.is_none() && scope.when == When::Unsaid;
    (is_last && is_plain && !scope.is_negated).then_some(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_names_the_request_to_explain() {
        for (text, expected) in [
            ("why did evt-1-a fail?", Some(Some("evt-1-a"))),
            ("Why did task Ab7 fail?", Some(Some("Ab7"))),
            ("why did my last call fail?", Some(None)),
            ("why did my call to parrot fail?", None),
            ("why did the task fail?", None),
            ("what happened to task 7?", None),
        ] {
            let found = request_to_explain(text);
            assert_eq!(found.as_ref().map(Option::as_deref), expected, "{text}");
        }
    }

    #[test]
    fn a_keyword_leaves_other_questions_to_the_classifier() {
        for (agent, text, expected) in [
            ("b-gent", "Show me all budgets", Some("list-budgets")),
            ("b-gent", "where are budgets configured?", None),
            ("b-gent", "is there any budget left?", None),
            ("l-gent", "which tools are there?", None),
            ("n-gent", "number of calls today", Some("call-counts")),
            ("n-gent", "how many calls failed?", Some("recent-activity")),
            ("t-gent", "which policies apply?", Some("list-policies")),
            ("t-gent", "how do I write policies?", None),
            ("echo", "why was bob denied?", None),
        ] {
            let words = Words::of(text);
            let found = topic(agent, &words, &Scope::of(&words, &[]));
            assert_eq!(found, expected, "{text}");
        }
    }
}

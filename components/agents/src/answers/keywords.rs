//! Chooses an answer by keywords. Most of these answers are no skills on a card, because every
//! example there takes probability from the users' agents.

use super::text::Words;

pub(super) const REFUSED: &str = "denied refused rejected blocked denial denials";
pub(super) const FAILED: &str = "error errors fail fails failed failing failure failures";
const ID_BYTES_MAX: usize = 256;
const CHANGE: &str = "how where set create add write change edit raise increase configure \
    configured define";

/// Returns the answer that the words ask `agent` for. `has_subject` tells whether they name an
/// account, for b-gent, or else an agent.
pub(super) fn topic(agent: &str, words: &Words, has_subject: bool) -> Option<&'static str> {
    let has = |list: &str| words.has(list);
    let counts_calls = has("many number") && has("calls requests");
    Some(match agent {
        "b-gent" if has_subject || has("i my who") => return None,
        "b-gent" if has("cost costs spend spent spending") && has("model models llm inference") => {
            "model-cost"
        }
        "b-gent" if has("budgets") && !has(CHANGE) => "list-budgets",
        "b-gent" if has("budget") && words.starts_with("which") => "list-budgets",
        "b-gent" if has("budget") && has("any") && !has("left") => "list-budgets",
        "l-gent" if !has_subject => return None,
        "l-gent" if has("tools skills functions capabilities") => "list-tools",
        "l-gent"
            if words.starts_with("is")
                && has("working healthy unhealthy up down running alive online offline") =>
        {
            "mesh-health"
        }
        "n-gent" if has("tampered tampering intact verify integrity") => "verify-trail",
        "n-gent" if has("audit") && has("modified altered changed") => "verify-trail",
        "n-gent" if has("slow slowest") => "slowest-agents",
        "n-gent" if has("why") && (has(REFUSED) || has(FAILED)) => "last-denial",
        "n-gent" if has(REFUSED) || has(FAILED) => "recent-activity",
        "n-gent" if has_subject && (counts_calls || has("who anyone anybody someone often")) => {
            "agent-callers"
        }
        "n-gent" if counts_calls => "call-counts",
        "t-gent" if has("why") && has(REFUSED) => "last-denial",
        "t-gent" if has("policies") && !has(CHANGE) && !has(REFUSED) && !has("why") => {
            "list-policies"
        }
        _ => return None,
    })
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
    (is_last && !words.has("to")).then_some(None)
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
            assert_eq!(topic(agent, &Words::of(text), false), expected, "{text}");
        }
    }
}

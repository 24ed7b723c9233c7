//! Chooses an answer by keywords. Most of these answers are no skills on a card, because every
//! example there takes probability from the users' agents.

use super::text::Words;

pub(super) const REFUSED: &str = "denied refused rejected blocked denial denials";
pub(super) const FAILED: &str = "error errors fail fails failed failing failure failures";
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

#[cfg(test)]
mod tests {
    use super::*;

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

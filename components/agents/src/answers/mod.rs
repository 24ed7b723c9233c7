//! Answers questions about the mesh that the grammar does not cover. [`interpret`] chooses the
//! answer by keywords or the classifier, the host reads its data, and [`report`] formats it.
//!
//! Invariant: an answer honours every name, time range and negation that `scope` finds in its
//! question, or else `limits` refuses the question.

mod access;
mod guides;
mod history;
mod interpret;
mod keywords;
mod limits;
mod lookups;
mod matches;
mod period;
mod scope;
mod search;
mod spending;
mod state;
mod text;
mod totals;
mod trail;
mod vocabulary;

pub use access::report_access;
pub use history::narrate;
pub use interpret::interpret;
pub use limits::compare_window;
pub use matches::list_matches;
pub use search::narrow;
pub use totals::{cost_limits, separate_budgets};

use crate::bindings::answering::{Events, Facts, Lookup, Reply};
use crate::bindings::searching::Search;
use crate::json::Object;
use text::Words;

/// A reply before it is formatted.
struct Answer {
    lines: Vec<String>,
    /// The command that shows more.
    command: String,
    /// The same facts as a JSON object.
    data: Object,
}

impl Answer {
    fn into_reply(self, topic: &str) -> Reply {
        let data = self.data.text("operation", topic);
        Reply {
            text: format!("{}\nMore: {}", self.lines.join("\n"), self.command),
            data: data.text("command", &self.command).finish(),
        }
    }
}

/// Formats the answer to the question `text`. Returns `None` if `facts` do not fit the topic.
pub fn report(text: &str, lookup: &Lookup, facts: &Facts) -> Option<Reply> {
    let topic = lookup.topic.as_str();
    let subject = lookup.subject.as_deref();
    let mut answer = match (topic, facts) {
        ("my-spending", Facts::Spending(spending)) => state::own_spending(spending.as_ref()),
        ("list-tools", Facts::Tools(toolsets)) => state::tool_list(subject, toolsets),
        ("mesh-health", Facts::Health(health)) => state::health_report(subject, health)?,
        ("pending-approvals", Facts::Approvals(all)) => state::pending_approvals(all),
        ("list-policies", Facts::Policies(policies)) => state::policy_list(policies),
        ("list-budgets", Facts::Budgets(budgets)) => totals::budget_list(budgets),
        (_, Facts::Events(events)) => {
            return report_events(text, lookup, &search::unfiltered(), events, true, None);
        }
        (_, Facts::Nothing) => guides::guide(topic)?,
        _ => return None,
    };
    answer.lines.extend(match facts {
        Facts::Spending(Some(spending)) => compare_window(text, &spending.window),
        Facts::Health(_) if Words::of(text).has("why") => {
            Some("l-gent cannot tell why. n-gent explains failed calls.".to_owned())
        }
        _ => None,
    });
    if !matches!(facts, Facts::Nothing) {
        let search = narrow(text, lookup, lookup.subject.as_slice(), 0);
        answer.lines.extend(search::ignored(&search));
    }
    Some(answer.into_reply(topic))
}

/// Formats the answer from the events of `search`. Returns `None` if the topic needs other facts.
pub fn report_events(
    text: &str,
    lookup: &Lookup,
    search: &Search,
    events: &Events,
    is_complete: bool,
    health: Option<&str>,
) -> Option<Reply> {
    let subject = lookup.subject.as_deref();
    let words = Words::of(text);
    let scope = &search::describe(subject, search, events.is_auditor);
    let mut answer = match lookup.topic.as_str() {
        "model-cost" => totals::model_cost(scope, events),
        "call-counts" => totals::call_counts(scope, events),
        "slowest-agents" => totals::slowest_agents(scope, events),
        "agent-callers" => trail::caller_list(subject, scope, events),
        "recent-activity" => trail::recent_activity(&words, scope, events),
        "last-denial" => trail::last_denial(&words, subject, search, events),
        _ => return None,
    };
    // An agent that is down gets no routed calls, so none of them fails.
    if let Some((agent, health @ ("degraded" | "failed" | "paused"))) = subject.zip(health) {
        answer
            .lines
            .push(format!("The health of `{agent}` is {health}."));
    }
    let cut = "The search ended at its limit, so earlier events are missing.";
    answer.lines.extend((!is_complete).then(|| cut.to_owned()));
    answer.lines.extend(search::ignored(search));
    Some(answer.into_reply(&lookup.topic))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bindings::answering::{Approval, Event, EventOutcome, Source, Spending};

    #[track_caller]
    fn check(topic: &str, facts: Facts, text: &str, fields: &str) {
        let lookup = Lookup {
            topic: topic.into(),
            subject: None,
            source: Source::Nothing,
        };
        let reply = report("", &lookup, &facts).unwrap();
        let (lines, command) = reply.text.split_once("\nMore: ").unwrap();
        let data = format!(r#"{{{fields},"operation":"{topic}","command":"{command}"}}"#);
        assert_eq!((lines, reply.data), (text, data));
        assert_eq!(report("", &lookup, &Facts::Nothing), None);
    }

    /// One answered call and one denied call.
    fn events() -> Facts {
        let answered = Event {
            name: "evt-1".into(),
            timestamp: "T".into(),
            caller: "bob".into(),
            is_own: false,
            kind: "INVOKE".into(),
            method: "SendMessage".into(),
            target: "parrot".into(),
            detail: None,
            has_approval: false,
            outcome: EventOutcome::Allowed,
            reason: None,
            policy: "all".into(),
            latency_ms: 7,
            model: Some("small".into()),
            tokens: 30,
            cost_micros: Some(1_500),
            request: "evt-1".into(),
            on_behalf_of: None,
        };
        let denied = Event {
            name: "evt-2".into(),
            caller: "eve\n".into(),
            outcome: EventOutcome::Denied,
            reason: Some("DENIED".into()),
            policy: "request-cap".into(),
            ..answered.clone()
        };
        Facts::Events(Events {
            all: vec![answered, denied],
            is_auditor: true,
        })
    }

    #[test]
    fn answers_from_the_trail_count_denied_calls_apart() {
        check(
            "agent-callers",
            events(),
            "Latest calls since yesterday: 1.\n\
             - bob called parrot 1 time, last at T\nDenied, and not counted: 1.",
            r#""callers":[{"caller":"bob","agent":"parrot","calls":1}],"denied":1"#,
        );
        check(
            "model-cost",
            events(),
            "The cost of model calls since yesterday: 0.0015.\n\
             - small: 1 call, 30 tokens, cost 0.0015",
            r#""cost_micros":1500"#,
        );
        check(
            "last-denial",
            events(),
            "The latest such request, by another caller: T eve\u{fffd} called parrot: DENIED.",
            r#""event":"evt-2","reason":"DENIED""#,
        );
    }

    #[test]
    fn an_answer_names_its_filters_and_what_it_lacks() {
        let text = "did Bob secretly call parrot yesterday?";
        let lookup = Lookup {
            topic: "agent-callers".into(),
            subject: Some("parrot".into()),
            source: Source::Nothing,
        };
        let day_ms = 86_400_000;
        let search = narrow(text, &lookup, &["parrot".into()], 10 * day_ms + 5);
        assert_eq!(search.callers, ["bob", "Bob"]);
        assert_eq!(search.since_ms, 9 * day_ms);
        assert_eq!(search.until_ms, Some(10 * day_ms));
        let events = Events {
            all: Vec::new(),
            is_auditor: true,
        };
        let reply = report_events(text, &lookup, &search, &events, false, Some("paused")).unwrap();
        assert_eq!(
            reply.text,
            "Latest calls by `bob` to `parrot` yesterday (UTC): 0.\n\
             The health of `parrot` is paused.\n\
             The search ended at its limit, so earlier events are missing.\n\
             Not understood, and ignored: `secretly`.\n\
             More: kgents audit search --target parrot"
        );
    }

    #[test]
    fn a_denied_or_held_call_is_not_left_out() {
        let Facts::Events(mut events) = events() else {
            panic!();
        };
        let answer = |topic: &str, text: &str, events: &Events| {
            let lookup = Lookup {
                topic: topic.into(),
                subject: Some("parrot".into()),
                source: Source::Nothing,
            };
            report_events(text, &lookup, &search::unfiltered(), events, true, None).unwrap()
        };
        events.all[0].kind = crate::codes::ActionType::HoldCall.name().unwrap().into();
        let text = answer("agent-callers", "who called parrot?", &events).text;
        assert!(
            text.contains("yesterday: 0.") && text.contains("if approved: 1."),
            "{text}"
        );
        events.all.remove(0);
        let reply = answer("last-denial", "why is parrot failing?", &events);
        assert!(
            reply.text.contains("Denied: 1. The latest denial"),
            "{}",
            reply.text
        );
        assert!(reply.data.contains(r#""event":"evt-2""#), "{}", reply.data);
    }

    #[test]
    fn answers_about_the_state_leave_out_absent_facts() {
        let spending = Spending {
            account: "sales".into(),
            spent: 3,
            window: "day".into(),
            free: None,
        };
        check(
            "my-spending",
            Facts::Spending(Some(spending)),
            "You have spent 3 tokens today, from the account `sales`.",
            r#""account":"sales","spent":3,"window":"day","free":null"#,
        );
        let change = Approval {
            id: "a1".into(),
            caller: String::new(),
            agent: "paper".into(),
            tool: Some("fold".into()),
        };
        check(
            "pending-approvals",
            Facts::Approvals(vec![change]),
            "Waiting for approval: 1.\n- a1: a change to paper, tool fold\n\
             Changes to the mesh wait elsewhere: kgents proposals list",
            r#""approvals":["a1"]"#,
        );
    }
}

//! Answers questions about the mesh that the grammar does not cover. [`interpret`] chooses the
//! answer by keywords or the classifier, the host reads its data, and [`report`] formats it.

mod guides;
mod history;
mod interpret;
mod keywords;
mod matches;
mod state;
mod text;
mod totals;
mod trail;

pub use history::narrate;
pub use interpret::interpret;
pub use matches::list_matches;
pub use totals::separate_budgets;

use crate::bindings::answering::{Facts, Lookup, Reply};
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

/// Formats the answer to the question `text`. Returns `None` if `facts` do not fit the topic.
pub fn report(text: &str, lookup: &Lookup, facts: &Facts) -> Option<Reply> {
    let topic = lookup.topic.as_str();
    let subject = lookup.subject.as_deref();
    let answer = match (topic, facts) {
        ("my-spending", Facts::Spending(spending)) => state::own_spending(spending.as_ref()),
        ("list-tools", Facts::Tools(toolsets)) => state::tool_list(subject, toolsets),
        ("mesh-health", Facts::Health(health)) => state::health_report(subject, health)?,
        ("pending-approvals", Facts::Approvals(all)) => state::pending_approvals(all),
        ("list-policies", Facts::Policies(policies)) => state::policy_list(policies),
        ("list-budgets", Facts::Budgets(budgets)) => totals::budget_list(budgets),
        ("model-cost", Facts::Events(events)) => totals::model_cost(events),
        ("call-counts", Facts::Events(events)) => totals::call_counts(events),
        ("slowest-agents", Facts::Events(events)) => totals::slowest_agents(events),
        ("agent-callers", Facts::Events(events)) => trail::caller_list(subject, events),
        ("recent-activity", Facts::Events(events)) => {
            trail::recent_activity(&Words::of(text), events)
        }
        ("last-denial", Facts::Events(events)) => {
            trail::last_denial(&Words::of(text), subject, events)
        }
        (_, Facts::Nothing) => guides::guide(topic)?,
        _ => return None,
    };
    let data = answer.data.text("operation", topic);
    Some(Reply {
        text: format!("{}\nMore: {}", answer.lines.join("\n"), answer.command),
        data: data.text("command", &answer.command).finish(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bindings::answering::{Approval, Event, EventOutcome, Events, Source, Spending};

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
            "You named no agent that you can see. Latest calls to all since yesterday: 1.\n\
             - bob called parrot 1 time\nDenied, and not counted: 1.",
            r#""callers":[{"caller":"bob","agent":"parrot","calls":1}],"denied":1"#,
        );
        check(
            "model-cost",
            events(),
            "The cost of model calls since yesterday: 0.0015.\n\
             - small: 1 call, 30 tokens, cost 0.0015\nThis counts at most the latest 1,000 events.",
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
    fn the_denial_of_a_person_is_found_by_her_address() {
        let Facts::Events(mut events) = events() else {
            panic!("not events");
        };
        let lookup = Lookup {
            topic: "last-denial".into(),
            subject: None,
            source: Source::Nothing,
        };
        for (caller, shown) in [
            ("o_27brien_40example.com", "o'brien@example.com"),
            ("oauth.O_27Brien_40example.com", "oauth.O'Brien@example.com"),
        ] {
            events.all[0].caller = caller.into();
            let facts = Facts::Events(events.clone());
            let reply = report("Why was O'Brien@Example.com denied?", &lookup, &facts).unwrap();
            let expected = format!("T {shown} called parrot");
            assert!(reply.text.contains(&expected), "{}", reply.text);
        }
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

//! Answers from the audit trail: callers, recent calls and denials. `scope` names the filters of
//! the search.

use super::Answer;
use super::search::describe;
use super::text::{LISTED_MAX, Words, bullets, counted, plain, plain_caller};
use super::vocabulary::{FAILED, HEALTH, REFUSED};
use crate::bindings::answering::{Event, EventOutcome, Events};
use crate::bindings::searching::Search;
use crate::codes::ActionType;
use crate::json::{Object, list, string, strings};
use crate::name::is_label;
use std::collections::BTreeMap;

/// Counts the calls by caller, agent and user. A denied request reached no agent, and is counted apart.
pub(super) fn caller_list(subject: Option<&str>, scope: &str, events: &Events) -> Answer {
    let mut counts = BTreeMap::<_, (usize, &str)>::new();
    let mut denied = 0;
    let mut held = 0;
    for event in &events.all {
        if matches!(ActionType::from(event.kind.as_str()), ActionType::HoldCall) {
            held += 1;
        } else if event.outcome == EventOutcome::Denied {
            denied += 1;
        } else {
            let key = (&event.caller, &event.target, event.on_behalf_of.as_deref());
            let (calls, last) = counts.entry(key).or_default();
            *calls += 1;
            *last = event.timestamp.as_str().max(last);
        }
    }
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(_, (calls, _))| std::cmp::Reverse(*calls));
    let reached = events.all.len() - denied - held;
    let mut lines = vec![format!("Latest calls {scope}: {reached}.")];
    lines.extend(bullets(counts.iter().map(
        |((caller, agent, user), (calls, last))| {
            let times = counted(*calls, "time");
            let caller = plain_caller(caller);
            format!(
                "{caller} called {} {times}{}, last at {}",
                plain(agent),
                for_user(*user),
                plain(last)
            )
        },
    )));
    if denied > 0 {
        lines.push(format!("Denied, and not counted: {denied}."));
    }
    if held > 0 {
        lines.push(format!(
            "Held for approval, and counted only if approved: {held}."
        ));
    }
    let callers = counts.iter().map(|((caller, agent, user), (calls, _))| {
        let mut object = Object::new().text("caller", caller).text("agent", agent);
        if let Some(user) = user {
            object = object.text("on_behalf_of", user);
        }
        object.number("calls", *calls as u64).finish()
    });
    let data = Object::new().raw("callers", &list(callers));
    Answer {
        lines,
        command: format!("kgents audit search --target {}", subject.unwrap_or("NAME")),
        data: data.number("denied", denied as u64),
    }
}

/// Returns the outcome that a question is limited to, if any.
pub(super) fn outcome_asked(words: &Words) -> Option<EventOutcome> {
    match (words.has(REFUSED), words.has(FAILED)) {
        (true, false) => Some(EventOutcome::Denied),
        (false, true) => Some(EventOutcome::Failed),
        _ => None,
    }
}

/// Lists the latest events, newest first.
pub(super) fn recent_activity(words: &Words, scope: &str, events: &Events) -> Answer {
    let outcome = outcome_asked(words);
    let (kind, command) = match outcome {
        Some(EventOutcome::Denied) => ("denied ", "search --outcome denied"),
        Some(EventOutcome::Failed) => ("failed ", "search --outcome failed"),
        _ => ("", "tail"),
    };
    let mut latest: Vec<_> = events.all.iter().rev().collect();
    latest.sort_by(|one, other| other.timestamp.cmp(&one.timestamp));
    latest.truncate(LISTED_MAX);
    let mut lines = vec![if latest.is_empty() {
        format!("There were no {kind}calls {scope}.")
    } else if words.has("many number often") {
        let count = counted(events.all.len(), &format!("{kind}event"));
        format!("{count} {scope}. The latest:")
    } else {
        format!("The latest {kind}events {scope}:")
    }];
    lines.extend(latest.iter().map(|event| format!("- {}", summary(event))));
    let rest = events.all.len() - latest.len();
    if outcome.is_some() && rest > 0 {
        lines.push(format!("- and at least {rest} more"));
    }
    let names = strings(latest.iter().map(|event| &event.name));
    Answer {
        lines,
        command: format!("kgents audit {command}"),
        data: Object::new().raw("events", &names),
    }
}

/// Whether a "why" question is about a failure, and not only about a denial.
pub(super) fn asks_for_failure(words: &Words) -> bool {
    words.has(FAILED) || words.has(HEALTH) || words.has("can cannot") && !words.has("allowed")
}

/// Chooses the latest denial or failure. The host then has [`crate::why`] explain the event.
pub(super) fn last_denial(
    words: &Words,
    subject: Option<&str>,
    search: &Search,
    events: &Events,
) -> Answer {
    // "why is planner failing?" asks about the agent, and "why did bob's call fail?" about either.
    let has_caller = search.is_own || !search.callers.is_empty();
    let wants_failure =
        subject.is_some() && !has_caller && (words.has(FAILED) || words.has(HEALTH));
    let is_about =
        |event: &&Event| subject.is_none_or(|name| name == event.target || name == event.caller);
    let about = || events.all.iter().filter(is_about);
    // To its callers, an agent whose calls are denied fails too.
    let is_wanted = |event: &Event| !wants_failure || event.outcome == EventOutcome::Failed;
    let best = about().max_by_key(|&event| {
        (
            is_wanted(event),
            subject == Some(&event.target),
            &event.timestamp,
        )
    });
    let Some(event) = best else {
        let scope = describe(subject, search, events.is_auditor);
        let agent = subject.unwrap_or("AGENT");
        let mut command = format!("kgents policy explain --as USER invoke {agent}");
        let mut lines = vec![if wants_failure {
            command = format!("kgents agents show {agent}");
            format!("There was no failed request {scope}.")
        } else if asks_for_failure(words) {
            format!("No request was denied or has failed, of those {scope}.")
        } else {
            format!("No request was denied, of those {scope}.")
        }];
        if !events.is_auditor {
            lines.push("An agent that policies hide from you is reported as unknown.".to_owned());
        } else if subject.is_none() && !search.callers.is_empty() && asks_for_failure(words) {
            lines.push("No agent that you can see has that name either.".to_owned());
        }
        return Answer {
            lines,
            command,
            data: Object::new().optional("event", None),
        };
    };
    let head = if !is_wanted(event) {
        let scope = describe(subject, search, events.is_auditor);
        let denied = about().count();
        format!("There was no failed request {scope}. Denied: {denied}. The latest denial")
    } else if event.is_own {
        "Your latest such request".to_owned()
    } else {
        "The latest such request, by another caller".to_owned()
    };
    // A sidecar writes its own events.
    let name = Some(event.name.as_str()).filter(|name| is_label(name));
    let data = Object::new().text("event", &event.name);
    Answer {
        lines: vec![format!("{head}: {}.", summary(event))],
        command: format!("kgents why {}", name.unwrap_or("EVENT")),
        data: data.optional("reason", event.reason.as_deref().map(string)),
    }
}

/// Names the user for whom an agent called, with a leading space.
fn for_user(user: Option<&str>) -> String {
    user.map_or_else(String::new, |user| format!(" for {}", plain_caller(user)))
}

fn summary(event: &Event) -> String {
    let verb = match ActionType::from(event.kind.as_str()) {
        ActionType::Invoke | ActionType::Infer => "called".to_owned(),
        ActionType::HoldCall => "waited for approval to call".to_owned(),
        _ => format!("sent {} to", plain(&event.method)),
    };
    let detail = event.detail.as_deref();
    let detail = detail.map(|detail| format!(" ({})", plain(detail)));
    format!(
        "{} {} {verb} {}{}{}: {}",
        plain(&event.timestamp),
        plain_caller(&event.caller),
        plain(&event.target),
        detail.unwrap_or_default(),
        for_user(event.on_behalf_of.as_deref()),
        plain(event.reason.as_deref().unwrap_or("ok")),
    )
}

//! Answers from the audit trail since the start of yesterday: callers, recent calls and denials.

use super::Answer;
use super::keywords::{FAILED, REFUSED};
use super::text::{LISTED_MAX, Words, bullets, counted, plain, plain_caller};
use crate::bindings::answering::{Event, EventOutcome, Events};
use crate::callers::cedar_ids;
use crate::codes::ActionType;
use crate::json::{Object, list, string, strings};
use crate::name::is_label;
use kgents_caller::removal_id;
use std::collections::{BTreeMap, BTreeSet};

const EXPLAIN: &str = "kgents policy explain --as USER invoke AGENT";

pub(super) fn scope(events: &Events) -> &'static str {
    if events.is_auditor {
        "since yesterday"
    } else {
        "since yesterday, among your own"
    }
}

/// Counts the calls by caller and agent. A denied request reached no agent, and is counted apart.
pub(super) fn caller_list(subject: Option<&str>, events: &Events) -> Answer {
    let mut counts = BTreeMap::<_, usize>::new();
    let mut denied = 0;
    for event in &events.all {
        match event.outcome {
            EventOutcome::Denied => denied += 1,
            _ => *counts.entry((&event.caller, &event.target)).or_default() += 1,
        }
    }
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let about = match subject {
        Some(name) => format!("Latest calls to `{name}`"),
        None => "You named no agent that you can see. Latest calls to all".to_owned(),
    };
    let reached = events.all.len() - denied;
    let mut lines = vec![format!("{about} {}: {reached}.", scope(events))];
    lines.extend(bullets(counts.iter().map(|((caller, agent), calls)| {
        let times = counted(*calls, "time");
        format!("{} called {} {times}", plain_caller(caller), plain(agent))
    })));
    if denied > 0 {
        lines.push(format!("Denied, and not counted: {denied}."));
    }
    let callers = counts.iter().map(|((caller, agent), calls)| {
        let object = Object::new().text("caller", caller).text("agent", agent);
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
pub(super) fn recent_activity(words: &Words, events: &Events) -> Answer {
    let outcome = outcome_asked(words);
    let (kind, command) = match outcome {
        Some(EventOutcome::Denied) => ("denied ", "search --outcome denied"),
        Some(EventOutcome::Failed) => ("failed ", "search --outcome failed"),
        _ => ("", "tail"),
    };
    let latest: Vec<_> = events.all.iter().rev().take(LISTED_MAX).collect();
    let mut lines = vec![if latest.is_empty() {
        format!("There were no {kind}calls {}.", scope(events))
    } else {
        format!("The latest {kind}events {}:", scope(events))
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

/// Chooses the latest denial of the named caller, else the caller's own, else anyone's. The host
/// then has [`crate::why`] explain the event.
pub(super) fn last_denial(words: &Words, subject: Option<&str>, events: &Events) -> Answer {
    let about =
        |event: &&Event| subject.is_none_or(|name| name == event.target || name == event.caller);
    let named: BTreeSet<String> = words.iter().flat_map(cedar_ids).collect();
    let best = events.all.iter().filter(about).max_by_key(|&event| {
        let is_named = named.contains(&*removal_id(&event.caller));
        let is_target = subject == Some(&event.target);
        (is_named, is_target, event.is_own, &event.timestamp)
    });
    let Some(event) = best else {
        let lines = vec![
            format!("No request was denied {}.", scope(events)),
            "An agent that policies hide from you is reported as unknown.".to_owned(),
        ];
        return Answer {
            lines,
            command: EXPLAIN.to_owned(),
            data: Object::new().optional("event", None),
        };
    };
    let head = if event.is_own {
        "Your latest such request"
    } else {
        "The latest such request, by another caller"
    };
    let unnamed = if subject.is_none() && words.has("to can cannot") {
        "You named no agent that you can see. "
    } else {
        ""
    };
    // A sidecar writes its own events.
    let name = Some(event.name.as_str()).filter(|name| is_label(name));
    let data = Object::new().text("event", &event.name);
    Answer {
        lines: vec![format!("{unnamed}{head}: {}.", summary(event))],
        command: format!("kgents why {}", name.unwrap_or("EVENT")),
        data: data.optional("reason", event.reason.as_deref().map(string)),
    }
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
        "{} {} {verb} {}{}: {}",
        plain(&event.timestamp),
        plain_caller(&event.caller),
        plain(&event.target),
        detail.unwrap_or_default(),
        plain(event.reason.as_deref().unwrap_or("ok")),
    )
}

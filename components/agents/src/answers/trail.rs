//! Answers from the audit trail since the start of yesterday: callers, recent calls and denials.

use super::Answer;
use super::keywords::{FAILED, REFUSED};
use super::text::{LISTED_MAX, Words, bullets, counted, plain};
use crate::bindings::answering::{Event, EventOutcome, Events};
use crate::json::{Object, list, string, strings};
use crate::name::is_label;
use std::collections::BTreeMap;

const EXPLAIN: &str = "kgents policy explain --as USER invoke AGENT";

pub(super) fn scope(events: &Events) -> &'static str {
    match events.is_auditor {
        true => "since yesterday",
        false => "since yesterday, among your own",
    }
}

/// Counts the calls by caller and agent. A denied request reached no agent, and is counted apart.
pub(super) fn caller_list(subject: Option<&str>, events: &Events) -> Answer {
    let (mut counts, mut denied) = (BTreeMap::<_, usize>::new(), 0);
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
        format!("{} called {} {times}", plain(caller), plain(agent))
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
    let mut lines = vec![match latest.is_empty() {
        true => format!("There were no {kind}calls {}.", scope(events)),
        false => format!("The latest {kind}events {}:", scope(events)),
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

/// Explains the latest denial of the named caller, else the caller's own, else anyone's.
pub(super) fn last_denial(words: &Words, subject: Option<&str>, events: &Events) -> Answer {
    let best = events.all.iter().max_by_key(|&event| {
        let is_named = words.iter().any(|word| word == event.caller);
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
    let head = match event.is_own {
        true => "Your latest such request",
        false => "The latest such request, by another caller",
    };
    let (cause, command) = delegation_cause(event).unwrap_or_else(|| {
        let (text, command) = cause(event);
        (text, command.to_owned())
    });
    let data = Object::new().text("event", &event.name);
    Answer {
        lines: vec![format!("{head}: {}.", summary(event)), cause],
        command,
        data: data.optional("reason", event.reason.as_deref().map(string)),
    }
}

fn summary(event: &Event) -> String {
    let verb = match event.kind.as_str() {
        "INVOKE" | "INFER" => "called".to_owned(),
        "HOLD_CALL" => "waited for approval to call".to_owned(),
        _ => format!("sent {} to", plain(&event.method)),
    };
    let detail = event.detail.as_deref();
    let detail = detail.map(|detail| format!(" ({})", plain(detail)));
    format!(
        "{} {} {verb} {}{}: {}",
        plain(&event.timestamp),
        plain(&event.caller),
        plain(&event.target),
        detail.unwrap_or_default(),
        plain(event.reason.as_deref().unwrap_or("ok")),
    )
}

/// Like [`cause`], if a rule of the mesh refused the call, or a policy refused a delegated one.
fn delegation_cause(event: &Event) -> Option<(String, String)> {
    let rule = match event.policy.as_str() {
        "invalid-chain" => "its chain of callers was changed, had ended or was not its own",
        "request-stopped" => "its request had been stopped",
        "loop-limit" => "its request reached a loop limit of `delegation` in mesh.yaml",
        "request-cap" => "its request had used up its cap",
        "stale-chain" => "its MCP session may have carried another user's chain",
        "not-connected" => "its user had not logged in at that server",
        _ => {
            let origin = plain(event.on_behalf_of.as_ref()?);
            let (text, command) = cause(event);
            let text = format!(
                "{text} The call was on behalf of {origin}, who needs permission too where \
                 delegation is enforced."
            );
            let explain = "kgents policy explain --as AGENT --on-behalf-of USER invoke TARGET";
            return (command == EXPLAIN).then(|| (text, explain.to_owned()));
        }
    };
    // A sidecar writes its own events.
    let request = Some(event.request.as_str()).filter(|name| is_label(name));
    Some((
        format!("No policy refused it: {rule}."),
        format!("kgents audit tree {}", request.unwrap_or("EVENT")),
    ))
}

/// Returns the cause of a denial or failure, and the command that shows more.
fn cause(event: &Event) -> (String, &'static str) {
    let is = |code| event.reason.as_deref() == Some(code);
    let (text, command) = if is("BUDGET_EXHAUSTED") {
        ("The budget had too few tokens left.", "kgents budget list")
    } else if is("RATE_LIMITED") {
        ("It exceeded a rate limit.", "kgents reflex explain NAME")
    } else if is("UNAUTHENTICATED") {
        (
            "Its token or key was missing or invalid.",
            "kgents token --help",
        )
    } else if is("NOBODY_FOUND") {
        (
            "No agent fitted the question.",
            "kgents route QUESTION --explain",
        )
    } else if event.outcome == EventOutcome::Failed {
        ("It was not denied, but failed.", "kgents status")
    } else if event.has_approval {
        ("Its approval was not granted.", "kgents approvals list")
    } else if event.policy == "default-deny" {
        (
            "No policy permits it. Add a `permit` in policies/.",
            EXPLAIN,
        )
    } else {
        let policy = plain(&event.policy);
        return (format!("The deciding policy was `{policy}`."), EXPLAIN);
    };
    (text.to_owned(), command)
}

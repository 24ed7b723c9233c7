//! Explains a request from its records. `blame` finds the call that caused a failure, `diagnosis`
//! names the step that decided it, `remedy` and `permission` say what to do, and `tree` draws the calls.

mod blame;
mod diagnosis;
mod permission;
mod remedy;
#[cfg(test)]
mod tests;
mod tree;

pub use blame::find_cause;

use crate::bindings::explaining::{
    Advice, Call, Ending, Explanation, Finding, Request, Surroundings, Trend,
};
use crate::callers::shown;
use crate::codes::{ActionType, RoutingMethod};
use diagnosis::{Diagnosis, Step, diagnose};

const DAY_SECONDS: u64 = 24 * 60 * 60;

/// Explains `request`. `surroundings` are those of the call that [`find_cause`] chooses.
pub fn explain(request: &Request, surroundings: &Surroundings) -> Explanation {
    let Some(focus) = request.calls.get(request.focus as usize) else {
        let summary = "No call has failed since yesterday.".to_owned();
        return Explanation {
            text: format!("{summary} To explain another call, name its event, trace or task."),
            summary,
            rows: Vec::new(),
            cause: None,
            next: None,
        };
    };
    let index = find_cause(request);
    let cause = index.and_then(|index| Some((index, request.calls.get(index)?)));
    let (rows, drawing) = tree::draw(request, index);
    let diagnosed = cause.map(|(index, call)| (index, call, diagnose(call)));
    // The mesh's own refusal needs no other cause.
    let may_have_other_cause = diagnosed
        .as_ref()
        .is_none_or(|(.., diagnosis)| matches!(diagnosis.step, Step::Target | Step::Timeout));
    let (mut lines, mut finding, mut next) = match diagnosed {
        Some((index, call, diagnosis)) => {
            let next = remedy::after_failure(call, diagnosis.step, request.is_operator);
            let lines = describe_failure(focus, call, &diagnosis, surroundings.trend);
            let finding = Finding {
                index: index as u32,
                step: diagnosis.step.name().to_owned(),
                name: diagnosis.name,
                message: diagnosis.message,
            };
            (lines, Some(finding), Some(next))
        }
        None => {
            let next = remedy::without_failure(request, focus);
            (describe_success(focus), None, next)
        }
    };
    if may_have_other_cause {
        let call = cause.map_or(focus, |(_, call)| call);
        if let Some((line, advice)) = remedy::from_surroundings(call, surroundings) {
            if finding.is_none() && focus.ending == Ending::Unknown && surroundings.has_restarted {
                finding = Some(Finding {
                    index: request.focus,
                    step: Step::Mesh.name().to_owned(),
                    name: String::new(),
                    message: line.clone(),
                });
            }
            lines.push(line);
            next = Some(advice);
        }
    }
    lines.extend(gaps(request));
    lines.extend(next.iter().map(|next| match &next.command {
        Some(command) => format!("Next: {}:\n  {command}", next.text),
        None => format!("Next: {}.", next.text),
    }));
    let summary = summary(focus, request.now_ms);
    let text = [summary.clone(), drawing, lines.join("\n")].join("\n\n");
    Explanation {
        text: text.trim_end().to_owned(),
        summary,
        rows,
        cause: finding,
        next,
    }
}

fn advice(text: impl Into<String>, command: impl Into<Option<String>>) -> Advice {
    Advice {
        text: text.into(),
        command: command.into(),
    }
}

fn summary(call: &Call, now_ms: u64) -> String {
    let called = || format!("called {}", tree::target(call));
    let did = match (call.kind(), call.target.as_str()) {
        (ActionType::Invoke | ActionType::HoldCall, "mesh") => "sent a message".to_owned(),
        (ActionType::Infer, "mesh") => "called a model".to_owned(),
        (ActionType::Invoke | ActionType::HoldCall | ActionType::Infer, _) => called(),
        _ if call.kind.is_empty() => called(),
        (_, "mesh") => format!("sent {}", call.method),
        (_, target) => format!("sent {} to {target}", call.method),
    };
    let result = match call.ending {
        Ending::Ok => "got an answer".to_owned(),
        Ending::Denied | Ending::Failed => format!("got {}", call.reason),
        Ending::Held => "had to wait for approval".to_owned(),
        Ending::Running => "is waiting for the answer".to_owned(),
        Ending::Unknown => "no outcome is recorded".to_owned(),
    };
    let age = match now_ms.saturating_sub(call.start_ms) / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds if seconds < 2 * DAY_SECONDS => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / DAY_SECONDS),
    };
    format!(
        "{}, {age} ago: {} {did} and {result}",
        call.event,
        shown(&call.caller)
    )
}

fn describe_failure(
    focus: &Call,
    cause: &Call,
    diagnosis: &Diagnosis,
    trend: Option<Trend>,
) -> Vec<String> {
    let mut lines = Vec::new();
    if focus.ending == Ending::Ok {
        lines.push("The caller got an answer, but one call has failed.".to_owned());
    }
    lines.push(diagnosis.message.clone());
    lines.extend(cause.detail.iter().map(|line| format!("  | {line}")));
    let is_down = matches!(
        diagnosis.step,
        Step::Connection | Step::Target | Step::Timeout
    );
    lines.extend(
        trend
            .filter(|_| is_down)
            .and_then(|trend| describe_trend(cause, trend)),
    );
    lines
}

fn describe_trend(call: &Call, trend: Trend) -> Option<String> {
    let target = &call.target;
    let minutes = trend.since_ms / 1000 % DAY_SECONDS / 60;
    match trend.failed {
        0 => Some(format!("The latest call to `{target}` has succeeded.")),
        1 => None,
        failed => Some(format!(
            "The latest {failed} calls to `{target}` have failed, since {:02}:{:02} UTC.",
            minutes / 60,
            minutes % 60
        )),
    }
}

/// Says why the target was chosen, and what rules did.
fn describe_success(call: &Call) -> Vec<String> {
    let target = &call.target;
    let chosen = call.routing.iter().map(|routing| {
        let why = match routing.method() {
            RoutingMethod::Exact => {
                return format!("The request named `{target}`, or a task or skill of it.");
            }
            RoutingMethod::Rule if routing.rule.is_empty() => {
                return format!("A rule chose `{target}`.");
            }
            RoutingMethod::Rule => return format!("The rule `{}` chose `{target}`.", routing.rule),
            RoutingMethod::Fallback => {
                return format!("No agent matched, so the fallback `{target}` answered.");
            }
            RoutingMethod::Conversation => "it last answered in this conversation",
            RoutingMethod::Cache => "it was chosen for the same text before",
            RoutingMethod::Similar => "it was chosen for a similar text before",
            RoutingMethod::Classifier => "the message resembles its examples",
            RoutingMethod::Search => "its card matches the message best",
            RoutingMethod::Federated => "it was the best choice among all clusters",
            RoutingMethod::Other => &routing.method,
        };
        let percent = routing.percent;
        format!("The router chose `{target}`, with a confidence of {percent} %: {why}.")
    });
    let changed = call.rules.iter().map(|rule| {
        let verb = if rule.is_enforced {
            "acted on the call"
        } else {
            "is in audit mode, and would have acted"
        };
        format!(
            "The rule `{}` {verb}: {}.",
            rule.name,
            rule.actions.join(", ")
        )
    });
    chosen.chain(changed).collect()
}

fn gaps(request: &Request) -> impl Iterator<Item = String> {
    let limit = "Calls may be missing: the search reached its limit of size or time.";
    let missing = request.missing.iter();
    let missing =
        missing.map(|(name, error)| format!("The calls in `{name}` are missing: {error}."));
    missing.chain(request.is_truncated.then(|| limit.to_owned()))
}

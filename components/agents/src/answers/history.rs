//! Lists the audit events of a task or a caller.

use crate::bindings::answering::{Entry, History};
use crate::callers::shown;
use crate::codes::ActionType;

/// Formats the counts of events by outcome, and one line for each of the latest.
pub fn narrate(history: &History) -> String {
    let about = if history.is_task {
        format!("task {}", history.subject)
    } else {
        format!("calls by {} today (UTC)", shown(&history.subject))
    };
    let scope = if history.is_auditor {
        ""
    } else {
        " among your own"
    };
    let bound = if history.is_complete { "" } else { "at least " };
    let total: u64 = history.outcomes.iter().map(|(_, count)| count).sum();
    let mut text = format!("Events of {about}{scope}: {bound}{total}");
    let counts = history.outcomes.iter();
    text.extend(counts.map(|(outcome, count)| format!(", {count} {outcome}")));
    text.extend(history.latest.iter().map(line));
    text
}

fn line(entry: &Entry) -> String {
    let end = entry.reason.as_deref().unwrap_or("ok");
    let details = entry.details.iter();
    let details = details.map(|(field, value)| format!(", {field} {}", value.escape_debug()));
    let details = details.collect::<Vec<_>>().concat();
    let method = match ActionType::from(entry.kind.as_str()) {
        ActionType::HoldCall => "waited for approval to call",
        _ => entry.method.as_str(),
    };
    format!(
        "\n- {} {} {method} {}{details}: {end}, {} ms, policy {}",
        entry.timestamp,
        shown(&entry.caller),
        entry.target,
        entry.latency_ms,
        entry.policy
    )
}

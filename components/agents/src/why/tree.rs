//! Draws the calls of a request as a tree, one line each.

use crate::bindings::explaining::{Call, Ending, Request, Row};
use crate::callers;
use crate::codes::RoutingMethod;
use crate::phrase::grouped;

/// A screen holds this many. The calls that lead to the cause are shown besides.
const ROWS_MAX: usize = 30;

/// Returns the calls to show, and their drawing.
pub(super) fn draw(request: &Request, cause: Option<usize>) -> (Vec<Row>, String) {
    let calls = request.calls.as_slice();
    let mut needed = ancestry(calls, request.focus as usize);
    needed.extend(cause.iter().flat_map(|index| ancestry(calls, *index)));
    let is_shown = |(index, _): &(usize, &Call)| *index < ROWS_MAX || needed.contains(index);
    let shown: Vec<(usize, &Call)> = calls.iter().enumerate().filter(is_shown).collect();
    let rows: Vec<Row> = shown
        .iter()
        .map(|(index, call)| row(*index, call))
        .collect();
    let depths: Vec<u32> = shown.iter().map(|(_, call)| call.depth).collect();
    let labels = shown.iter().zip(&rows).enumerate();
    let labels = labels.map(|(place, ((_, call), row))| {
        format!(
            "{}{} → {}",
            branches(&depths, place),
            callers::shown(&call.caller),
            row.target
        )
    });
    let labels: Vec<String> = labels.collect();
    let width = labels
        .iter()
        .map(|label| label.chars().count())
        .max()
        .unwrap_or(0);
    let lines = shown.iter().zip(&rows).zip(&labels);
    let lines = lines.map(|(((index, call), row), label)| {
        let time = call.duration_ms.map(seconds).unwrap_or_default();
        let mark = (cause == Some(*index) && calls.len() > 1).then_some("← the cause");
        let notes = row.notes.join("; ");
        let rest = [notes.as_str(), mark.unwrap_or_default()].join("   ");
        let line = format!(
            "{label:width$}   {:7} {time:>6}   {}",
            row.outcome,
            rest.trim()
        );
        line.trim_end().to_owned()
    });
    let rest = calls.len() - shown.len();
    let more = (rest > 0).then(|| format!("… and {} more calls", grouped(rest as u64)));
    let drawing = lines.chain(more).collect::<Vec<_>>().join("\n");
    (rows, drawing)
}

/// The indices of a call and those above it.
fn ancestry(calls: &[Call], index: usize) -> Vec<usize> {
    let mut depth = u32::MAX;
    let upwards = calls.iter().enumerate().take(index + 1).rev();
    let above = upwards.filter(|(_, call)| {
        let is_above = call.depth < depth;
        depth = depth.min(call.depth);
        is_above
    });
    above.map(|(index, _)| index).collect()
}

/// The lines that precede the row at `place`.
fn branches(depths: &[u32], place: usize) -> String {
    let own = depths.get(place).copied().unwrap_or(0);
    let continues = |level: u32| {
        let mut later = depths.iter().skip(place + 1);
        later.find(|depth| **depth <= level) == Some(&level)
    };
    let piece = |level| match (level == own, continues(level)) {
        (true, true) => "├─ ",
        (true, false) => "└─ ",
        (false, true) => "│  ",
        (false, false) => "   ",
    };
    (1..=own).map(piece).collect()
}

pub(super) fn target(call: &Call) -> String {
    let part = |prefix, text: &str| match text {
        "" => String::new(),
        text => format!("{prefix}{text}"),
    };
    format!(
        "{}{}{}",
        call.target,
        part("/", &call.item),
        part(" in ", &call.cluster)
    )
}

/// Formats a duration to a tenth of a second.
pub(super) fn seconds(ms: u64) -> String {
    let tenths = ms.saturating_add(50) / 100;
    format!("{}.{} s", tenths / 10, tenths % 10)
}

fn row(index: usize, call: &Call) -> Row {
    let mut notes = Vec::new();
    if let Some(routing) = call.routing.as_ref().filter(|_| call.target != "mesh") {
        notes.extend(match (routing.method(), routing.rule.as_str()) {
            (RoutingMethod::Exact, _) => None,
            (RoutingMethod::Rule | RoutingMethod::Fallback, "") => {
                Some(format!("routed by {}", routing.method))
            }
            (_, "") => Some(format!(
                "routed by {}, {} %",
                routing.method, routing.percent
            )),
            (_, rule) => Some(format!("routed by the rule {rule}")),
        });
    }
    // A grant's id says little on every line.
    let is_allowed = call.ending != Ending::Denied && (call.was_sent || call.ending == Ending::Ok);
    if call.depth == 0 && is_allowed && !["", "default-deny"].contains(&call.policy.as_str()) {
        // A policy that asks for approval can be a `forbid`.
        notes.push(if call.approval.is_empty() {
            format!("allowed by {}", call.policy)
        } else {
            format!("approved, as {} requires", call.policy)
        });
    }
    let enforced = call.rules.iter().filter(|rule| rule.is_enforced);
    notes.extend(enforced.map(|rule| format!("{}: {}", rule.name, rule.actions.join(" "))));
    if call.tokens > 0 {
        notes.push(format!("{} tokens", grouped(call.tokens)));
    }
    if call.depth > 0 && !call.reason.is_empty() {
        notes.push(call.reason.clone());
    }
    let outcome = match call.ending {
        Ending::Ok => "ok",
        Ending::Denied => "denied",
        Ending::Failed => "failed",
        Ending::Held => "held",
        Ending::Running => "running",
        Ending::Unknown => "unknown",
    };
    Row {
        index: index as u32,
        target: target(call),
        outcome: outcome.to_owned(),
        notes,
    }
}

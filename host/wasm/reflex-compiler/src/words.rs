//! A human-readable summary of a compiled rule's manifest: trigger, actions, memory and cost.

use std::time::Duration;

use kgents_engine::reflexes::{
    CallGroup, CallKind, CallTrigger, Cron, GroupBy, Input, Manifest, Phase, ReflexAction,
    Schedule, Trigger,
};
use kgents_types::caller::display_name;

use crate::cel::scope::scalar;
use crate::time;

/// Summarizes a rule as (label, description) pairs, in display order.
pub fn summary_rows(manifest: &Manifest) -> Vec<(&'static str, String)> {
    let calls = manifest.calls.as_ref();
    let mut rows = vec![match calls {
        Some(calls) => ("wakes", describe_calls(calls, &manifest.trigger)),
        None => ("wakes", describe_trigger(&manifest.trigger)),
    }];
    let actions: Vec<&str> = manifest.may.iter().map(|action| may(*action)).collect();
    rows.push((
        "may",
        match actions.as_slice() {
            [] => "only update its memory".to_owned(),
            actions => format!(
                "{}; nothing else, and only as policies permit",
                joined(actions)
            ),
        },
    ));
    if !manifest.mode.is_enforce() {
        let audit = "audit: the mesh records these actions, and does not perform them";
        rows.push(("mode", audit.to_owned()));
    }
    if let Some(calls) = calls {
        let reads: Vec<&str> = calls.reads.iter().map(|read| input(*read)).collect();
        let categories: Vec<&str> = calls.categories.iter().map(String::as_str).collect();
        let lists = [("reads", reads), ("redacts", categories)].into_iter();
        let lists = lists.filter(|(_, list)| !list.is_empty());
        rows.extend(lists.map(|(label, list)| (label, joined(&list))));
    }
    let cells = manifest.memory.iter();
    let cells: Vec<String> = cells
        .map(|cell| format!("{} ({})", cell.name, scalar(cell.of)))
        .collect();
    if !cells.is_empty() {
        let cells: Vec<&str> = cells.iter().map(String::as_str).collect();
        let each = matches!(
            manifest.trigger,
            Trigger::Sense {
                group_by: Some(_),
                ..
            }
        );
        let each = match calls.and_then(|calls| calls.group_by) {
            Some(CallGroup::Caller) => ", separately for each caller",
            Some(CallGroup::Target) => ", separately for each target",
            None if each => ", separately for each group",
            None => "",
        };
        rows.push(("remembers", format!("{}{each}", joined(&cells))));
    }
    let content = if calls.is_some() {
        " on 16 KiB of content"
    } else {
        ""
    };
    let steps = with_separators(manifest.cost);
    rows.push(("costs", format!("at most {steps} steps per run{content}")));
    rows
}

fn describe_calls(calls: &CallTrigger, trigger: &Trigger) -> String {
    let kinds = calls.kinds.iter().map(|kind| match kind {
        CallKind::Messages => "message",
        CallKind::Tools => "tool call",
        CallKind::Models => "model call",
    });
    let mut each = format!("each {}", joined(&kinds.collect::<Vec<_>>()));
    if let Trigger::Request { to, from } = trigger {
        each.extend(
            from.iter()
                .map(|from| format!(" from the caller {}", display_name(from))),
        );
        each.extend(to.iter().map(|to| format!(" to {to}")));
    }
    match calls.phase {
        Phase::Request => format!("on {each}, before it is forwarded"),
        Phase::Response => format!("on the response to {each}"),
    }
}

const fn input(input: Input) -> &'static str {
    match input {
        Input::Text => "the text",
        Input::WholeResponse => "the complete response",
        Input::Tool => "the tool with its arguments",
        Input::Names => "the names of values",
        Input::Budget => "the budget that is left",
        Input::ErrorCause => "the cause of an error (to skip callers' mistakes)",
    }
}

fn describe_trigger(trigger: &Trigger) -> String {
    match trigger {
        Trigger::Sense {
            kind,
            every,
            group_by,
        } => {
            let each = match group_by {
                None => String::new(),
                Some(GroupBy::Target) => ", once per target".to_owned(),
                Some(GroupBy::Source) => ", once per source".to_owned(),
            };
            format!("every {}, to sense {kind} pheromones{each}", span(*every))
        }
        Trigger::Request { to, from } => {
            let to = to
                .as_ref()
                .map_or_else(String::new, |to| format!(" to {to}"));
            let from = from.as_ref().map_or_else(String::new, |from| {
                format!(" from the caller {}", display_name(from))
            });
            let after = if to.is_empty() {
                ""
            } else {
                ", or after it is routed there"
            };
            format!("on each request{from}{to}, before it is routed{after}")
        }
        Trigger::Schedule(Schedule::Every(every)) => format!("every {}", span(*every)),
        Trigger::Schedule(Schedule::Cron(line)) => match Cron::parse(line) {
            Ok(cron) => format!("{} UTC ({line})", lowercase_first(&cron.words())),
            Err(_) => format!("on the cron schedule {line}"),
        },
        Trigger::Health { agent } => {
            let whose = agent.as_deref().unwrap_or("an agent");
            format!("when the health of {whose} changes")
        }
    }
}

const fn may(action: ReflexAction) -> &'static str {
    match action {
        ReflexAction::Emit => "emit pheromones",
        ReflexAction::Call => "call agents",
        ReflexAction::Route => "route the request",
        ReflexAction::Allow => "allow the request",
        ReflexAction::Deny => "deny the request",
        ReflexAction::Limit => "rate-limit requests",
        ReflexAction::Mark => "set an agent's health",
        ReflexAction::Log => "write to the log",
        ReflexAction::Count => "increment counters",
        ReflexAction::Event => "record Kubernetes Events",
        ReflexAction::Annotate => "annotate Deployments",
        ReflexAction::Propose => "propose changes",
        ReflexAction::Redact => "redact text",
        ReflexAction::Set => "set arguments and output caps",
        ReflexAction::Scale => "scale Deployments",
    }
}

fn span(span: Duration) -> String {
    time::written(i64::try_from(span.as_nanos()).unwrap_or(i64::MAX))
}

fn lowercase_first(words: &str) -> String {
    let mut letters = words.chars();
    let first = letters.next().map(|first| first.to_ascii_lowercase());
    first.into_iter().chain(letters).collect()
}

/// Joins the parts as `a, b and c`.
fn joined(parts: &[&str]) -> String {
    match parts.split_last() {
        Some((last, before)) if !before.is_empty() => format!("{} and {last}", before.join(", ")),
        _ => parts.concat(),
    }
}

/// Formats a number with thousands separators.
fn with_separators(number: u64) -> String {
    let digits = number.to_string();
    let mut with_separators = String::new();
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            with_separators.push(',');
        }
        with_separators.push(digit);
    }
    with_separators
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_is_summarized_in_words() {
        for (trigger, expected) in [
            (
                "sense: { type: WARNING, group_by: target }",
                "every 100ms, to sense WARNING pheromones, once per target",
            ),
            (
                "request: { from: anonymous, to: a }",
                "on each request from the caller anonymous to a, before it is routed, or after it is routed there",
            ),
            ("schedule: { cron: 0 3 * * * }", "at 03:00 UTC (0 3 * * *)"),
            ("schedule: { every: 90s }", "every 90s"),
            ("health: {}", "when the health of an agent changes"),
        ] {
            let text = format!(
                "apiVersion: reflex.kgents.io/v1\nkind: Reflex\nmetadata: {{name: a}}\nspec:\n  \
                 trigger: {{ {trigger} }}\n  memory: {{ n: {{ type: int }} }}\n  then:\n  \
                 - log: {{ text: a }}\n  - count: {{ name: a }}\n  - remember: {{ n: 1 }}\n"
            );
            let manifest = crate::check(&text).unwrap().manifest;
            let rows = summary_rows(&manifest);
            assert_eq!(rows[0], ("wakes", expected.to_owned()));
            assert_eq!(
                rows[1].1,
                "write to the log and increment counters; nothing else, and only as policies permit"
            );
            assert!(rows[2].1.starts_with("n (int)"), "{rows:?}");
        }
        assert_eq!(with_separators(1_234_567), "1,234,567");
        assert_eq!(with_separators(123), "123");
    }
}

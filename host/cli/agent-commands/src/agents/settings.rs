//! The lines of `agents show` about a registration's settings, and the pheromones about the agent.

use std::time::Duration;

use kgents_cli_base::output::{one_line, percent};
use kgents_types::caller::display_path;
use serde_json::Value;

use super::{items, text};

/// The name and the value of each line. A value is empty if the agent lacks that setting.
pub(super) fn facts(agent: &Value) -> Vec<(&'static str, String)> {
    let settings = agent.get("settings").unwrap_or(&Value::Null);
    let timeout = settings.get("timeout_ms").and_then(Value::as_u64);
    let timeout =
        timeout.map(|ms| humantime::format_duration(Duration::from_millis(ms)).to_string());
    let program = settings.get("program").unwrap_or(&Value::Null);
    let command = match program.get("arguments").and_then(Value::as_u64) {
        None | Some(0) => text(program, "command"),
        Some(count) => format!(
            "{} (arguments not shown: {count})",
            text(program, "command")
        ),
    };
    let labels = agent.get("labels").and_then(Value::as_object).into_iter();
    let labels = labels.flatten().map(|(name, value)| {
        let value = value.as_str().unwrap_or_default();
        ("label", one_line(&format!("{name}={value}")))
    });
    let flags = ["shared", "unconfined"].into_iter();
    let flags = flags.filter(|flag| program.get(flag) == Some(&Value::Bool(true)));
    let mut facts = vec![
        ("endpoint", text(settings, "endpoint")),
        ("program", command),
        ("variables", strings(program, "env").join(", ")),
        ("directory", text(program, "cwd")),
        ("process", flags.collect::<Vec<_>>().join(", ")),
        ("timeout", timeout.unwrap_or_default()),
        ("CA file", text(settings, "ca_file")),
        ("forwards", strings(settings, "forward_headers").join(", ")),
    ];
    let credentials = strings(settings, "credentials").into_iter();
    facts.extend(credentials.map(|credential| ("credential", credential)));
    facts.extend(labels);
    facts.extend(items(agent, "pheromones").map(|one| ("pheromone", pheromone(one))));
    facts.push(("pheromones", text(agent, "pheromones_error")));
    facts
}

fn strings(value: &Value, name: &str) -> Vec<String> {
    let strings = items(value, name).filter_map(Value::as_str);
    strings.map(one_line).collect()
}

fn pheromone(pheromone: &Value) -> String {
    let intensity = pheromone.get("intensity").and_then(Value::as_f64);
    format!(
        "{} at {}, from {} (id {})",
        text(pheromone, "type"),
        percent(intensity.unwrap_or_default()),
        display_path(&text(pheromone, "source")),
        text(pheromone, "id")
    )
}

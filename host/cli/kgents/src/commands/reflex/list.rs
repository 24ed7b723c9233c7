//! `kgents reflex list`: lists the running mesh's reflexes.

use std::collections::BTreeMap;

use kgents_engine::reflexes::{CallKind, CallTrigger, Mode, Phase, Trigger};
use kgents_types::NucleusOperation::ListReflexes;
use serde::Deserialize;
use serde_json::Value;

use crate::commands::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Style, safe, table};

/// The response of `/v1/reflexes`.
#[derive(Deserialize)]
struct List {
    reflexes: Vec<Listed>,
    #[serde(default)]
    unloaded: Vec<Unloaded>,
}

/// A reflex whose current definition is not in force.
#[derive(Deserialize)]
struct Unloaded {
    name: String,
    state: String,
    reason: String,
    blocks_calls: bool,
    has_active_version: bool,
}

impl Unloaded {
    fn row(&self, columns: usize) -> Vec<String> {
        let mut row = vec![safe(&self.name), safe(&self.state)];
        row.resize(columns, "-".to_owned());
        row
    }

    fn note(&self) -> String {
        let effect = if self.blocks_calls && self.state == "loading" {
            " yet, so the calls that it guards wait"
        } else if self.blocks_calls {
            ", so the calls that it guards are refused"
        } else if self.has_active_version {
            ", so its previous version stays in force"
        } else {
            ""
        };
        format!("{}: not loaded{effect}: {}", self.name, self.reason)
    }
}

/// Older meshes omit `mode`, `calls`, `matched` and `last_fault`.
#[derive(Deserialize)]
struct Listed {
    name: String,
    state: String,
    trigger: Trigger,
    runs: u64,
    fired: u64,
    #[serde(default)]
    faults: u64,
    last_fault: Option<String>,
    #[serde(default)]
    mode: Mode,
    calls: Option<CallTrigger>,
    #[serde(default)]
    matched: BTreeMap<String, u64>,
}

pub async fn run(context: &Context) -> Result<Exit, Failure> {
    let mesh = context.mesh()?;
    let response: Value = mesh.call_route(ListReflexes.route(), "", &()).await?;
    let list = List::deserialize(&response).map_err(|error| {
        let message = format!("cannot parse the mesh's list of reflexes: {error}");
        Failure::new(Exit::Failed, "REFLEX_ANSWER", message)
            .hint("use the same kgents version as the mesh")
    })?;
    let output = &context.output;
    output.show(&response, |style| text(&list, output.columns, style));
    Ok(Exit::Done)
}

fn text(list: &List, columns: Option<usize>, style: &Style) -> String {
    if list.reflexes.is_empty() && list.unloaded.is_empty() {
        return "no reflexes; create one with `kgents reflex new`".to_owned();
    }
    let row = |reflex: &Listed| {
        let mode = match reflex.mode {
            Mode::Enforce => "enforce",
            Mode::Audit => "audit",
        };
        vec![
            safe(&reflex.name),
            safe(&reflex.state),
            mode.to_owned(),
            trigger(reflex),
            reflex.runs.to_string(),
            reflex.fired.to_string(),
            reflex.faults.to_string(),
            matches(&reflex.matched),
        ]
    };
    let head = [
        "NAME", "STATE", "MODE", "TRIGGER", "RUNS", "FIRED", "FAULTS", "MATCHED",
    ];
    // An older mesh shows a guard that is not in force only by its placeholder.
    let is_shown =
        |reflex: &&Listed| list.unloaded.is_empty() || !reflex.name.ends_with("---missing");
    let mut rows: Vec<_> = list.reflexes.iter().filter(is_shown).map(row).collect();
    let absent = list.unloaded.iter().filter(|rule| !rule.has_active_version);
    rows.extend(absent.map(|rule| rule.row(head.len())));
    rows.sort_by(|a, b| a.first().cmp(&b.first()));
    let mut text = table(style, columns, &head, &rows, |_, _, cell| cell.to_owned());
    // These lines are below the table, which would cut them to the terminal's width.
    for reflex in &list.reflexes {
        let name = &reflex.name;
        let fault = reflex
            .last_fault
            .as_ref()
            .map(|reason| format!("last fault: {reason}"));
        let inactive = (reflex.state == "inactive")
            .then(|| format!("lacks a permission; run `kgents access grant --reflex {name}`"));
        for note in fault.into_iter().chain(inactive) {
            text.push('\n');
            text.push_str(&style.yellow(&safe(&format!("{name}: {note}"))));
        }
    }
    for rule in &list.unloaded {
        text.push('\n');
        text.push_str(&style.yellow(&safe(&rule.note())));
    }
    text
}

/// `deny 2, redact:secret 5`, or `-`.
pub fn matches(matched: &BTreeMap<String, u64>) -> String {
    let counts = matched.iter().map(|(what, runs)| format!("{what} {runs}"));
    if matched.is_empty() {
        "-".to_owned()
    } else {
        safe(&counts.collect::<Vec<_>>().join(", "))
    }
}

fn trigger(reflex: &Listed) -> String {
    let Some(calls) = &reflex.calls else {
        return match &reflex.trigger {
            Trigger::Sense { kind, .. } => format!("sense: {}", safe(kind)),
            Trigger::Request { .. } => "request".to_owned(),
            Trigger::Schedule(_) => "schedule".to_owned(),
            Trigger::Health { .. } => "health".to_owned(),
        };
    };
    let kinds = calls.kinds.iter().map(|kind| match kind {
        CallKind::Messages => "messages",
        CallKind::Tools => "tools",
        CallKind::Models => "models",
    });
    let kinds = kinds.collect::<Vec<_>>().join(",");
    match calls.phase {
        Phase::Request => format!("request: {kinds}"),
        Phase::Response => format!("response: {kinds}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_row_shows_the_mode_the_calls_the_faults_and_the_matches() {
        let list = json!({"reflexes": [
            {"name": "mask", "state": "running", "trigger": {"request": {}}, "runs": 9, "fired": 3,
             "faults": 4, "last_fault": "no such key",
             "mode": "audit", "calls": {"phase": "response", "kinds": ["tools", "models"]},
             "matched": {"redact:card": 1, "redact:secret": 2}},
            {"name": "old", "state": "inactive", "trigger": {"health": {}}, "runs": 0, "fired": 0},
        ]});
        assert_eq!(
            text(&List::deserialize(&list).unwrap(), None, &Style::plain()),
            "NAME  STATE     MODE     TRIGGER                 RUNS  FIRED  FAULTS  MATCHED\n\
             mask  running   audit    response: tools,models  9     3      4       redact:card 1, redact:secret 2\n\
             old   inactive  enforce  health                  0     0      0       -\n\
             mask: last fault: no such key\n\
             old: lacks a permission; run `kgents access grant --reflex old`"
        );
    }
}

//! `kgents reflex explain`: describes a reflex from its source, its component or the running
//! mesh, which also reports its recent runs.

use std::collections::BTreeMap;
use std::path::Path;

use kgents_engine::reflexes::{CallTrigger, Manifest, Mode, ReflexAction, SenseThreshold, Trigger};
use kgents_reflex_compiler::words;
use kgents_types::NucleusOperation::DescribeReflex;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::rule::Code;
use super::{ReflexFile, is_yaml, list};
use crate::cli::ReflexExplainArgs;
use crate::commands::Context;
use crate::config::walk::is_rust_reflex;
use crate::exit::{Exit, Failure};
use crate::output::{Style, safe};

#[derive(Serialize)]
struct Explained {
    /// The condition as written; a component does not carry it.
    #[serde(skip_serializing_if = "Option::is_none")]
    when: Option<String>,
    #[serde(flatten)]
    manifest: Manifest,
}

/// The response of `/v1/reflexes/NAME`.
#[derive(Deserialize)]
struct ReflexStatus {
    name: String,
    description: String,
    version: String,
    trigger: Trigger,
    may: Vec<ReflexAction>,
    cost: u64,
    state: String,
    runs: u64,
    fired: u64,
    faults: u64,
    #[serde(default)]
    mode: Mode,
    calls: Option<CallTrigger>,
    #[serde(default)]
    matched: BTreeMap<String, u64>,
    /// How many groups were evicted. Older meshes omit this field.
    #[serde(default, rename = "forgotten")]
    evicted_groups: u64,
    #[serde(rename = "quiet")]
    idle_reason: String,
    #[serde(rename = "lately")]
    recent_runs: Vec<Reaction>,
}

/// One recent run of a reflex.
#[derive(Deserialize)]
struct Reaction {
    at: String,
    #[serde(rename = "came")]
    outcome: String,
    #[serde(default)]
    group: Option<String>,
    #[serde(default, rename = "did")]
    actions: Vec<String>,
    #[serde(default)]
    why: Option<String>,
}

/// How many runs the text output shows. JSON output has all that the mesh keeps.
const RECENT_RUNS_SHOWN: usize = 5;

pub async fn run(args: &ReflexExplainArgs, context: &Context) -> Result<Exit, Failure> {
    let file = Path::new(&args.what);
    let path = context.environment.current_dir.join(file);
    let is_file = is_yaml(file) || path.is_file();
    // A crate's bare name means the running reflex, and `NAME/` its folder.
    if !is_file && kgents_reflex_compiler::formats::label(&args.what).is_ok() {
        return live(&args.what, context).await;
    }
    let explained = if is_yaml(file) || is_rust_reflex(&path) {
        let checked = ReflexFile::read(file, context)?.checked(context)?;
        let when = match checked.code {
            Code::Yaml(program) => Some(program.when.text),
            Code::Rust(_) => None,
        };
        Explained {
            when: when.filter(|when| !when.is_empty()),
            manifest: checked.manifest,
        }
    } else {
        Explained {
            when: None,
            manifest: component(file, context)?,
        }
    };
    context.output.show(&explained, |style| {
        text(&explained.manifest, explained.when.as_deref(), style)
    });
    Ok(Exit::Done)
}

fn component(file: &Path, context: &Context) -> Result<Manifest, Failure> {
    let shown = file.display();
    let bytes = std::fs::read(context.environment.current_dir.join(file)).map_err(|error| {
        let message = format!("cannot read `{shown}`: {error}");
        Failure::new(Exit::Usage, "REFLEX_FILE", message)
    })?;
    Manifest::read(&bytes).map_err(|error| {
        let message = format!("`{shown}`: {error}");
        Failure::new(Exit::Failed, "REFLEX_COMPONENT", message)
            .hint("pass the reflex's .yaml file, or a component from `kgents reflex build`")
    })
}

async fn live(name: &str, context: &Context) -> Result<Exit, Failure> {
    let response: Value = context
        .mesh()?
        .call_route(DescribeReflex.route(), name, &())
        .await?;
    let live: ReflexStatus = serde_json::from_value(response.clone()).map_err(|error| {
        let message = format!("cannot parse the mesh's response for `{name}`: {error}");
        Failure::new(Exit::Failed, "REFLEX_ANSWER", message)
            .hint("use the same kgents version as the mesh")
    })?;
    context
        .output
        .show(&response, |style| live_text(&live, style));
    Ok(Exit::Done)
}

fn text(manifest: &Manifest, when: Option<&str>, style: &Style) -> String {
    let mut lines = vec![style.bold(&manifest.name)];
    if !manifest.description.is_empty() {
        lines.push(safe(&manifest.description));
    }
    let mut rows = words::summary_rows(manifest);
    if let Some(when) = when {
        rows.insert(1, ("when", when.to_owned()));
    }
    rows.push(("version", manifest.version.clone()));
    let line = |(label, value): (&str, String)| labeled_line(label, &value, style);
    lines.extend(rows.into_iter().map(line));
    lines.join("\n")
}

fn labeled_line(label: &str, value: &str, style: &Style) -> String {
    let indent = format!("\n{:12}", "");
    let value = safe(value).replace('\n', &indent);
    format!("  {} {value}", style.dim(&format!("{label:9}")))
}

fn live_text(live: &ReflexStatus, style: &Style) -> String {
    let manifest = Manifest {
        name: live.name.clone(),
        description: live.description.clone(),
        version: live.version.clone(),
        trigger: live.trigger.clone(),
        memory: Vec::new(),
        may: live.may.clone(),
        counts: Vec::new(),
        least: SenseThreshold::NOTHING,
        pause: None,
        reads_words: true,
        reads_skill: false,
        calls: live.calls.clone(),
        mode: live.mode,
        cost: live.cost,
    };
    let state = if live.state == "running" {
        style.green(&live.state)
    } else {
        style.red(&safe(&live.state))
    };
    let runs = live.runs;
    let fired = live.fired;
    let faults = live.faults;
    let mut lines = vec![
        text(&manifest, None, style),
        format!("\n{state}: {runs} runs, fired {fired} times, {faults} faults"),
        safe(&live.idle_reason),
    ];
    if !live.matched.is_empty() {
        lines.push(format!("matched: {}", list::matches(&live.matched)));
    }
    if live.evicted_groups > 0 {
        lines.push(style.yellow(&format!(
            "group limit exceeded: {} groups were evicted, and start with empty state if they \
             recur",
            live.evicted_groups
        )));
    }
    for reaction in live.recent_runs.iter().take(RECENT_RUNS_SHOWN) {
        let group = reaction.group.as_ref();
        let group = group.map_or_else(String::new, |group| format!(" ({group})"));
        let what = match &reaction.why {
            Some(why) => style.yellow(&format!("{}: {}", safe(&reaction.outcome), safe(why))),
            None if reaction.outcome == "audited" => {
                format!("audit only: {}", safe(&reaction.actions.join(", ")))
            }
            None => safe(&reaction.actions.join(", ")),
        };
        let at = style.dim(&safe(&reaction.at));
        lines.push(format!("  {at}{} {what}", safe(&group)));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_running_reflex_shows_its_recent_runs_and_idle_reason() {
        let live: ReflexStatus = serde_json::from_value(json!({
            "name": "check-health",
            "version": "0a",
            "trigger": {"health": {}},
            "state": "running",
            "runs": 3, "fired": 1, "faults": 1,
            "description": "Warns.",
            "identity": "spiffe://mesh.local/reflexes/check-health",
            "may": ["emit"],
            "cost": 1200,
            "groups": 1000,
            "forgotten": 7,
            "quiet": "its condition did not hold",
            "lately": [
                {"at": "2026-01-01T00:00:01Z", "came": "fault", "why": "`when` has no value: no such key"},
                {"at": "2026-01-01T00:00:00Z", "came": "done", "group": "a", "did": ["emit WARNING"]},
            ],
        }))
        .unwrap();
        assert_eq!(
            live_text(&live, &Style::plain()),
            "check-health\nWarns.\n  wakes     when the health of an agent changes\n  \
             may       emit pheromones; nothing else, and only as policies permit\n  \
             costs     at most 1,200 steps per run\n  version   0a\n\n\
             running: 3 runs, fired 1 times, 1 faults\nits condition did not hold\n\
             group limit exceeded: 7 groups were evicted, and start with empty state if they recur\n  \
             2026-01-01T00:00:01Z fault: `when` has no value: no such key\n  \
             2026-01-01T00:00:00Z (a) emit WARNING"
        );
    }
}

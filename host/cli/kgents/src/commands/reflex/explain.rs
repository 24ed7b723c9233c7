//! `kgents reflex explain`: describes a reflex from its source, its component or the running
//! mesh, which also reports its recent runs.

use std::path::Path;

use kgents_engine::reflexes::{Deed, Least, Manifest, Trigger};
use kgents_reflex_compiler::words;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Rule, is_yaml};
use crate::cli::ReflexExplainArgs;
use crate::commands::Context;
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

/// What a mesh tells of a reflex that it runs; `/v1/reflexes/NAME`.
#[derive(Deserialize)]
struct ReflexStatus {
    name: String,
    description: String,
    version: String,
    trigger: Trigger,
    may: Vec<Deed>,
    cost: u64,
    state: String,
    runs: u64,
    fired: u64,
    faults: u64,
    /// A mesh of an older version does not tell.
    #[serde(default)]
    forgotten: u64,
    quiet: String,
    lately: Vec<Reaction>,
}

/// One of the latest reactions.
#[derive(Deserialize)]
struct Reaction {
    at: String,
    came: String,
    #[serde(default)]
    group: Option<String>,
    #[serde(default)]
    did: Vec<String>,
    #[serde(default)]
    why: Option<String>,
}

/// Reactions that are told; JSON has all that the mesh keeps.
const RECENT_RUNS_SHOWN: usize = 5;

pub async fn run(args: &ReflexExplainArgs, context: &Context) -> Result<Exit, Failure> {
    let file = Path::new(&args.what);
    let is_file = is_yaml(file) || context.environment.current_dir.join(file).is_file();
    if !is_file && kgents_reflex_compiler::formats::check("kgents-label", &args.what).is_ok() {
        return live(&args.what, context).await;
    }
    let explained = if is_yaml(file) {
        let checked = Rule::read(file, context)?.checked(context)?;
        Explained {
            when: Some(checked.program.when.text).filter(|when| !when.is_empty()),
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
    let told: Value = context.mesh()?.get(&format!("/v1/reflexes/{name}")).await?;
    let live: ReflexStatus = serde_json::from_value(told.clone()).map_err(|error| {
        let message = format!("cannot parse the mesh's response for `{name}`: {error}");
        Failure::new(Exit::Failed, "REFLEX_ANSWER", message)
            .hint("use the same kgents version as the mesh")
    })?;
    context.output.show(&told, |style| live_text(&live, style));
    Ok(Exit::Done)
}

fn text(manifest: &Manifest, when: Option<&str>, style: &Style) -> String {
    let mut lines = vec![style.bold(&manifest.name)];
    if !manifest.description.is_empty() {
        lines.push(safe(&manifest.description));
    }
    let mut told = words::told(manifest);
    if let Some(when) = when {
        told.insert(1, ("when", when.to_owned()));
    }
    told.push(("version", manifest.version.clone()));
    let line = |(question, answer): (&str, String)| labeled_line(question, &answer, style);
    lines.extend(told.into_iter().map(line));
    lines.join("\n")
}

fn labeled_line(question: &str, answer: &str, style: &Style) -> String {
    let indent = format!("\n{:12}", "");
    let answer = safe(answer).replace('\n', &indent);
    format!("  {} {answer}", style.dim(&format!("{question:9}")))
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
        least: Least::NOTHING,
        pause: None,
        reads_words: true,
        reads_skill: false,
        cost: live.cost,
    };
    let state = if live.state == "running" {
        style.green(&live.state)
    } else {
        style.red(&safe(&live.state))
    };
    let (runs, fired, faults) = (live.runs, live.fired, live.faults);
    let mut lines = vec![
        text(&manifest, None, style),
        format!("\n{state}: {runs} runs, fired {fired} times, {faults} faults"),
        safe(&live.quiet),
    ];
    if live.forgotten > 0 {
        lines.push(style.yellow(&format!(
            "group limit exceeded: {} groups were evicted, and start with empty state if they \
             recur",
            live.forgotten
        )));
    }
    for reaction in live.lately.iter().take(RECENT_RUNS_SHOWN) {
        let group = reaction.group.as_ref();
        let group = group.map_or_else(String::new, |group| format!(" ({group})"));
        let what = match &reaction.why {
            Some(why) => style.yellow(&format!("{}: {}", safe(&reaction.came), safe(why))),
            None => safe(&reaction.did.join(", ")),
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
    fn a_reflex_that_runs_is_told_with_what_it_did_and_why_not() {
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

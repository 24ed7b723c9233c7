//! `kgents reflex replay`: dry-runs a reflex against recorded history.

use std::sync::Arc;

use kgents_engine::reflexes::{Schedule, Trigger};
use kgents_evaluation::reflex_replay::{
    Case, Difference, ReflexReplay, RuleOutcome, replay_reflex,
};
use kgents_evaluation::replay::Span;
use kgents_nucleus::HISTORY;
use kgents_reflex_compiler::examples::ActionView;

use super::build_env::{BuildEnv, failed};
use super::{ReflexFile, counted};
use crate::cli::ReflexReplayArgs;
use crate::clock;
use crate::commands::progress::Progress;
use crate::commands::{Context, no_history, replacements};
use crate::exit::{Exit, Failure};
use crate::output::{Style, safe, table};
use crate::up;

/// How many table rows the text output shows. JSON output has all that were kept.
const SHOWN: usize = 20;

pub fn run(args: &ReflexReplayArgs, context: &Context) -> Result<Exit, Failure> {
    let checked = ReflexFile::read(&args.file, context)?.checked(context)?;
    let build_env = BuildEnv::open(context)?;
    let (_, reflex) = build_env.build(&checked)?;
    let name = &checked.manifest.name;
    let active = up::in_force(&context.data_dir, name, build_env.engine());
    let active = active.unwrap_or_else(|error| {
        let note = format!("cannot compare with the active version: {error:#}");
        context.output.note(&note);
        None
    });
    let pheromones = up::pheromones().map_err(|error| failed(error.code(), &error))?;
    let mesh_dir = replacements::mesh_dir(context);
    replacements::install_configured(pheromones.replaceable(), mesh_dir.as_deref(), context)?;
    let to_ms = clock::now_ms();
    let since_ms = u64::try_from(args.since.as_millis()).unwrap_or(u64::MAX);
    let span = Span {
        from_ms: to_ms.saturating_sub(since_ms),
        to_ms,
    };
    let history = context.data_dir.join(HISTORY);
    let progress = Progress::default();
    let reflex = Arc::new(reflex);
    let replay = replay_reflex(&history, span, &pheromones, reflex, active, &progress);
    progress.finish();
    let replay = replay.map_err(|error| failed(error.code(), &error))?;
    let trigger = &checked.manifest.trigger;
    if replay.begins.is_none() && !matches!(trigger, Trigger::Schedule(_)) {
        // Garbage without a newline is not counted as a damaged line, so check the byte count.
        let has_data = kgents_history::read(&history).is_ok_and(|lines| lines.progress().1 > 0);
        return Err(no_history(&history, "recorded events", has_data));
    }
    let columns = context.output.columns;
    context
        .output
        .show(&replay, |style| text(&replay, trigger, columns, style));
    Ok(Exit::Done)
}

fn text(replay: &ReflexReplay, trigger: &Trigger, columns: Option<usize>, style: &Style) -> String {
    let what = match trigger {
        Trigger::Sense { .. } => "pheromone check",
        Trigger::Request { .. } => "request",
        Trigger::Schedule(Schedule::Every(_) | Schedule::Cron(_)) => "scheduled run",
        Trigger::Health { .. } => "health change",
    };
    let fired = match replay.fired {
        0 => "it would have done nothing".to_owned(),
        times => style.bold(&format!("it would have acted {}", format_times(times))),
    };
    let mut lines = vec![format!(
        "{} since {}: {fired}",
        counted(to_usize(replay.woken), what),
        replay.since
    )];
    let rows: Vec<_> = replay.cases.iter().take(SHOWN).map(case).collect();
    if !rows.is_empty() {
        let head = ["TIMES", "IT WOULD", "FIRST", "LAST"];
        lines.push(table(style, columns, &head, &rows, plain));
        lines.extend(more(replay.cases.len(), replay.others, style));
    }
    if let Some(beside) = &replay.beside {
        let version = safe(&beside.version);
        if beside.differences.is_empty() {
            lines.push(style.green(&format!("the active version ({version}) behaves the same")));
        } else {
            lines.push(format!(
                "the active version ({version}) acts {}; differences:",
                format_times(beside.fired)
            ));
            let rows: Vec<_> = beside
                .differences
                .iter()
                .take(SHOWN)
                .map(difference)
                .collect();
            let head = ["TIMES", "IT WOULD", "ACTIVE", "FIRST"];
            lines.push(table(style, columns, &head, &rows, plain));
            lines.extend(more(beside.differences.len(), beside.others, style));
        }
    }
    for open in &replay.untold {
        let line = format!("{} could not be replayed: {}", open.count, open.why.words());
        lines.push(style.yellow(&line));
    }
    if replay.left_out > 0 {
        let line = format!(
            "{} events were not recorded because of overload",
            replay.left_out
        );
        lines.push(style.yellow(&line));
    }
    if replay.damaged > 0 {
        let line = format!("{} history records are damaged", replay.damaged);
        lines.push(style.yellow(&line));
    }
    if let Some(begins) = replay
        .begins
        .as_ref()
        .filter(|begins| **begins > replay.since)
    {
        lines.push(style.dim(&format!("history begins at {begins}")));
    }
    lines.join("\n")
}

fn plain(_: usize, _: usize, cell: &str) -> String {
    cell.to_owned()
}

fn format_times(times: u64) -> String {
    match times {
        0 => "never".to_owned(),
        1 => "once".to_owned(),
        times => format!("{times} times"),
    }
}

/// Returns a footer for the rows that the table omits, and for outcomes that were only counted.
fn more(kept: usize, others: u64, style: &Style) -> Option<String> {
    let more = kept.saturating_sub(SHOWN);
    let mut line = format!("{more} more: --output json");
    if others > 0 {
        line.push_str(&format!(
            "; other outcomes, not listed, occurred {}",
            format_times(others)
        ));
    }
    (more > 0).then(|| style.dim(&line))
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

fn case(case: &Case<RuleOutcome>) -> Vec<String> {
    vec![
        case.count.to_string(),
        outcome_text(&case.came),
        case.first.clone(),
        case.last.clone(),
    ]
}

fn difference(case: &Case<Difference>) -> Vec<String> {
    vec![
        case.count.to_string(),
        outcome_text(&case.came.would),
        outcome_text(&case.came.does),
        case.first.clone(),
    ]
}

fn outcome_text(outcome: &RuleOutcome) -> String {
    let text = match outcome {
        RuleOutcome::Nothing => "do nothing".to_owned(),
        RuleOutcome::Did(actions) if actions.is_empty() => "update state".to_owned(),
        RuleOutcome::Did(actions) => {
            let actions: Vec<_> = actions
                .iter()
                .map(|one| ActionView::from(one).to_string())
                .collect();
            actions.join("; ")
        }
        RuleOutcome::Fault(fault) => {
            format!("fail: `{}` has no value: {}", fault.place, fault.reason)
        }
    };
    safe(&text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_engine::reflexes::Action;
    use kgents_evaluation::reflex_replay::DeployedResults;

    #[test]
    fn the_report_shows_actions_and_differences_from_the_active_version() {
        let deny = || RuleOutcome::Did(vec![Action::Deny("busy".into())]);
        fn case<T>(came: T, count: u64) -> Case<T> {
            Case {
                came,
                count,
                first: "2026-01-01T00:00:00.000Z".into(),
                last: "2026-01-01T00:01:00.000Z".into(),
                event: None,
            }
        }
        let mut replay = ReflexReplay {
            since: "2026-01-01T00:00:00.000Z".into(),
            begins: Some("2026-01-01T00:00:00.000Z".into()),
            woken: 70,
            fired: 2,
            faults: 0,
            cases: vec![case(deny(), 2)],
            others: 0,
            beside: Some(DeployedResults {
                version: "0a".into(),
                fired: 1,
                differences: vec![case(
                    Difference {
                        would: deny(),
                        does: RuleOutcome::Nothing,
                    },
                    1,
                )],
                others: 0,
            }),
            untold: Vec::new(),
            left_out: 0,
            damaged: 0,
        };
        let trigger = Trigger::Request {
            to: None,
            from: None,
        };
        assert_eq!(
            text(&replay, &trigger, None, &Style::plain()),
            "70 requests since 2026-01-01T00:00:00.000Z: it would have acted 2 times\n\
             TIMES  IT WOULD                 FIRST                     LAST\n\
             2      deny with reason `busy`  2026-01-01T00:00:00.000Z  2026-01-01T00:01:00.000Z\n\
             the active version (0a) acts once; differences:\n\
             TIMES  IT WOULD                 ACTIVE      FIRST\n\
             1      deny with reason `busy`  do nothing  2026-01-01T00:00:00.000Z"
        );
        replay.fired = 0;
        replay.cases = Vec::new();
        replay.beside = None;
        assert_eq!(
            text(&replay, &trigger, None, &Style::plain()),
            "70 requests since 2026-01-01T00:00:00.000Z: it would have done nothing"
        );
        let line = |kept, others| more(kept, others, &Style::plain());
        assert_eq!(line(20, 0), None);
        assert_eq!(line(21, 0).unwrap(), "1 more: --output json");
        assert_eq!(
            line(1_000, 2_600).unwrap(),
            "980 more: --output json; other outcomes, not listed, occurred 2600 times"
        );
    }
}

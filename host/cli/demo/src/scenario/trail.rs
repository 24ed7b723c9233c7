//! Steps that show the audit trail and the metrics.

use std::path::{Path, PathBuf};

use serde_json::json;

use super::Callers;
use crate::folder::Folder;
use crate::reporter::{Outcome, Reporter, Step, ensure};
use kgents_cli_base::Context;
use kgents_cli_base::audit::{self, Latest, line, verdict};
use kgents_cli_base::clock;
use kgents_cli_base::exit::Failure;
use kgents_cli_base::output::safe;

/// How many events `tail` shows.
const SHOWN: usize = 8;
/// The name that is changed in a copy of the trail.
const ALTERED_NAME: &[u8] = b"b-gent";

/// Shows the latest events, and checks that every response has an audit event.
pub fn tail(reporter: &mut Reporter, context: &Context) {
    let mut step = reporter.begin("Show the audit trail, which records every call");
    reporter.command(&mut step, format!("$ kgents audit tail -n {SHOWN}"));
    let mut latest = Latest::new(SHOWN);
    let outcome = match latest.read(&audit::dir(&context.data_dir)) {
        Ok(()) => {
            let now_ms = clock::now_ms();
            for entry in latest.take() {
                reporter.print(&line(&entry, Some(now_ms), reporter.style()));
            }
            every_answer_is_recorded(reporter)
        }
        Err(error) => Err(error.to_string()),
    };
    reporter.end(step, outcome);
}

fn every_answer_is_recorded(reporter: &Reporter) -> Outcome {
    let recorded = reporter.events();
    let mut heads = reporter
        .steps()
        .iter()
        .filter_map(|step| step.head.as_ref());
    let lost = heads.find(|head| {
        let event = head.event.as_deref();
        !event.is_some_and(|event| recorded.contains(&event))
    });
    ensure(lost.is_none(), || {
        format!("a response is missing from the audit trail: {lost:?}")
    })
}

/// Verifies the trail while the mesh runs.
pub fn verify(reporter: &mut Reporter, context: &Context) {
    let mut step = reporter.begin("Verify the audit trail");
    reporter.command(&mut step, "$ kgents audit verify".to_owned());
    let outcome = check(reporter, context, &mut step);
    reporter.end(step, outcome);
}

/// Verifies the trail, and checks that it is intact and every event has an outcome.
pub fn check(reporter: &Reporter, context: &Context, step: &mut Step) -> Outcome {
    let report =
        audit::report(&audit::dir(&context.data_dir), None).map_err(|failure| failure.message)?;
    reporter.print(&verdict(&report, reporter.style()));
    let recorded = u64::try_from(reporter.events().len()).unwrap_or(u64::MAX);
    step.found = serde_json::to_value(&report).ok();
    ensure(report.ok, || {
        "the audit trail failed verification".to_owned()
    })?;
    ensure(report.unknown == 0, || {
        format!("{} events have no outcome", report.unknown)
    })?;
    ensure(report.events >= recorded, || {
        format!(
            "verified {} events, expected at least {recorded}",
            report.events
        )
    })
}

/// Changes one byte in a copy of the trail, and checks that verification names the event.
pub fn tamper(reporter: &mut Reporter, context: &Context, folder: &Folder) {
    let mut step = reporter
        .begin("Change one byte in a copy of the trail: verification names the altered event");
    let copy = folder.path().join("tampered");
    let outcome = tampered(reporter, context, &mut step, &copy);
    reporter.end(step, outcome);
}

fn tampered(reporter: &Reporter, context: &Context, step: &mut Step, copy: &Path) -> Outcome {
    let io = |error: std::io::Error| format!("cannot copy the audit trail: {error}");
    // Alter the first call to b-gent, the token allocation, as an attacker might.
    let event = reporter
        .steps()
        .iter()
        .filter_map(|step| step.head.as_ref())
        .find(|head| head.agent.as_deref() == Some("b-gent"))
        .and_then(|head| head.event.clone())
        .ok_or("the audit trail has no allocation to alter")?;
    let trail = audit::dir(copy);
    copy_files(&audit::dir(&context.data_dir), &trail).map_err(io)?;
    let file = change_one_byte(&trail, &event)
        .map_err(io)?
        .ok_or_else(|| format!("{event} not found in the audit trail"))?;
    let name = file.file_name().unwrap_or_default().display();
    reporter.print(&format!(
        "in {name}, changed `b-gent` to `c-gent` in {event}"
    ));
    reporter.command(step, "$ kgents audit verify --data tampered".to_owned());
    let report = audit::report(&trail, None).map_err(|failure| failure.message)?;
    reporter.print(&verdict(&report, reporter.style()));
    step.found = serde_json::to_value(&report).ok();
    let named = report
        .first_bad
        .as_ref()
        .and_then(|bad| bad.event.as_deref());
    ensure(!report.ok && named == Some(event.as_str()), || {
        format!("expected verification to name {event}, got {named:?}")
    })
}

fn copy_files(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_files(&entry.path(), &target)?;
        } else {
            std::fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Changes the agent's name in the record of `event`. Returns the changed file.
fn change_one_byte(trail: &Path, event: &str) -> std::io::Result<Option<PathBuf>> {
    for entry in std::fs::read_dir(trail)? {
        let path = entry?.path();
        if !path.is_file() {
            continue;
        }
        let mut bytes = std::fs::read(&path)?;
        let Some(record) = find(&bytes, event.as_bytes()) else {
            continue;
        };
        let name = bytes
            .get(record..)
            .and_then(|rest| find(rest, ALTERED_NAME));
        let letter = name.and_then(|name| bytes.get_mut(record + name));
        let Some(letter) = letter else { continue };
        *letter += 1;
        std::fs::write(&path, bytes)?;
        return Ok(Some(path));
    }
    Ok(None)
}

fn find(bytes: &[u8], part: &[u8]) -> Option<usize> {
    bytes.windows(part.len()).position(|window| window == part)
}

/// Reads the mesh's metrics and compares them with the audit trail.
pub async fn metrics(reporter: &mut Reporter, callers: &Callers) {
    let mut step = reporter.begin("Read the metrics");
    let mesh = &callers.operator;
    reporter.command(&mut step, format!("$ curl {}/metrics", mesh.run().admin));
    let outcome = match mesh.admin("/metrics").await {
        Ok(text) => {
            let lines = text.lines().filter(|line| !line.starts_with('#')).count();
            let interactions = total(&text, "kgents_interactions_total");
            let recorded = reporter.calls() as f64;
            reporter.print(&safe(&format!(
                "{lines} series; {interactions} interactions, {} routing decisions",
                total(&text, "kgents_routing_decisions_total"),
            )));
            step.found = Some(json!({ "series": lines, "interactions": interactions }));
            ensure(interactions >= recorded, || {
                format!("the metrics count {interactions} interactions, the audit trail {recorded}")
            })
        }
        Err(error) => Err(Failure::from(error).message),
    };
    reporter.end(step, outcome);
}

/// The sum of a metric's series. Source: OpenMetrics 1.0, text format.
fn total(text: &str, metric: &str) -> f64 {
    let value = |line: &str| {
        let rest = line.strip_prefix(metric)?;
        let rest = match rest.strip_prefix('{') {
            Some(labelled) => labelled.split_once('}')?.1,
            None => rest,
        };
        // An exemplar may follow the value.
        rest.strip_prefix(' ')?
            .split(' ')
            .next()?
            .parse::<f64>()
            .ok()
    };
    text.lines().filter_map(value).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_of_a_metric_are_added_and_those_of_others_are_not() {
        let text = "# TYPE a counter\na_total{x=\"1\"} 2\na_total{x=\"2\"} 3 # {trace=\"t\"} 1\n\
                    a_total 4\na_totally 9\nb_total 9\n";
        assert!((total(text, "a_total") - 9.0).abs() < 1e-9);
        assert!(total(text, "c_total").abs() < 1e-9);
    }

    #[test]
    fn exactly_one_byte_of_the_event_is_changed() {
        let dir = tempfile::tempdir().unwrap();
        let before = "b-gent evt-1 … b-gent evt-2 b-gent";
        std::fs::write(dir.path().join("0.log"), before).unwrap();
        let path = change_one_byte(dir.path(), "evt-1").unwrap().unwrap();
        let after = std::fs::read_to_string(path).unwrap();
        assert_eq!(after, "b-gent evt-1 … c-gent evt-2 b-gent");
        assert_eq!(change_one_byte(dir.path(), "evt-9").unwrap(), None);
    }
}

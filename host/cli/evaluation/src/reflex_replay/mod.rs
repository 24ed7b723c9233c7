//! Replays history through a reflex. The reflex reacts and updates its memory as it would in
//! the mesh, but its actions are not performed. The deployed version runs on the same input.
//! A reflex is a pure function, so comparing the two shows what would change.
//!
//! In reading order: [`timeline`], this file, [`report`].

pub mod report;
#[cfg(test)]
mod tests;
pub mod timeline;

pub use report::{Case, DeployedResults, Difference, ReflexReplay, RuleOutcome};

use crate::error::Error;
use crate::progress::ProgressSink;
use crate::replay::report::Open;
use crate::replay::{Span, Undetermined};
use kgents_audit::timestamp;
use kgents_engine::Pheromones;
use kgents_engine::reflexes::{Cause, Fault, Stimulus};
use kgents_reflex_host::reflexes::{DryRun, Rule, only_routes};
use report::Cases;
use std::path::Path;
use std::sync::Arc;
use timeline::{TriggerEvent, TriggerHistory};

/// Runs `rule` over the events in `span` that would have triggered it, and compares it with the
/// `deployed` version, if there is one. Both start with empty memory.
///
/// # Errors
/// [`Error::History`] when the history cannot be read, [`Error::Decider`] when pheromone strengths
/// cannot be computed, [`Error::CallReflex`] when the rule's trigger has `calls`.
pub fn replay_reflex(
    history: &Path,
    span: Span,
    pheromones: &Pheromones,
    rule: Arc<dyn Rule>,
    deployed: Option<Arc<dyn Rule>>,
    progress: &dyn ProgressSink,
) -> Result<ReflexReplay, Error> {
    if rule.manifest().calls.is_some() {
        return Err(Error::CallReflex);
    }
    let trigger = rule.manifest().trigger.clone();
    let past = TriggerHistory::read(history, &trigger, span, progress)?;
    let mut report = ReflexReplay {
        since: timestamp(span.from_ms),
        begins: past.begins_ms.map(timestamp),
        left_out: past.left_out,
        damaged: past.damaged,
        untold: Vec::new(),
        woken: 0,
        fired: 0,
        faults: 0,
        cases: Vec::new(),
        others: 0,
        beside: None,
    };
    let mut candidate = DryRun::new(rule);
    // A version with another trigger sees other events, so it cannot be compared.
    let comparable = deployed
        .filter(|other| other.manifest().trigger == trigger && other.manifest().calls.is_none());
    let mut other = comparable.map(DryRun::new);
    let mut cases = Cases::default();
    let mut differences = Cases::default();
    let mut fired = 0;
    let reads_words = |run: &DryRun, woken: &TriggerEvent<'_>| {
        woken
            .missing
            .filter(|_| run.manifest().reads_words && runs(run, woken.stimulus))
    };
    let mut on_event = |woken: &TriggerEvent<'_>| {
        if let Some(why) = reads_words(&candidate, woken) {
            return report.add_undetermined(why, 1, woken.event);
        }
        report.woken += u64::from(runs(&candidate, woken.stimulus));
        let outcome = react(&mut candidate, woken.stimulus);
        match &outcome {
            RuleOutcome::Nothing => {}
            RuleOutcome::Did(_) => report.fired += 1,
            RuleOutcome::Fault(_) => report.faults += 1,
        }
        if let Some(other) = &mut other
            && reads_words(other, woken).is_none()
        {
            let does = react(other, woken.stimulus);
            fired += u64::from(matches!(does, RuleOutcome::Did(_)));
            if does != outcome {
                let would = outcome.clone();
                differences.add(Difference { would, does }, woken);
            }
        }
        if outcome != RuleOutcome::Nothing {
            cases.add(outcome, woken);
        }
    };
    let unknown = past.wake(span, pheromones, progress, &mut on_event)?;
    if unknown > 0 {
        report.add_undetermined(Undetermined::Absent, unknown, None);
    }
    report.others = cases.others;
    report.cases = cases.all();
    report.beside = other.map(|other| DeployedResults {
        version: other.manifest().version.clone(),
        fired,
        others: differences.others,
        differences: differences.all(),
    });
    Ok(report)
}

/// Whether the mesh would run a rule on a stimulus that its trigger matches.
fn runs(run: &DryRun, stimulus: &Stimulus) -> bool {
    let names_agent = matches!(&stimulus.cause, Cause::Request(it) if it.target.is_some());
    !(names_agent && only_routes(run.manifest()))
}

/// Runs a rule on one stimulus. A rule that fails to run is reported as a fault.
fn react(run: &mut DryRun, stimulus: &Stimulus) -> RuleOutcome {
    if !runs(run, stimulus) {
        return RuleOutcome::Nothing;
    }
    match run.react(stimulus) {
        Ok(Ok(reaction)) if reaction.fired => RuleOutcome::Did(reaction.actions),
        Ok(Ok(_)) => RuleOutcome::Nothing,
        Ok(Err(fault)) => RuleOutcome::Fault(fault),
        Err(error) => RuleOutcome::Fault(Fault {
            place: run.manifest().name.clone(),
            reason: error.to_string(),
        }),
    }
}

impl ReflexReplay {
    fn add_undetermined(&mut self, why: Undetermined, count: u64, event: Option<&str>) {
        match self.untold.iter_mut().find(|open| open.why == why) {
            Some(open) => open.count += count,
            None => self.untold.push(Open {
                why,
                count,
                event: event.unwrap_or_default().to_owned(),
            }),
        }
    }
}

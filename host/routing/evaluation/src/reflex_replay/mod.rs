//! Replays history through a reflex. The reflex reacts and updates its memory as it would in
//! the mesh, but its actions are not performed. The deployed version runs on the same input; a
//! reflex is a pure function, so comparing the two shows what would change.
//!
//! In reading order: [`timeline`], this file, [`report`].

pub mod report;
#[cfg(test)]
mod tests;
pub mod timeline;

pub use report::{Beside, Came, Case, Difference, ReflexReplay};

use crate::error::Error;
use crate::progress::Told;
use crate::replay::report::Open;
use crate::replay::{Span, Untold};
use kgents_audit::timestamp;
use kgents_engine::Pheromones;
use kgents_engine::reflexes::{Fault, Stimulus};
use kgents_reflex_host::reflexes::{DryRun, Rule};
use report::Cases;
use std::path::Path;
use std::sync::Arc;
use timeline::{Past, Woken};

/// Runs a rule over what woke reflexes, or would have woken this one, in some part of the
/// past; beside it `in_force`, if there is one. Both begin without a memory.
///
/// # Errors
/// [`Error::History`] when it cannot be read, [`Error::Decider`] when nobody can tell how
/// strong pheromones were.
pub fn replay_reflex(
    history: &Path,
    span: Span,
    pheromones: &Pheromones,
    rule: Arc<dyn Rule>,
    in_force: Option<Arc<dyn Rule>>,
    told: &dyn Told,
) -> Result<ReflexReplay, Error> {
    let trigger = rule.manifest().trigger.clone();
    let past = Past::read(history, &trigger, span, told)?;
    let mut rehearsal = ReflexReplay {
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
    let mut tried = DryRun::new(rule);
    // What wakes another sort of rule says nothing of this one.
    let comparable = in_force.filter(|other| other.manifest().trigger == trigger);
    let mut other = comparable.map(DryRun::new);
    let mut cases = Cases::default();
    let (mut differences, mut fired) = (Cases::default(), 0);
    let reads_words =
        |run: &DryRun, woken: &Woken<'_>| woken.missing.filter(|_| run.manifest().reads_words);
    let mut each = |woken: &Woken<'_>| {
        if let Some(why) = reads_words(&tried, woken) {
            return rehearsal.leave_open(why, 1, woken.event);
        }
        rehearsal.woken += 1;
        let came = came(&mut tried, woken.stimulus);
        match &came {
            Came::Nothing => {}
            Came::Did(_) => rehearsal.fired += 1,
            Came::Fault(_) => rehearsal.faults += 1,
        }
        if let Some(other) = &mut other
            && reads_words(other, woken).is_none()
        {
            let does = self::came(other, woken.stimulus);
            fired += u64::from(matches!(does, Came::Did(_)));
            if does != came {
                let would = came.clone();
                differences.add(Difference { would, does }, woken);
            }
        }
        if came != Came::Nothing {
            cases.add(came, woken);
        }
    };
    let unknown = past.wake(span, pheromones, told, &mut each)?;
    if unknown > 0 {
        rehearsal.leave_open(Untold::Absent, unknown, None);
    }
    rehearsal.others = cases.others;
    rehearsal.cases = cases.all();
    rehearsal.beside = other.map(|other| Beside {
        version: other.manifest().version.clone(),
        fired,
        others: differences.others,
        differences: differences.all(),
    });
    Ok(rehearsal)
}

/// What a rule makes of something. One that does not answer is told like one that has no
/// value.
fn came(run: &mut DryRun, stimulus: &Stimulus) -> Came {
    match run.react(stimulus) {
        Ok(Ok(reaction)) if reaction.fired => Came::Did(reaction.actions),
        Ok(Ok(_)) => Came::Nothing,
        Ok(Err(fault)) => Came::Fault(fault),
        Err(error) => Came::Fault(Fault {
            place: run.manifest().name.clone(),
            reason: error.to_string(),
        }),
    }
}

impl ReflexReplay {
    fn leave_open(&mut self, why: Untold, count: u64, event: Option<&str>) {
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

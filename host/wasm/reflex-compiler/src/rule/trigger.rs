//! Reads a rule's trigger and memory declarations.

use std::time::Duration;

use kgents_config_yaml::{Key, distance};
use kgents_engine::reflexes::{
    CallGroup, CallKind, CallTrigger, Cell, GroupBy, Input, Phase, Schedule, Skipped, Trigger,
};

use super::Reader;
use super::part::Part;
use crate::diagnostic::Mistake;
use crate::{formats, spec, time};

/// The range of a sense interval. Timers have no finer resolution, and a longer interval should be
/// a schedule.
const EVERY_SENSE: [Duration; 2] = [Duration::from_millis(10), Duration::from_secs(3_600)];
/// The range of a schedule's interval.
const EVERY_SCHEDULE: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(86_400)];
/// Maximum edit distance that counts as a typo.
const TYPO_EDITS_MAX: usize = 2;
/// Maximum number of memory cells.
const MEMORY_MAX: usize = 32;

/// Guesses the kind of an invalid trigger, so that the condition's variables can still be checked.
pub fn guess_trigger(part: &Part<'_>) -> Option<(Trigger, Option<CallTrigger>)> {
    let entries = part.entries();
    let [(key, of)] = entries.as_slice() else {
        return None;
    };
    let names = ["sense", "request", "response", "schedule", "health"].into_iter();
    let nearest = names.min_by_key(|known| distance(known, &key.name));
    let nearest = nearest.filter(|known| distance(known, &key.name) <= TYPO_EDITS_MAX)?;
    let has = |name| {
        let is_near = |key: &Key| distance(&key.name, name) <= TYPO_EDITS_MAX;
        of.entries().into_iter().any(|(key, _)| is_near(key))
    };
    let phase = match nearest {
        "response" => Some(Phase::Response),
        "request" if has("calls") || has("group_by") => Some(Phase::Request),
        _ => None,
    };
    let kinds = vec![CallKind::Messages, CallKind::Tools, CallKind::Models];
    let group_by = has("group_by").then_some(CallGroup::Caller);
    let trigger = match nearest {
        "sense" => Trigger::Sense {
            kind: String::new(),
            every: Duration::ZERO,
            group_by: has("group_by").then_some(GroupBy::Target),
        },
        "request" | "response" => Trigger::Request {
            to: None,
            from: None,
        },
        "schedule" => Trigger::Schedule(Schedule::Every(Duration::ZERO)),
        _ => Trigger::Health { agent: None },
    };
    Some((
        trigger,
        phase.map(|phase| call_trigger(phase, kinds, group_by)),
    ))
}

fn call_trigger(
    phase: Phase,
    mut kinds: Vec<CallKind>,
    group_by: Option<CallGroup>,
) -> CallTrigger {
    kinds.sort_unstable();
    kinds.dedup();
    CallTrigger::new(phase, kinds, group_by)
}

impl Reader<'_> {
    /// Reads the trigger and its `calls`; `None` if it is invalid.
    pub fn trigger(&mut self, part: &Part<'_>) -> Option<(Trigger, Option<CallTrigger>)> {
        let entries = part.entries();
        let [(key, _)] = entries.as_slice() else {
            let message = "a rule needs exactly one trigger: `sense`, `request`, `response`, `schedule` or `health`";
            self.report(Mistake::at(part.node, &*part.path, message));
            return None;
        };
        let of = part.get(&key.name)?;
        let trigger: spec::Trigger = self.typed(part)?;
        let (phase, kinds, group_by) = match (&trigger.request, &trigger.response) {
            (Some(request), _) => (Phase::Request, request.calls.clone(), request.group_by),
            (_, Some(response)) => (
                Phase::Response,
                Some(response.calls.clone()),
                response.group_by,
            ),
            _ => (Phase::Request, None, None),
        };
        let mut calls = kinds.map(|kinds| call_trigger(phase, kinds, group_by));
        let skips = match (&trigger.request, &trigger.response) {
            (Some(it), _) if it.turn == spec::Turn::Newest => Some(("turn", Skipped::EarlierTurns)),
            (_, Some(it)) if it.skip_tool_calls => Some(("skip_tool_calls", Skipped::ToolCalls)),
            _ => None,
        };
        if let Some((name, skipped)) = skips {
            let Some(calls) = calls
                .as_mut()
                .filter(|calls| calls.kinds.contains(&CallKind::Models))
            else {
                let at = of.get(name).unwrap_or(of);
                let message = format!("`{name}` is about model calls; add `models` to `calls`");
                self.report(Mistake::at(at.node, at.path, message));
                return None;
            };
            calls.skips = Some(skipped);
        }
        let calls = calls.map(|mut calls| {
            let skips = trigger
                .response
                .as_ref()
                .is_some_and(|response| response.skip_caller_errors);
            calls.reads.extend(skips.then_some(Input::ErrorCause));
            calls
        });
        let conflict = match &calls {
            None => of.get("group_by").filter(|_| group_by.is_some()).zip(Some(
                "`group_by` needs `calls`, for example `calls: [messages, tools]`",
            )),
            Some(calls) => of.get("to").filter(|_| calls.kinds == [CallKind::Models]).zip(Some(
                "`to` names an agent, so it matches no model call; test `request.model` in `when`",
            )),
        };
        if let Some((at, message)) = conflict {
            self.report(Mistake::at(at.node, at.path, message));
            return None;
        }
        Some((self.event(&of, trigger)?, calls))
    }

    /// Converts the one field of `trigger` that is set. `of` is its node.
    fn event(&mut self, of: &Part<'_>, trigger: spec::Trigger) -> Option<Trigger> {
        Some(match trigger {
            spec::Trigger {
                sense: Some(sense), ..
            } => Trigger::Sense {
                every: self.every(of, &sense.every, EVERY_SENSE)?,
                kind: sense.kind,
                group_by: sense.group_by,
            },
            spec::Trigger {
                request: Some(spec::Request { to, from, .. }),
                ..
            }
            | spec::Trigger {
                response: Some(spec::Response { to, from, .. }),
                ..
            } => Trigger::Request { to, from },
            spec::Trigger {
                health: Some(health),
                ..
            } => Trigger::Health {
                agent: health.agent,
            },
            spec::Trigger { schedule, .. } => Trigger::Schedule(match schedule? {
                spec::Schedule {
                    every: Some(every),
                    cron: None,
                } => Schedule::Every(self.every(of, &every, EVERY_SCHEDULE)?),
                spec::Schedule {
                    every: None,
                    cron: Some(cron),
                } => Schedule::Cron(cron),
                _ => {
                    let message = "a schedule needs exactly one of `every` and `cron`";
                    self.report(Mistake::at(of.node, &*of.path, message));
                    return None;
                }
            }),
        })
    }

    fn every(
        &mut self,
        of: &Part<'_>,
        every: &str,
        [least, most]: [Duration; 2],
    ) -> Option<Duration> {
        let (seconds, nanos) = time::span(every).ok()?;
        let found = u64::try_from(seconds)
            .ok()
            .zip(u32::try_from(nanos).ok())
            .map(|(seconds, nanos)| Duration::new(seconds, nanos))
            .filter(|every| (least..=most).contains(every));
        if found.is_none() {
            let at = of.get("every").unwrap_or_else(|| of.clone());
            let message = format!("`{every}` must be between {least:?} and {most:?}");
            self.report(Mistake::at(at.node, at.path, message));
        }
        // Continue with a valid interval, to report the rule's other errors.
        found.or(Some(least))
    }

    /// Reads the memory cells. Also returns the names of cells with an invalid type.
    pub fn memory(&mut self, spec: &Part<'_>) -> (Vec<Cell>, Vec<String>) {
        let mut cells = Vec::new();
        let mut invalid_cells = Vec::new();
        let Some(part) = spec.get("memory") else {
            return (cells, invalid_cells);
        };
        let entries = part.entries();
        if entries.len() > MEMORY_MAX {
            let message = format!("too many `memory` entries (limit {MEMORY_MAX})");
            self.report(Mistake::at(part.node, &*part.path, message).too_complex());
        }
        for (key, entry) in entries {
            if let Err(error) = formats::word(&key.name) {
                let mut mistake = Mistake::at(entry.node, &*part.path, error.to_string());
                mistake.line = key.line;
                mistake.column = key.column;
                self.report(mistake);
            }
            let name = key.name.clone();
            match self.typed(&entry) {
                Some(spec::Memory { of }) => cells.push(Cell { name, of }),
                None => invalid_cells.push(name),
            }
        }
        (cells, invalid_cells)
    }
}

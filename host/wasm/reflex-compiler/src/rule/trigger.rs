//! Reads a rule's trigger and memory declarations.

use std::time::Duration;

use kgents_config_yaml::{Key, distance};
use kgents_engine::reflexes::{Cell, GroupBy, Schedule, Trigger};

use super::Reader;
use super::part::Part;
use crate::diagnostic::Mistake;
use crate::{formats, spec, time};

/// Shortest and longest time between two looks: what a timer can keep, and what is
/// rather a schedule.
const EVERY_SENSE: [Duration; 2] = [Duration::from_millis(10), Duration::from_secs(3_600)];
/// The same between two runs of a schedule.
const EVERY_SCHEDULE: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(86_400)];
/// Letters that a slip changes.
const SLIP: usize = 2;
/// Most that a rule remembers; more is a database.
const MEMORY_MAX: usize = 32;

/// What a broken trigger is meant to be, as far as names in conditions depend on it.
pub fn meant(part: &Part<'_>) -> Option<Trigger> {
    let named = part.entries();
    let [(key, of)] = named.as_slice() else {
        return None;
    };
    let names = ["sense", "request", "schedule", "health"].into_iter();
    let nearest = names.min_by_key(|known| distance(known, &key.name));
    let nearest = nearest.filter(|known| distance(known, &key.name) <= SLIP)?;
    Some(match nearest {
        "sense" => {
            let is_group = |key: &Key| distance(&key.name, "group_by") <= SLIP;
            let groups = of.entries().into_iter().any(|(key, _)| is_group(key));
            Trigger::Sense {
                kind: String::new(),
                every: Duration::ZERO,
                group_by: groups.then_some(GroupBy::Target),
            }
        }
        "request" => Trigger::Request {
            to: None,
            from: None,
        },
        "schedule" => Trigger::Schedule(Schedule::Every(Duration::ZERO)),
        _ => Trigger::Health { agent: None },
    })
}

impl Reader<'_> {
    /// The trigger; none if it cannot be told from what is there.
    pub fn trigger(&mut self, part: &Part<'_>) -> Option<Trigger> {
        let named = part.entries();
        let [(key, _)] = named.as_slice() else {
            let message =
                "a rule needs exactly one trigger: `sense`, `request`, `schedule` or `health`";
            self.say(Mistake::at(part.node, &*part.path, message));
            return None;
        };
        let of = part.get(&key.name)?;
        let trigger: spec::Trigger = self.typed(part)?;
        Some(match trigger {
            spec::Trigger {
                sense: Some(sense), ..
            } => Trigger::Sense {
                every: self.every(&of, &sense.every, EVERY_SENSE)?,
                kind: sense.kind,
                group_by: sense.group_by,
            },
            spec::Trigger {
                request: Some(request),
                ..
            } => Trigger::Request {
                to: request.to,
                from: request.from,
            },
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
                } => Schedule::Every(self.every(&of, &every, EVERY_SCHEDULE)?),
                spec::Schedule {
                    every: None,
                    cron: Some(cron),
                } => Schedule::Cron(cron),
                _ => {
                    let message = "a schedule needs exactly one of `every` and `cron`";
                    self.say(Mistake::at(of.node, of.path, message));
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
            self.say(Mistake::at(at.node, at.path, message));
        }
        // What else is wrong with the rule can be told without it.
        found.or(Some(least))
    }

    /// What the rule remembers, and the names of what has no type that can be.
    pub fn memory(&mut self, spec: &Part<'_>) -> (Vec<Cell>, Vec<String>) {
        let (mut cells, mut lost) = (Vec::new(), Vec::new());
        let Some(part) = spec.get("memory") else {
            return (cells, lost);
        };
        let entries = part.entries();
        if entries.len() > MEMORY_MAX {
            let message = format!("too many `memory` entries (limit {MEMORY_MAX})");
            self.say(Mistake::at(part.node, &*part.path, message).too_complex());
        }
        for (key, entry) in entries {
            if let Err(message) = formats::word(&key.name) {
                let mut mistake = Mistake::at(entry.node, &*part.path, message);
                (mistake.line, mistake.column) = (key.line, key.column);
                self.say(mistake);
            }
            let name = key.name.clone();
            match self.typed(&entry) {
                Some(spec::Memory { of }) => cells.push(Cell { name, of }),
                None => lost.push(name),
            }
        }
        (cells, lost)
    }
}

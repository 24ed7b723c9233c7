//! Detects today's (UTC) anomalies as events arrive, with the same rules as the report.

use std::collections::HashSet;

use jiff::civil::Date;
use jiff::{Timestamp, ToSpan as _};
use kgents_engine::{Agents, Error};

use crate::anomalies::{Anomaly, BLOCKED_CALLER, Detector, judge};
use crate::loops::{Loops, Refusals};
use crate::period::Period;
use crate::report::VERSION;
use crate::trails::Row;

/// A detector that reports each anomaly once.
pub struct LiveDetector {
    detector: Detector,
    period: Period,
    first_day: Date,
    /// The callers with events since the last call of `take_new`.
    active: foldhash::HashSet<String>,
    /// The day, kind, caller and target of each anomaly that was returned.
    reported: HashSet<(String, String, String, Option<String>)>,
    loops: Loops,
    /// The loops found since the last call of `take_new`.
    new_loops: Vec<Refusals>,
}

impl LiveDetector {
    /// Creates an empty detector. Feed it the entire trail, so that it can compute baselines.
    pub fn new(now: Timestamp) -> Self {
        Self {
            detector: Detector::default(),
            period: Period::from_day_of(now),
            first_day: Date::MAX,
            active: HashSet::default(),
            reported: HashSet::new(),
            loops: Loops::default(),
            new_loops: Vec::new(),
        }
    }

    /// Adds the next event.
    pub fn add(&mut self, row: &Row<'_>) {
        let day = self.period.day_of(row.time);
        // A sidecar timestamps its own events.
        if row.event.metadata.recorded_by.is_none() {
            self.first_day = self.first_day.min(day);
        }
        if self.period.has(day) {
            self.new_loops.extend(self.loops.add(row, day).cloned());
        }
        if Detector::reads(row) {
            self.detector.add(row, day, &self.period, VERSION);
            if !self.active.contains(row.caller()) {
                self.active.insert(row.caller().to_owned());
            }
        }
    }

    /// Whether an anomaly still stands. A blocked caller is none once a call of hers is allowed.
    pub fn stands(&self, anomaly: &Anomaly) -> bool {
        anomaly.kind != BLOCKED_CALLER || !self.detector.was_allowed(&anomaly.caller)
    }

    /// Returns the anomalies that have not been returned yet.
    ///
    /// # Errors
    /// When the decider fails. The next call then judges the same events, even on a later day.
    pub fn take_new(&mut self, decider: &Agents, now: Timestamp) -> Result<Vec<Anomaly>, Error> {
        let mut found =
            self.detector
                .of_callers(decider, self.active.iter(), &self.period, self.first_day)?;
        let loops = judge(
            decider,
            self.new_loops.iter().map(Refusals::count),
            self.first_day,
        )?;
        self.active = HashSet::default();
        self.new_loops.clear();
        let is_new_day = self.period.day_of(now) > self.period.start;
        if is_new_day {
            self.period = Period::from_day_of(now);
        }
        let today = self.period.start.to_string();
        found.retain(|one| {
            // A sidecar can date its events in the future, which must not multiply an anomaly.
            let day = std::cmp::min(&one.date, &today).clone();
            let key = (
                day,
                one.kind.clone(),
                one.caller.clone(),
                one.target.clone(),
            );
            self.reported.insert(key)
        });
        if is_new_day {
            self.detector.forget_before(self.period.start);
            self.reported.retain(|(day, ..)| *day == today);
            // A request may go on past midnight.
            let yesterday = self.period.start.saturating_sub(1.day());
            self.loops.forget_before(yesterday);
        }
        found.extend(loops);
        Ok(found)
    }
}

//! Collects the figures of a report, event by event.

use jiff::civil::Date;
use kgents_engine::Agents;
use serde::{Deserialize, Serialize};

use super::{Counts, Proof, Report, Settings};
use crate::anomalies::{Detector, day_number, judge};
use crate::erasures::Tracker;
use crate::error::Error;
use crate::gaps::Missing;
use crate::loops::Loops;
use crate::period::Period;
use crate::spending::SpendingCounter;
use crate::tools::{ApprovalTracker, ToolCounter};
use crate::trails::{Checkpoint, Row};

/// The figures of the events so far.
#[derive(Serialize, Deserialize)]
pub(super) struct Tally {
    pub settings: Settings,
    counts: Counts,
    first_day: Date,
    erasures: Tracker,
    detector: Detector,
    tools: ToolCounter,
    approvals: ApprovalTracker,
    spending: SpendingCounter,
    loops: Loops,
}

impl Tally {
    pub fn new(version: u32, settings: Settings) -> Self {
        Self {
            settings,
            counts: Counts {
                version,
                ..Counts::default()
            },
            first_day: Date::MAX,
            erasures: Tracker::default(),
            detector: Detector::default(),
            tools: ToolCounter::default(),
            approvals: ApprovalTracker::default(),
            spending: SpendingCounter::default(),
            loops: Loops::default(),
        }
    }

    /// Adds the next event, of any day.
    pub fn add(&mut self, row: &Row<'_>, period: &Period) {
        let day = period.day_of(row.time);
        let version = self.counts.version;
        // A sidecar timestamps its own events.
        if version < 3 || row.event.metadata.recorded_by.is_none() {
            self.first_day = self.first_day.min(day);
        }
        self.erasures.add(row, period.has(day));
        self.approvals.add(row, day);
        if Detector::reads(row) && day <= period.end {
            self.detector.add(row, day, period, version);
        }
        if period.has(day) {
            self.counts.add(row, day, &self.settings.residency);
            self.tools.add(row, version);
            if version >= 4 {
                self.spending.add(row);
                self.loops.add(row, day);
            }
        }
    }

    pub fn finish(
        mut self,
        period: &Period,
        missing: &Missing,
        checkpoints: Vec<Checkpoint>,
        decider: &Agents,
    ) -> Result<Report, Error> {
        let unfinished = self.counts.add_missing(missing, period);
        let has_events = self.counts.has_events(unfinished);
        let mut warnings = self
            .counts
            .warnings(period, &checkpoints, (self.first_day, unfinished));
        if self.counts.audit.events > 0 {
            warnings.extend(decider.caveat(day_number(period.start), day_number(self.first_day))?);
        }
        let mut anomalies = self.detector.finish(decider, period, self.first_day)?;
        anomalies.extend(judge(decider, self.loops.counts(), self.first_day)?);
        anomalies.sort();
        let Counts {
            version,
            mut interactions,
            days,
            residency,
            mut audit,
            ..
        } = self.counts;
        interactions.by_day = days
            .into_iter()
            .map(|(day, count)| (day.to_string(), count))
            .collect();
        audit.gaps += unfinished;
        let erasures = self.erasures.finish();
        Ok(Report {
            version,
            settings: self.settings,
            warnings,
            interactions: has_events.then_some(interactions),
            tools: self.tools.finish(),
            approvals: self.approvals.finish(period),
            spending: self.spending.finish(),
            residency: has_events.then_some(residency),
            erasures: (has_events && version >= 2).then_some(erasures),
            audit: has_events.then_some(audit),
            anomalies: has_events.then_some(anomalies),
            proof: Proof {
                checkpoints,
                verified_earlier: 0,
                decider: decider.detecting_replacement(),
                signature: None,
            },
        })
    }
}

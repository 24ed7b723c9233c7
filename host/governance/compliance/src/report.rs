//! Computes the compliance report for a period.

mod cache;
mod tally;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use jiff::civil::Date;
use kgents_engine::Agents;
use kgents_types::audit::{ActionType, Reason};
use kgents_types::{is_label, slug};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::anomalies::Anomaly;
use crate::erasures::Erasures;
use crate::error::Error;
use crate::gaps::{Cause, GapEvent, Missing};
use crate::period::Period;
use crate::spending::Spending;
use crate::tools::{ApprovalCounts, Tools};
use crate::trails::{Checkpoint, Row, Trails, is_zero};
use tally::Tally;

pub use cache::Cache;

/// The version of the report's format and wording. Earlier versions must still be recomputable.
/// Version 1 has no erasures. Version 2 counts running calls and returned sidecars as gaps, and
/// its residency figures omit model calls and data classes that are not labels. Version 3 has no
/// spending and no loops. Version 4 takes each id that administration names for a target of access.
/// Version 5 calls every gap a lost sidecar, and omits the writes that a database lost.
/// Version 6 lets one caller fill the list of tools. Version 7 takes every region `eu-*` for one in
/// the EU, omits lost logs, and has a restore only on its own day.
pub(crate) const VERSION: u32 = 8;
/// The area whose regions are known by more than their prefix.
const EU: &str = "eu";
/// The most violations to list. All are counted.
const VIOLATIONS_MAX: usize = 1000;

/// The scope of a report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ReportSettings")]
pub struct Settings {
    /// Its first day.
    pub start: String,
    /// Its last day.
    pub end: String,
    /// The time zone of both.
    pub time_zone: String,
    /// Data of the class `NAME` or `NAME-*` must stay in a region that matches this name.
    pub residency: String,
}

/// A compliance report. Its sections are absent if the period has no events.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Report {
    version: u32,
    pub(crate) settings: Settings,
    /// Caveats about data that the figures omit.
    pub(crate) warnings: Vec<String>,
    pub(crate) interactions: Option<Interactions>,
    /// Omitted if empty, like `approvals`, so that reports signed before they existed still verify.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tools: Option<Tools>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) approvals: Option<ApprovalCounts>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) spending: Option<Spending>,
    pub(crate) residency: Option<Residency>,
    pub(crate) erasures: Option<Erasures>,
    pub(crate) audit: Option<Audit>,
    pub(crate) anomalies: Option<Vec<Anomaly>>,
    pub(crate) proof: Proof,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Interactions {
    pub total: u64,
    pub cross_cluster: u64,
    pub denials: u64,
    pub throttled: u64,
    pub by_day: BTreeMap<String, u64>,
}

/// Data residency counts, over the interactions that were sent to an agent or a model provider.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Residency {
    /// Interactions with data of the restricted class: the sum of the next three fields.
    pub declared: u64,
    pub in_region: u64,
    pub elsewhere: u64,
    pub unknown_region: u64,
    /// Interactions without a data class.
    pub undeclared: u64,
    /// Interactions whose data class belongs to another area.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub other_class: u64,
    pub violations: Vec<Violation>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Violation {
    pub event: String,
    pub data_class: String,
    pub target: String,
    pub region: String,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AuditCounts")]
pub(crate) struct Audit {
    pub events: u64,
    pub with_trace: u64,
    /// Lost logs and sidecars, restores, lost writes of the database, and calls interrupted by a crash.
    pub gaps: u64,
    /// The gaps that are restores of the mesh from a backup.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub restores: u64,
    /// Calls that had not ended at the checkpoint.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub running: u64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Proof {
    pub checkpoints: Vec<Checkpoint>,
    /// The records that an earlier report had verified, and that were not verified again.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub verified_earlier: u64,
    /// `sha256:HEX` of the replacement of the `agents` decider that judged the anomalies, if one did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decider: Option<String>,
    /// A signed note with the digest of the rest of the report.
    pub signature: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
struct Counts {
    version: u32,
    interactions: Interactions,
    days: BTreeMap<Date, u64>,
    residency: Residency,
    audit: Audit,
    gap_events: BTreeMap<Cause, u64>,
    clusters: BTreeSet<String>,
}

impl Report {
    /// Counts the events of the trails.
    ///
    /// # Errors
    /// For invalid settings, and when a trail cannot be read or the decider fails.
    pub fn compute(trails: &Trails, settings: Settings, decider: &Agents) -> Result<Self, Error> {
        Self::compute_as(VERSION, trails, settings, decider)
    }

    pub(crate) fn compute_as(
        version: u32,
        trails: &Trails,
        settings: Settings,
        decider: &Agents,
    ) -> Result<Self, Error> {
        let period = match version {
            ..3 => Period::read(
                (Some(&settings.start), Some(&settings.end)),
                &settings.time_zone,
                false,
            ),
            _ => settings.period(),
        }?;
        let mut tally = Tally::new(version, settings);
        let missing = trails.scan(|row| {
            tally.add(row, &period);
            Ok(())
        })?;
        tally.finish(&period, &missing, trails.checkpoints(), decider)
    }
}

impl Settings {
    /// Parses the period of these settings.
    ///
    /// # Errors
    /// As [`Period::parse`], and when `residency` is not a label.
    pub fn period(&self) -> Result<Period, Error> {
        if !is_label(&self.residency) {
            let message = "`residency` must be an RFC 1123 label, such as `eu`";
            return Err(Error::Usage(message.to_owned()));
        }
        Period::parse(Some(&self.start), Some(&self.end), &self.time_zone)
    }
}

impl Counts {
    fn add(&mut self, row: &Row<'_>, day: Date, area: &str) {
        let spec = &row.event.spec;
        self.audit.events += 1;
        self.audit.with_trace += u64::from(row.has_trace());
        self.audit.gaps += u64::from(spec.action.kind == ActionType::Gap);
        if !row.is_interaction {
            return;
        }
        self.interactions.total += 1;
        self.interactions.denials += u64::from(row.is_denial());
        self.interactions.throttled += u64::from(row.is_throttled());
        *self.days.entry(day).or_default() += 1;
        if row.is_cross_cluster() {
            self.interactions.cross_cluster += 1;
            self.clusters.extend(
                spec.processing
                    .to_cluster
                    .iter()
                    .cloned()
                    .chain([spec.agent.cluster.to_string()]),
            );
        }
        self.add_residency(row, area);
    }

    /// Returns the number of calls that count as gaps.
    fn add_missing(&mut self, missing: &Missing, period: &Period) -> u64 {
        let count = |times: &[Timestamp]| {
            let is_in_period = |time: &&Timestamp| period.has(period.day_of(**time));
            times.iter().filter(is_in_period).count() as u64
        };
        if self.version < 3 {
            let all = (self.audit.gaps > 0).then_some((Cause::SidecarLost, self.audit.gaps));
            self.gap_events.extend(all);
            return count(&missing.interrupted) + count(&missing.running);
        }
        for &GapEvent { cause, since, time } in &missing.gap_events {
            let day = period.day_of(time);
            let overlaps = self.version >= 8
                && day >= period.start
                && since.is_none_or(|since| period.day_of(since) <= period.end);
            let cause = match cause {
                _ if !period.has(day) && !overlaps => continue,
                Cause::LogLost if self.version < 8 => continue,
                _ if self.version >= 6 => cause,
                Cause::DatabaseLostWrites => continue,
                _ => Cause::SidecarLost,
            };
            *self.gap_events.entry(cause).or_default() += 1;
        }
        self.audit.gaps = self.gap_events.values().sum();
        self.audit.restores = self.gap_events.get(&Cause::Restore).copied().unwrap_or(0);
        self.audit.running = count(&missing.running);
        count(&missing.interrupted)
    }

    const fn has_events(&self, unfinished: u64) -> bool {
        self.audit.events > 0
            || (self.version >= 3 && unfinished + self.audit.running > 0)
            || (self.version >= 8 && self.audit.gaps > 0)
    }

    fn add_residency(&mut self, row: &Row<'_>, area: &str) {
        let spec = &row.event.spec;
        let is_current = self.version >= 3;
        let is_in_area = |name: &str| {
            // Cards of earlier releases could have any text as a class, such as `EU_Personal`.
            let label = (is_current && !is_label(name))
                .then(|| slug(name))
                .flatten();
            let name = label.as_deref().unwrap_or(name);
            name.strip_prefix(area)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
        };
        let knows_regions = self.version >= 8 && area == EU;
        let is_region_in_area = |region: &str| {
            if knows_regions {
                slug(region).is_some_and(|region| kgents_region::is_in_eu(&region))
            } else {
                is_in_area(region)
            }
        };
        let processing = &spec.processing;
        let residency = &mut self.residency;
        // Events from earlier versions have no `sent` field.
        let has_provider = processing
            .inference
            .as_ref()
            .is_some_and(|call| call.provider.is_some());
        let has_answered = matches!(
            row.reason(),
            None | Some(Reason::ToolError | Reason::TaskFailed)
        );
        let was_sent = processing.sent
            || (spec.action.kind == ActionType::Invoke && has_answered)
            || (is_current && has_provider);
        // After a failover the worst region counts: one outside the area, or else an unknown one.
        let earlier = processing.earlier_regions.iter();
        let region = earlier
            .map(|region| {
                Some(region).filter(|region| *region != kgents_audit::Processing::UNKNOWN_REGION)
            })
            .fold(processing.to_region.as_ref(), |worst, next| {
                std::cmp::min_by_key(worst, next, |region| {
                    region.map_or(1, |region| 2 * u8::from(is_region_in_area(region)))
                })
            });
        match (&processing.data_class, region) {
            _ if !was_sent => return,
            (None, _) => return residency.undeclared += 1,
            (Some(class), _) if !is_in_area(class) => {
                return residency.other_class += u64::from(is_current);
            }
            (Some(_), None) => residency.unknown_region += 1,
            (Some(_), Some(region)) if is_region_in_area(region) => residency.in_region += 1,
            (Some(class), Some(region)) => {
                residency.elsewhere += 1;
                if residency.violations.len() < VIOLATIONS_MAX {
                    let event = row.event.metadata.name.clone();
                    let target = spec.action.target.clone();
                    residency.violations.push(Violation {
                        event: event.into(),
                        data_class: class.clone(),
                        target: target.into(),
                        region: region.clone(),
                    });
                }
            }
        }
        residency.declared += 1;
    }

    fn warnings(
        &self,
        period: &Period,
        checkpoints: &[Checkpoint],
        (first_day, unfinished): (Date, u64),
    ) -> Vec<String> {
        let mut warnings = Vec::new();
        let mut warn = |is_due: bool, text: String| warnings.extend(is_due.then_some(text));
        let has_events = self.has_events(unfinished);
        warn(!has_events, "The period has no events.".to_owned());
        for (cause, count) in &self.gap_events {
            warn(true, cause.warning(*count));
        }
        warn(
            unfinished > 0,
            match self.version {
                ..3 => format!(
                    "Gap: {unfinished} calls have no outcome. They were cut off by a crash, or were still running."
                ),
                _ => format!(
                    "Gap: {unfinished} calls have no outcome. They were cut off by a crash."
                ),
            },
        );
        warn(
            self.audit.running > 0,
            format!(
                "{} calls had not ended at the last checkpoint, and are not counted yet. If the mesh has crashed, its next start records them as gaps.",
                self.audit.running
            ),
        );
        warn(
            self.audit.events > 0 && first_day > period.start,
            format!("The trail begins on {first_day}."),
        );
        for Checkpoint {
            origin,
            signed_at,
            unsigned,
            expired,
            ..
        } in checkpoints
        {
            let signed = signed_at
                .as_ref()
                .and_then(|at| Some((at, period.day_of(at.parse::<Timestamp>().ok()?))));
            if let Some((at, _)) = signed.filter(|(_, day)| *day <= period.end) {
                warn(
                    true,
                    format!("`{origin}` is covered until its last checkpoint, at {at}."),
                );
            }
            warn(
                *expired > 0 && first_day >= period.start,
                format!(
                    "The first {expired} records of `{origin}` have expired, and are left out."
                ),
            );
            warn(
                *unsigned > 0,
                format!("{unsigned} records of `{origin}` are not signed yet, and are left out."),
            );
        }
        let is_absent = |cluster: &&String| {
            !checkpoints
                .iter()
                .any(|checkpoint| checkpoint.cluster() == *cluster)
        };
        let absent: Vec<&str> = self
            .clusters
            .iter()
            .filter(is_absent)
            .map(String::as_str)
            .collect();
        warn(
            !absent.is_empty(),
            format!(
                "The trails of these clusters are not included, only calls to and from them: {}.",
                absent.join(", ")
            ),
        );
        warnings
    }
}

//! Counts each caller's access by day, and asks the `agents` decider which counts are anomalies.
//! The counts do not depend on the decider, so they stay valid when it is replaced.

use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher;

use jiff::ToSpan as _;
use jiff::civil::Date;
use kgents_audit::{Action, DecisionOutcome};
use kgents_engine::deciders::agents::detecting::{Access, Activity, Day, Kind, Observation};
use kgents_engine::{Agents, Error};
use kgents_types::NucleusOperation;
use kgents_types::audit::{ActionType, Method};
use kgents_types::caller::CallerRef;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::period::Period;
use crate::trails::Row;

/// The days before an access whose calls are its baseline, as `wit/agents` defines it.
const BASELINE_DAYS: i32 = 7;
/// The most observations in one call of the decider, as `wit/agents` defines it.
const BATCH_MAX: usize = 1024;
/// A sidecar chooses the names in its events, so long ones end a batch early.
const BATCH_BYTES_MAX: usize = 256 * 1024;
/// The one target of all administration. Its events name ids, which are new each time.
const ADMINISTRATION: &str = "mesh:administration";
/// The action types of administration.
const ADMINISTRATION_KINDS: [ActionType; 23] = [
    ActionType::Approve,
    ActionType::ConnectAccount,
    ActionType::CreateKey,
    ActionType::DisconnectAccount,
    ActionType::Erase,
    ActionType::Explain,
    ActionType::Grant,
    ActionType::Hold,
    ActionType::PauseAgent,
    ActionType::Propose,
    ActionType::ReadmitUser,
    ActionType::Register,
    ActionType::Remove,
    ActionType::RemoveUser,
    ActionType::RestartAgent,
    ActionType::ResumeAccess,
    ActionType::ResumeAgent,
    ActionType::RevokeGrant,
    ActionType::RevokeKey,
    ActionType::SetLogLevel,
    ActionType::StopRequest,
    ActionType::Teach,
    ActionType::Withdraw,
];
/// The methods of administration that share their action type with calls, or have several.
const ADMINISTRATION_METHODS: [Method; 5] = [
    Method::Compliance,
    Method::GetCatalog,
    Method::Nucleus(NucleusOperation::DescribeAgent),
    Method::Nucleus(NucleusOperation::ListAgents),
    Method::Nucleus(NucleusOperation::GetOriginalCard),
];
/// The first report version that tells administration from access.
const ADMINISTRATION_SINCE: u32 = 5;
/// The kind of anomaly that a later allowed call of the same day undoes.
pub(crate) const BLOCKED_CALLER: &str = "blocked_caller";
/// The most events to list for one anomaly. `kgents audit search` finds the rest.
const NAMED_MAX: usize = 10;

/// One unusual pattern on one day.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Anomaly {
    /// Its day.
    pub date: String,
    /// `rate`, `first_seen`, `blocked_caller`, `denial_burst`, `excess_claim` or `loop`.
    pub kind: String,
    /// The caller.
    pub caller: String,
    /// The target, if the anomaly concerns one.
    pub target: Option<String>,
    /// The total number of events. `events` lists only the first few.
    pub count: u64,
    /// A one-sentence description.
    pub text: String,
    /// The names of its first events.
    pub events: Vec<String>,
    /// For `loop`: the event of the request's first call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
}

impl Anomaly {
    /// Whether it is about denied requests that had no valid identity.
    pub fn is_of_unidentified_callers(&self) -> bool {
        self.kind == BLOCKED_CALLER && CallerRef::of(&self.caller).is_none()
    }

    /// The description for people. `text` keeps the escaped name, since signed reports have it.
    pub fn display_text(&self) -> String {
        match CallerRef::of(&self.caller) {
            Some(caller) => self.text.replacen(caller.name(), &caller.display_name(), 1),
            None => self.text.clone(),
        }
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Tally {
    pub count: u64,
    events: Vec<String>,
}

impl Tally {
    pub fn add(&mut self, row: &Row<'_>, is_named: bool) {
        self.count += 1;
        if is_named && self.events.len() < NAMED_MAX {
            self.events.push(row.event.metadata.name.to_string());
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Caller {
    name: String,
    /// By target: the day of the first allowed call, and the daily counts that the period needs.
    allowed: foldhash::HashMap<String, (Date, BTreeMap<Date, Tally>)>,
    /// The agents that it registered, with the first day of that.
    registered: BTreeMap<String, Date>,
    denied: BTreeMap<Date, Tally>,
    #[serde(with = "kgents_audit::pairs")]
    denied_by_minute: BTreeMap<(Date, i64), Tally>,
    /// Reports of more tokens than a call may claim, by day and target.
    #[serde(with = "kgents_audit::pairs")]
    excess_claims: BTreeMap<(Date, String), Tally>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Detector {
    callers: foldhash::HashMap<String, Caller>,
}

impl Detector {
    /// Whether an event can be part of an anomaly: an interaction, or a lease with an excess claim.
    pub fn reads(row: &Row<'_>) -> bool {
        let spec = &row.event.spec;
        // Waiting for an approval, polling it and deciding it are not access to the agent.
        let is_review = (spec.action.kind == ActionType::HoldCall
            && row.event.metadata.recorded_by.is_none())
            || (spec.action.approval.is_some()
                && spec.action.kind != ActionType::Invoke
                && spec.decision.outcome == DecisionOutcome::Allowed);
        (row.is_interaction && !is_review)
            || (spec.action.kind == ActionType::Lease && spec.processing.claimed_tokens.is_some())
    }

    /// Adds an event that `reads` accepts, from the period or before it, by the rules of a report
    /// `version`.
    pub fn add(&mut self, row: &Row<'_>, day: Date, period: &Period, version: u32) {
        let spec = &row.event.spec;
        let caller = entry(&mut self.callers, row.caller(), || Caller {
            name: row.event.attributed_caller().0.to_owned(),
            ..Caller::default()
        });
        if spec.processing.claimed_tokens.is_some() && period.has(day) {
            let key = (day, spec.action.target.to_string());
            caller.excess_claims.entry(key).or_default().add(row, true);
        }
        if !row.is_interaction {
            return;
        }
        if spec.decision.outcome == DecisionOutcome::Allowed || spec.processing.sent {
            let mut target = spec.action.target.as_str();
            if version >= ADMINISTRATION_SINCE && is_administration(&spec.action) {
                if spec.action.kind == ActionType::Register {
                    let first = caller.registered.entry(target.to_owned()).or_insert(day);
                    *first = day.min(*first);
                }
                target = ADMINISTRATION;
            }
            let (first, days) = entry(&mut caller.allowed, target, || (day, BTreeMap::new()));
            *first = day.min(*first);
            if day >= period.start || day >= baseline_start(period.start) {
                days.entry(day).or_default().add(row, period.has(day));
            }
        } else if row.is_denial() && period.has(day) {
            caller.denied.entry(day).or_default().add(row, true);
            caller
                .denied_by_minute
                .entry((day, row.time.as_second() / 60))
                .or_default()
                .add(row, true);
        }
    }

    /// Returns the anomalies of a trail that begins on `first_day`, sorted by date.
    pub fn finish(
        &self,
        decider: &Agents,
        period: &Period,
        first_day: Date,
    ) -> Result<Vec<Anomaly>, Error> {
        self.of_callers(decider, self.callers.keys(), period, first_day)
    }

    /// Whether any call of this caller was allowed.
    pub fn was_allowed(&self, caller: &str) -> bool {
        let caller = self.callers.get(caller);
        caller.is_some_and(|caller| !caller.allowed.is_empty())
    }

    /// Drops the counts that are not needed to evaluate `start` or any later day.
    pub fn forget_before(&mut self, start: Date) {
        for caller in self.callers.values_mut() {
            caller.excess_claims.retain(|(day, _), _| *day >= start);
            caller.denied.retain(|day, _| *day >= start);
            caller.denied_by_minute.retain(|(day, _), _| *day >= start);
            caller
                .allowed
                .values_mut()
                .for_each(|(_, days)| days.retain(|day, _| *day >= baseline_start(start)));
        }
    }

    /// Like [`Self::finish`], but only for the given callers.
    pub fn of_callers<'a>(
        &self,
        decider: &Agents,
        ids: impl Iterator<Item = &'a String>,
        period: &Period,
        first_day: Date,
    ) -> Result<Vec<Anomaly>, Error> {
        let callers = ids.filter_map(|id| self.callers.get_key_value(id));
        let counts = callers.flat_map(|(id, caller)| caller.counts(id, period.start));
        let mut found = judge(decider, counts, first_day)?;
        found.sort();
        Ok(found)
    }
}

impl Caller {
    /// Its counts of each day from `start`.
    fn counts<'a>(&'a self, id: &'a str, start: Date) -> impl Iterator<Item = Count<'a>> {
        let first_allowed = self.allowed.values().map(|(first, _)| *first).min();
        let count = move |day: Date, target, tally, activity| Count {
            caller: id,
            name: &self.name,
            first_allowed,
            day,
            target,
            tally,
            activity,
        };
        let access = self
            .allowed
            .iter()
            .flat_map(move |(target, (first, days))| {
                days.range(start..).map(move |(day, tally)| {
                    let before = days.range(baseline_start(*day)..*day);
                    let access = Access {
                        target: target.clone(),
                        baseline_calls: before.map(|(_, tally)| tally.count).sum(),
                        first_day: day_number(*first),
                        registered_day: self.registered.get(target).copied().map(day_number),
                    };
                    count(*day, Some(target), tally, Activity::Access(access))
                })
            });
        let claims = self
            .excess_claims
            .iter()
            .map(move |((day, target), tally)| {
                count(
                    *day,
                    Some(target),
                    tally,
                    Activity::ExcessClaims(target.clone()),
                )
            });
        let denials = self.denied.iter();
        let denials = denials.map(move |(day, tally)| count(*day, None, tally, Activity::Denials));
        let mut peaks: BTreeMap<Date, &Tally> = BTreeMap::new();
        for ((day, _), tally) in &self.denied_by_minute {
            let peak = peaks.entry(*day).or_insert(tally);
            if tally.count > peak.count {
                *peak = tally;
            }
        }
        let peaks = peaks.into_iter();
        let peaks = peaks.map(move |(day, tally)| count(day, None, tally, Activity::PeakDenials));
        access.chain(claims).chain(denials).chain(peaks)
    }
}

/// A caller's events of one day, which may be an anomaly.
pub(crate) struct Count<'a> {
    /// Its SPIFFE ID.
    pub caller: &'a str,
    pub name: &'a str,
    pub first_allowed: Option<Date>,
    pub day: Date,
    pub target: Option<&'a String>,
    pub tally: &'a Tally,
    pub activity: Activity,
}

impl Count<'_> {
    fn observation(&self) -> Observation {
        Observation {
            caller: self.name.to_owned(),
            day: day_number(self.day),
            first_allowed_day: self.first_allowed.map(day_number),
            activity: self.activity.clone(),
            count: self.tally.count,
        }
    }

    fn into_anomaly(self, kind: Kind, text: String) -> Anomaly {
        let kind = match kind {
            Kind::Rate => "rate",
            Kind::FirstSeen => "first_seen",
            Kind::BlockedCaller => BLOCKED_CALLER,
            Kind::DenialBurst => "denial_burst",
            Kind::ExcessClaim => "excess_claim",
            Kind::Loop => "loop",
        };
        Anomaly {
            date: self.day.to_string(),
            kind: kind.to_owned(),
            caller: self.caller.to_owned(),
            target: self.target.cloned(),
            count: self.tally.count,
            text,
            events: self.tally.events.clone(),
            request: match self.activity {
                Activity::LoopRefusals(request) => Some(request),
                _ => None,
            },
        }
    }
}

/// Passes the counts to the decider in batches. Returns its anomalies in the same order.
pub(crate) fn judge<'a>(
    decider: &Agents,
    counts: impl Iterator<Item = Count<'a>>,
    first_day: Date,
) -> Result<Vec<Anomaly>, Error> {
    let mut found = Vec::new();
    let mut batch = Vec::new();
    let mut bytes = 0;
    let mut counts = counts.peekable();
    while let Some(count) = counts.next() {
        bytes += count.name.len() + count.target.map_or(0, String::len);
        batch.push(count);
        if batch.len() == BATCH_MAX || bytes >= BATCH_BYTES_MAX || counts.peek().is_none() {
            let observations: Vec<_> = batch.iter().map(Count::observation).collect();
            let findings = decider.detect(&observations, day_number(first_day))?;
            found.extend(
                batch
                    .drain(..)
                    .zip(findings)
                    .filter_map(|(count, finding)| {
                        finding.map(|finding| count.into_anomaly(finding.kind, finding.text))
                    }),
            );
            bytes = 0;
        }
    }
    Ok(found)
}

fn is_administration(action: &Action) -> bool {
    ADMINISTRATION_KINDS.contains(&action.kind) || ADMINISTRATION_METHODS.contains(&action.method)
}

fn baseline_start(day: Date) -> Date {
    day.saturating_sub(BASELINE_DAYS.days())
}

/// The days since 1970-01-01.
pub(crate) fn day_number(day: Date) -> Day {
    (day.duration_since(Date::constant(1970, 1, 1)).as_hours() / 24) as Day
}

/// Like `HashMap::entry`, but allocates the key only if it is missing.
#[expect(clippy::expect_used, reason = "the key is inserted on the line before")]
pub(crate) fn entry<'a, V>(
    map: &'a mut HashMap<String, V, impl BuildHasher>,
    key: &str,
    new: impl FnOnce() -> V,
) -> &'a mut V {
    if !map.contains_key(key) {
        map.insert(key.to_owned(), new());
    }
    map.get_mut(key).expect("it was inserted")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn people_read_the_address_of_an_unusual_caller() {
        let anomaly = Anomaly {
            date: "2025-12-01".into(),
            kind: "blocked_caller".into(),
            caller: "spiffe://m/users/ada_40example.com".into(),
            target: None,
            count: 1,
            text: "ada_40example.com attempted access (blocked)".into(),
            events: Vec::new(),
            request: None,
        };
        let expected = "ada@example.com attempted access (blocked)";
        assert_eq!(anomaly.display_text(), expected);
    }
}

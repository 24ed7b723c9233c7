//! Finds unusual access patterns. Pure; event order affects only which events are listed.

use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher;

use jiff::ToSpan as _;
use jiff::civil::Date;
use kgents_audit::{Action, DecisionOutcome};
use kgents_types::NucleusOperation;
use kgents_types::audit::{ActionType, Method};
use kgents_types::caller::CallerRef;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::period::Period;
use crate::trails::Row;

/// The days over which a caller-target pair's baseline rate is averaged: traffic is weekly.
const BASELINE_DAYS: i32 = 7;
const RATE_FACTOR: u64 = 10;
/// Minimum calls per day for a rate anomaly, regardless of the baseline.
const CALLS_MIN: u64 = 20;
/// Minimum denials of one caller within one calendar minute that count as a burst.
const BURST_MIN: u64 = 20;
/// The same minimum for administration, which comes in batches such as a team's keys.
const ADMINISTRATION_MIN: u64 = 100;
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
const ADMINISTRATION_METHODS: [Method; 4] = [
    Method::Compliance,
    Method::Nucleus(NucleusOperation::DescribeAgent),
    Method::Nucleus(NucleusOperation::ListAgents),
    Method::Nucleus(NucleusOperation::GetOriginalCard),
];
/// The first report version that tells administration from access.
const ADMINISTRATION_SINCE: u32 = 5;
/// The kind of anomaly that a later allowed call of the same day undoes.
pub(crate) const BLOCKED_CALLER: &str = "blocked_caller";
/// The most events to list for one anomaly. `kgents audit search` finds the rest.
pub(crate) const NAMED_MAX: usize = 10;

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
    /// The description for people. `text` keeps the escaped name, since signed reports have it.
    pub fn display_text(&self) -> String {
        match CallerRef::of(&self.caller) {
            Some(caller) => self.text.replacen(caller.name(), &caller.display_name(), 1),
            None => self.text.clone(),
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Tally {
    count: u64,
    events: Vec<String>,
}

impl Tally {
    fn add(&mut self, row: &Row<'_>, is_named: bool) {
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

    /// Returns the anomalies, sorted by date. Rate and first-seen anomalies are reported only once
    /// a full baseline has passed since `first_day`.
    pub fn finish(&self, period: &Period, first_day: Date) -> Vec<Anomaly> {
        self.of_callers(self.callers.keys(), period, first_day)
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
        ids: impl Iterator<Item = &'a String>,
        period: &Period,
        first_day: Date,
    ) -> Vec<Anomaly> {
        let mut found = Vec::new();
        for (
            id,
            Caller {
                name,
                allowed,
                registered,
                denied,
                denied_by_minute,
                excess_claims,
            },
        ) in ids.filter_map(|id| self.callers.get_key_value(id))
        {
            let mut note =
                |day: &Date, kind: &str, target: Option<&String>, tally: &Tally, text: String| {
                    found.push(Anomaly {
                        date: day.to_string(),
                        kind: kind.to_owned(),
                        caller: id.clone(),
                        target: target.cloned(),
                        count: tally.count,
                        text,
                        events: tally.events.clone(),
                        request: None,
                    });
                };
            let first_allowed = allowed.values().map(|(first, _)| first).min();
            for (target, (first, days)) in allowed {
                // A known caller may begin to administer, and may try an agent that it registered.
                let (is_expected, calls_min) = match target.as_str() {
                    ADMINISTRATION => (first_allowed < Some(first), ADMINISTRATION_MIN),
                    _ => (
                        registered.get(target).is_some_and(|day| day <= first),
                        CALLS_MIN,
                    ),
                };
                for (day, tally) in days
                    .range(period.start..)
                    .filter(|(day, _)| has_baseline(**day, first_day))
                {
                    // Days without traffic have no entry, and count as zero.
                    let before: u64 = days
                        .range(baseline_start(*day)..*day)
                        .map(|(_, tally)| tally.count)
                        .sum();
                    let times = (tally.count * BASELINE_DAYS as u64).checked_div(before);
                    let (kind, text) = match times {
                        _ if day == first && !is_expected => {
                            ("first_seen", "for the first time".to_owned())
                        }
                        _ if tally.count < calls_min => continue,
                        // A new agent has no baseline.
                        _ if day == first && target != ADMINISTRATION => continue,
                        None => (
                            "rate",
                            format!(
                                "{} times after {BASELINE_DAYS} days without traffic",
                                tally.count
                            ),
                        ),
                        Some(times) if times >= RATE_FACTOR => {
                            ("rate", format!("{times}x normal rate"))
                        }
                        Some(_) => continue,
                    };
                    note(
                        day,
                        kind,
                        Some(target),
                        tally,
                        format!("{name} accessed {target} {text}"),
                    );
                }
            }
            for ((day, target), tally) in excess_claims {
                let text = format!("a call of {name} to {target} claimed too many tokens");
                note(day, "excess_claim", Some(target), tally, text);
            }
            for (day, tally) in denied
                .iter()
                .filter(|(day, _)| first_allowed.is_none_or(|first| first > day))
            {
                note(
                    day,
                    BLOCKED_CALLER,
                    None,
                    tally,
                    format!("{name} attempted access (blocked)"),
                );
            }
            let mut worst: BTreeMap<&Date, &Tally> = BTreeMap::new();
            for ((day, _), tally) in denied_by_minute
                .iter()
                .filter(|(_, tally)| tally.count >= BURST_MIN)
            {
                let known = worst.entry(day).or_insert(tally);
                *known = if tally.count > known.count {
                    tally
                } else {
                    known
                };
            }
            for (day, tally) in worst {
                note(
                    day,
                    "denial_burst",
                    None,
                    tally,
                    format!("{name} was denied {} times in a minute", tally.count),
                );
            }
        }
        found.sort();
        found
    }
}

fn is_administration(action: &Action) -> bool {
    ADMINISTRATION_KINDS.contains(&action.kind) || ADMINISTRATION_METHODS.contains(&action.method)
}

fn baseline_start(day: Date) -> Date {
    day.saturating_sub(BASELINE_DAYS.days())
}

pub(crate) fn has_baseline(day: Date, first_day: Date) -> bool {
    baseline_start(day) >= first_day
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

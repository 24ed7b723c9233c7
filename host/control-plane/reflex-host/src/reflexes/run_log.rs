//! Counters and recent outcomes of one reflex, for status queries. The log records actions and
//! their targets, never message contents.

use super::matched::Matched;
use super::rule::status;
use kgents_engine::reflexes::{Action, Allowance, Fault, Mode};
use kgents_types::caller::display_name;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The number of recent outcomes that are kept.
const OUTCOMES_MAX: usize = 16;

/// The outcome of a run that fired or failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The rule fired, and these actions were executed.
    Done(Vec<String>),
    /// The rule fired in audit mode, and would have executed these actions.
    Audited(Vec<String>),
    /// An expression could not be evaluated.
    Fault { place: String, reason: String },
    /// The rule fired, but its actions were not permitted or not possible.
    Refused(String),
    /// The reflex was suspended for `rest`.
    Stopped { reason: String, rest: Duration },
    /// An outgoing call failed, or a request could not be evaluated.
    Failed(String),
    /// The previous version was restored.
    RolledBack { version: String, reason: String },
}

#[derive(Clone, Debug)]
struct Entry {
    at_ms: u64,
    group: Option<String>,
    outcome: Outcome,
}

/// The outcome of a reflex run.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Reaction")]
pub struct ShownReaction {
    /// Time of the run (RFC 3339, UTC).
    at: String,
    /// The outcome: `done`, `audited`, `fault`, `refused`, `stopped`, `failed` or `rolled-back`.
    came: &'static str,
    /// The group it ran for, if the reflex runs per group.
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<String>,
    /// The actions; present if the outcome is `done` or `audited`.
    #[serde(skip_serializing_if = "Option::is_none")]
    did: Option<Vec<String>>,
    /// The reason; present for every other outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    why: Option<String>,
}

/// The run log of one reflex.
#[derive(Default)]
pub(super) struct RunLog {
    runs: AtomicU64,
    fired: AtomicU64,
    faults: AtomicU64,
    /// Time of the last run, in milliseconds since the epoch; 0 if it never ran.
    last_ms: AtomicU64,
    /// The number of pheromones sensed at that time, in all groups.
    last_seen: AtomicU64,
    /// The number of runs at that time, one per group.
    last_runs: AtomicU64,
    recent: Mutex<VecDeque<Entry>>,
    matched: Mutex<BTreeMap<String, u64>>,
    last_fault: Mutex<Option<Outcome>>,
}

impl RunLog {
    /// Counts a run that sensed `seen` pheromones.
    pub fn record_run(&self, at_ms: u64, seen: usize) {
        self.runs.fetch_add(1, Ordering::Relaxed);
        if self.last_ms.swap(at_ms, Ordering::Relaxed) != at_ms {
            self.last_seen.store(0, Ordering::Relaxed);
            self.last_runs.store(0, Ordering::Relaxed);
        }
        self.last_seen.fetch_add(seen as u64, Ordering::Relaxed);
        self.last_runs.fetch_add(1, Ordering::Relaxed);
    }

    /// Records the outcome of a run.
    pub fn note(&self, at_ms: u64, group: Option<&str>, outcome: Outcome) {
        match &outcome {
            Outcome::Done(_) | Outcome::Audited(_) => {
                self.fired.fetch_add(1, Ordering::Relaxed);
            }
            Outcome::Fault { .. } => {
                self.faults.fetch_add(1, Ordering::Relaxed);
                *self.last_fault.lock() = Some(outcome.clone());
            }
            _ => {}
        }
        let mut recent = self.recent.lock();
        // Collapse repeats, which would push out more useful entries.
        if let Some(last) = recent.back_mut()
            && last.outcome == outcome
            && last.group.as_deref() == group
        {
            last.at_ms = at_ms;
            return;
        }
        if recent.len() >= OUTCOMES_MAX {
            recent.pop_front();
        }
        let group = group.map(str::to_owned);
        recent.push_back(Entry {
            at_ms,
            group,
            outcome,
        });
    }

    /// Counts the actions and categories of one run.
    pub fn count_matched(&self, matched: &Matched) {
        let mut counts = self.matched.lock();
        for label in matched.labels() {
            *counts.entry(label).or_default() += 1;
        }
    }

    /// Returns the number of runs by action or category, for example `deny` or `redact:secret`.
    pub fn matched(&self) -> BTreeMap<String, u64> {
        self.matched.lock().clone()
    }

    /// Forgets the recent outcomes, whose reasons can quote a request.
    pub fn clear(&self) {
        self.recent.lock().clear();
        *self.last_fault.lock() = None;
    }

    pub fn runs(&self) -> u64 {
        self.runs.load(Ordering::Relaxed)
    }

    /// Returns how often the rule fired and its actions were executed.
    pub fn fired(&self) -> u64 {
        self.fired.load(Ordering::Relaxed)
    }

    pub fn faults(&self) -> u64 {
        self.faults.load(Ordering::Relaxed)
    }

    /// Returns the time of the last run (ms since the epoch) and the number of pheromones it sensed.
    pub fn last(&self) -> Option<(u64, u64)> {
        let at_ms = self.last_ms.load(Ordering::Relaxed);
        (at_ms > 0).then(|| (at_ms, self.last_seen.load(Ordering::Relaxed)))
    }

    /// Returns the number of groups in the last run.
    pub fn last_groups(&self) -> u64 {
        self.last_runs.load(Ordering::Relaxed)
    }

    /// Returns the outcome of the last run, if it had one. Ignores later failures of its calls.
    pub fn latest(&self) -> Option<Outcome> {
        let (ran_ms, _) = self.last()?;
        let recent = self.recent.lock();
        let entry = recent.iter().rev().find(|entry| entry.at_ms == ran_ms)?;
        Some(entry.outcome.clone())
    }

    /// Describes the latest fault.
    pub fn fault(&self) -> Option<String> {
        self.last_fault.lock().as_ref().map(ToString::to_string)
    }

    /// Returns the reason, if the latest outcome is a refusal.
    pub fn refusal(&self) -> Option<String> {
        match &self.recent.lock().back()?.outcome {
            Outcome::Refused(reason) => Some(reason.clone()),
            _ => None,
        }
    }

    /// Returns the recent outcomes, newest first.
    pub fn recent(&self) -> Vec<ShownReaction> {
        let recent = self.recent.lock();
        recent.iter().rev().map(Entry::shown).collect()
    }
}

impl Entry {
    fn shown(&self) -> ShownReaction {
        let (did, why) = match &self.outcome {
            Outcome::Done(effects) | Outcome::Audited(effects) => (Some(effects.clone()), None),
            other => (None, Some(other.to_string())),
        };
        ShownReaction {
            at: kgents_audit::timestamp(self.at_ms),
            came: self.outcome.name(),
            group: self.group.clone(),
            did,
            why,
        }
    }
}

impl Outcome {
    /// The outcome of a run with these actions.
    pub const fn executed(mode: Mode, summaries: Vec<String>) -> Self {
        match mode {
            Mode::Enforce => Self::Done(summaries),
            Mode::Audit => Self::Audited(summaries),
        }
    }

    /// Returns the stable name that metrics and the API use.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Done(_) => "done",
            Self::Audited(_) => "audited",
            Self::Fault { .. } => "fault",
            Self::Refused(_) => "refused",
            Self::Stopped { .. } => "stopped",
            Self::Failed(_) => "failed",
            Self::RolledBack { .. } => "rolled-back",
        }
    }
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Done(effects) => to.write_str(&effects.join(", ")),
            Self::Audited(effects) => write!(to, "would {}", effects.join(", ")),
            Self::Fault { place, reason } => write!(to, "cannot evaluate `{place}`: {reason}"),
            Self::Refused(reason) | Self::Failed(reason) => to.write_str(reason),
            Self::Stopped { reason, rest } => {
                write!(
                    to,
                    "{reason}; suspended for {}",
                    humantime::format_duration(*rest)
                )
            }
            Self::RolledBack { version, reason } => {
                write!(to, "version {version} was rolled back: {reason}")
            }
        }
    }
}

impl From<Fault> for Outcome {
    fn from(Fault { place, reason }: Fault) -> Self {
        Self::Fault { place, reason }
    }
}

/// Summarizes an action, without any message contents.
pub(super) fn summary(action: &Action) -> String {
    let to = |target: &Option<String>| match target {
        Some(target) => format!(" for {target}"),
        None => String::new(),
    };
    match action {
        Action::Emit(emission) => {
            let prefix = kgents_engine::reflexes::kubernetes::PREFIX;
            match emission.kind.strip_prefix(prefix) {
                Some(action) => format!("{action}{}", to(&emission.target)),
                None => format!("emit {}{}", emission.kind, to(&emission.target)),
            }
        }
        Action::Call(message) => format!("call {}", message.agent),
        Action::Route(agent) => format!("route to {agent}"),
        Action::Allow => "allow".to_owned(),
        Action::Deny(_) => "deny".to_owned(),
        Action::Limit(limit) => {
            let agent = limit.agent.as_deref().unwrap_or("any agent");
            let caller = limit
                .caller
                .as_deref()
                .map_or("all callers".into(), display_name);
            let allowance = match &limit.allowance {
                Allowance::Factor(factor) => format!("{factor} of recent traffic"),
                Allowance::Rate(rate) => {
                    let per = Duration::from_nanos(rate.per.unsigned_abs());
                    format!("{} in {}", rate.requests, humantime::format_duration(per))
                }
            };
            format!("limit {caller} to {agent}: {allowance}")
        }
        Action::Mark(mark) => format!("mark {} {}", mark.agent, status(mark.status).name()),
        Action::Log(_) => "log".to_owned(),
        Action::Count(count) => format!("count {} +{}", count.name, count.by),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_outcomes_are_kept_and_repeats_collapse() {
        let run_log = RunLog::default();
        for at_ms in 1..=100 {
            run_log.record_run(at_ms, 0);
            run_log.note(at_ms, None, Outcome::Refused("no".into()));
        }
        assert_eq!(run_log.recent().len(), 1);
        assert_eq!(run_log.latest(), Some(Outcome::Refused("no".into())));
        for at_ms in 1..=100 {
            run_log.note(at_ms, Some("books"), Outcome::Done(vec![at_ms.to_string()]));
        }
        let recent = run_log.recent();
        assert_eq!((recent.len(), run_log.fired()), (OUTCOMES_MAX, 100));
        assert_eq!(recent[0].did, Some(vec!["100".to_owned()]));
        assert_eq!(recent[0].group.as_deref(), Some("books"));
    }

    #[test]
    fn the_last_run_sums_all_groups_with_one_timestamp() {
        let run_log = RunLog::default();
        for (at_ms, seen, expected) in [(1, 5, (5, 1)), (2, 3, (3, 1)), (2, 4, (7, 2))] {
            run_log.record_run(at_ms, seen);
            assert_eq!(run_log.last(), Some((at_ms, expected.0)));
            assert_eq!(run_log.last_groups(), expected.1);
        }
    }

    #[test]
    fn a_later_call_failure_does_not_hide_that_it_fired() {
        let run_log = RunLog::default();
        let fired = Outcome::Done(vec!["call books".into()]);
        run_log.record_run(1, 0);
        run_log.note(1, None, fired.clone());
        run_log.note(2, None, Outcome::Failed("SendMessage: no".into()));
        assert_eq!(run_log.latest(), Some(fired));
        run_log.record_run(3, 0);
        assert_eq!(run_log.latest(), None, "the next run had no outcome");
    }

    #[test]
    fn a_summary_omits_message_contents() {
        let call = Action::Call(kgents_engine::reflexes::Message {
            agent: "books".into(),
            text: "secret".into(),
        });
        assert_eq!(summary(&call), "call books");
        assert_eq!(summary(&Action::Deny("secret".into())), "deny");
        let mark = Action::Mark(kgents_engine::reflexes::Mark {
            agent: "books".into(),
            status: kgents_engine::reflexes::Status::Degraded,
            lasts: 1,
            reason: "secret".into(),
        });
        assert_eq!(summary(&mark), "mark books degraded");
    }
}

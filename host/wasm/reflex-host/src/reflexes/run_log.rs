//! Counters and recent outcomes of one reflex, for status queries. The log records actions and
//! their targets, never message contents.

use super::rule::status;
use kgents_engine::reflexes::{Action, Allowance, Fault};
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Reactions that are kept.
const KEPT: usize = 16;

/// What came of a run that did something, or would have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It fired, and all of it was done.
    Done(Vec<String>),
    /// An expression had no value.
    Fault { place: String, reason: String },
    /// It fired, and nothing was done: it may not, or it cannot be done.
    Refused(String),
    /// It was stopped for a while.
    Stopped { reason: String, rest: Duration },
    /// What was sent out came back as a failure, or a request could not be judged.
    Failed(String),
    /// An older version took over again.
    RolledBack { version: String, reason: String },
}

#[derive(Clone, Debug)]
struct Entry {
    at_ms: u64,
    group: Option<String>,
    came: Outcome,
}

/// The outcome of a reflex run.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Reaction")]
pub struct ShownReaction {
    /// Time of the run (RFC 3339, UTC).
    at: String,
    /// The outcome: `done`, `fault`, `refused`, `stopped`, `failed` or `rolled-back`.
    came: &'static str,
    /// The group it ran for, if the reflex runs per group.
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<String>,
    /// The actions taken; present if the outcome is `done`.
    #[serde(skip_serializing_if = "Option::is_none")]
    did: Option<Vec<String>>,
    /// The reason; present for every outcome except `done`.
    #[serde(skip_serializing_if = "Option::is_none")]
    why: Option<String>,
}

/// The run log of one reflex.
#[derive(Default)]
pub(super) struct RunLog {
    runs: AtomicU64,
    fired: AtomicU64,
    faults: AtomicU64,
    /// When it ran last, in milliseconds since the epoch; 0: never.
    last_ms: AtomicU64,
    /// How many pheromones it saw then, in all groups.
    last_seen: AtomicU64,
    /// How often it ran then: once for each group.
    last_runs: AtomicU64,
    lately: Mutex<VecDeque<Entry>>,
}

impl RunLog {
    /// It ran, and saw so many pheromones.
    pub fn ran(&self, at_ms: u64, seen: usize) {
        self.runs.fetch_add(1, Ordering::Relaxed);
        if self.last_ms.swap(at_ms, Ordering::Relaxed) != at_ms {
            self.last_seen.store(0, Ordering::Relaxed);
            self.last_runs.store(0, Ordering::Relaxed);
        }
        self.last_seen.fetch_add(seen as u64, Ordering::Relaxed);
        self.last_runs.fetch_add(1, Ordering::Relaxed);
    }

    /// Something came of it.
    pub fn note(&self, at_ms: u64, group: Option<&str>, came: Outcome) {
        match &came {
            Outcome::Done(_) => drop(self.fired.fetch_add(1, Ordering::Relaxed)),
            Outcome::Fault { .. } => drop(self.faults.fetch_add(1, Ordering::Relaxed)),
            _ => {}
        }
        let mut lately = self.lately.lock();
        // The same again and again would push out what tells more.
        if let Some(last) = lately.back_mut()
            && last.came == came
            && last.group.as_deref() == group
        {
            last.at_ms = at_ms;
            return;
        }
        if lately.len() >= KEPT {
            lately.pop_front();
        }
        let group = group.map(str::to_owned);
        lately.push_back(Entry { at_ms, group, came });
    }

    /// Forgets the recent outcomes, whose reasons can quote a request.
    pub fn clear(&self) {
        self.lately.lock().clear();
    }

    /// How often it ran.
    pub fn runs(&self) -> u64 {
        self.runs.load(Ordering::Relaxed)
    }

    /// How often it fired and was let.
    pub fn fired(&self) -> u64 {
        self.fired.load(Ordering::Relaxed)
    }

    /// How often an expression had no value.
    pub fn faults(&self) -> u64 {
        self.faults.load(Ordering::Relaxed)
    }

    /// When it last ran, since the epoch, and how many pheromones it saw in all groups.
    pub fn last(&self) -> Option<(u64, u64)> {
        let at_ms = self.last_ms.load(Ordering::Relaxed);
        (at_ms > 0).then(|| (at_ms, self.last_seen.load(Ordering::Relaxed)))
    }

    /// For how many groups it ran then, if it runs for each.
    pub fn last_groups(&self) -> u64 {
        self.last_runs.load(Ordering::Relaxed)
    }

    /// What came of its latest run, if anything did. What it sent may have failed since.
    pub fn latest(&self) -> Option<Outcome> {
        let (ran_ms, _) = self.last()?;
        let lately = self.lately.lock();
        let entry = lately.iter().rev().find(|entry| entry.at_ms == ran_ms)?;
        Some(entry.came.clone())
    }

    /// The latest fault, in a sentence, if much else has not come since.
    pub fn fault(&self) -> Option<String> {
        let lately = self.lately.lock();
        let mut latest = lately.iter().rev().map(|entry| &entry.came);
        let fault = latest.find(|came| matches!(came, Outcome::Fault { .. }));
        fault.map(ToString::to_string)
    }

    /// Why its latest reaction was not carried out, if it was not.
    pub fn refusal(&self) -> Option<String> {
        match &self.lately.lock().back()?.came {
            Outcome::Refused(reason) => Some(reason.clone()),
            _ => None,
        }
    }

    /// The latest reactions, newest first.
    pub fn lately(&self) -> Vec<ShownReaction> {
        let lately = self.lately.lock();
        lately.iter().rev().map(Entry::shown).collect()
    }
}

impl Entry {
    fn shown(&self) -> ShownReaction {
        let (did, why) = match &self.came {
            Outcome::Done(effects) => (Some(effects.clone()), None),
            other => (None, Some(other.to_string())),
        };
        ShownReaction {
            at: kgents_audit::timestamp(self.at_ms),
            came: self.came.name(),
            group: self.group.clone(),
            did,
            why,
        }
    }
}

impl Outcome {
    /// The closed name of what came of it.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Done(_) => "done",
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

/// An action in a few words, without what is said in it.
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
            let caller = limit.caller.as_deref().unwrap_or("all callers");
            let how = match &limit.allowance {
                Allowance::Factor(factor) => format!("{factor} of what went through"),
                Allowance::Rate(rate) => {
                    let per = Duration::from_nanos(rate.per.unsigned_abs());
                    format!("{} in {}", rate.requests, humantime::format_duration(per))
                }
            };
            format!("limit {caller} to {agent}: {how}")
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
    fn the_latest_reactions_are_kept_and_the_same_again_is_one() {
        let run_log = RunLog::default();
        for at_ms in 1..=100 {
            run_log.ran(at_ms, 0);
            run_log.note(at_ms, None, Outcome::Refused("no".into()));
        }
        assert_eq!(run_log.lately().len(), 1);
        assert_eq!(run_log.latest(), Some(Outcome::Refused("no".into())));
        for at_ms in 1..=100 {
            run_log.note(at_ms, Some("books"), Outcome::Done(vec![at_ms.to_string()]));
        }
        let lately = run_log.lately();
        assert_eq!((lately.len(), run_log.fired()), (KEPT, 100));
        assert_eq!(lately[0].did, Some(vec!["100".to_owned()]));
        assert_eq!(lately[0].group.as_deref(), Some("books"));
    }

    #[test]
    fn what_it_saw_last_is_that_of_all_groups_of_one_moment() {
        let run_log = RunLog::default();
        for (at_ms, seen, expected) in [(1, 5, (5, 1)), (2, 3, (3, 1)), (2, 4, (7, 2))] {
            run_log.ran(at_ms, seen);
            assert_eq!(run_log.last(), Some((at_ms, expected.0)));
            assert_eq!(run_log.last_groups(), expected.1);
        }
    }

    #[test]
    fn what_it_sent_and_failed_later_does_not_hide_that_it_fired() {
        let run_log = RunLog::default();
        let fired = Outcome::Done(vec!["call books".into()]);
        run_log.ran(1, 0);
        run_log.note(1, None, fired.clone());
        run_log.note(2, None, Outcome::Failed("SendMessage: no".into()));
        assert_eq!(run_log.latest(), Some(fired));
        run_log.ran(3, 0);
        assert_eq!(run_log.latest(), None, "nothing came of the next run");
    }

    #[test]
    fn what_is_told_of_an_action_holds_no_words_of_a_message() {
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

//! Tracks a period in which statements fail. Pure.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use super::fault::Fault;

/// How long an outage is waited for. After that, each statement fails at its first error.
pub(super) const OUTAGE_MAX: Duration = Duration::from_secs(30);
/// A statement that is still being repeated fails more often than this.
const QUIET: Duration = Duration::from_secs(15);
/// How many different reasons of one outage are logged.
const REASONS_MAX: usize = 32;

pub(super) struct Outage {
    pub since: Instant,
    last_failure: Instant,
    statements: HashSet<String>,
    reasons: HashSet<String>,
    is_refused: bool,
}

impl Outage {
    pub fn new(since: Instant) -> Self {
        Self {
            since,
            last_failure: since,
            statements: HashSet::new(),
            reasons: HashSet::new(),
            is_refused: false,
        }
    }

    /// Notes a failure, and returns whether its reason is new.
    pub fn note(&mut self, sql: &str, fault: &Fault, now: Instant) -> bool {
        self.last_failure = now;
        self.is_refused |= fault.is_refusal;
        self.statements.insert(sql.to_owned());
        self.reasons.len() < REASONS_MAX && self.reasons.insert(fault.message.clone())
    }

    /// Whether the success of a statement ends the outage. Reads also succeed while commits stall.
    pub fn is_ended_by(&self, sql: &str, now: Instant) -> bool {
        self.statements.contains(sql) || now - self.last_failure >= QUIET
    }

    /// Why the replica is not ready. Anyone can read the text, so the details are only logged.
    pub fn problem(&self) -> Option<&'static str> {
        if self.is_refused {
            return Some(
                "this replica cannot log in to the database or lacks rights; see its log\n",
            );
        }
        (self.last_failure - self.since >= OUTAGE_MAX)
            .then_some("the database is unavailable; see this replica's log\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_do_not_end_an_outage_of_writes_and_only_a_refusal_counts_at_once() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut outage = Outage::new(start);
        let mut fault = Fault::new("timed out");
        for second in [10, 20, 30] {
            assert_eq!(outage.note("write", &fault, at(second)), second == 10);
            assert!(!outage.is_ended_by("read", at(second + 10)));
            assert_eq!(outage.problem().is_some(), second == 30);
        }
        assert!(outage.is_ended_by("write", at(31)) && outage.is_ended_by("read", at(45)));

        outage = Outage::new(start);
        fault.is_refusal = true;
        outage.note("read", &fault, start);
        assert!(outage.problem().unwrap().contains("log in"));
    }
}

//! The calls of the agents decider about anomalies and alerts. Lengths and indexes are checked.

use super::Agents;
use super::agents::alerting::{self, Budget, BudgetAlerts, Credential, TaskFailures};
use super::agents::detecting::{self, Day, Finding, Observation};
use super::replacement::Replaceable as _;
use crate::error::Error;

impl Agents {
    /// Returns, for each observation in order, the anomaly that it is.
    pub fn detect(
        &self,
        observations: &[Observation],
        trail_start: Day,
    ) -> Result<Vec<Option<Finding>>, Error> {
        let findings = self.slot.call(|guest: &detecting::Guest, store| {
            guest.call_detect(store, observations, trail_start)
        })?;
        check_length(findings.len(), observations.len())?;
        Ok(findings)
    }

    /// Returns `sha256:HEX` of the replacement, if one judges the anomalies.
    pub fn detecting_replacement(&self) -> Option<String> {
        let digest = self.slot.replacement_digest()?;
        let is_judging = self.slot.replaces::<detecting::Guest>();
        is_judging.then(|| format!("sha256:{digest}"))
    }

    /// Returns a report's warning, if some checks for anomalies skip its first days.
    pub fn caveat(&self, report_start: Day, trail_start: Day) -> Result<Option<String>, Error> {
        self.slot.call(|guest: &detecting::Guest, store| {
            guest.call_caveat(store, report_start, trail_start)
        })
    }

    /// Sorts budgets into their alerts.
    pub fn check_budgets(&self, budgets: &[Budget]) -> Result<BudgetAlerts, Error> {
        let alerts = self
            .slot
            .call(|guest: &alerting::Guest, store| guest.call_check_budgets(store, budgets))?;
        for alert in [&alerts.exceeded, &alerts.near_limit, &alerts.projected_over] {
            check_indexes(&alert.budgets, budgets.len())?;
        }
        Ok(alerts)
    }

    /// Returns a message if too many proposals wait for review.
    pub fn check_backlog(&self, waiting: u64) -> Result<Option<String>, Error> {
        self.slot
            .call(|guest: &alerting::Guest, store| guest.call_check_backlog(store, waiting))
    }

    /// Returns the indexes of the agents whose failed tasks raise an alert.
    pub fn find_failing(&self, agents: &[TaskFailures]) -> Result<Vec<u32>, Error> {
        let failing = self
            .slot
            .call(|guest: &alerting::Guest, store| guest.call_find_failing(store, agents))?;
        check_indexes(&failing, agents.len())?;
        Ok(failing)
    }

    /// Returns the indexes of the credentials whose renewal is due.
    pub fn find_expiring(
        &self,
        credentials: &[Credential],
        now_ms: u64,
    ) -> Result<Vec<u32>, Error> {
        let due = self.slot.call(|guest: &alerting::Guest, store| {
            guest.call_find_expiring(store, credentials, now_ms)
        })?;
        check_indexes(&due, credentials.len())?;
        Ok(due)
    }
}

fn check_length(findings: usize, observations: usize) -> Result<(), Error> {
    if findings == observations {
        return Ok(());
    }
    Err(invalid(format!(
        "{findings} findings for {observations} observations"
    )))
}

fn check_indexes(indexes: &[u32], length: usize) -> Result<(), Error> {
    let mut unused = vec![true; length];
    for index in indexes {
        if !unused.get_mut(*index as usize).is_some_and(std::mem::take) {
            return Err(invalid(format!(
                "index {index} is repeated, or not below {length}"
            )));
        }
    }
    Ok(())
}

fn invalid(detail: String) -> Error {
    let decider = "agents".to_owned();
    Error::Contract { decider, detail }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_findings_and_unknown_or_repeated_indexes_are_errors() {
        assert_eq!(
            [0, 2, 3].map(|findings| check_length(findings, 2).is_ok()),
            [false, true, false]
        );
        for (indexes, is_valid) in [
            (&[1, 0][..], true),
            (&[], true),
            (&[2], false),
            (&[1, 1], false),
        ] {
            assert_eq!(check_indexes(indexes, 2).is_ok(), is_valid, "{indexes:?}");
        }
    }
}

//! Decides from a standby's faults whether it is ready, and when it stands for election. Pure.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

/// Lets replicas without any fault go first. They poll the lease three times in this time.
const SHORT_DELAY: Duration = Duration::from_millis(300);
/// A leader with a fault is better than none. Calls wait twice as long for a leader.
const LAST_RESORT_DELAY: Duration = Duration::from_secs(15);

/// A file, secret or address that a replica cannot use.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    /// Identifies the fault among replicas, whose paths may differ.
    pub setting: String,
    /// Names the setting and the cause, and contains no secret.
    pub message: String,
}

impl Fault {
    pub fn new(setting: &str, cause: impl Display) -> Self {
        Self {
            setting: setting.to_owned(),
            message: format!("`{setting}`: {cause}"),
        }
    }
}

/// The result of one check.
pub(super) struct Findings {
    pub faults: Vec<Fault>,
    /// Whether the replica holds all that a leader's start needs, in spite of the faults.
    pub can_start: bool,
    /// Why the replica runs on the stored settings, and not on the mesh.yaml that it was started with.
    pub rejected_settings: Option<String>,
}

impl Findings {
    /// The settings that have a fault.
    pub fn settings(&self) -> BTreeSet<String> {
        self.faults
            .iter()
            .map(|fault| fault.setting.clone())
            .collect()
    }
}

/// A standby's readiness and election delay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Verdict {
    /// Why the standby is not ready.
    pub problem: Option<String>,
    /// The faults in spite of which it is ready.
    pub tolerated: Option<String>,
    /// How long the lease must be free before the standby takes it; [`Duration::MAX`] for never.
    pub delay: Duration,
}

impl Verdict {
    /// Whether a stopping leader may hand over to the standby.
    pub fn is_candidate(&self) -> bool {
        self.delay < LAST_RESORT_DELAY
    }
}

/// Remembers the last comparison with a leader, for the time in which none answers.
#[derive(Default)]
pub(super) struct Judge {
    /// The faulty settings that worked on the leader; `None` before the first comparison.
    own_faults: Option<BTreeSet<String>>,
}

impl Judge {
    /// `shared` has the faulty settings that are faulty on the leader too, if a leader has answered.
    pub fn judge(&mut self, findings: &Findings, shared: Option<&BTreeSet<String>>) -> Verdict {
        if let Some(shared) = shared {
            self.own_faults = Some(&findings.settings() - shared);
        }
        let own_faults = self.own_faults.as_ref();
        let counts = |fault: &&Fault| {
            !findings.can_start || own_faults.is_none_or(|own| own.contains(&fault.setting))
        };
        let (counted, tolerated): (Vec<&Fault>, Vec<&Fault>) =
            findings.faults.iter().partition(counts);
        let delay = if !findings.can_start {
            Duration::MAX
        } else if own_faults.is_some() && !counted.is_empty() {
            LAST_RESORT_DELAY
        } else if !findings.faults.is_empty() || findings.rejected_settings.is_some() {
            SHORT_DELAY
        } else {
            Duration::ZERO
        };
        // A rejected mesh.yaml is the likely cause of the other faults.
        let problem = findings
            .rejected_settings
            .clone()
            .or_else(|| join(&counted));
        Verdict {
            problem,
            tolerated: join(&tolerated),
            delay,
        }
    }
}

fn join(faults: &[&Fault]) -> Option<String> {
    let messages: Vec<&str> = faults.iter().map(|fault| fault.message.as_str()).collect();
    (!messages.is_empty()).then(|| messages.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "providers.p.key_file";

    fn findings(faulty: &[&str]) -> Findings {
        Findings {
            faults: faulty
                .iter()
                .map(|setting| Fault::new(setting, "is missing"))
                .collect(),
            can_start: true,
            rejected_settings: None,
        }
    }

    /// Returns whether the standby is ready, and its delay.
    fn check(judge: &mut Judge, findings: &Findings, shared: Option<&[&str]>) -> (bool, Duration) {
        let shared = shared.map(|shared| shared.iter().map(ToString::to_string).collect());
        let verdict = judge.judge(findings, shared.as_ref());
        (verdict.problem.is_none(), verdict.delay)
    }

    #[test]
    fn only_a_fault_that_the_leader_lacks_makes_a_standby_unready() {
        let judge = &mut Judge::default();
        assert_eq!(
            check(judge, &findings(&[]), Some(&[])),
            (true, Duration::ZERO)
        );
        assert_eq!(
            check(judge, &findings(&[KEY]), Some(&[KEY])),
            (true, SHORT_DELAY)
        );
        let both = findings(&[KEY, "--state"]);
        assert_eq!(
            check(judge, &both, Some(&[KEY])),
            (false, LAST_RESORT_DELAY)
        );
        assert_eq!(
            judge.judge(&both, None).problem.unwrap(),
            "`--state`: is missing"
        );
    }

    #[test]
    fn without_a_leader_the_last_comparison_holds() {
        let judge = &mut Judge::default();
        let faulty = findings(&[KEY]);
        assert_eq!(check(judge, &faulty, None), (false, SHORT_DELAY));
        check(judge, &findings(&[]), Some(&[]));
        assert_eq!(check(judge, &faulty, None), (true, SHORT_DELAY));
        check(judge, &faulty, Some(&[]));
        assert_eq!(check(judge, &faulty, None), (false, LAST_RESORT_DELAY));
    }

    #[test]
    fn a_replica_that_cannot_start_is_never_ready_or_a_candidate() {
        let unable = Findings {
            can_start: false,
            ..findings(&["mesh.yaml"])
        };
        let result = check(&mut Judge::default(), &unable, Some(&["mesh.yaml"]));
        assert_eq!(result, (false, Duration::MAX));
    }

    #[test]
    fn a_replica_on_the_stored_settings_stops_a_rollout_but_can_lead() {
        let rejected = Findings {
            rejected_settings: Some("mesh.yaml is invalid".to_owned()),
            ..findings(&[])
        };
        let result = check(&mut Judge::default(), &rejected, Some(&[]));
        assert_eq!(result, (false, SHORT_DELAY));
    }
}

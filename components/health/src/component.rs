//! WebAssembly exports: converts between the WIT bindings and the native types.

mod bindings {
    wit_bindgen::generate!({ path: "../../wit/health", world: "health-with-backoff" });
}

use bindings::exports::kgents::health::{backoff, failover, judging as wit, outcomes};

struct Component;

impl wit::Guest for Component {
    fn judge(probes: Vec<wit::Probe>, limits: wit::Limits, now_ms: u64) -> wit::Verdict {
        let probes: Vec<crate::Probe> = probes.into_iter().map(Into::into).collect();
        crate::judge(&probes, limits.into(), now_ms).into()
    }
}

impl outcomes::Guest for Component {
    fn assess(
        probed: wit::Verdict,
        probes: Vec<wit::Probe>,
        callers: Vec<Vec<outcomes::Call>>,
        now_ms: u64,
    ) -> outcomes::Assessment {
        let probes: Vec<crate::Probe> = probes.into_iter().map(Into::into).collect();
        let calls = |calls: Vec<outcomes::Call>| calls.into_iter().map(Into::into).collect();
        let callers: Vec<Vec<crate::Call>> = callers.into_iter().map(calls).collect();
        let assessment = crate::assess(&probed.into(), &probes, &callers, now_ms);
        let ejection = |one: crate::Ejection| outcomes::Ejection {
            caller: one.caller,
            until_ms: one.until_ms,
            pause_ms: one.pause_ms,
        };
        outcomes::Assessment {
            verdict: assessment.verdict.map(Into::into),
            failing: assessment.failing,
            ejections: assessment.ejections.into_iter().map(ejection).collect(),
        }
    }
}

impl failover::Guest for Component {
    fn weigh(attempts: Vec<failover::Attempt>, model: u64) -> Vec<failover::History> {
        let attempts: Vec<crate::Attempt> = attempts.into_iter().map(Into::into).collect();
        let histories = crate::weigh(&attempts, model);
        histories.into_iter().map(Into::into).collect()
    }

    fn choose(targets: Vec<failover::Target>, caller: u64, now_ms: u64) -> failover::Choice {
        let targets: Vec<crate::Target> = targets.into_iter().map(Into::into).collect();
        let crate::Choice { index, is_trial } = crate::choose(&targets, caller, now_ms);
        failover::Choice { index, is_trial }
    }
}

impl backoff::Guest for Component {
    fn scarce_seconds(retry_after: Vec<Option<u32>>) -> Vec<u32> {
        let all = retry_after.into_iter();
        all.map(crate::backoff::scarce_seconds).collect()
    }
}

impl From<failover::Attempt> for crate::Attempt {
    fn from(attempt: failover::Attempt) -> Self {
        Self {
            caller: attempt.caller,
            model: attempt.model,
            began_ms: attempt.began_ms,
            ended_ms: attempt.ended_ms,
            progress: match attempt.progress {
                failover::Progress::Waiting => crate::Progress::Waiting,
                failover::Progress::Answered => crate::Progress::Answered,
                failover::Progress::Abandoned => crate::Progress::Abandoned,
                failover::Progress::NoConnection => crate::Progress::NoConnection,
                failover::Progress::RateLimited => crate::Progress::RateLimited,
                failover::Progress::Failed(fault) => crate::Progress::Failed(fault.into()),
            },
            retry_after_ms: attempt.retry_after_ms,
        }
    }
}

impl From<failover::Target> for crate::Target {
    fn from(target: failover::Target) -> Self {
        Self {
            model: target.model,
            attempts: target.attempts.into_iter().map(Into::into).collect(),
            ejection: target.ejection.map(|ejection| crate::Ejection {
                caller: ejection.caller,
                until_ms: ejection.until_ms,
                pause_ms: ejection.pause_ms,
            }),
        }
    }
}

impl From<crate::History> for failover::History {
    fn from(history: crate::History) -> Self {
        let call = |call: crate::Call| outcomes::Call {
            at_ms: call.at_ms,
            fault: call.fault.map(Into::into),
        };
        Self {
            caller: history.caller,
            calls: history.calls.into_iter().map(call).collect(),
        }
    }
}

impl From<outcomes::Call> for crate::Call {
    fn from(call: outcomes::Call) -> Self {
        Self {
            at_ms: call.at_ms,
            fault: call.fault.map(Into::into),
        }
    }
}

impl From<outcomes::Fault> for crate::Fault {
    fn from(fault: outcomes::Fault) -> Self {
        match fault {
            outcomes::Fault::Unreachable => Self::Unreachable,
            outcomes::Fault::Timeout => Self::Timeout,
            outcomes::Fault::ServerError => Self::ServerError,
            outcomes::Fault::Credentials => Self::Credentials,
            outcomes::Fault::InternalError => Self::InternalError,
            outcomes::Fault::Malformed => Self::Malformed,
        }
    }
}

impl From<crate::Fault> for outcomes::Fault {
    fn from(fault: crate::Fault) -> Self {
        match fault {
            crate::Fault::Unreachable => Self::Unreachable,
            crate::Fault::Timeout => Self::Timeout,
            crate::Fault::ServerError => Self::ServerError,
            crate::Fault::Credentials => Self::Credentials,
            crate::Fault::InternalError => Self::InternalError,
            crate::Fault::Malformed => Self::Malformed,
        }
    }
}

impl From<wit::Verdict> for crate::Verdict {
    fn from(verdict: wit::Verdict) -> Self {
        Self {
            status: match verdict.status {
                wit::Status::Unknown => crate::Status::Unknown,
                wit::Status::Healthy => crate::Status::Healthy,
                wit::Status::Degraded => crate::Status::Degraded,
                wit::Status::Failed => crate::Status::Failed,
            },
            reason: verdict.reason,
        }
    }
}

impl From<wit::Probe> for crate::Probe {
    fn from(probe: wit::Probe) -> Self {
        Self {
            at_ms: probe.at_ms,
            outcome: probe.outcome.into(),
        }
    }
}

impl From<wit::Outcome> for crate::Outcome {
    fn from(outcome: wit::Outcome) -> Self {
        match outcome {
            wit::Outcome::Answered(took_ms) => Self::Answered(took_ms),
            wit::Outcome::Status(code) => Self::Status(code),
            wit::Outcome::Unreachable => Self::Unreachable,
            wit::Outcome::TimedOut(budget_ms) => Self::TimedOut(budget_ms),
            wit::Outcome::Malformed => Self::Malformed,
        }
    }
}

impl From<wit::Limits> for crate::Limits {
    fn from(limits: wit::Limits) -> Self {
        Self {
            slow_ms: limits.slow_ms,
            failures: limits.failures,
            stale_ms: limits.stale_ms,
        }
    }
}

impl From<crate::Verdict> for wit::Verdict {
    fn from(verdict: crate::Verdict) -> Self {
        Self {
            status: verdict.status.into(),
            reason: verdict.reason,
        }
    }
}

impl From<crate::Status> for wit::Status {
    fn from(status: crate::Status) -> Self {
        match status {
            crate::Status::Unknown => Self::Unknown,
            crate::Status::Healthy => Self::Healthy,
            crate::Status::Degraded => Self::Degraded,
            crate::Status::Failed => Self::Failed,
        }
    }
}

bindings::export!(Component with_types_in bindings);

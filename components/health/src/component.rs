//! WebAssembly exports: converts between the WIT bindings and the native types.

mod bindings {
    wit_bindgen::generate!({ path: "../../wit/health", world: "health-with-outcomes" });
}

use bindings::exports::kgents::health::{judging as wit, outcomes};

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

impl From<outcomes::Call> for crate::Call {
    fn from(call: outcomes::Call) -> Self {
        Self {
            at_ms: call.at_ms,
            fault: call.fault.map(|fault| match fault {
                outcomes::Fault::Unreachable => crate::Fault::Unreachable,
                outcomes::Fault::Timeout => crate::Fault::Timeout,
                outcomes::Fault::ServerError => crate::Fault::ServerError,
                outcomes::Fault::Credentials => crate::Fault::Credentials,
                outcomes::Fault::InternalError => crate::Fault::InternalError,
                outcomes::Fault::Malformed => crate::Fault::Malformed,
            }),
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

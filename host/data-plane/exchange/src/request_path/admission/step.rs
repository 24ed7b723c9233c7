//! Names the admission steps, and logs their verdicts. The lines are in the span `exchange.run`,
//! which has the call's event id.

use crate::request_path::Refusal;
use tracing::debug;

/// An admission step. The variants are in the order in which the steps run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    RequestReflexes,
    Target,
    Policy,
    TargetReflexes,
    Protocol,
    Pause,
    Chain,
    OriginUser,
    OriginKey,
    ActAlone,
    Loop,
    TaskOwner,
    Connection,
    Items,
    Approval,
    RequestState,
    RateLimit,
    Conversation,
    Streaming,
    ChainToken,
    MaskedValues,
    Budget,
    Intent,
}

impl Step {
    /// Its name in logs.
    const fn name(self) -> &'static str {
        match self {
            Self::RequestReflexes => "request-reflexes",
            Self::Target => "target",
            Self::Policy => "policy",
            Self::TargetReflexes => "target-reflexes",
            Self::Protocol => "protocol",
            Self::Pause => "pause",
            Self::Chain => "chain",
            Self::OriginUser => "origin-user",
            Self::OriginKey => "origin-key",
            Self::ActAlone => "act-alone",
            Self::Loop => "loop",
            Self::TaskOwner => "task-owner",
            Self::Connection => "connection",
            Self::Items => "items",
            Self::Approval => "approval",
            Self::RequestState => "request-state",
            Self::RateLimit => "rate-limit",
            Self::Conversation => "conversation",
            Self::Streaming => "streaming",
            Self::ChainToken => "chain-token",
            Self::MaskedValues => "masked-values",
            Self::Budget => "budget",
            Self::Intent => "intent",
        }
    }

    /// Logs the step's result, and returns it.
    #[inline]
    pub fn report<T>(self, result: Result<T, impl Into<Refusal>>) -> Result<T, Refusal> {
        match result {
            Ok(value) => {
                self.log_passed();
                Ok(value)
            }
            Err(refusal) => Err(self.log_refused(refusal.into())),
        }
    }

    pub fn log_passed(self) {
        debug!(step = self.name(), verdict = "passed", "admission step");
    }

    pub fn log_exempt(self, exemption: &str, reason: &str) {
        debug!(
            step = self.name(),
            verdict = "exempt",
            exemption,
            reason,
            "admission step"
        );
    }

    /// Logs that the call waits for an approval.
    pub fn log_held(self, approval: Option<&str>) {
        debug!(
            step = self.name(),
            verdict = "held",
            approval,
            "admission step"
        );
    }

    /// Logs that the nucleus has decided the call in place of this process.
    pub fn log_relayed(self) {
        debug!(step = self.name(), verdict = "relayed", "admission step");
    }

    /// The failure's message may quote the request, so only its code is logged.
    #[cold]
    pub fn log_refused(self, refusal: Refusal) -> Refusal {
        debug!(
            step = self.name(),
            verdict = "refused",
            code = refusal.failure.kind.code(),
            policy = refusal.policy(),
            "admission step"
        );
        refusal
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request_path::admission::exemptions::{Case, Kind};
    use crate::request_path::admission::fakes::*;
    use crate::request_path::audit_context::HeldCall;
    use kgents_ports::delegation::Role;
    use kgents_types::{Failure, FailureKind};
    use std::sync::Arc;

    #[test]
    fn each_verdict_is_logged_with_its_event_and_without_the_message() {
        let file = tempfile::NamedTempFile::new().unwrap();
        // Other tests would race with a subscriber of this thread for the same call sites.
        tracing_subscriber::fmt()
            .with_max_level(tracing::Level::DEBUG)
            .with_ansi(false)
            .with_writer(Arc::new(file.reopen().unwrap()))
            .init();
        let case = Case {
            kind: Kind::McpRead,
            role: Role::Nucleus,
            is_delegated: false,
            is_from_other_cluster: false,
            is_failover: false,
        };
        let refuse = || {
            Err::<(), _>(Refusal::by_rule(
                "rule",
                Failure::new(FailureKind::Denied, "a secret"),
            ))
        };
        let mut context = context(&send(message()), &[ada()]);
        context.caller.event = Some("evt-of-caller.receipt".into());
        context.caller.held = Some(Arc::new(HeldCall {
            event: "evt-held".into(),
            caller_event: None,
            approval: "apr".into(),
        }));
        context.log_span().in_scope(|| {
            assert_eq!(
                case.run(Step::Pause, || Ok::<_, Failure>(1)).unwrap(),
                Some(1)
            );
            assert_eq!(case.run(Step::Loop, refuse).unwrap(), None);
            case.run(Step::TaskOwner, refuse).unwrap_err();
        });
        let log = std::fs::read_to_string(file.path()).unwrap();
        let lines: Vec<_> = log
            .lines()
            .filter(|line| line.contains(&*context.event))
            .collect();
        let expected = [
            r#"step="pause" verdict="passed""#,
            r#"step="loop" verdict="exempt" exemption="mcp-read""#,
            r#"step="task-owner" verdict="refused" code="DENIED" policy="rule""#,
        ];
        assert_eq!(lines.len(), expected.len(), "{log}");
        for (line, fields) in lines.iter().zip(expected) {
            let links = r#"caller_event="evt-of-caller" held_event="evt-held""#;
            assert!(line.contains(links), "{line}");
            assert!(
                line.contains(fields) && !line.contains("a secret"),
                "{line}"
            );
        }
    }
}

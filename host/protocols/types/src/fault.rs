//! Decides whether a failed call is the agent's fault.

use crate::cause::{CAUSE, Cause};
use crate::failure::{Failure, FailureKind};

/// The metadata key of the HTTP status with which an agent answered.
pub const AGENT_STATUS: &str = "agentStatus";
/// The metadata key of a failure that concerns one user's token, and says nothing about the agent.
pub const USER_TOKEN: &str = "userToken";

/// A failure that an agent caused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentFault {
    /// No connection, or no agent at the URL.
    Unreachable,
    /// No response in time.
    Timeout,
    /// An HTTP status of 500 or above.
    ServerError,
    /// The agent refused the mesh's credentials.
    Credentials,
    /// JSON-RPC's internal error.
    InternalError,
    /// A response that is not valid in the agent's protocol.
    Malformed,
    /// HTTP status 429. It makes an agent scarce, not unhealthy.
    Overloaded,
}

impl AgentFault {
    const ALL: [Self; 7] = [
        Self::Unreachable,
        Self::Timeout,
        Self::ServerError,
        Self::Credentials,
        Self::InternalError,
        Self::Malformed,
        Self::Overloaded,
    ];

    /// Its name in audit events.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unreachable => "UNREACHABLE",
            Self::Timeout => "TIMEOUT",
            Self::ServerError => "SERVER_ERROR",
            Self::Credentials => "CREDENTIALS",
            Self::InternalError => "INTERNAL_ERROR",
            Self::Malformed => "MALFORMED",
            Self::Overloaded => "OVERLOADED",
        }
    }

    /// The fault with this [name](Self::name).
    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|fault| fault.name() == name)
    }
}

impl Failure {
    /// The value of a metadata entry.
    #[must_use]
    pub fn find_fact(&self, name: &str) -> Option<&str> {
        let entry = self.metadata.iter().rfind(|(key, _)| key == name);
        entry.map(|(_, value)| value.as_str())
    }

    /// Marks a failure that an agent's sidecar has returned, if it is the sidecar's own refusal.
    ///
    /// A task or an agent that is not found stays unmarked. It must look the same whichever process
    /// says so, and whether it is missing or hidden.
    #[must_use]
    pub fn returned_by_sidecar(self) -> Self {
        use FailureKind as Kind;
        let is_refusal = matches!(
            self.kind,
            Kind::Unauthenticated
                | Kind::Denied
                | Kind::BudgetExhausted
                | Kind::RateLimited
                | Kind::LoopDetected
                | Kind::TooLarge
                | Kind::Unavailable
        );
        let has_other_source = [AGENT_STATUS, USER_TOKEN, CAUSE]
            .into_iter()
            .any(|name| self.find_fact(name).is_some());
        if is_refusal && !has_other_source {
            self.caused_by(Cause::SidecarRefused)
        } else {
            self
        }
    }

    /// The agent's fault in this failure of a call to it. `None` if the caller or the mesh caused it.
    #[must_use]
    pub fn agent_fault(&self) -> Option<AgentFault> {
        use FailureKind as Kind;
        if self.find_fact(USER_TOKEN).is_some() || self.cause() == Some(Cause::SidecarRefused) {
            return None;
        }
        let status = self.find_fact(AGENT_STATUS);
        let status = status.and_then(|status| status.parse::<u16>().ok());
        let codes = self.codes();
        // A provider's error has no code to go by, so its status decides.
        let kind = match self.kind {
            Kind::Agent if self.provider_error.is_some() => Kind::Unreachable,
            kind => kind,
        };
        match (kind, status) {
            (Kind::RateLimited, Some(429)) => Some(AgentFault::Overloaded),
            (Kind::TimedOut, _) => Some(AgentFault::Timeout),
            (Kind::Unreachable, Some(401 | 403 | 407)) => Some(AgentFault::Credentials),
            (Kind::Unreachable | Kind::InvalidAgentResponse, Some(500..)) => {
                Some(AgentFault::ServerError)
            }
            (Kind::Unreachable, _) => Some(AgentFault::Unreachable),
            (_, Some(400..500)) => None,
            (Kind::InvalidAgentResponse, _) => Some(AgentFault::Malformed),
            (Kind::Agent, _) if codes.rpc_code == Kind::Internal.codes().rpc_code => {
                Some(AgentFault::InternalError)
            }
            // Some agents send a caller's mistake, such as invalid parameters, with status 500.
            (Kind::Agent, Some(500..)) if codes.status >= 500 => Some(AgentFault::ServerError),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::AgentFault::*;
    use super::*;
    use crate::AgentError;

    #[test]
    fn only_a_sidecars_own_refusals_are_marked_and_none_is_the_agents_fault() {
        use FailureKind as Kind;
        let of = |kind| Failure::new(kind, "");
        let refused = Some(Cause::SidecarRefused);
        for (failure, expected) in [
            (of(Kind::Denied), refused),
            (of(Kind::RateLimited), refused),
            (of(Kind::BudgetExhausted), refused),
            (of(Kind::Unavailable), refused),
            (of(Kind::RateLimited).fact(AGENT_STATUS, "429"), None),
            (of(Kind::Denied).fact(USER_TOKEN, "REJECTED"), None),
            (of(Kind::Agent), None),
            (of(Kind::Unreachable), None),
            (of(Kind::TimedOut), None),
            (of(Kind::TaskNotFound), None),
            (of(Kind::UnknownAgent), None),
            (
                of(Kind::Unavailable).caused_by(Cause::Paused),
                Some(Cause::Paused),
            ),
        ] {
            let marked = failure.returned_by_sidecar();
            assert_eq!(marked.cause(), expected, "{marked:?}");
        }
        let not_ready = of(Kind::Unreachable).caused_by(Cause::SidecarRefused);
        assert_eq!(not_ready.agent_fault(), None);
    }

    #[test]
    fn only_what_the_agent_caused_is_its_fault() {
        use FailureKind as Kind;
        for (kind, code, status, expected) in [
            (Kind::Unreachable, None, None, Some(Unreachable)),
            (Kind::Unreachable, None, Some(404), Some(Unreachable)),
            (Kind::Unreachable, None, Some(401), Some(Credentials)),
            (Kind::Unreachable, None, Some(503), Some(ServerError)),
            (Kind::TimedOut, None, None, Some(Timeout)),
            (Kind::InvalidAgentResponse, None, None, Some(Malformed)),
            (
                Kind::InvalidAgentResponse,
                None,
                Some(500),
                Some(ServerError),
            ),
            (Kind::InvalidAgentResponse, None, Some(422), None),
            (Kind::Agent, Some(-32603), None, Some(InternalError)),
            (Kind::Agent, Some(-32603), Some(409), None),
            (Kind::Agent, Some(-32000), None, None),
            (Kind::Agent, Some(-32000), Some(500), Some(ServerError)),
            (Kind::Agent, Some(-32602), Some(500), None),
            (Kind::RateLimited, None, Some(429), Some(Overloaded)),
            (Kind::RateLimited, None, None, None),
            (Kind::Denied, None, None, None),
            (Kind::Unavailable, None, None, None),
            (Kind::Internal, None, None, None),
        ] {
            let mut failure = Failure::new(kind, "");
            failure.agent_error = code.map(|code| Box::new(AgentError { code, data: None }));
            let status = status.map(|status: u16| (AGENT_STATUS.to_owned(), status.to_string()));
            failure.metadata.extend(status);
            assert_eq!(failure.agent_fault(), expected, "{failure:?}");
            assert_eq!(
                expected.and_then(|it| AgentFault::of_name(it.name())),
                expected
            );
            assert_eq!(failure.fact(USER_TOKEN, "UNAVAILABLE").agent_fault(), None);
        }
    }
}

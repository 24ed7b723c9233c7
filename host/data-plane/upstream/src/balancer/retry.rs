//! Decides what a failure says about a replica, and whether another replica is tried. Pure.

use super::group::Verdict;
use kgents_mcp::exchange_adapter::USER_TOKEN;
use kgents_types::{Failure, FailureKind, Operation};

/// JSON-RPC's "internal error".
const INTERNAL_ERROR: i64 = -32603;
/// How often a read is repeated after a replica got it and failed.
const READ_RETRIES_MAX: usize = 2;
/// How many replicas are asked for a task whose own replica is gone or unknown.
const SEARCHES_MAX: usize = 32;

/// Whether repeating an operation has no effect.
pub fn is_read(operation: &Operation) -> bool {
    match operation {
        Operation::GetTask(_)
        | Operation::ListTasks(_)
        | Operation::SubscribeToTask(_)
        | Operation::ExtendedCard => true,
        Operation::Mcp(call) => {
            call.method.ends_with("/list")
                || call.reads_uri()
                || matches!(
                    call.method.as_str(),
                    "server/discover" | "prompts/get" | "tasks/get"
                )
        }
        _ => false,
    }
}

pub fn verdict(failure: &Failure) -> Verdict {
    use FailureKind as Kind;
    let code = failure.agent_error.as_ref().map(|error| error.code);
    match failure.kind {
        _ if failure.metadata.iter().any(|(name, _)| name == USER_TOKEN) => Verdict::Answered,
        // `Denied` is a peer with the wrong certificate. `BudgetExhausted` is a sidecar that cannot
        // ask the nucleus for the caller's credit.
        Kind::Unreachable
        | Kind::Unavailable
        | Kind::TimedOut
        | Kind::Denied
        | Kind::BudgetExhausted
            if failure.is_undelivered =>
        {
            Verdict::Undelivered
        }
        Kind::Unreachable
        | Kind::Unavailable
        | Kind::TimedOut
        | Kind::InvalidAgentResponse
        | Kind::Internal => Verdict::Failed,
        _ if code == Some(INTERNAL_ERROR) || failure.agent_fault().is_some() => Verdict::Failed,
        _ => Verdict::Answered,
    }
}

/// The failures of one call so far.
#[derive(Debug, Default)]
pub struct Failures {
    /// The failure to return.
    first: Option<Failure>,
    read_retries: usize,
    searches: usize,
}

impl Failures {
    /// Adds a failure, and returns whether another replica may be tried.
    pub fn add(&mut self, failure: Failure, is_read: bool, is_home: bool) -> bool {
        let is_missing = is_missing_task(&failure) && !is_home;
        let may_retry = match verdict(&failure) {
            Verdict::Undelivered => true,
            // After a timeout there is no time left.
            Verdict::Failed if is_read && failure.kind != FailureKind::TimedOut => {
                self.read_retries += 1;
                self.read_retries <= READ_RETRIES_MAX
            }
            // The replica has refused the call, so it had no effect.
            _ if is_missing => {
                self.searches += 1;
                self.searches < SEARCHES_MAX
            }
            _ => {
                self.first = Some(failure);
                return false;
            }
        };
        // "Not found" is true only if every replica that could hold the task said so.
        match &mut self.first {
            Some(first) if is_missing || !is_missing_task(first) => {
                first.is_undelivered &= failure.is_undelivered;
            }
            first => {
                let is_undelivered = failure.is_undelivered && first.is_none();
                *first = Some(Failure {
                    is_undelivered,
                    ..failure
                });
            }
        }
        may_retry
    }

    /// The failure of the call; `None` if no replica was tried.
    pub fn into_failure(self) -> Option<Failure> {
        self.first
    }
}

fn is_missing_task(failure: &Failure) -> bool {
    failure.codes().reason == FailureKind::TaskNotFound.code()
}

#[cfg(test)]
mod tests {
    use super::*;
    use FailureKind::{InvalidParams, TaskNotFound, TimedOut, Unreachable};

    fn delivered(kind: FailureKind) -> Failure {
        Failure::new(kind, "")
    }

    fn refused() -> Failure {
        delivered(Unreachable).undelivered()
    }

    #[test]
    fn only_undelivered_calls_reads_and_searches_for_a_task_are_retried() {
        for (failure, is_read, is_home, expected) in [
            (refused(), false, true, true),
            (delivered(Unreachable), false, false, false),
            (delivered(Unreachable), true, true, true),
            (delivered(TimedOut), true, false, false),
            (delivered(InvalidParams), true, false, false),
            (delivered(TaskNotFound), true, true, false),
            (delivered(TaskNotFound), false, false, true),
        ] {
            let may_retry = Failures::default().add(failure.clone(), is_read, is_home);
            assert_eq!(may_retry, expected, "{failure:?} {is_read} {is_home}");
        }
    }

    #[test]
    fn a_problem_with_one_users_token_does_not_count_against_a_replica() {
        for kind in [FailureKind::Denied, Unreachable] {
            let failure = Failure::new(kind, "").undelivered();
            assert!(matches!(verdict(&failure), Verdict::Undelivered));
            assert!(matches!(
                verdict(&failure.fact(USER_TOKEN, "")),
                Verdict::Answered
            ));
        }
    }

    #[test]
    fn a_call_is_undelivered_or_not_found_only_if_every_attempt_was() {
        for (failures, expected) in [
            ([refused(), refused()], refused()),
            ([refused(), delivered(Unreachable)], delivered(Unreachable)),
            ([refused(), delivered(TaskNotFound)], delivered(Unreachable)),
            ([delivered(TaskNotFound), refused()], delivered(Unreachable)),
            (
                [refused(), delivered(InvalidParams)],
                delivered(InvalidParams),
            ),
            ([TaskNotFound; 2].map(delivered), delivered(TaskNotFound)),
        ] {
            let mut all = Failures::default();
            for failure in failures {
                all.add(failure, false, false);
            }
            assert_eq!(all.into_failure(), Some(expected));
        }
    }
}

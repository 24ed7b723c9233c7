//! Applies the rate limits that reflexes have set.

use super::reflexes::reflex_decision;
use crate::request_path::{AuditContext, Refusal};
use kgents_codecs::reply::RETRY_AFTER_FACT;
use kgents_directory::Agent;
use kgents_ports::principal::Principal;
use kgents_ports::{Interceptor, LimitedCall};
use kgents_types::{Failure, FailureKind};

/// How many times a request waits for a lease renewal. Other requests may use up a renewal first.
pub(super) const LEASE_ATTEMPTS: usize = 8;

/// Fails with `RateLimited` if the call exceeds a limit that a reflex has set.
pub(super) async fn check(
    interceptor: &dyn Interceptor,
    principal: &Principal,
    target: LimitedCall<'_>,
) -> Result<(), Refusal> {
    let mut checked = interceptor.check_rate_limit(target, principal);
    for _ in 0..LEASE_ATTEMPTS {
        let throttled = checked.as_ref().err();
        let Some(replenishing) = throttled.and_then(|throttled| interceptor.replenish(throttled))
        else {
            break;
        };
        if !replenishing.await {
            break;
        }
        checked = interceptor.check_rate_limit(target, principal);
    }
    let Err(throttled) = checked else {
        return Ok(());
    };
    let seconds = throttled.wait.as_millis().div_ceil(1_000).max(1);
    let (LimitedCall::Message(target)
    | LimitedCall::Tool { agent: target, .. }
    | LimitedCall::Model(target)) = target;
    let message = format!(
        "the rule `{}` is rate-limiting requests to `{target}`",
        throttled.reflex
    );
    let failure = Failure::new(FailureKind::RateLimited, message)
        .hint(format!("try again in {seconds} s"))
        .fact(RETRY_AFTER_FACT, seconds.to_string());
    Err(Refusal::new(reflex_decision(&throttled.reflex), failure))
}

/// Describes a call to the rate limits, once its target and its tool are known.
pub(super) fn limited<'a>(context: &'a AuditContext, agent: Option<&'a Agent>) -> LimitedCall<'a> {
    match (agent, &context.action.tool) {
        (None, _) => LimitedCall::Model(context.model().unwrap_or_default()),
        (Some(agent), None) => LimitedCall::Message(&agent.name),
        (Some(agent), Some(tool)) => LimitedCall::Tool {
            agent: &agent.name,
            tool,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request_path::admission::fakes::*;
    use kgents_ports::Throttled;
    use std::time::Duration;

    #[tokio::test]
    async fn a_throttled_call_is_told_when_to_retry() {
        let mut interceptor = FakeInterceptor::default();
        let target = LimitedCall::Message(AGENT);
        check(&interceptor, &ada(), target).await.unwrap();
        interceptor.throttled = Some(Throttled {
            reflex: "slow".into(),
            wait: Duration::from_millis(1_500),
        });
        let refusal = check(&interceptor, &ada(), target).await.unwrap_err();
        assert_eq!(refusal.policy(), Some("reflex:slow"));
        assert_eq!(refusal.failure.find_fact(RETRY_AFTER_FACT), Some("2"));
    }
}

//! Decides whether a call that has not reached another cluster is tried again. Pure.
//!
//! That cluster's port refuses connections while its load balancer still lists a dead replica, and
//! holds them while a new leader starts. A lossy link delays a handshake beyond its timeout too.

use kgents_replication::gossip::Reachability;
use kgents_types::{Failure, FailureKind};
use std::time::Duration;

/// As long as a call waits for a leader in its own cluster.
const RETRY_TIME: Duration = Duration::from_secs(30);
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The state of a call after a failed attempt.
pub(crate) struct Attempt {
    /// The time since the first attempt began.
    pub elapsed: Duration,
    pub cluster: Reachability,
    /// Whether the router has chosen the agent, so that the call can move to another cluster.
    pub is_routed: bool,
}

impl Attempt {
    pub fn is_repeated_after(&self, failure: &Failure) -> bool {
        let was_not_sent = failure.is_undelivered && failure.kind == FailureKind::Unreachable;
        let may_return = matches!(self.cluster, Reachability::Live | Reachability::Stale);
        // Only a handshake that is held has no cause. The cluster's replica is then running.
        let is_held = failure.cause().is_none();
        was_not_sent && may_return && self.elapsed < RETRY_TIME && (is_held || !self.is_routed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_types::Cause;

    #[test]
    fn only_an_unsent_call_to_a_cluster_that_may_return_is_repeated() {
        use Reachability::{Live, Stale, Unavailable};
        let sent = Failure::new(FailureKind::Unreachable, "");
        let held = sent.clone().undelivered();
        let refused = held.clone().caused_by(Cause::ConnectionRefused);
        let impostor = Failure::new(FailureKind::Denied, "").undelivered();
        for (failure, cluster, seconds, is_routed, expected) in [
            (&refused, Live, 0, false, true),
            (&refused, Stale, 29, false, true),
            (&refused, Stale, 30, false, false),
            (&refused, Unavailable, 0, false, false),
            (&refused, Live, 0, true, false),
            (&held, Live, 0, true, true),
            (&sent, Live, 0, false, false),
            (&impostor, Live, 0, false, false),
        ] {
            let attempt = Attempt {
                elapsed: Duration::from_secs(seconds),
                cluster,
                is_routed,
            };
            let case = format!("{failure:?} {cluster:?} {seconds} s");
            assert_eq!(attempt.is_repeated_after(failure), expected, "{case}");
        }
    }
}

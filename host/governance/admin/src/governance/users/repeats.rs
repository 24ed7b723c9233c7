//! Repeats the removal or readmission of an email address until each cluster applies or refuses it.

use std::collections::BTreeSet;
use std::time::Duration;

use kgents_api_keys::AddressChange;
use kgents_ports::principal::Principal;
use kgents_ports::trace::TraceContext;
use kgents_ports::{FastRandom, Random as _};

use super::UserService;
use crate::context::CHANGE_TIMEOUT;
use crate::review::access::{ClusterResult, ClusterState};

/// A cluster that returns serves her for about this long.
const REPEAT_EVERY: Duration = Duration::from_secs(3);

impl UserService {
    /// Asks the clusters that were down or ran an earlier release again. Never returns.
    pub async fn repeat_unfinished(&self) {
        loop {
            self.context.clock().sleep(REPEAT_EVERY).await;
            let changes = self.keys.removed_users.unfinished();
            if changes.is_empty() {
                continue;
            }
            // A former member is asked again only if it joins again.
            let mut members = BTreeSet::from_iter(self.context.peer_names());
            for change in changes {
                self.repeat(&change, &mut members).await;
            }
        }
    }

    /// Repeats one change at those of `members` that lack it, and drops those that still fail.
    async fn repeat(&self, change: &AddressChange, members: &mut BTreeSet<String>) {
        let mut clusters = due(change, self.context.now_ms());
        clusters.retain(|cluster| members.contains(cluster));
        let Some(by) = change.by.as_ref().filter(|_| !clusters.is_empty()) else {
            return;
        };
        let principal = Principal::new(by.parts(), self.context.trust_domain());
        let mut random = [0; 24];
        FastRandom.fill(&mut random);
        let trace = TraceContext::new(None, random);
        let answers = self
            .ask_and_note(&trace, &principal, change, clusters, true)
            .await;
        let is_removal = change.is_removed;
        for ClusterResult { cluster, state, .. } in answers.clusters {
            match state {
                ClusterState::Done => {
                    tracing::info!(
                        cluster,
                        is_removal,
                        "a cluster applied the change of a user"
                    );
                }
                ClusterState::Refused => tracing::warn!(
                    cluster,
                    is_removal,
                    "a cluster refused the change of a user; see `kgents access show`"
                ),
                ClusterState::Unavailable | ClusterState::Unsupported => {
                    members.remove(&cluster);
                }
            }
        }
        for note in &answers.notes {
            tracing::warn!(
                note,
                is_removal,
                "a cluster applied the change of a user with a warning; see `kgents access show`"
            );
        }
        if !answers.failures.is_empty() {
            let failures = answers.failures.len();
            tracing::warn!(
                failures,
                "another cluster locked a user out, but did not revoke all her items; repeat `kgents access remove-user`"
            );
        }
    }
}

/// The clusters to ask again. The command's own attempt gets its time first.
fn due(change: &AddressChange, now_ms: u64) -> Vec<String> {
    let age = Duration::from_millis(now_ms.abs_diff(change.applied_ms));
    let clusters = change.unreached.iter();
    clusters
        .filter(|(_, last)| !last.is_refused && (last.error.is_some() || age > CHANGE_TIMEOUT))
        .map(|(cluster, _)| cluster.clone())
        .collect()
}

#[cfg(test)]
mod tests {
    use kgents_api_keys::Unreached;

    use super::*;

    #[test]
    fn a_cluster_is_asked_again_unless_it_refused_or_is_being_asked() {
        let mut change = AddressChange::default();
        for (cluster, has_answered, is_refused) in [
            ("down", true, false),
            ("interrupted", false, false),
            ("refusing", true, true),
        ] {
            let error = has_answered.then(String::new);
            let unreached = Unreached { error, is_refused };
            change.unreached.insert(cluster.to_owned(), unreached);
        }
        assert_eq!(due(&change, 1), ["down"]);
        assert_eq!(due(&change, 60_000), ["down", "interrupted"]);
    }
}

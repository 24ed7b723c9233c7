//! Takes the removal or readmission of an email address to the other clusters of a federation.
//!
//! Any other name can be another person's there, so its change stays in this cluster. A cluster
//! that is asked passes nothing on, so a change cannot loop. The clusters to ask are stored with
//! the change, for `repeats`.

use std::sync::Arc;

use kgents_api_keys::{AddressChange, ApiKeys, Unreached};
use kgents_exchange::Interaction;
use kgents_ports::blocking;
use kgents_ports::principal::Principal;
use kgents_ports::trace::TraceContext;
use kgents_types::caller::{CallerRef, shell_word};
use kgents_types::json::clip;
use kgents_types::{AdminCall, AdminOperation, Failure, FailureKind, Payload};
use serde::Deserialize;

use super::UserService;
use crate::context::{ADMINISTRATOR, sentence};
use crate::review::access::{
    ClusterResult, ClusterState, RemovedUser, UserPolicies, UserToReadmit, UserToRemove,
};

/// TLS refuses a cluster whose clock is further ahead.
const SKEW_MS_MAX: u64 = 60_000;
/// The longest reason of another cluster that is stored.
const REASON_CHARS_MAX: usize = 500;
/// The most warnings that are stored from one repeat.
const NOTES_MAX: usize = 32;

/// Another cluster's response. Only a removal has items and failures.
#[derive(Deserialize)]
#[serde(untagged)]
enum Response {
    Removed(Box<RemovedUser>),
    Readmitted { notes: Vec<String> },
}

/// What the other clusters have answered. Each note and failure names its cluster.
#[derive(Default)]
pub(super) struct Answers {
    pub clusters: Vec<ClusterResult>,
    pub notes: Vec<String>,
    pub failures: Vec<String>,
}

impl Answers {
    pub fn add_to(self, removed: &mut RemovedUser) {
        removed.clusters = self.clusters;
        removed.notes.extend(self.notes);
        removed.failures.extend(self.failures);
    }

    fn push(&mut self, cluster: String, response: Result<Response, Failure>, by: &Principal) {
        let there = |text: String| format!("in `{cluster}`, {text}");
        let mut state = ClusterState::Done;
        let mut error = None;
        let mut revoked = Vec::new();
        match response {
            Ok(Response::Removed(removed)) => {
                revoked.extend(removed.items().iter().flat_map(|(_, ids)| ids.to_vec()));
                self.notes.extend(removed.notes.into_iter().map(there));
                self.failures
                    .extend(removed.failures.into_iter().map(there));
            }
            Ok(Response::Readmitted { notes }) => self.notes.extend(notes.into_iter().map(there)),
            Err(failure) => {
                state = state_after(&failure);
                error = Some(advice(state, &failure, by.svid()));
            }
        }
        tracing::debug!(
            cluster,
            ?state,
            "asked a cluster to remove or readmit a user"
        );
        self.clusters.push(ClusterResult {
            cluster,
            state,
            error,
            revoked,
        });
    }
}

impl UserService {
    /// The change of her address, if she was named by one. `asked_ms` is that of a request from
    /// another cluster, which fails if a later change here contradicts it.
    pub(super) fn next_change(
        &self,
        principal: &Principal,
        user: &UserPolicies,
        is_removed: bool,
        asked_ms: Option<u64>,
    ) -> Result<Option<AddressChange>, Failure> {
        let Some(address) = &user.address else {
            return Ok(None);
        };
        let now_ms = self.context.now_ms();
        let last = self.keys.removed_users.addresses.get(address);
        let mut change = AddressChange {
            address: address.clone(),
            is_removed,
            foreign_ids: user.foreign_ids.clone(),
            logins: Some(user.logins.clone()),
            ..AddressChange::default()
        };
        let Some(sender) = principal.home_cluster() else {
            // The changes stay in order if a clock is set back, or is behind another cluster's.
            change.asked_ms = now_ms.max(last.map_or(0, |last| last.asked_ms + 1));
            change.by = principal.id().map(CallerRef::to_id);
            let members = self.context.peer_names().into_iter();
            change.unreached = members.map(|name| (name, Unreached::default())).collect();
            return Ok(Some(change));
        };
        change.asked_ms = asked_ms.unwrap_or(now_ms).min(now_ms + SKEW_MS_MAX);
        if is_superseded(&change, last.as_ref(), self.removed_ms(user)) {
            let verb = if is_removed { "readmitted" } else { "removed" };
            let message = format!("she was {verb} in `{}` since", self.context.cluster());
            return Err(Failure::new(FailureKind::Refused, message)
                .hint("repeat the command to override that"));
        }
        if let Some(own) = last.filter(|last| last.is_removed == is_removed) {
            // This cluster goes on asking the others for the same change, which the sender has made.
            change.by = own.by;
            change.notes = own.notes;
            change.unreached = own.unreached;
            change.unreached.remove(&sender.name);
        }
        Ok(Some(change))
    }

    /// Asks the other clusters for a change that this cluster's administrator has just made.
    pub(super) async fn ask_members(
        &self,
        trace: &TraceContext,
        principal: &Principal,
        change: &AddressChange,
    ) -> Answers {
        let members = change.unreached.keys().cloned().collect();
        self.ask_and_note(trace, principal, change, members, false)
            .await
    }

    /// Adds what the other clusters would remove.
    pub(super) async fn preview_elsewhere(
        &self,
        interaction: &Interaction,
        principal: &Principal,
        user: &UserPolicies,
        found: &mut RemovedUser,
    ) {
        let (Some(address), None) = (&user.address, principal.home_cluster()) else {
            return;
        };
        let body = Payload::of(&UserToRemove {
            user: address.clone(),
            dry_run: true,
            asked_ms: None,
        });
        let call = AdminCall::new(AdminOperation::RemoveUser, Some(body));
        let trace = &interaction.context().trace;
        let members = self.context.peer_names();
        let answers = self.ask(trace, principal, members, &call).await;
        answers.add_to(found);
    }

    async fn ask(
        &self,
        trace: &TraceContext,
        principal: &Principal,
        clusters: Vec<String>,
        call: &AdminCall,
    ) -> Answers {
        let asking = self
            .context
            .change_on_peers(trace, principal, clusters, call);
        let mut answers = Answers::default();
        for (cluster, response) in asking.await {
            answers.push(cluster, response, principal);
        }
        answers
    }

    /// Asks for a change, and stores the answers. No command shows the warnings of a repeat, so
    /// those are stored too.
    pub(super) async fn ask_and_note(
        &self,
        trace: &TraceContext,
        principal: &Principal,
        change: &AddressChange,
        clusters: Vec<String>,
        is_repeat: bool,
    ) -> Answers {
        let answers = self.ask(trace, principal, clusters, &call_of(change)).await;
        let results = answers.clusters.iter().map(|result| {
            let unreached = (result.state != ClusterState::Done).then(|| Unreached {
                error: result.error.clone(),
                is_refused: result.state == ClusterState::Refused,
            });
            (result.cluster.clone(), unreached)
        });
        let results = results.collect();
        let mut notes = Vec::new();
        if is_repeat {
            let now_ms = self.context.now_ms();
            // A cluster's doubts about her names are the last of its notes, and matter most.
            let warnings = answers.notes.iter().rev().chain(&answers.failures);
            let warnings = warnings.take(NOTES_MAX);
            notes.extend(warnings.map(|text| (now_ms, clip(text, REASON_CHARS_MAX))));
        }
        let keys = Arc::clone(&self.keys);
        let change = change.clone();
        let noting = blocking(move || {
            keys.removed_users
                .addresses
                .note_answers(&change, results, notes)
        });
        // The store logs a failure. The clusters are then asked again, which does no harm.
        _ = noting.await;
        answers
    }

    /// Refuses a trust domain that is probably mistyped. One that may be a former member's passes,
    /// with the warning of [`Self::reach_note`].
    pub(super) fn require_known_domain(
        &self,
        user: &UserPolicies,
        found: &RemovedUser,
    ) -> Result<(), Failure> {
        let mut known = self.context.peer_trust_domains();
        known.push(self.context.trust_domain().to_owned());
        known.sort();
        let mut domains = user.ids.iter().map(|id| id.parts().trust_domain());
        let Some(domain) = domains.find(|domain| !known.iter().any(|other| other == domain)) else {
            return Ok(());
        };
        let is_stored = self.removed_ms(user).is_some()
            || !user.others.is_empty()
            || found.items().iter().any(|(_, names)| !names.is_empty());
        if is_stored || self.context.has_former_members() {
            return Ok(());
        }
        tracing::debug!("refusing to remove a user of an unknown trust domain");
        let message = format!("no member of the federation has the trust domain `{domain}`");
        Err(Failure::new(FailureKind::Refused, message)
            .hint(format!("the trust domains are: {}", known.join(", "))))
    }

    /// Says where a user who was not named by her address keeps her access.
    pub(super) fn reach_note(&self, user: &UserPolicies) -> Option<String> {
        let id = user.ids.first().filter(|_| user.address.is_none())?;
        let domain = id.parts().trust_domain();
        if domain == self.context.trust_domain() {
            let members = self.context.peer_names();
            return (!members.is_empty()).then(|| {
                format!(
                    "no other cluster is asked, because only an email address names the same person \
                     there; if she has a login in `{}`, remove her address, or run \
                     `kgents access remove-user {}` there",
                    members.join("`, `"),
                    shell_word(&id.display_name())
                )
            });
        }
        let domains = self.context.peer_trust_domains();
        Some(if domains.iter().any(|known| known == domain) {
            "only this cluster shuts her out; she keeps her access in her own".to_owned()
        } else {
            format!("no member of the federation has the trust domain `{domain}`; check the ID")
        })
    }

    /// Says that the address in one user's name is still removed.
    pub(super) fn address_note(&self, user: &UserPolicies) -> Option<String> {
        let addresses = &self.keys.removed_users.addresses;
        let address = addresses.in_name_of(user.ids.first()?.parts())?;
        Some(format!(
            "her address stays removed for calls from other clusters, and in those that removed it; \
             to end that, run `kgents access readmit-user {}`",
            shell_word(&address)
        ))
    }
}

/// Durably stores the change of an address, if there is one. Blocks.
pub(super) fn store(
    keys: &ApiKeys,
    change: Option<AddressChange>,
    applied_ms: u64,
) -> Result<(), Failure> {
    change.map_or(Ok(()), |change| {
        keys.removed_users.addresses.add(AddressChange {
            applied_ms,
            ..change
        })
    })
}

/// The end of an audit event's operation: the clusters that have not applied the change.
pub(super) fn describe(clusters: &[ClusterResult]) -> String {
    let missing: Vec<_> = clusters
        .iter()
        .filter(|result| result.state != ClusterState::Done)
        .map(|result| result.cluster.as_str())
        .collect();
    if missing.is_empty() {
        String::new()
    } else {
        format!("; not in: {}", missing.join(" "))
    }
}

fn call_of(change: &AddressChange) -> AdminCall {
    let user = change.address.clone();
    let asked_ms = Some(change.asked_ms);
    if change.is_removed {
        let body = Payload::of(&UserToRemove {
            user,
            dry_run: false,
            asked_ms,
        });
        AdminCall::new(AdminOperation::RemoveUser, Some(body))
    } else {
        let body = Payload::of(&UserToReadmit {
            user,
            new_owner: false,
            asked_ms,
        });
        AdminCall::new(AdminOperation::ReadmitUser, Some(body))
    }
}

/// Whether an opposite change was asked for later: of her address, or a removal of one of her IDs.
fn is_superseded(
    change: &AddressChange,
    last: Option<&AddressChange>,
    id_removed_ms: Option<u64>,
) -> bool {
    let is_later_opposite = |last: &AddressChange| {
        last.is_removed != change.is_removed && last.asked_ms > change.asked_ms
    };
    // The removal of an address removes her IDs too, at the time of its arrival.
    let since_ms = change.asked_ms.max(last.map_or(0, |last| last.applied_ms));
    let is_id_removed_since = id_removed_ms.is_some_and(|at_ms| at_ms > since_ms);
    last.is_some_and(is_later_opposite) || (!change.is_removed && is_id_removed_since)
}

fn state_after(failure: &Failure) -> ClusterState {
    match failure.kind {
        FailureKind::Unsupported | FailureKind::Malformed => ClusterState::Unsupported,
        // A failed handshake is a denial too, but the cluster has not seen the request.
        _ if failure.is_undelivered => ClusterState::Unavailable,
        FailureKind::Denied | FailureKind::Refused | FailureKind::InvalidParams => {
            ClusterState::Refused
        }
        _ => ClusterState::Unavailable,
    }
}

/// The reason of a failure, and what the administrator `by` can do.
fn advice(state: ClusterState, failure: &Failure, by: &str) -> String {
    let reason = clip(&failure.message, REASON_CHARS_MAX);
    match state {
        ClusterState::Unsupported => "it runs an earlier release; run the command there, or \
                                      upgrade it: this cluster keeps asking"
            .to_owned(),
        ClusterState::Refused if failure.kind == FailureKind::Denied => format!(
            "{reason}; run the command there, or permit `{by}` there and repeat it ({ADMINISTRATOR})"
        ),
        ClusterState::Refused => clip(&sentence(failure), REASON_CHARS_MAX),
        _ => format!("{reason}; this cluster keeps asking until it answers"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(is_removed: bool, asked_ms: u64, applied_ms: u64) -> AddressChange {
        AddressChange {
            is_removed,
            asked_ms,
            applied_ms,
            ..AddressChange::default()
        }
    }

    #[test]
    fn a_late_change_does_not_undo_a_newer_one() {
        for (is_removal, last, id_removed_ms, expected) in [
            (true, None, None, false),
            (true, Some(change(false, 20, 20)), None, true),
            (true, Some(change(false, 5, 20)), None, false),
            (true, Some(change(true, 20, 20)), Some(20), false),
            (false, Some(change(true, 20, 20)), Some(20), true),
            (false, Some(change(true, 5, 20)), Some(20), false),
            (false, Some(change(true, 5, 20)), Some(30), true),
            (false, None, Some(30), true),
            (false, None, Some(5), false),
        ] {
            let late = change(is_removal, 10, 0);
            let found = is_superseded(&late, last.as_ref(), id_removed_ms);
            assert_eq!(found, expected, "{is_removal} {last:?} {id_removed_ms:?}");
        }
    }

    #[test]
    fn only_an_answer_of_the_cluster_is_a_refusal() {
        let failure = |kind| Failure::new(kind, "no");
        for (failure, expected) in [
            (failure(FailureKind::Denied), ClusterState::Refused),
            (
                failure(FailureKind::Denied).undelivered(),
                ClusterState::Unavailable,
            ),
            (failure(FailureKind::TimedOut), ClusterState::Unavailable),
            (failure(FailureKind::Unsupported), ClusterState::Unsupported),
        ] {
            assert_eq!(state_after(&failure), expected);
        }
    }
}

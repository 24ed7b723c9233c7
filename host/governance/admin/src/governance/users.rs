//! The API that removes and readmits users.
//!
//! The removal itself is stored first, and locks her out everywhere. The other steps only ensure
//! that nothing of hers is left to a readmission, so a repeated command completes them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kgents_api_keys::{ApiKeys, Status as KeyStatus};
use kgents_approvals::{Approvals, Status};
use kgents_exchange::Interaction;
use kgents_login::Connections;
use kgents_ports::blocking;
use kgents_ports::ownership::caller;
use kgents_ports::principal::Principal;
use kgents_push::Push;
use kgents_records::store::Store;
use kgents_types::audit::ActionType;
use kgents_types::caller::{CallerId, PrincipalKind, display_path, is_same_person};
use kgents_types::json::clip;
use kgents_types::{Failure, FailureKind};

use crate::context::{ADMINISTRATOR, AdminContext, mesh_decision, sentence, unavailable};
use crate::review::ReviewService;
use crate::review::access::{
    ReadmittedUser, RemovedUser, UserPolicies, UserToReadmit, UserToRemove,
};

/// The longest list of revoked items in an audit event.
const DESCRIPTION_CHARS_MAX: usize = 2000;

#[derive(Clone)]
pub(crate) struct UserService {
    pub context: AdminContext,
    pub review: Arc<ReviewService>,
    pub keys: Arc<ApiKeys>,
    pub approvals: Arc<Approvals>,
    pub connections: Arc<Connections>,
    pub push: Arc<Push>,
    pub store: Arc<Store>,
}

impl UserService {
    pub async fn remove(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        request: UserToRemove,
    ) -> Result<RemovedUser, Failure> {
        if request.dry_run {
            interaction.set_action_type(ActionType::Explain);
        }
        let user = self.find(interaction, principal, &request.user)?;
        if user.ids.is_empty() || is_hers(&user.ids, principal.svid()) {
            let message = "you cannot remove yourself, or the user `anonymous`";
            return Err(Failure::new(FailureKind::Refused, message)
                .hint("ask another administrator, or set `anonymous: deny` in mesh.yaml"));
        }
        let describe = |interaction: &mut Interaction, found: &RemovedUser| {
            let prefix = if request.dry_run {
                "dry run: remove "
            } else {
                ""
            };
            let description = format!("{prefix}{}", found.description());
            interaction.set_operation(clip(&description, DESCRIPTION_CHARS_MAX));
        };
        let found = self.inventory(&user);
        describe(interaction, &found);
        if request.dry_run {
            return Ok(found);
        }
        self.context.record_intent(interaction).await?;
        let keys = Arc::clone(&self.keys);
        let ids = user.ids.clone();
        let now_ms = self.context.now_ms();
        blocking(move || keys.removed_users.remove(&ids, now_ms)).await?;
        // Again, since she could add to it until she was locked out.
        let mut found = self.inventory(&user);
        describe(interaction, &found);
        found.failures = self.revoke(&user, &found, caller(principal)).await?;
        tracing::debug!(
            names = user.ids.len(),
            keys = found.keys.len(),
            grants = found.grants.len(),
            failures = found.failures.len(),
            "removed a user"
        );
        Ok(found)
    }

    pub async fn readmit(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        request: UserToReadmit,
    ) -> Result<ReadmittedUser, Failure> {
        let user = self.find(interaction, principal, &request.user)?;
        // Otherwise a leaked key could leave access that survives its revocation.
        if principal.api_key().is_some() {
            interaction.set_decision(mesh_decision(false));
            let message = "an API key cannot readmit a user";
            return Err(Failure::new(FailureKind::Denied, message)
                .hint("log in with a token, such as that of `kgents token`"));
        }
        let times = user
            .ids
            .iter()
            .filter_map(|id| self.keys.removed_users.removed_ms(id.parts()));
        let Some(removed_ms) = times.max() else {
            let message = format!("`{}` is not a removed user", request.user);
            return Err(Failure::new(FailureKind::Refused, message)
                .hint("`kgents access show` lists the removed users"));
        };
        let users = names(&user);
        interaction.set_operation(users.join(" "));
        self.context.record_intent(interaction).await?;
        // A token has its time in whole seconds, so one from the removal's second is refused.
        let wait_ms = (removed_ms / 1000 * 1000 + 1000).saturating_sub(self.context.now_ms());
        tokio::time::sleep(Duration::from_millis(wait_ms.min(1000))).await;
        let keys = Arc::clone(&self.keys);
        let ids = user.ids.clone();
        let now_ms = self.context.now_ms();
        blocking(move || keys.removed_users.readmit(&ids, now_ms)).await?;
        let policies = user.grant_ids().into_iter().chain(user.others);
        let notes = policies.map(|name| format!("`{name}` applies to her again"));
        Ok(ReadmittedUser {
            users,
            notes: notes.collect(),
        })
    }

    /// Authorizes an administrator, and resolves the user's name.
    fn find(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        name: &str,
    ) -> Result<UserPolicies, Failure> {
        let decision = self.context.administrator_decision(principal)?;
        let is_administrator = decision.allowed;
        interaction.set_decision(decision);
        if !is_administrator {
            let message = "only an administrator can remove and readmit users";
            return Err(Failure::new(FailureKind::Denied, message).hint(ADMINISTRATOR));
        }
        let keys = self.keys.list(self.context.now_ms()).into_iter();
        let mut holders: Vec<String> = keys.map(|key| key.subject).collect();
        let connections = self.connections.of_users(|_| true).into_iter();
        holders.extend(connections.map(|(svid, _)| svid));
        let user = self.review.user_policies(principal, name, &holders)?;
        interaction.set_target(user.ids.first().map_or("", CallerId::as_str));
        Ok(user)
    }

    /// Whether a caller in the form `user/NAME` is one of these users.
    fn is_her_caller(&self, ids: &[CallerId], caller: &str) -> bool {
        let Some((kind @ PrincipalKind::User, name)) = PrincipalKind::split_owner(caller) else {
            return false;
        };
        CallerId::new(self.context.trust_domain(), kind, name)
            .is_ok_and(|id| is_hers(ids, id.as_str()))
    }

    fn inventory(&self, user: &UserPolicies) -> RemovedUser {
        let ids = &user.ids;
        let now_ms = self.context.now_ms();
        let mut keys = self.keys.list(now_ms);
        keys.retain(|key| !matches!(key.status, KeyStatus::Revoked | KeyStatus::Expired));
        let (keys, of_others): (Vec<_>, Vec<_>) =
            keys.into_iter().partition(|key| is_hers(ids, &key.subject));
        let mut approvals = self.approvals.list(now_ms);
        approvals.retain(|approval| {
            let origin = approval.on_behalf_of().unwrap_or(&approval.caller);
            matches!(approval.status, Status::Pending | Status::Approved)
                && self.is_her_caller(ids, origin)
        });
        let open_calls = &self.context.exchange.delegation.calls;
        let mut calls = open_calls.all();
        let stopped = open_calls.stopped();
        calls.retain(|call| {
            call.hop
                .origin()
                .is_some_and(|origin| is_hers(ids, origin.svid()))
        });
        let requests = calls.iter().map(|call| call.hop.request.to_string());
        let requests: BTreeSet<_> = requests
            .filter(|request| !stopped.contains_key(request))
            .collect();
        let connections = self.connections.of_users(|svid| is_hers(ids, svid));
        let webhooks = self.push.keys(|key| self.is_her_caller(ids, &key.caller));

        let created = of_others.iter().filter(|key| is_hers(ids, &key.created_by));
        let created = created.map(|key| {
            let id = &key.id;
            let subject = display_path(&key.subject);
            format!("she created `{id}` for `{subject}`, and may know it; to end it, run `kgents keys revoke {id}`")
        });
        let others = user.others.iter().map(|name| {
            format!("the policy in `{name}` names her; edit it before you readmit that name")
        });
        RemovedUser {
            users: names(user),
            keys: keys.into_iter().map(|key| key.id).collect(),
            grants: user.grant_ids(),
            connections: connections.into_iter().map(|(_, server)| server).collect(),
            approvals: approvals.into_iter().map(|approval| approval.id).collect(),
            requests: requests.into_iter().collect(),
            webhooks: webhooks.into_iter().map(|key| key.task).collect(),
            failures: Vec::new(),
            notes: created.chain(others).chain(user.doubts.clone()).collect(),
        }
    }

    /// Revokes every item that it can, and describes the failures.
    async fn revoke(
        &self,
        user: &UserPolicies,
        found: &RemovedUser,
        by: String,
    ) -> Result<Vec<String>, Failure> {
        let this = self.clone();
        let found = found.clone();
        let ids = user.ids.clone();
        let mut failures = blocking(move || Ok(this.revoke_stored(&ids, &found, &by))).await?;
        let connections = self.connections.of_users(|svid| is_hers(&user.ids, svid));
        for svid in BTreeSet::from_iter(connections.into_iter().map(|(svid, _)| svid)) {
            let erasing = self
                .connections
                .erase(&svid, |name| self.context.login_server(name));
            failures.extend(
                erasing
                    .await
                    .err()
                    .map(|failure| ("connections".to_owned(), failure)),
            );
        }
        failures.extend(self.review.revoke_all(user).await);
        let describe = |(item, failure)| format!("`{item}`: {}", sentence(&failure));
        Ok(failures.into_iter().map(describe).collect())
    }

    /// Blocks.
    fn revoke_stored(
        &self,
        ids: &[CallerId],
        found: &RemovedUser,
        by: &str,
    ) -> Vec<(String, Failure)> {
        let now_ms = self.context.now_ms();
        let mut failures = Vec::new();
        let mut note = |item: &str, failure: Option<Failure>| {
            failures.extend(failure.map(|failure| (item.to_owned(), failure)));
        };
        for id in &found.keys {
            note(id, self.keys.revoke(id, now_ms).err());
        }
        for id in &found.approvals {
            let status = Status::Cancelled;
            let comment = "the user was removed".to_owned();
            let cancelled = self
                .approvals
                .decide(id, status, Some(by), Some(comment), now_ms);
            note(id, cancelled.err());
        }
        let calls = &self.context.exchange.delegation.calls;
        for request in &found.requests {
            let stopped = kgents_records::chains::stop(&self.store, calls, request, now_ms);
            note(request, stopped.map_err(unavailable).err());
        }
        let erased = self.push.erase(|key| self.is_her_caller(ids, &key.caller));
        note("webhooks", erased.err());
        failures
    }
}

fn is_hers(ids: &[CallerId], svid: &str) -> bool {
    ids.iter().any(|id| is_same_person(id.as_str(), svid))
}

fn names(user: &UserPolicies) -> Vec<String> {
    user.ids.iter().map(|id| id.name().to_owned()).collect()
}

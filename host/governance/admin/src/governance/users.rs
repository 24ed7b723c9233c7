//! The API that removes and readmits users.
//!
//! The removal itself is stored first, and locks her out everywhere. The other steps only ensure
//! that nothing of hers is left to a readmission, so a repeated command completes them.
//! `clusters` then takes the change of an email address to the other clusters, and `repeats` to those
//! that were down.

mod clusters;
mod new_owner;
mod repeats;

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
use kgents_records::journal::Journal;
use kgents_records::store::Store;
use kgents_reflex_host::reflexes::Reflexes;
use kgents_types::audit::ActionType;
use kgents_types::caller::{CallerId, PrincipalKind, display_path, local_user};
use kgents_types::json::clip;
use kgents_types::validate::invalid;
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
    pub journal: Arc<Journal>,
    pub reflexes: Arc<Reflexes>,
    pub upstream: Arc<kgents_upstream::dial::UpstreamClient>,
    /// Held while a removal or a readmission is ordered and stored.
    pub changing: Arc<tokio::sync::Mutex<()>>,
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
        let user = self.find(interaction, principal, &request.user, true)?;
        if user.ids.is_empty() || user.has_id(principal.svid()) {
            let message = "you cannot remove yourself, or the user `anonymous`";
            return Err(Failure::new(FailureKind::Refused, message)
                .hint("ask another administrator, or set `anonymous: deny` in mesh.yaml"));
        }
        let mut found = self.inventory(&user);
        self.require_known_domain(&user, &found)?;
        if request.dry_run {
            let description = self.describe(&user, &found.description());
            interaction.set_operation(format!("dry run: remove {description}"));
            let failures = self.review.check_revoke_all(&user).await;
            found.failures = failures.into_iter().map(describe_failure).collect();
            self.preview_elsewhere(interaction, principal, &user, &mut found)
                .await;
            return Ok(found);
        }
        interaction.set_operation(self.describe(&user, &found.description()));
        let changing = self.changing.lock().await;
        let change = self.next_change(principal, &user, true, request.asked_ms)?;
        self.context.exchange.intend(interaction).await?;
        let keys = Arc::clone(&self.keys);
        let ids = user.ids.clone();
        let stored = change.clone();
        let now_ms = self.context.now_ms();
        blocking(move || {
            keys.removed_users.remove(&ids, now_ms)?;
            clusters::store(&keys, stored, now_ms)
        })
        .await?;
        drop(changing);
        // Again, since she could add to it until she was locked out.
        let mut found = self.inventory(&user);
        let description = self.describe(&user, &found.description());
        interaction.set_operation(description.clone());
        let user = Arc::new(user);
        found.failures = self.revoke(&user, &found, caller(principal)).await?;
        tracing::debug!(
            names = user.ids.len(),
            keys = found.keys.len(),
            grants = found.grants.len(),
            failures = found.failures.len(),
            "removed a user"
        );
        if let Some(change) = change {
            let trace = &interaction.context().trace;
            let answers = self.ask_members(trace, principal, &change).await;
            answers.add_to(&mut found);
            interaction.set_operation(description + &clusters::describe(&found.clusters));
        }
        Ok(found)
    }

    pub async fn readmit(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        request: UserToReadmit,
    ) -> Result<ReadmittedUser, Failure> {
        let user = self.find(interaction, principal, &request.user, false)?;
        // Otherwise a leaked key could leave access that survives its revocation. For a caller of
        // another cluster, that cluster checks it.
        if principal.api_key().is_some() {
            interaction.set_decision(mesh_decision(false));
            let message = "an API key cannot readmit a user";
            return Err(Failure::new(FailureKind::Denied, message)
                .hint("log in with a token, such as that of `kgents token`"));
        }
        let changing = self.changing.lock().await;
        if principal.home_cluster().is_none() {
            self.require_removed(&user, &request.user)?;
        }
        let change = self.next_change(principal, &user, false, request.asked_ms)?;
        let items = if request.new_owner { "; new owner" } else { "" };
        let description = self.describe(&user, items);
        interaction.set_operation(description.clone());
        self.context.exchange.intend(interaction).await?;
        if request.new_owner {
            self.release_names(&user, &request.user).await?;
        }
        if let Some(removed_ms) = self.removed_ms(&user) {
            // A token has its time in whole seconds, so one from the removal's second is refused.
            let wait_ms = (removed_ms / 1000 * 1000 + 1000).saturating_sub(self.context.now_ms());
            tokio::time::sleep(Duration::from_millis(wait_ms.min(1000))).await;
        }
        let keys = Arc::clone(&self.keys);
        let ids = user.ids.clone();
        let stored = change.clone();
        let now_ms = self.context.now_ms();
        blocking(move || {
            clusters::store(&keys, stored, now_ms)?;
            keys.removed_users.readmit(&ids, now_ms)
        })
        .await?;
        drop(changing);
        let policies = user.grant_ids().into_iter().chain(user.others.clone());
        let whom = if request.new_owner {
            "the new owner"
        } else {
            "her again"
        };
        let notes = policies.map(|name| format!("`{name}` applies to {whom}"));
        let notes = notes.chain(user.doubts.clone());
        let mut readmitted = ReadmittedUser {
            users: self.names(&user),
            notes: notes.chain(self.address_note(&user)).collect(),
            clusters: Vec::new(),
        };
        if let Some(change) = change {
            let trace = &interaction.context().trace;
            let answers = self.ask_members(trace, principal, &change).await;
            readmitted.notes.extend(answers.notes);
            readmitted.clusters = answers.clusters;
            interaction.set_operation(description + &clusters::describe(&readmitted.clusters));
        }
        Ok(readmitted)
    }

    /// The time of the latest removal of one of her IDs that is in force.
    fn removed_ms(&self, user: &UserPolicies) -> Option<u64> {
        let removed = &self.keys.removed_users;
        let ids = user.ids.iter();
        ids.filter_map(|id| removed.removed_ms(id.parts())).max()
    }

    /// Fails unless she is removed here, or another cluster has yet to readmit her.
    fn require_removed(&self, user: &UserPolicies, typed: &str) -> Result<(), Failure> {
        let addresses = &self.keys.removed_users.addresses;
        let last = user
            .address
            .as_ref()
            .and_then(|address| addresses.get(address));
        let is_unfinished = last.is_some_and(|last| last.is_removed || !last.unreached.is_empty());
        if is_unfinished || self.removed_ms(user).is_some() {
            return Ok(());
        }
        let message = format!("`{typed}` is not a removed user");
        let hint = user.doubts.first().cloned();
        let hint = hint.or_else(|| self.address_note(user));
        let hint =
            hint.unwrap_or_else(|| "`kgents access show` lists the removed users".to_owned());
        Err(Failure::new(FailureKind::Refused, message).hint(hint))
    }

    /// Her names in policies.
    fn names(&self, user: &UserPolicies) -> Vec<String> {
        let home = self.context.trust_domain();
        let names = user.ids.iter().map(|id| id.parts().cedar_id(home));
        names.map(str::to_owned).collect()
    }

    /// The operation of an audit event. A restore reads the names, the address and the cluster.
    fn describe(&self, user: &UserPolicies, items: &str) -> String {
        let names = self.names(user).join(" ");
        let cluster = self.context.cluster();
        let address = user.address.as_deref().map(local_user);
        let address = address.map(|address| format!("; address: {address} in {cluster}"));
        let description = format!("{names}{}{items}", address.unwrap_or_default());
        clip(&description, DESCRIPTION_CHARS_MAX)
    }

    /// Authorizes an administrator, and resolves the user's name.
    fn find(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        name: &str,
        is_removal: bool,
    ) -> Result<UserPolicies, Failure> {
        let decision = self.context.administrator_rights(principal)?;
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
        let user = self
            .review
            .user_policies(principal, name, &holders, is_removal)?;
        interaction.set_target(user.ids.first().map_or("", CallerId::as_str));
        if principal.home_cluster().is_some() && user.address.is_none() {
            return Err(invalid(
                "another cluster can name a user only by an email address without an issuer's prefix",
            ));
        }
        Ok(user)
    }

    /// Whether a caller in the form `user/NAME` is she.
    fn is_her_caller(&self, user: &UserPolicies, caller: &str) -> bool {
        let home = self.context.trust_domain();
        PrincipalKind::split_owner(caller)
            .is_some_and(|(kind, name)| kind == PrincipalKind::User && user.has_name(name, home))
    }

    fn inventory(&self, user: &UserPolicies) -> RemovedUser {
        let now_ms = self.context.now_ms();
        let mut keys = self.keys.list(now_ms);
        keys.retain(|key| !matches!(key.status, KeyStatus::Revoked | KeyStatus::Expired));
        let (keys, of_others): (Vec<_>, Vec<_>) =
            keys.into_iter().partition(|key| user.has_id(&key.subject));
        let mut approvals = self.approvals.list(now_ms);
        approvals.retain(|approval| {
            let origin = approval.on_behalf_of().unwrap_or(&approval.caller);
            matches!(approval.status, Status::Pending | Status::Approved)
                && self.is_her_caller(user, origin)
        });
        let open_calls = &self.context.exchange.delegation.calls;
        let mut calls = open_calls.all();
        let stopped = open_calls.stopped();
        calls.retain(|call| {
            call.hop
                .origin()
                .is_some_and(|origin| user.has_id(origin.svid()))
        });
        let requests = calls.iter().map(|call| call.hop.request.to_string());
        let requests: BTreeSet<_> = requests
            .filter(|request| !stopped.contains_key(request))
            .collect();
        let connections = self.connections.of_users(|svid| user.has_id(svid));
        let webhooks = self.push.keys(|key| self.is_her_caller(user, &key.caller));

        let created = of_others.iter().filter(|key| user.has_id(&key.created_by));
        let created = created.map(|key| {
            let id = &key.id;
            let subject = display_path(&key.subject);
            format!("she created `{id}` for `{subject}`, and may know it; to end it, run `kgents keys revoke {id}`")
        });
        let others = user.others.iter().map(|name| {
            format!("the policy in `{name}` names her; edit it before you readmit that name")
        });
        let notes = created.chain(others).chain(user.doubts.clone());
        RemovedUser {
            users: self.names(user),
            keys: keys.into_iter().map(|key| key.id).collect(),
            grants: user.grant_ids(),
            connections: connections.into_iter().map(|(_, server)| server).collect(),
            approvals: approvals.into_iter().map(|approval| approval.id).collect(),
            requests: requests.into_iter().collect(),
            webhooks: webhooks.into_iter().map(|key| key.task).collect(),
            failures: Vec::new(),
            notes: notes.chain(self.reach_note(user)).collect(),
            clusters: Vec::new(),
        }
    }

    /// Revokes every item that it can, and describes the failures.
    async fn revoke(
        &self,
        user: &Arc<UserPolicies>,
        found: &RemovedUser,
        by: String,
    ) -> Result<Vec<String>, Failure> {
        let this = self.clone();
        let found = found.clone();
        let shared = Arc::clone(user);
        let mut failures = blocking(move || Ok(this.revoke_stored(&shared, &found, &by))).await?;
        let connections = self.connections.of_users(|svid| user.has_id(svid));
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
        let shared = Arc::clone(user);
        let erased = self.upstream.erase_user(move |svid| shared.has_id(svid));
        let failure = erased.await.map_err(unavailable).err();
        failures.extend(failure.map(|failure| ("files of local MCP servers".to_owned(), failure)));
        failures.extend(self.review.revoke_all(user).await);
        Ok(failures.into_iter().map(describe_failure).collect())
    }

    /// Blocks.
    fn revoke_stored(
        &self,
        user: &UserPolicies,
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
        let erased = self.push.erase(|key| self.is_her_caller(user, &key.caller));
        note("webhooks", erased.err());
        let erased = self
            .reflexes
            .erase_masked_values(|id| user.has_id(id), &BTreeSet::new());
        note("masked values", erased.map_err(unavailable).err());
        failures
    }
}

fn describe_failure((item, failure): (String, Failure)) -> String {
    format!("`{item}`: {}", sentence(&failure))
}

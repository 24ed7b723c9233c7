//! Ends the access of a removed agent, and then releases its reserved name.
//!
//! A removal through the API does that at once. A deleted card may be part of a deploy, so its
//! access ends only when another agent wants the name, or when an administrator says so.
//!
//! INVARIANT: the identity of its sidecars ends first. Otherwise a running sidecar would register the
//! card again, at once or after a crash, and get the access back as the same agent.

mod identity;

use std::sync::Arc;
use std::time::Duration;

use kgents_api_keys::Status as KeyStatus;
use kgents_approvals::{Approvals, Status};
use kgents_directory::{Agent, Origin};
use kgents_exchange::Interaction;
use kgents_identity::TTL_MAX;
use kgents_ports::blocking;
use kgents_ports::principal::Principal;
use kgents_types::audit::{ActionType, Method};
use kgents_types::caller::{CallerId, PrincipalKind};
use kgents_types::validate::invalid;
use kgents_types::{Failure, FailureKind, is_label};
use kgents_upstream::dial::UpstreamClient;

use super::agents::AgentService;
use crate::api::{EndedAccess, Retirement};
use crate::context::{ADMINISTRATOR, AdminEvent, sentence, unavailable};
use crate::review::{Handles, ReviewService};

/// Releases the names of removed agents.
pub struct NameService {
    handles: Arc<Handles>,
    review: Arc<ReviewService>,
    approvals: Arc<Approvals>,
    upstream: Arc<UpstreamClient>,
    /// Held during a release, so that a second one cannot revoke the next agent's access.
    releasing: tokio::sync::Mutex<()>,
}

impl NameService {
    pub(super) fn new(
        review: &Arc<ReviewService>,
        approvals: &Arc<Approvals>,
        upstream: &Arc<UpstreamClient>,
    ) -> Self {
        Self {
            handles: Arc::clone(&review.handles),
            review: Arc::clone(review),
            approvals: Arc::clone(approvals),
            upstream: Arc::clone(upstream),
            releasing: tokio::sync::Mutex::default(),
        }
    }

    /// Releases the names that card files, card URLs and sidecars want. Never returns.
    pub(super) async fn run(&self) {
        let registry = &self.handles.registry;
        loop {
            for (name, origin) in registry.wanted_names().await {
                let result = self.release_to(&name, &origin).await;
                // Last, because a failed attempt reloads the folder, which claims the name again.
                registry.dismiss_claim(&name);
                match result {
                    Ok(revoked) => tracing::info!(name, ?revoked, "a new agent takes the name"),
                    Err(failure) => tracing::error!(failure.message, failure.hint, "name reserved"),
                }
            }
        }
    }

    async fn release_to(&self, name: &str, claimant: &Origin) -> Result<Vec<String>, Failure> {
        let request = Retirement::default();
        // A sidecar that brings the new card is the identity's holder.
        let mut access = if claimant.is_sidecar() {
            EndedAccess::default()
        } else {
            self.revoke_reserved_identity(name, None, &request).await?
        };
        access
            .revoked
            .extend(self.release(name, None, request).await?);
        Ok(access.revoked)
    }

    /// Whether the caller administers the mesh.
    pub fn is_administrator(&self, principal: &Principal) -> bool {
        let decision = self.handles.context.administrator_decision(principal);
        decision.is_ok_and(|decision| decision.allowed)
    }

    /// Lists the policies that name an agent; none unless the caller is an administrator.
    pub fn policies_naming(&self, principal: &Principal, name: &str) -> Vec<String> {
        let policies = self.is_administrator(principal);
        let policies = policies.then(|| self.review.policies_naming(name));
        let policies = policies.and_then(Result::ok).unwrap_or_default();
        policies.into_iter().map(|(place, _)| place).collect()
    }

    /// Removes the agent if it is registered, and releases its name as an administrator asks.
    pub(super) async fn retire(
        &self,
        agents: &AgentService,
        interaction: &mut Interaction,
        principal: &Principal,
        name: &str,
        request: Retirement,
    ) -> Result<EndedAccess, Failure> {
        let context = &self.handles.context;
        let decision = context.administrator_decision(principal)?;
        let is_administrator = decision.allowed;
        interaction.set_decision(decision);
        if !is_administrator {
            let message = "only an administrator can release a name, or pass its access on";
            return Err(Failure::new(FailureKind::Denied, message).hint(ADMINISTRATOR));
        }
        if let Some(namespace) = &request.to_namespace
            && (self.handles.kubernetes.is_none() || !is_label(namespace))
        {
            return Err(invalid(
                "`to_namespace` needs Kubernetes, and a namespace's name",
            ));
        }
        let registered = if self.handles.registry.reservation(name).is_none() {
            Some(agents.authorize(interaction, principal, name)?)
        } else {
            interaction.set_target(name);
            None
        };
        let access = if request.keep_access { "kept" } else { "ended" };
        let next = request.to_namespace.as_deref().unwrap_or("any agent");
        interaction.set_operation(format!("access {access}, name released to {next}"));
        context.exchange.intend(interaction).await?;
        let Some(agent) = registered else {
            return self.release_for(principal, name, request).await;
        };
        let (_, access) = self.withdraw(principal, &agent, &request).await?;
        let rest = self.release_and_describe(principal, name, request).await?;
        Ok(joined(access, rest))
    }

    /// Removes an agent, ends its access and releases its name. Returns the registry's revision.
    ///
    /// # Errors
    /// If the agent stays. Once it is gone, a failure is only a note.
    pub async fn remove(
        &self,
        principal: &Principal,
        agent: &Agent,
    ) -> Result<(u64, EndedAccess), Failure> {
        let request = Retirement::default();
        let (revision, mut access) = self.withdraw(principal, agent, &request).await?;
        match self
            .release_and_describe(principal, &agent.name, request)
            .await
        {
            Ok(rest) => access = joined(access, rest),
            Err(failure) => access.notes.push(sentence(&failure)),
        }
        Ok((revision, access))
    }

    /// Ends the identity of an agent's sidecars, and removes its card.
    async fn withdraw(
        &self,
        principal: &Principal,
        agent: &Agent,
        request: &Retirement,
    ) -> Result<(u64, EndedAccess), Failure> {
        let handles = &self.handles;
        handles.registry.check_removable(&agent.name)?;
        let identity = agent.qualified_name();
        let access = if request.keep_access {
            EndedAccess::default()
        } else if agent.origin.is_sidecar() || self.is_administrator(principal) {
            identity::revoke(handles, &identity, Some(principal.svid())).await?
        } else {
            // The caller may have registered this card under the name of a sidecar that has none.
            identity::keep(handles, &identity).await?
        };
        let registry = Arc::clone(&handles.registry);
        let name = agent.name.clone();
        Ok((blocking(move || registry.remove(&name)).await?, access))
    }

    /// Ends the access of a reserved name and releases it, and describes the result as far as the
    /// caller may see it.
    ///
    /// # Errors
    /// If some access cannot be ended. The name then stays reserved.
    pub async fn release_for(
        &self,
        principal: &Principal,
        name: &str,
        request: Retirement,
    ) -> Result<EndedAccess, Failure> {
        if self.handles.registry.is_removed_pod(name) {
            return self.readmit_pods(name, &request).await;
        }
        let caller = Some(principal);
        let access = self
            .revoke_reserved_identity(name, caller, &request)
            .await?;
        let rest = self.release_and_describe(principal, name, request).await?;
        Ok(joined(access, rest))
    }

    /// Lets the pods of a removed agent call without a card, if the request keeps their access.
    async fn readmit_pods(
        &self,
        identity: &str,
        request: &Retirement,
    ) -> Result<EndedAccess, Failure> {
        let mut access = EndedAccess::default();
        if request.keep_access {
            let registry = Arc::clone(&self.handles.registry);
            let name = identity.to_owned();
            blocking(move || registry.release_name(&name, None)).await?;
            let note = format!("the pods of `{identity}` can call again, with a new token");
            access.notes.push(note);
        }
        Ok(access)
    }

    /// Ends the identity of the agent that a name is reserved for, by the rule of [`Self::withdraw`].
    async fn revoke_reserved_identity(
        &self,
        name: &str,
        caller: Option<&Principal>,
        request: &Retirement,
    ) -> Result<EndedAccess, Failure> {
        let reservation = self.handles.registry.reservation(name);
        let Some(reservation) = reservation.filter(|_| !request.keep_access) else {
            return Ok(EndedAccess::default());
        };
        let identity = identity::qualified(name, reservation.namespace.as_deref());
        let is_administrator = caller.is_some_and(|caller| self.is_administrator(caller));
        let access = if reservation.is_sidecar || is_administrator {
            identity::revoke(&self.handles, &identity, caller.map(Principal::svid)).await
        } else {
            identity::keep(&self.handles, &identity).await
        };
        access.map_err(|cause| still_reserved(name, request, &cause))
    }

    async fn release_and_describe(
        &self,
        principal: &Principal,
        name: &str,
        request: Retirement,
    ) -> Result<EndedAccess, Failure> {
        let reservation = self.handles.registry.reservation(name);
        let previous = reservation.and_then(|reservation| reservation.namespace);
        let next = request.to_namespace.clone();
        let revoked = self.release(name, Some(principal.svid()), request).await?;
        if !self.is_administrator(principal) {
            return Ok(EndedAccess::default());
        }
        let mut places = self.review.policies_naming(name)?;
        let examples = self.handles.trainer.example_files();
        let examples = examples.iter().filter(|examples| examples.agent == name);
        places.extend(examples.map(|examples| (examples.file.clone(), None)));
        let note = |(place, tenant): (String, Option<String>)| match tenant {
            Some(tenant) if Some(&tenant) != next.as_ref() => format!(
                "`{place}` still names `{name}`, but applies only to agents in `{tenant}`; \
                 elsewhere, grant that access again"
            ),
            _ => format!("`{place}` still names `{name}`, and applies to its successor"),
        };
        let previous =
            previous.map(|namespace| format!("`{name}` belonged to the namespace `{namespace}`"));
        let reserved = next
            .iter()
            .map(|namespace| format!("`{name}` is now reserved for the namespace `{namespace}`"));
        let notes = previous
            .into_iter()
            .chain(reserved)
            .chain(places.into_iter().map(note))
            .collect();
        Ok(EndedAccess { revoked, notes })
    }

    /// Ends the access of a name without an agent, and releases it. Returns the revoked ids.
    /// `actor` is the SPIFFE ID of the caller, if there is one.
    async fn release(
        &self,
        name: &str,
        actor: Option<&str>,
        request: Retirement,
    ) -> Result<Vec<String>, Failure> {
        let _one_at_a_time = self.releasing.lock().await;
        let mut revoked = Vec::new();
        let Some(reservation) = self.handles.registry.reservation(name) else {
            return Ok(revoked);
        };
        if !request.keep_access {
            let namespace = reservation.namespace.as_deref();
            let ended = self.end_access(name, namespace, actor, &mut revoked).await;
            ended.map_err(|cause| still_reserved(name, &request, &cause))?;
        }
        let handles = Arc::clone(&self.handles);
        let name = name.to_owned();
        blocking(move || {
            if !request.keep_access {
                handles.registry.remove_pods(&name)?;
            }
            handles.registry.release_name(&name, request.to_namespace)?;
            handles
                .folder
                .iter()
                .for_each(|folder| folder.reload_cards());
            Ok(revoked)
        })
        .await
    }

    async fn end_access(
        &self,
        name: &str,
        namespace: Option<&str>,
        actor: Option<&str>,
        revoked: &mut Vec<String>,
    ) -> Result<(), Failure> {
        let now_ms = self.handles.context.now_ms();
        self.revoke_credentials(name, actor, now_ms, revoked)
            .await?;
        let handles = Arc::clone(&self.handles);
        let approvals = Arc::clone(&self.approvals);
        let agent = name.to_owned();
        blocking(move || {
            cancel_approvals(&approvals, &agent, now_ms)?;
            delete_feedback(&handles, &agent)
        })
        .await?;
        let journal = &self.handles.journal;
        journal.forget_agent(name).await.map_err(unavailable)?;
        self.review.revoke_for_agent(name, actor, revoked).await?;
        // A token states only the second of its issue, so the next agent's must have a later one.
        let next_second_ms = now_ms - now_ms % 1000 + 1000;
        let left_ms = next_second_ms.saturating_sub(self.handles.context.now_ms());
        tokio::time::sleep(Duration::from_millis(left_ms.min(1000))).await;
        // Last, since a list of tools that was being recorded at the removal brings them back.
        let pins = Arc::clone(&self.handles.pins);
        let server = identity::qualified(name, namespace);
        blocking(move || pins.remove(&server).map_err(unavailable)).await
    }

    async fn revoke_credentials(
        &self,
        name: &str,
        actor: Option<&str>,
        now_ms: u64,
        revoked: &mut Vec<String>,
    ) -> Result<(), Failure> {
        let context = &self.handles.context;
        let keys = &self.handles.api_keys;
        let Ok(subject) = CallerId::new(context.trust_domain(), PrincipalKind::Agent, name) else {
            // No key or token can have this name.
            return Ok(());
        };
        // Its processes and files at local MCP servers can hold its logins there.
        let svid = subject.as_str().to_owned();
        let erased = self.upstream.erase_user(move |user| user == svid);
        erased.await.map_err(unavailable)?;
        let mut active = keys.list(now_ms);
        let is_live = |status| !matches!(status, KeyStatus::Expired | KeyStatus::Revoked);
        active.retain(|key| key.subject == subject.as_str() && is_live(key.status));
        let store = Arc::clone(keys);
        let lifetime_ms = TTL_MAX.as_secs() * 1000;
        blocking(move || {
            store
                .removed_users
                .revoke_agent(&subject, now_ms, lifetime_ms)
        })
        .await?;
        for key in active {
            let store = Arc::clone(keys);
            let id = key.id.clone();
            blocking(move || store.revoke(&id, now_ms)).await?;
            let event = AdminEvent {
                method: Method::AgentRemoval,
                kind: ActionType::RevokeKey,
                actor,
                target: &key.id,
                operation: &format!("the agent {name} was removed"),
            };
            context.record(event).await?;
            revoked.push(key.id);
        }
        Ok(())
    }
}

fn joined(mut first: EndedAccess, second: EndedAccess) -> EndedAccess {
    first.revoked.extend(second.revoked);
    first.notes.extend(second.notes);
    first
}

/// Cancels the waiting and the unused approvals of an agent's tools, and of calls to or from it.
fn cancel_approvals(approvals: &Approvals, agent: &str, now_ms: u64) -> Result<(), Failure> {
    let as_caller = PrincipalKind::Agent.owner(agent);
    for approval in approvals.list(now_ms) {
        if approval.agent == agent || approval.caller == as_caller {
            let comment = format!("the agent {agent} was removed");
            approvals.decide(&approval.id, Status::Cancelled, None, Some(comment), now_ms)?;
        }
    }
    Ok(())
}

/// Deletes the feedback that routes questions to an agent, also entries that later ones supersede.
fn delete_feedback(handles: &Handles, agent: &str) -> Result<(), Failure> {
    loop {
        let mut feedback = handles.trainer.feedback();
        feedback.retain(|entry| entry.correct_agent() == Some(agent));
        if feedback.is_empty() {
            return Ok(());
        }
        for entry in feedback {
            handles.trainer.undo(&entry.id)?;
        }
    }
}

fn still_reserved(name: &str, request: &Retirement, cause: &Failure) -> Failure {
    let message = format!(
        "the name `{name}` stays reserved, because the removed agent's access cannot be ended: {}",
        cause.message
    );
    // Without this option, another namespace could get the name.
    let option = request.to_namespace.as_ref();
    let option = option.map_or_else(String::new, |namespace| {
        format!(" --to-namespace {namespace}")
    });
    Failure::new(FailureKind::Refused, message).hint(format!(
        "fix that and run `kgents agents remove {name}{option}`; with --keep-access, the next agent \
         of this name gets what is left"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hint_after_a_failed_release_keeps_the_namespace() {
        let request = Retirement {
            to_namespace: Some("research".to_owned()),
            ..Retirement::default()
        };
        let hint = still_reserved("calc", &request, &invalid("no"))
            .hint
            .unwrap();
        assert!(
            hint.contains("`kgents agents remove calc --to-namespace research`"),
            "{hint}"
        );
    }
}

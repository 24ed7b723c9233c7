//! The owners of tasks and conversations, as sidecars report them and look them up.

use crate::accounting::Admission;
use crate::shipped::{Rejection, Sender};
use crate::sidecars::Sidecars;
use bytes::Bytes;
use kgents_audit::AgentAuditEvent;
use kgents_peer::conversations::ClaimRequest;
use kgents_peer::identity;
use kgents_peer::messages::{HolderRequest, OwnersRequest, StartedTasks};
use kgents_peer::server::json;
use kgents_ports::blocking;
use kgents_ports::delegation::{Hop, PROOF_TTL_MS};
use kgents_ports::ownership::first_use::FIRST_USES;
use kgents_ports::ownership::{TaskOwner, caller, conversations_with};
use kgents_ports::principal::Principal;
use kgents_types::Failure;
use kgents_types::validate::ID_BYTES_MAX;
use std::sync::Arc;

/// The maximum number of ownership records in an event. One call needs up to three: its task, and
/// the conversations that the caller and the agent name.
const OWNERS_MAX: usize = 8;

impl Sidecars {
    /// Looks up task owners. A sidecar may see its agent's tasks and conversations, and those that
    /// its agent serves.
    pub(crate) async fn owners(
        &self,
        (principal, permit): Admission,
        query: OwnersRequest,
    ) -> Result<Bytes, Failure> {
        let served = self.served(&principal).map(str::to_owned);
        let catalog = Arc::clone(&self.services.exchange.catalog);
        let is_own_agents = |agent: &String| query.caller == conversations_with(agent);
        let conversation = served.clone().filter(is_own_agents).zip(query.task.clone());
        let quota = self.quotas.of(&principal);
        let reading = blocking(move || {
            let _permit = permit;
            let own_name = caller(&principal);
            let is_visible = |owner: &TaskOwner| {
                let holder = if owner.is_task() {
                    &owner.caller
                } else {
                    &owner.agent
                };
                *holder == own_name
                    || served
                        .as_ref()
                        .is_some_and(|agent| is_served_by(owner, agent))
            };
            let mut owners = Vec::new();
            for name in [&query.caller, &unverified(&query.caller)] {
                let found = match &query.task {
                    Some(task) => catalog.records(name, task)?,
                    None if *name != own_name && served.is_none() => Vec::new(),
                    None if name == FIRST_USES => Vec::new(),
                    None => {
                        let owned = catalog.owned(name)?.into_values();
                        owned.flat_map(|tasks| tasks.into_values()).collect()
                    }
                };
                owners.extend(found.into_iter().filter(is_visible).map(|owner| TaskOwner {
                    caller: query.caller.clone(),
                    ..owner
                }));
            }
            Ok(owners)
        });
        let mut owners = reading.await?;
        if let Some((agent, context)) = conversation.filter(|_| owners.is_empty()) {
            let _permit = quota.enter_fan_out().await?;
            owners = self.owners_at_replicas(&agent, &context).await?;
        }
        Ok(json(&owners))
    }

    /// The owners of a conversation that other sidecars of `agent` may not have reported yet.
    async fn owners_at_replicas(
        &self,
        agent: &str,
        context: &str,
    ) -> Result<Vec<TaskOwner>, Failure> {
        let endpoints = self.endpoints();
        let sidecars = endpoints.get(agent).map(|item| &item.endpoint);
        match sidecars.filter(|sidecars| !sidecars.replica_ids().is_empty()) {
            Some(sidecars) => {
                let peers = &self.certificates.peers;
                peers.remembered_owners(sidecars, agent, context).await
            }
            None => Ok(Vec::new()),
        }
    }

    /// Answers whether the caller of a direct call may begin a conversation at the sidecar's agent, and
    /// gives an unused id to that caller. Without proof of the caller, it only answers whether the id is
    /// unused. So a sidecar can neither claim for others, nor test who owns an id.
    pub(crate) async fn claim(
        &self,
        (principal, permit): Admission,
        request: ClaimRequest,
    ) -> Result<Bytes, Failure> {
        let catalog = Arc::clone(&self.services.exchange.catalog);
        let certificates = Arc::clone(&self.certificates);
        let now_ms = self.services.clock.now_ms();
        let is_serving = self.served(&principal).is_some();
        blocking(move || {
            let _permit = permit;
            let ClaimRequest { context, hop } = request;
            let hop = hop.and_then(|hop| certificates.peers.verify(hop, principal.svid()).ok());
            let is_recent = |at_ms: u64| now_ms.saturating_sub(at_ms) <= PROOF_TTL_MS;
            let hop = hop.filter(|hop| is_serving && hop.proven_ms.is_some_and(is_recent));
            let record = hop.and_then(|hop| proven_claim(&hop, principal.agent_name(), &context));
            let is_granted = match &record {
                Some(record) => catalog.claim(record, None)?,
                None => catalog.records(FIRST_USES, &context)?.is_empty(),
            };
            tracing::debug!(
                agent = principal.agent_name(),
                is_proven = record.is_some(),
                is_granted,
                "answering a sidecar's claim of a conversation"
            );
            Ok(json(&is_granted))
        })
        .await
    }

    /// Records the holder of one of the sidecar's own conversations, if that agent exists. The next
    /// checkpoint stores it.
    pub(crate) fn store_holder(&self, principal: &Principal, request: HolderRequest) -> Bytes {
        let catalog = &self.services.exchange.catalog;
        let is_known = catalog.directory().agent(&request.holder.agent).is_some();
        let record = TaskOwner::of_holder(caller(principal), &request.context, request.holder);
        json(&record.is_some_and(|record| is_known && catalog.own(&record)))
    }
}

impl Sender<'_> {
    /// Returns the task owners in an event, if they belong to its caller at the sidecar's agent. A
    /// conversation may be the original caller's. It counts at other agents only if its owner is proven.
    pub(crate) fn owners(
        &self,
        event: &AgentAuditEvent,
        mut owners: StartedTasks,
    ) -> Result<StartedTasks, Rejection> {
        if owners.is_empty() {
            return Ok(owners);
        }
        let spec = &event.spec;
        let agent = self.principal.agent_name();
        let caller_name = identity::principal(&spec.agent.svid, self.principal.trust_domain());
        let caller_name = caller_name
            .as_ref()
            .map(caller)
            .ok_or(Rejection::FalseClaim)?;
        let home = self.principal.trust_domain();
        let key_of = |svid: &str| {
            caller(&Principal::parse(svid, home).unwrap_or_else(|_| Principal::anonymous(home)))
        };
        let chain = event.metadata.chain.as_ref();
        let origin = chain.and_then(|chain| Some(key_of(&chain.on_behalf_of.as_ref()?.svid)));
        let named_origin = origin
            .clone()
            .or_else(|| event.unverified_origin().map(key_of));
        let is_callers = |owner: &TaskOwner| {
            let is_held = if owner.is_task() {
                owner.caller == caller_name
            } else {
                owner.agent == caller_name || Some(&owner.agent) == named_origin.as_ref()
            };
            is_served_by(owner, agent) && is_held && owner.task.len() <= ID_BYTES_MAX
        };
        if spec.action.target != agent
            || owners.len() > OWNERS_MAX
            || !owners.iter().all(is_callers)
        {
            return Err(Rejection::FalseClaim);
        }
        if event.metadata.caller_unverified {
            let tasks = owners.iter_mut().filter(|owner| owner.is_task());
            tasks.for_each(|owner| owner.caller = unverified(&caller_name));
        }
        for owner in owners.iter_mut().filter(|owner| !owner.is_task()) {
            let is_delegated = owner.agent != caller_name || owner.on_behalf_of.is_some();
            let begun_for = owner.on_behalf_of.as_ref().unwrap_or(&owner.agent);
            owner.is_unverified = event.metadata.caller_unverified
                || (is_delegated && Some(begun_for) != origin.as_ref());
            // The caller's event names the request, whose agents may pass on an id that this one generated.
            if named_origin.is_none() && !is_delegated {
                owner.request.clone_from(&event.metadata.caller_event);
            }
        }
        Ok(owners)
    }
}

/// The record that a verified chain proves for the conversation `context`. Its last caller is `agent`,
/// whose sidecar has continued the chain to the nucleus.
fn proven_claim(hop: &Hop, agent: &str, context: &str) -> Option<TaskOwner> {
    match hop.callers.as_slice() {
        [origin, .., _] if origin.conversation() == Some(context) => {
            TaskOwner::of_conversation(agent, context, caller(origin))
        }
        [origin, .., delegate, _] => Some(TaskOwner {
            on_behalf_of: Some(caller(origin)),
            request: Some(hop.request.to_string()),
            ..TaskOwner::of_conversation(agent, context, caller(delegate))?
        }),
        _ => None,
    }
}

/// Returns the owner name for an unverified caller's tasks. Only the serving agent's sidecars look
/// it up, so a false claim cannot affect the real caller's tasks.
fn unverified(caller: &str) -> String {
    format!("unverified/{caller}")
}

/// Whether this agent serves the task or conversation.
fn is_served_by(owner: &TaskOwner, agent: &str) -> bool {
    if owner.is_task() {
        owner.agent == agent
    } else {
        owner.caller == conversations_with(agent)
    }
}

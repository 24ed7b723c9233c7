//! The owners of tasks and conversations, as sidecars report them and look them up.

use crate::accounting::Admission;
use crate::shipped::{Rejection, Sender};
use crate::sidecars::Sidecars;
use bytes::Bytes;
use kgents_audit::AgentAuditEvent;
use kgents_peer::identity;
use kgents_peer::messages::{HolderRequest, OwnersRequest, StartedTasks};
use kgents_peer::server::json;
use kgents_ports::blocking;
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
        blocking(move || {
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
            Ok(json(&owners))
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
    /// conversation may be the original caller's.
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
        let origin = event
            .metadata
            .chain
            .as_ref()
            .and_then(|chain| chain.on_behalf_of.as_ref());
        let origin = origin.map(|origin| {
            let origin = Principal::parse(&origin.svid, home);
            caller(&origin.unwrap_or_else(|_| Principal::anonymous(home)))
        });
        let is_callers = |owner: &TaskOwner| {
            let is_held = if owner.is_task() {
                owner.caller == caller_name
            } else {
                owner.agent == caller_name || Some(&owner.agent) == origin.as_ref()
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
        Ok(owners)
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

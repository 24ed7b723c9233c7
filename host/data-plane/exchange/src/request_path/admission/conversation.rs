//! Checks that a message's conversation is its caller's. An agent sees the mesh as one client, so
//! it could leak another caller's messages.
//!
//! The conversation of a request belongs to the original caller at every agent. An agent that acts
//! for her uses it under her name, so it keeps no right to it when the chain ends.
//!
//! The records at the message's agent decide. If it has none, the id's first use at any agent does.

use crate::request_path::Refusal;
use crate::request_path::operation_facts::message_of;
use kgents_directory::Agent;
use kgents_ports::delegation::{Hop, Role};
use kgents_ports::ownership::{
    TaskOwner, caller, conversations_with, holders_of, on_behalf_of, shared_with,
};
use kgents_ports::principal::Principal;
use kgents_ports::{Catalog, Upstream};
use kgents_types::caller::{CallerRef, PrincipalKind};
use kgents_types::{Call, Failure, FailureKind};

/// A caller's right to a message's conversation, for its interaction to record.
#[derive(Debug)]
pub(crate) enum Claim<'a> {
    /// The conversation `context` belongs to `owner`, or is new.
    Own { owner: String, context: &'a str },
    /// The original caller takes over the conversation that agents have begun for her.
    TakeOver(Box<TaskOwner>),
}

/// Gives the original caller the conversation of her request. That is the `contextId` of her
/// message, else that of the task which it continues, else the one that her agent has answered with.
pub(crate) fn find(
    catalog: &dyn Catalog,
    role: Role,
    principal: Principal,
    call: &Call,
    hop: &mut Hop,
    of_task: Option<&str>,
) -> Principal {
    let sent = message_of(call).and_then(|message| message.context_id.as_deref());
    let Some(origin) = hop.callers.first_mut() else {
        return principal.in_conversation(sent.or(of_task));
    };
    // If the records cannot be read, nothing is shared, and the claim reports the failure.
    if let Some(context) = sent.filter(|_| origin.conversation().is_none())
        && let Ok(Some(request)) = first_request(catalog, role, origin, context)
        && request == hop.request.as_str()
    {
        *origin = origin.clone().in_conversation(sent);
    }
    principal
}

/// The request in which an agent gave `origin` this new `contextId`. Sidecars do not know it.
fn first_request(
    catalog: &dyn Catalog,
    role: Role,
    origin: &Principal,
    context: &str,
) -> Result<Option<String>, Failure> {
    if role != Role::Nucleus {
        return Ok(None);
    }
    let holders = catalog.records(&holders_of(&caller(origin)), context)?;
    Ok(holders.into_iter().find_map(|holder| holder.request))
}

/// The inputs of the conversation step.
pub(super) struct Conversations<'a> {
    pub catalog: &'a dyn Catalog,
    pub upstream: &'a dyn Upstream,
    pub role: Role,
}

impl Conversations<'_> {
    /// Claims a message's conversation, so that no other caller can take it while the agent answers.
    /// Any caller may take an id that no agent has a conversation for.
    pub async fn claim<'a>(
        &self,
        principal: &Principal,
        hop: Option<&Hop>,
        agent: &Agent,
        call: &'a Call,
    ) -> Result<Option<Claim<'a>>, Failure> {
        let Some(context) = message_of(call).and_then(|message| message.context_id.as_deref())
        else {
            return Ok(None);
        };
        let mut owners = self
            .catalog
            .records(&conversations_with(&agent.name), context)?;
        if owners.is_empty() {
            owners = self.upstream.unreported_owners(agent, context).await?;
        }
        let claim = claim_among(self.catalog, self.role, principal, agent, context, &owners)?;
        if owners.is_empty()
            && let Some(Claim::Own { owner, .. }) = &claim
            && let Some(mut record) =
                TaskOwner::of_conversation(&agent.name, context, owner.clone())
        {
            record.on_behalf_of = on_behalf_of(principal).filter(|origin| origin != owner);
            if record.on_behalf_of.is_some() {
                record.request = hop.map(|hop| hop.request.to_string());
            }
            if !self.catalog.claim(&record, hop)? {
                tracing::debug!(
                    agent = agent.name,
                    "refusing a conversation that another caller has begun at another agent"
                );
                return Err(not_found(context));
            }
        }
        Ok(claim)
    }
}

/// The caller's right to a conversation that has these `owners` at `agent`.
fn claim_among<'a>(
    catalog: &dyn Catalog,
    role: Role,
    principal: &Principal,
    agent: &Agent,
    context: &'a str,
    owners: &[TaskOwner],
) -> Result<Option<Claim<'a>>, Failure> {
    let is_taken_over = owners.iter().any(|record| record.is_taken_over);
    let is_open_to = |name: &str| {
        // A caller that has returned to an expired conversation has a record and a tombstone.
        let mut records = owners
            .iter()
            .filter(|record| {
                record.belongs_to(name) && !(is_taken_over && record.on_behalf_of.is_some())
            })
            .peekable();
        let is_own = records.peek().is_some()
            && records.all(|record| record.is_visible_to(principal, Some(agent)));
        owners.is_empty() || is_own
    };
    let own = caller(principal);
    let origin = caller(principal.origin());
    let is_origins = principal.chain().is_none() || shared_with(principal, context).is_some();
    if is_origins && is_open_to(&origin) {
        Ok(Some(Claim::Own {
            owner: origin,
            context,
        }))
    } else if is_origins && was_begun_for_origin(catalog, role, principal, context, owners)? {
        let record = TaskOwner::of_conversation(&agent.name, context, origin);
        Ok(record.map(|record| {
            Claim::TakeOver(Box::new(TaskOwner {
                replica: owners.iter().find_map(|record| record.replica),
                is_taken_over: true,
                ..record
            }))
        }))
    } else if is_open_to(&own) {
        Ok(Some(Claim::Own {
            owner: own,
            context,
        }))
    } else {
        Err(not_found(context))
    }
}

fn not_found(context: &str) -> Failure {
    let message = format!("conversation `{context}` not found");
    let failure = Failure::new(FailureKind::InvalidParams, message)
        .hint("omit `contextId` to start a new one");
    Refusal::naming_rule(Refusal::CONVERSATION_OWNER, failure)
}

/// Whether agents used the conversation for the original caller before its id reached her. An
/// orchestrator generates the id, and calls its workers before it answers.
fn was_begun_for_origin(
    catalog: &dyn Catalog,
    role: Role,
    principal: &Principal,
    context: &str,
    owners: &[TaskOwner],
) -> Result<bool, Failure> {
    let origin = principal.origin();
    if !owners.iter().all(|record| record.is_for(&caller(origin))) {
        return Ok(false);
    }
    // Another cluster has the same records for its own agents, and has checked them.
    let is_of_cluster = |record: &TaskOwner| match PrincipalKind::split_owner(&record.agent) {
        Some((PrincipalKind::Agent, id)) => {
            CallerRef::of(id).is_some_and(|agent| agent.trust_domain() == principal.trust_domain())
        }
        _ => false,
    };
    let is_vouched = principal.home_cluster().is_some()
        && principal.chain().is_none()
        && owners.iter().any(is_of_cluster);
    let request = first_request(catalog, role, origin, context)?;
    Ok(is_vouched || (request.is_some() && owners.iter().any(|record| record.request == request)))
}

/// The caller under whose name `principal` uses a conversation that it has claimed or received.
pub(crate) fn owner(
    catalog: &dyn Catalog,
    principal: &Principal,
    agent: &str,
    context: &str,
) -> Result<String, Failure> {
    if let Some(origin) = shared_with(principal, context) {
        let owners = catalog.records(&conversations_with(agent), context)?;
        if owners.iter().any(|record| record.agent == origin) {
            return Ok(origin);
        }
    }
    Ok(caller(principal))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request_path::admission::fakes::*;
    use futures_util::FutureExt as _;
    use kgents_types::Message;

    #[test]
    fn a_conversation_can_be_claimed_if_it_is_new_or_the_callers() {
        let record = TaskOwner::of_conversation(AGENT, "hers", caller(&ada()));
        let elsewhere = TaskOwner::of_conversation("other", "elsewhere", caller(&ada()));
        let first_use = elsewhere.and_then(|record| record.first_use());
        let catalog = FakeCatalog(record.into_iter().chain(first_use).collect());
        let conversations = Conversations {
            catalog: &catalog,
            upstream: &FakeUpstream::default(),
            role: Role::Nucleus,
        };
        let owner_after = |principal: Principal, context: &str| {
            let call = send(Message {
                context_id: Some(context.to_owned()),
                ..message()
            });
            let agent = agent();
            let claiming = conversations.claim(&principal, None, &agent, &call);
            match claiming.now_or_never().unwrap() {
                Ok(Some(Claim::Own { owner, .. })) => Ok(owner),
                Ok(other) => panic!("{other:?}"),
                Err(failure) => Err(failure.kind),
            }
        };
        assert_eq!(owner_after(user("eve"), "new"), Ok(caller(&user("eve"))));
        for context in ["hers", "elsewhere"] {
            assert_eq!(owner_after(ada(), context), Ok(caller(&ada())));
            assert_eq!(
                owner_after(user("eve"), context),
                Err(FailureKind::InvalidParams)
            );
        }
    }
}

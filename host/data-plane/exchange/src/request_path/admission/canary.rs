//! Sends a share of a named agent's new conversations to the canary that a reflex has chosen. Later
//! calls go to whichever of the two holds their task or conversation.

use super::policy::Authorizer;
use crate::request_path::operation_facts::message_of;
use kgents_codecs::card::media_type;
use kgents_directory::{Agent, Status};
use kgents_ports::ownership::{caller, conversations_with, shared_with};
use kgents_ports::principal::Principal;
use kgents_ports::{Action, Catalog, PolicyRequest, Resource, Verdict};
use kgents_types::{Call, Failure, Operation, Target};
use sha2::{Digest as _, Sha256};
use std::sync::Arc;

/// Returns the canary of the agent that `call` names, if the call goes there.
pub(crate) fn find(
    catalog: &dyn Catalog,
    authorizer: Authorizer<'_>,
    event: &str,
    principal: &Principal,
    call: &Call,
    verdict: &Verdict,
) -> Result<Option<Arc<Agent>>, Failure> {
    let (Some(canary), Target::Agent(named)) = (&verdict.canary, &call.target) else {
        return Ok(None);
    };
    let Some(agent) = catalog.directory().agent(&canary.agent).cloned() else {
        return Ok(None);
    };
    let own = caller(principal);
    if let Some(task) = task_of(call) {
        let owners = catalog.owners(&own, task)?;
        return Ok((owners.contains(&agent.name) && !owners.contains(named)).then_some(agent));
    }
    let Some(message) = message_of(call) else {
        return Ok(None);
    };
    for task in &message.reference_task_ids {
        let owners = catalog.owners(&own, task)?;
        if owners.contains(named) || owners.contains(&agent.name) {
            return Ok((!owners.contains(named)).then_some(agent));
        }
    }
    if let Some(context) = &message.context_id {
        let owners = |agent| catalog.records(&conversations_with(agent), context);
        if !owners(named)?.is_empty() {
            return Ok(None);
        }
        let owners = owners(&agent.name)?;
        if !owners.is_empty() {
            let origin = shared_with(principal, context).unwrap_or_else(|| own.clone());
            let mut owners = owners.iter();
            let is_own = owners.any(|owner| owner.belongs_to(&own) || owner.is_for(&origin));
            return Ok(is_own.then_some(agent));
        }
    }
    // Concurrent first messages of one conversation must get the same agent.
    let key = message.context_id.as_deref().unwrap_or(event);
    let can_serve =
        agent.status() != Status::Failed && (agent.card.streaming || !call.operation.streams());
    if !can_serve || sample(key) >= canary.share {
        return Ok(None);
    }
    let files = media_type::of_files(message);
    if agent.card.unaccepted(&files).is_some() {
        return Ok(None);
    }
    let requests = [Action::List, Action::Invoke]
        .map(|action| PolicyRequest::new(action, Resource::Agent(&agent)));
    let decisions = authorizer.evaluate_all(principal, &requests)?;
    let is_allowed = matches!(&*decisions, [list, invoke] if list.allowed && invoke.allowed);
    Ok(is_allowed.then_some(agent))
}

/// The task that a call continues or reads.
fn task_of(call: &Call) -> Option<&String> {
    match &call.operation {
        Operation::SendMessage(message) | Operation::StreamMessage(message) => {
            message.task_id.as_ref()
        }
        Operation::GetTask(task)
        | Operation::CancelTask(task)
        | Operation::SubscribeToTask(task) => Some(&task.task_id),
        Operation::PushConfig(push) => Some(&push.task_id),
        _ => None,
    }
}

/// Maps a key uniformly to a number from 0.0 up to, but not including, 1.0.
fn sample(key: &str) -> f64 {
    let digest = Sha256::digest(key);
    let bytes = digest.first_chunk().copied().unwrap_or_default();
    f64::from(u32::from_be_bytes(bytes)) / (f64::from(u32::MAX) + 1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_of_consecutive_ids_is_sampled() {
        let samples: Vec<f64> = (0..10_000).map(|id| sample(&id.to_string())).collect();
        assert!(samples.iter().all(|sample| (0.0..1.0).contains(sample)));
        let tenth = samples.iter().filter(|sample| **sample < 0.1).count();
        assert!((900..1_100).contains(&tenth), "{tenth}");
    }
}

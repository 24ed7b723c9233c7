//! Forwards task operations to the agent that runs the task, for its owner only. Another
//! caller's task is reported as not found.

use super::interaction::Interaction;
use super::message::no_streams;
use super::subscription::lacks_task;
use super::{Done, Exchange};
use crate::ownership::caller;
use crate::ownership::conversations_with;
use crate::ports::Action;
use crate::principal::Principal;
use kgents_directory::Agent;
use kgents_types::{Call, Failure, FailureKind, Operation, Target};
use std::sync::Arc;

impl Exchange {
    pub(super) async fn task(
        &self,
        it: &mut Interaction,
        who: &Principal,
        call: &Call,
        asked: (&str, Action),
    ) -> Result<Done, Failure> {
        let agent = self.runner(it, who, call, asked)?;
        if call.operation.streams() && !agent.card.streaming {
            return Err(no_streams(&agent).hint("poll the task with GetTask"));
        }
        self.intend(it).await?;
        if let Operation::SubscribeToTask(task) = &call.operation
            && lacks_task(call, &agent)
        {
            return Box::pin(self.subscribe(it, who, call, (&agent, task))).await;
        }
        self.forward(it, who, call, &agent).await
    }

    /// The agent that runs a task, if it is the caller's, who may do that to it.
    pub fn runner(
        &self,
        it: &mut Interaction,
        who: &Principal,
        call: &Call,
        (task, action): (&str, Action),
    ) -> Result<Arc<Agent>, Failure> {
        self.run_pre_route_rules(it, who, call)?;
        let agent = match &call.target {
            Target::Agent(name) => self.router.by_name(name)?.0,
            Target::Mesh => self.owner_of(who, task)?,
        };
        it.target.clone_from(&agent.name);
        self.authorize_agent(it, who, &agent, action)?;
        self.screen_at(it, who, call, (&agent.name, None))?;
        it.agent = Some(agent.name.clone());
        self.check_owner(who, &agent, task)?;
        it.processing.task = Some(task.to_owned());
        Ok(agent)
    }

    /// The one agent on which the caller owns this task.
    pub(super) fn owner_of(&self, who: &Principal, task: &str) -> Result<Arc<Agent>, Failure> {
        let agents = self.evidence.owners(&caller(who), task)?;
        let directory = self.evidence.directory();
        match agents.as_slice() {
            [one] => directory.agent(one).cloned().ok_or_else(|| not_found(task)),
            [] => Err(not_found(task)),
            _ => Err(Failure::new(
                FailureKind::InvalidParams,
                format!("`id`: you have a task `{task}` on more than one agent"),
            )
            .hint("send the request to the agent's own URL, /agents/NAME")),
        }
    }

    /// Fails for a conversation that others have with this agent: for the agent the mesh is
    /// one client, and it could answer from what they said. One that nobody has is free.
    pub(super) fn check_conversation(
        &self,
        who: &Principal,
        agent: &Agent,
        context: &str,
    ) -> Result<(), Failure> {
        let with = conversations_with(&agent.name);
        let owners = self.evidence.owners(&with, context)?;
        if owners.is_empty() || owners.contains(&caller(who)) {
            return Ok(());
        }
        let message = format!("conversation `{context}` not found");
        Err(Failure::new(FailureKind::InvalidParams, message)
            .hint("omit `contextId` to start a new one"))
    }

    /// Fails as if the task did not exist when it is not the caller's.
    pub(super) fn check_owner(
        &self,
        who: &Principal,
        agent: &Agent,
        task: &str,
    ) -> Result<(), Failure> {
        let owners = self.evidence.owners(&caller(who), task)?;
        if owners.contains(&agent.name) {
            Ok(())
        } else {
            Err(not_found(task))
        }
    }
}

fn not_found(task: &str) -> Failure {
    Failure::new(
        FailureKind::TaskNotFound,
        format!("task `{task}` not found"),
    )
    .hint("a task is visible only to the caller that started it, at the agent that runs it")
}

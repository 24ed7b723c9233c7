//! Forwards task operations to the agent that runs the task, for its owner only. Another
//! caller's task is reported as not found.

use super::interaction::Interaction;
use super::message::no_streams;
use super::subscription::omits_initial_task;
use super::{Done, Exchange};
use kgents_directory::Agent;
use kgents_ports::Action;
use kgents_ports::ownership::{TaskOwner, caller, conversations_with};
use kgents_ports::principal::Principal;
use kgents_types::{Call, Failure, FailureKind, Operation, Target};
use std::sync::Arc;

impl Exchange {
    pub(super) async fn task(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        task_id: &str,
        action: Action,
    ) -> Result<Done, Failure> {
        if let Some(approval) = kgents_types::approval_of_task(task_id) {
            let serving = self.approval_task(interaction, principal, call, approval, action);
            if let Some(done) = Box::pin(serving).await? {
                return Ok(done);
            }
        }
        let agent = self.runner(interaction, principal, call, task_id, action)?;
        if call.operation.streams() && !agent.card.streaming {
            return Err(no_streams(&agent).hint("poll the task with GetTask"));
        }
        self.intend(interaction).await?;
        if let Operation::SubscribeToTask(task) = &call.operation
            && omits_initial_task(call, &agent)
        {
            return Box::pin(self.subscribe(interaction, principal, call, &agent, task)).await;
        }
        if action == Action::CancelTask {
            // The caller's wish ends the chain, even if the agent goes on.
            self.end_task(&agent.name, task_id);
        }
        self.forward(interaction, principal, call, &agent).await
    }

    /// Returns the agent that runs `task`, if the caller owns the task and may perform `action`.
    pub fn runner(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        task: &str,
        action: Action,
    ) -> Result<Arc<Agent>, Failure> {
        self.run_pre_route_rules(interaction, principal, call)?;
        let agent = match &call.target {
            Target::Agent(name) => self.router.by_name(name)?.0,
            Target::Mesh => self.owner_of(principal, task)?,
        };
        interaction.target.clone_from(&agent.name);
        self.authorize_agent(interaction, principal, &agent, action)?;
        self.check_post_route_rules(interaction, principal, call, &agent.name, None)?;
        interaction.agent = Some(agent.name.clone());
        self.check_owner(principal, &agent, task)?;
        interaction.processing.task = Some(task.to_owned());
        Ok(agent)
    }

    /// The one agent on which the caller owns this task.
    pub(super) fn owner_of(
        &self,
        principal: &Principal,
        task: &str,
    ) -> Result<Arc<Agent>, Failure> {
        let agents = self.catalog.owners(&caller(principal), task)?;
        let directory = self.catalog.directory();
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

    /// Fails if another caller owns the conversation. The agent sees the mesh as one client, so it
    /// could leak that caller's messages. Any caller may take an unowned conversation.
    pub(super) fn check_conversation(
        &self,
        principal: &Principal,
        agent: &Agent,
        context: &str,
    ) -> Result<(), Failure> {
        let key = conversations_with(&agent.name);
        let (owners, own) = (self.catalog.records(&key, context)?, caller(principal));
        let is_own = |it: &TaskOwner| it.agent == own && it.is_visible_to(principal, Some(agent));
        if owners.is_empty() || owners.iter().any(is_own) {
            return Ok(());
        }
        let message = format!("conversation `{context}` not found");
        Err(Failure::new(FailureKind::InvalidParams, message)
            .hint("omit `contextId` to start a new one"))
    }

    /// Fails as if the task did not exist when it is not the caller's.
    pub(super) fn check_owner(
        &self,
        principal: &Principal,
        agent: &Agent,
        task: &str,
    ) -> Result<(), Failure> {
        let owners = self.catalog.records(&caller(principal), task)?;
        let mut owners = owners.iter().filter(|owner| owner.agent == agent.name);
        if owners.any(|owner| owner.is_visible_to(principal, Some(agent))) {
            Ok(())
        } else {
            Err(not_found(task))
        }
    }
}

pub(super) fn not_found(task: &str) -> Failure {
    Failure::new(
        FailureKind::TaskNotFound,
        format!("task `{task}` not found"),
    )
    .hint("a task is visible only to the caller that started it, at the agent that runs it")
}

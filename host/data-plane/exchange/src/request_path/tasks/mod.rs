//! Forwards task operations to the agent that runs the task, for its owner only. Another
//! caller's task is reported as not found.

mod list;
mod open_tasks;
pub(crate) mod subscription;

use crate::request_path::admission::readiness::no_streams;
use crate::request_path::admission::{canary, owner};
use crate::request_path::{Done, Exchange, Interaction};
use kgents_directory::Agent;
use kgents_ports::Action;
use kgents_ports::principal::Principal;
use kgents_types::{Call, Failure, FailureKind, Operation, Target};
use std::sync::Arc;
use subscription::omits_initial_task;

/// The agent that runs a task.
struct Runner {
    agent: Arc<Agent>,
    /// The call about the task, if a reflex has changed it.
    changed: Option<Box<Call>>,
}

impl Exchange {
    pub(crate) async fn task(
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
        let Runner { agent, changed } =
            self.find_runner(interaction, principal, call, task_id, action)?;
        let call = changed.as_deref().unwrap_or(call);
        if call.operation.streams() && !agent.card.streaming {
            return Err(no_streams(&agent).hint("poll the task with GetTask"));
        }
        self.note_card_subject(&mut interaction.context, principal, &agent, call)
            .await?;
        self.intend(interaction).await?;
        self.begin_response_rules(interaction, principal, call);
        if let Operation::SubscribeToTask(task) = &call.operation
            && omits_initial_task(call, &agent)
        {
            return Box::pin(self.subscribe(interaction, principal, call, &agent, task)).await;
        }
        if action == Action::CancelTask {
            // The caller's wish ends the chain, even if the agent goes on.
            interaction.cancel_task(&agent.name, task_id);
        }
        self.forward_and_record(interaction, principal, call, &agent)
            .await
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
        let runner = self.find_runner(interaction, principal, call, task, action)?;
        Ok(runner.agent)
    }

    fn find_runner(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        task: &str,
        action: Action,
    ) -> Result<Runner, Failure> {
        let verdict = self.run_pre_route_rules(interaction, principal, call)?;
        let catalog = &*self.catalog;
        let event = &interaction.context.event;
        let canary = canary::find(catalog, self.authorizer(), event, principal, call, &verdict)?;
        let agent = match (canary, &call.target) {
            (Some(canary), _) => canary,
            (None, Target::Agent(name)) => self.router.by_name(name)?.0,
            (None, Target::Mesh) => owner::owner_of(catalog, principal, task)?,
        };
        interaction.set_target(&agent.name);
        self.authorize_agent(interaction, principal, &agent, action)?;
        let call = verdict.changed.as_deref().unwrap_or(call);
        let changed = self
            .check_post_route_rules(interaction, principal, call, &agent.name)
            .map_err(|denial| interaction.refuse(denial.into()))?;
        interaction.set_agent(&agent.name);
        owner::check_owner(catalog, principal, &agent, task)?;
        interaction.context.processing.task = Some(task.to_owned());
        let hop = interaction
            .context
            .trace
            .hop
            .as_ref()
            .filter(|_| principal.chain().is_none());
        if let Some(token) = hop.and_then(|hop| hop.user_token.as_ref()) {
            self.delegation
                .calls
                .renew_task(&agent.name, task, principal, token);
            self.control
                .task_renewed(&agent.name, task, principal, token);
        }
        let changed = changed.or(verdict.changed);
        Ok(Runner { agent, changed })
    }
}

pub(crate) fn not_found(task: &str) -> Failure {
    Failure::new(
        FailureKind::TaskNotFound,
        format!("task `{task}` not found"),
    )
    .hint("a task is visible only to the caller that started it, at the agent that runs it")
}

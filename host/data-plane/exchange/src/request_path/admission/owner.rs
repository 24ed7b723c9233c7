//! Checks that the tasks that a call names are its caller's.

use crate::request_path::operation_facts::message_of;
use crate::request_path::tasks::not_found;
use crate::request_path::{AuditContext, ControlPlane};
use kgents_directory::Agent;
use kgents_ports::Catalog;
use kgents_ports::clock::Clock;
use kgents_ports::ownership::{ANY_CALLER, TaskOwner, caller};
use kgents_ports::principal::Principal;
use kgents_types::{Call, Failure, FailureKind, Operation, approval_of_task};
use std::sync::Arc;

/// The inputs of the task owner step.
pub(super) struct TaskOwners<'a> {
    pub catalog: &'a dyn Catalog,
    /// Has the approvals, in whose tasks messages wait.
    pub control: &'a dyn ControlPlane,
    pub clock: &'a dyn Clock,
}

impl TaskOwners<'_> {
    /// Fails unless the caller owns the task that the call continues, and may refer to the others.
    pub fn check(
        &self,
        context: &AuditContext,
        principal: &Principal,
        agent: &Agent,
        call: &Call,
    ) -> Result<(), Failure> {
        let check = |task: &String| check_owner(self.catalog, principal, agent, task);
        if let Operation::Mcp(request) = &call.operation {
            return request.tasks().iter().try_for_each(check);
        }
        let Some(message) = message_of(call) else {
            return Ok(());
        };
        message.task_id.iter().try_for_each(check)?;
        let is_vouched =
            context.caller.presented.has_own_references || principal.home_cluster().is_some();
        let mut references = message.reference_task_ids.iter();
        references.try_for_each(|task| self.check_reference(principal, agent, task, is_vouched))
    }

    /// Accepts the caller's task at any agent, and one that an earlier caller has begun for the same
    /// original caller. With `is_vouched`, the caller's sidecar or cluster has checked that, and may
    /// know tasks that this process does not.
    fn check_reference(
        &self,
        principal: &Principal,
        agent: &Agent,
        task: &str,
        is_vouched: bool,
    ) -> Result<(), Failure> {
        let origin = caller(principal.origin());
        let mut tasks = self.catalog.records(&caller(principal), task)?;
        let is_vouched = is_vouched && tasks.is_empty();
        // An orchestrator may pass on an id that its user has supplied, so this needs no enforcement.
        tasks.retain(|record| {
            principal.chain().is_none() || record.on_behalf_of.is_none() || record.is_for(&origin)
        });
        let has_target =
            |tasks: &[TaskOwner]| tasks.iter().any(|record| record.agent == agent.name);
        if let Some(chain) = principal.chain().filter(|_| !has_target(&tasks)) {
            for earlier in chain.via.iter().rev().skip(1).chain([&chain.origin]) {
                let records = self.catalog.records(&caller(earlier), task)?;
                tasks.extend(records.into_iter().filter(|record| record.is_for(&origin)));
            }
        }
        if has_target(&tasks) {
            return Ok(());
        }
        let is_elsewhere = !tasks.is_empty() || is_vouched || self.waits_in(principal, task);
        // The agent would take the id for its own task, if it has one.
        if is_elsewhere && !has_target(&self.catalog.records(ANY_CALLER, task)?) {
            Ok(())
        } else {
            Err(not_found(task))
        }
    }

    /// Whether this is a task of the mesh, in which a message of the caller has waited for approval.
    fn waits_in(&self, principal: &Principal, task: &str) -> bool {
        let ticket = approval_of_task(task)
            .and_then(|id| self.control.approvals()?.ticket(id, self.clock.now_ms()));
        ticket.is_some_and(|ticket| {
            let approval = ticket.approval;
            let origin = caller(principal.origin());
            approval.on_behalf_of().unwrap_or(&approval.caller) == origin
                && (approval.caller == origin || approval.caller == caller(principal))
        })
    }
}

/// Whether a message refers to tasks, and the caller has begun them all for this original caller.
pub(crate) fn has_own_references(
    catalog: &dyn Catalog,
    principal: &Principal,
    call: &Call,
) -> bool {
    let tasks = message_of(call).map_or(&[][..], |message| &message.reference_task_ids);
    let is_own = |record: &TaskOwner| {
        principal
            .chain()
            .is_none_or(|chain| record.is_for(&caller(&chain.origin)))
    };
    // If the records cannot be read, the nucleus or admission reports that.
    let records = |task: &String| catalog.records(&caller(principal), task);
    !tasks.is_empty()
        && tasks
            .iter()
            .all(|task| records(task).is_ok_and(|records| records.iter().any(is_own)))
}

/// The one agent on which the caller owns this task.
pub(crate) fn owner_of(
    catalog: &dyn Catalog,
    principal: &Principal,
    task: &str,
) -> Result<Arc<Agent>, Failure> {
    let agents = catalog.owners(&caller(principal), task)?;
    let directory = catalog.directory();
    match agents.as_slice() {
        [name] => directory
            .agent(name)
            .cloned()
            .ok_or_else(|| not_found(task)),
        [] => Err(not_found(task)),
        _ => Err(Failure::new(
            FailureKind::InvalidParams,
            format!("`id`: you have a task `{task}` on more than one agent"),
        )
        .hint("send the request to the agent's own URL, /agents/NAME")),
    }
}

/// Fails as if the task did not exist when it is not the caller's.
pub(crate) fn check_owner(
    catalog: &dyn Catalog,
    principal: &Principal,
    agent: &Agent,
    task: &str,
) -> Result<(), Failure> {
    let owners = catalog.records(&caller(principal), task)?;
    let mut owners = owners.iter().filter(|owner| owner.agent == agent.name);
    if owners.any(|owner| owner.is_visible_to(principal, Some(agent))) {
        Ok(())
    } else {
        Err(not_found(task))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request_path::admission::fakes::*;
    use kgents_ports::clock::SystemClock;
    use kgents_types::Message;

    #[test]
    fn only_its_owner_may_continue_a_task_or_refer_to_it() {
        let catalog = FakeCatalog(vec![TaskOwner::new(
            AGENT.to_owned(),
            "t1".to_owned(),
            caller(&ada()),
        )]);
        let owners = TaskOwners {
            catalog: &catalog,
            control: &FakeControl,
            clock: &SystemClock,
        };
        let continuing = Message {
            task_id: Some("t1".to_owned()),
            ..message()
        };
        let referring = Message {
            reference_task_ids: vec!["t1".to_owned()],
            ..message()
        };
        for call in [continuing, referring].map(send) {
            let check = |principal: Principal| {
                let context = context(&call, std::slice::from_ref(&principal));
                owners.check(&context, &principal, &agent(), &call)
            };
            assert_eq!(check(ada()), Ok(()));
            assert_eq!(check(user("eve")), Err(not_found("t1")));
        }
    }
}

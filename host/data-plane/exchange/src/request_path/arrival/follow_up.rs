//! Continues a task's request in the later messages to that task.

use kgents_ports::delegation::{Delegation, Hop, Role};
use kgents_ports::ownership::{TaskOwner, caller};
use kgents_ports::principal::Principal;
use kgents_ports::{Catalog, Router};
use kgents_types::{Call, DATA_CLASS_HEADER, Operation, Target};

use crate::request_path::Presented;
use crate::request_path::admission::owner::owner_of;

/// The task that a message continues.
pub(crate) fn task_of(call: &Call) -> Option<&str> {
    match &call.operation {
        Operation::SendMessage(message) | Operation::StreamMessage(message) => {
            message.task_id.as_deref()
        }
        _ => None,
    }
}

/// Gives a message the data class and subject of its caller's task. A message of the original
/// caller also joins the task's request, so that one stop and one cap cover all its turns.
pub(super) fn continue_task(
    delegation: &Delegation,
    router: &dyn Router,
    catalog: &dyn Catalog,
    principal: &Principal,
    call: &Call,
    hop: &mut Hop,
    presented: &mut Presented,
) {
    let Some(task) = task_of(call) else {
        return;
    };
    let agent = match &call.target {
        Target::Agent(name) => router.by_name(name).map(|found| found.0),
        Target::Mesh => owner_of(catalog, principal, task),
    };
    // Admission refuses the call, with the reason.
    let Ok(agent) = agent else {
        return;
    };
    let calls = &delegation.calls;
    let inherited = &mut presented.inherited;
    let earlier = calls.of_task(&agent.name, task);
    let earlier = earlier
        .filter(|call| call.hop.callers.last().map(Principal::svid) == Some(principal.svid()));
    let Some(earlier) = earlier else {
        // The owner's record outlasts the chain, and sidecars can read it.
        let key = TaskOwner::new(agent.name.clone(), task.to_owned(), caller(principal));
        if let Some(owner) = catalog.locate(&key) {
            inherited.data_classes.extend(owner.data_class);
            presented.needs_nucleus |= owner.needs_nucleus;
        }
        return;
    };
    let current = earlier.current_hop();
    let declared = current.declarations();
    inherited.data_classes.extend(declared.data_classes);
    inherited.subject = declared.subject.or(inherited.subject.take());
    let is_origin = hop.callers.is_empty() && earlier.hop.callers.len() == 1;
    let conversation = current.origin().and_then(Principal::conversation);
    presented.conversation = conversation.filter(|_| is_origin).map(str::to_owned);
    if !is_origin || delegation.role == Role::Outbound || principal.home_cluster().is_some() {
        return;
    }
    presented.is_follow_up = true;
    hop.request.clone_from(&earlier.hop.request);
    hop.seal.clone_from(&earlier.hop.seal);
    hop.traceparent.clone_from(&earlier.hop.traceparent);
    hop.parent = Some(earlier.hop.request.to_string());
    hop.account = current.account.clone().or(hop.account.take());
    if let Some(token) = &hop.user_token {
        calls.renew_task(&agent.name, task, principal, token);
        hop.user_token = earlier.user_token();
    }
}

/// Adds what the call has inherited to its caller. A sidecar also gets the call with the class in
/// its headers, for the next process.
pub(super) fn inherit(
    role: Role,
    principal: Principal,
    call: &Call,
    presented: &mut Presented,
) -> (Principal, Option<Box<Call>>) {
    let had_class = principal.data_class().is_some();
    let mut principal = principal.inheriting(&presented.inherited);
    if let Some(user) = presented
        .ended
        .as_ref()
        .and_then(|ended| ended.user.as_ref())
    {
        principal = principal.after_request_of(user);
    }
    // A header has room for one class.
    presented.needs_nucleus |= principal.data_classes().nth(1).is_some();
    let is_added = !had_class && role == Role::Outbound;
    let declaring = principal.data_class().filter(|_| is_added).map(|class| {
        let mut call = Box::new(call.clone());
        call.headers
            .push((DATA_CLASS_HEADER.to_owned(), class.to_owned()));
        call
    });
    (principal, declaring)
}

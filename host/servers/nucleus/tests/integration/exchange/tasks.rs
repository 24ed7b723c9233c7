//! A task belongs to the caller that started it.

use super::world::*;
use kgents_audit::DecisionOutcome;
use kgents_exchange::ReplyBody;
use kgents_types::{FailureKind, Operation};

async fn begin(world: &World) {
    world
        .agent
        .set_behavior(AgentBehavior::Answer(task("t1", "TASK_STATE_WORKING")));
    once(world.ask("helper", send("hello")).await).unwrap();
}

fn operations() -> Vec<Operation> {
    let mut follow_up = message("go on");
    follow_up.task_id = Some("t1".into());
    let mut reference = message("like that one");
    reference.reference_task_ids = vec!["t1".into()];
    vec![
        Operation::GetTask(task_call("t1")),
        Operation::CancelTask(task_call("t1")),
        Operation::SendMessage(follow_up.clone()),
        Operation::StreamMessage(follow_up),
        Operation::SendMessage(reference),
    ]
}

#[tokio::test]
async fn the_owner_reads_cancels_and_continues_a_task() {
    let world = World::new();
    begin(&world).await;
    for operation in operations() {
        world
            .agent
            .set_behavior(AgentBehavior::Answer(task("t1", "TASK_STATE_WORKING")));
        once(world.ask("helper", operation).await).unwrap();
    }
    world.is_quiet();
}

#[tokio::test]
async fn a_task_is_found_by_its_id_without_naming_the_agent() {
    let world = World::new();
    begin(&world).await;
    world
        .agent
        .set_behavior(AgentBehavior::Answer(raw(r#"{"id":"t1","status":{}}"#)));
    let reply = world.ask("", Operation::GetTask(task_call("t1"))).await;
    assert_eq!(reply.head.agent.as_deref(), Some("helper"));
    once(reply).unwrap();
}

#[tokio::test]
async fn one_id_at_two_agents_is_two_tasks() {
    let world = World::new();
    for agent in ["helper", "other"] {
        world
            .agent
            .set_behavior(AgentBehavior::Answer(task("t1", "TASK_STATE_WORKING")));
        once(world.ask(agent, send("hello")).await).unwrap();
    }
    let get = || Operation::GetTask(task_call("t1"));
    let failed = failure(world.ask("", get()).await);
    assert_eq!(failed.kind, FailureKind::InvalidParams);
    assert!(failed.hint.is_some(), "{failed}");
    for agent in ["helper", "other"] {
        world
            .agent
            .set_behavior(AgentBehavior::Answer(raw(r#"{"id":"t1","status":{}}"#)));
        let reply = world.ask(agent, get()).await;
        assert_eq!(reply.head.agent.as_deref(), Some(agent));
        once(reply).unwrap();
    }
}

#[tokio::test]
async fn a_task_is_unknown_to_other_callers_and_at_other_agents() {
    let world = World::new();
    begin(&world).await;
    for operation in operations() {
        for (principal, target) in [("eve", "helper"), ("eve", "other"), ("ada", "other")] {
            let is_reference =
                matches!(&operation, Operation::SendMessage(it) if it.task_id.is_none());
            // Its owner may refer to it at any agent.
            if is_reference && principal == "ada" {
                continue;
            }
            let failed = failure(world.ask_as(principal, target, operation.clone()).await);
            assert_eq!(failed.kind, FailureKind::TaskNotFound, "{operation:?}");
            let last = world.outcomes().pop().unwrap();
            assert_eq!(last.spec.decision.outcome, DecisionOutcome::Failed);
        }
    }
    assert_eq!(world.agent.calls(), 1);
    world.is_quiet();
}

#[tokio::test]
async fn a_streamed_task_has_an_owner_from_its_first_event() {
    let world = World::new();
    let working = Event::Say(task("t1", "TASK_STATE_WORKING"));
    world
        .agent
        .set_behavior(AgentBehavior::Stream(vec![working, Event::Hang]));
    let reply = world.ask("helper", stream("hello")).await;
    let ReplyBody::Events(mut events) = reply.body else {
        panic!("a stream is expected");
    };
    events.next().await.unwrap().unwrap();
    world
        .agent
        .set_behavior(AgentBehavior::Answer(raw(r#"{"id":"t1","status":{}}"#)));
    let get = Operation::GetTask(task_call("t1"));
    once(world.ask("helper", get.clone()).await).unwrap();
    let failed = failure(world.ask_as("eve", "helper", get).await);
    assert_eq!(failed.kind, FailureKind::TaskNotFound);
}

#[tokio::test]
async fn a_get_response_cannot_grant_ownership_of_another_task() {
    let world = World::new();
    begin(&world).await;
    world
        .agent
        .set_behavior(AgentBehavior::Answer(raw(r#"{"id":"t2","status":{}}"#)));
    let get = |id| Operation::GetTask(task_call(id));
    once(world.ask("helper", get("t1")).await).unwrap();
    let failed = failure(world.ask("helper", get("t2")).await);
    assert_eq!(failed.kind, FailureKind::TaskNotFound);
}

/// A response with this context id.
fn reply_in(context: &str) -> AgentBehavior {
    let response = serde_json::json!({ "messageId": "a1", "role": "ROLE_AGENT", "parts": [],
        "contextId": context });
    AgentBehavior::Answer(json(serde_json::json!({ "message": response })))
}

fn message_in(context: &str) -> Operation {
    let mut message = message("go on");
    message.context_id = Some(context.into());
    Operation::SendMessage(message)
}

#[tokio::test]
async fn a_conversation_belongs_to_its_caller() {
    let world = World::new();
    // One id from the agent, and one chosen by the caller.
    for first in [send("hello"), message_in("mine")] {
        world.agent.set_behavior(reply_in("given"));
        once(world.ask("helper", first).await).unwrap();
    }
    for context in ["given", "mine"] {
        for agent in ["helper", "other"] {
            let refused = failure(world.ask_as("eve", agent, message_in(context)).await);
            assert_eq!(refused.kind, FailureKind::InvalidParams, "{context}");
            world.agent.set_behavior(reply_in(context));
            once(world.ask_as("ada", agent, message_in(context)).await).unwrap();
        }
    }
    // An agent may give the same id to several callers.
    world.agent.set_behavior(reply_in("given"));
    once(world.ask_as("eve", "helper", send("hello")).await).unwrap();
    world.agent.set_behavior(reply_in("given"));
    once(world.ask_as("eve", "helper", message_in("given")).await).unwrap();
    world.is_quiet();
}

//! Agents that respond after the caller has disconnected or timed out.

use super::cancelled::abandon;
use super::world::*;
use futures_util::FutureExt;
use kgents_audit::DecisionOutcome;
use kgents_types::{FailureKind, Operation, Payload};
use tokio::sync::oneshot;

const HOOK: &str = "https://ada.example/hook";

/// A mesh that does not poll agents.
fn watching() -> World {
    let world = World::with(Setup {
        ask: LONG_TIMEOUT * 2,
        ..Setup::default()
    });
    let admin = world.admin.clone();
    tokio::spawn(async move { admin.watch_tasks().await });
    world
}

/// A message with a push notification config.
fn with_push() -> Operation {
    let mut message = message("hello");
    message.push = Some(json(serde_json::json!({ "url": HOOK })));
    Operation::SendMessage(message)
}

/// Lets the agent respond, and checks that the caller owns the task and is notified.
async fn assert_task_survives(world: &World, answer: oneshot::Sender<Payload>) {
    let finished = world.exchange.detached_calls_finished().now_or_never();
    assert!(finished.is_none(), "shutdown waits for the detached call");
    answer.send(task("t1", "TASK_STATE_COMPLETED")).unwrap();
    world.exchange.detached_calls_finished().await;
    until(|| !world.mailbox.states(HOOK).is_empty()).await;
    assert_eq!(world.mailbox.states(HOOK), ["COMPLETED"]);
    until(|| world.outcomes().len() == 2).await;
    let event = world.outcomes().remove(1).spec;
    let actual = (
        &*event.agent.name,
        event.action.kind.as_str(),
        &*event.action.target,
    );
    assert_eq!(actual, ("ada", "NOTIFY", "helper"));
    assert_eq!(world.mesh().spent, 100, "the call is charged once");
    world.is_quiet();
    // After a restart, too.
    let after = World::with(Setup {
        left: Some((world.store.clone(), world.log.clone())),
        ..Setup::default()
    });
    after
        .agent
        .set_behavior(AgentBehavior::Answer(raw(r#"{"id":"t1","status":{}}"#)));
    let get = || Operation::GetTask(task_call("t1"));
    once(after.ask("", get()).await).unwrap();
    let failed = failure(after.ask_as("eve", "helper", get()).await);
    assert_eq!(failed.kind, FailureKind::TaskNotFound);
}

#[tokio::test]
async fn a_task_whose_caller_hung_up_is_not_lost() {
    let world = watching();
    let (answer, receiver) = oneshot::channel();
    world.agent.set_behavior(AgentBehavior::Later(receiver));
    abandon(&world, with_push(), || world.agent.calls() == 1).await;
    world
        .ended(DecisionOutcome::Failed, Some("CANCELLED"))
        .await;
    assert_task_survives(&world, answer).await;
}

#[tokio::test]
async fn a_task_that_timed_out_is_not_lost() {
    let world = watching();
    let (answer, receiver) = oneshot::channel();
    world.agent.set_behavior(AgentBehavior::Later(receiver));
    let failed = failure(world.ask_until_timeout(with_push()).await);
    assert_eq!(failed.kind, FailureKind::TimedOut);
    assert!(failed.hint.unwrap().contains("ListTasks"));
    let code = FailureKind::TimedOut.code();
    world.ended(DecisionOutcome::Failed, Some(code)).await;
    assert_task_survives(&world, answer).await;
}

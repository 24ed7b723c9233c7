//! Agents that respond after the caller has disconnected or timed out.

use super::cancelled::abandon;
use super::world::*;
use futures_util::FutureExt;
use kgents_audit::DecisionOutcome;
use kgents_exchange::exchange::Limits;
use kgents_types::{FailureKind, Operation, Payload};
use std::time::Duration;
use tokio::sync::oneshot;

const HOOK: &str = "https://ada.example/hook";

/// A mesh with this response timeout that does not poll agents.
fn watching(answer: Duration) -> World {
    let world = World::with(Setup {
        limits: Limits {
            answer,
            idle: LONG_TIMEOUT,
            claim_tokens_max: 100_000,
        },
        ask: LONG_TIMEOUT,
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
async fn is_not_lost(world: &World, answer: oneshot::Sender<Payload>) {
    let stops = world.exchange.detached_calls_finished().now_or_never();
    assert!(stops.is_none(), "a mesh that stops waits for it");
    answer.send(task("t1", "TASK_STATE_COMPLETED")).unwrap();
    world.exchange.detached_calls_finished().await;
    until(|| !world.mailbox.states(HOOK).is_empty()).await;
    assert_eq!(world.mailbox.states(HOOK), ["COMPLETED"]);
    until(|| world.outcomes().len() == 2).await;
    let told = world.outcomes().remove(1).spec;
    let of = (&*told.agent.name, &*told.action.kind, &*told.action.target);
    assert_eq!(of, ("ada", "NOTIFY", "helper"));
    assert_eq!(world.mesh().spent, 100, "it is paid for once");
    world.is_quiet();
    // After a restart, too.
    let after = World::with(Setup {
        left: Some((world.store.clone(), world.log.clone())),
        ..Setup::default()
    });
    after
        .agent
        .will(Act::Answer(raw(r#"{"id":"t1","status":{}}"#)));
    let get = || Operation::GetTask(task_call("t1"));
    once(after.ask("", get()).await).unwrap();
    let failed = failure(after.ask_as("eve", "helper", get()).await);
    assert_eq!(failed.kind, FailureKind::TaskNotFound);
}

#[tokio::test]
async fn a_task_whose_caller_hung_up_is_not_lost() {
    let world = watching(LONG_TIMEOUT);
    let (answer, answered) = oneshot::channel();
    world.agent.will(Act::Later(answered));
    abandon(&world, with_push(), || world.agent.calls() == 1).await;
    world
        .ended(DecisionOutcome::Failed, Some("CANCELLED"))
        .await;
    is_not_lost(&world, answer).await;
}

#[tokio::test]
async fn a_task_that_timed_out_is_not_lost() {
    let world = watching(SHORT_TIMEOUT);
    let (answer, answered) = oneshot::channel();
    world.agent.will(Act::Later(answered));
    let failed = failure(world.ask("helper", with_push()).await);
    assert_eq!(failed.kind, FailureKind::TimedOut);
    assert!(failed.hint.unwrap().contains("ListTasks"));
    let code = FailureKind::TimedOut.code();
    world.ended(DecisionOutcome::Failed, Some(code)).await;
    is_not_lost(&world, answer).await;
}

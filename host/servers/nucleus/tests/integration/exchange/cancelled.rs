//! A caller disconnects at each stage of a call, or the mesh stops.

use super::world::*;
use kgents_audit::DecisionOutcome;
use kgents_audit::simulation::SimDisk;
use kgents_exchange::ReplyBody;
use kgents_types::{FailureKind, Operation};

/// Runs a call until `condition` holds, then drops it.
pub async fn abandon(world: &World, operation: Operation, condition: impl FnMut() -> bool) {
    tokio::select! {
        biased;
        _ = world.ask("helper", operation) => panic!("the call completed before it was dropped"),
        () = until(condition) => {}
    }
}

#[tokio::test]
async fn a_disconnect_during_the_upstream_call_is_charged() {
    // The mesh keeps reading a unary response, but drops a stream.
    for (operation, hung_up) in [(send("hello"), 0), (stream("hello"), 1)] {
        let world = World::new();
        world.agent.set_behavior(AgentBehavior::Hang);
        abandon(&world, operation, || world.agent.calls() == 1).await;
        world
            .ended(DecisionOutcome::Failed, Some("CANCELLED"))
            .await;
        assert_eq!(world.agent.hung_up(), hung_up);
        assert_eq!(world.mesh().spent, 100, "a disconnect is still charged");
    }
}

#[tokio::test]
async fn a_disconnect_before_the_first_event_closes_the_upstream_stream() {
    let world = World::new();
    world
        .agent
        .set_behavior(AgentBehavior::Stream(vec![Event::Hang]));
    abandon(&world, stream("hello"), || world.agent.calls() == 1).await;
    world
        .ended(DecisionOutcome::Failed, Some("CANCELLED"))
        .await;
    assert_eq!(world.agent.hung_up(), 1);
}

#[tokio::test]
async fn a_disconnect_between_events_keeps_task_ownership() {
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
    drop(events);
    world
        .ended(DecisionOutcome::Failed, Some("CANCELLED"))
        .await;
    assert_eq!((world.agent.hung_up(), world.mesh().spent), (1, 100));
    // The task has started, so the caller owns it.
    world
        .agent
        .set_behavior(AgentBehavior::Answer(raw(r#"{"id":"t1","status":{}}"#)));
    let reply = world
        .ask("helper", Operation::GetTask(task_call("t1")))
        .await;
    once(reply).unwrap();
}

#[tokio::test]
async fn a_disconnect_during_the_intent_write_costs_nothing() {
    let disk = SimDisk::new(3);
    let world = World::with(Setup {
        disk: disk.clone(),
        ..Setup::default()
    });
    disk.hold();
    abandon(&world, send("hello"), || world.mesh().reserved == 100).await;
    disk.release();
    world
        .ended(DecisionOutcome::Failed, Some("CANCELLED"))
        .await;
    assert_eq!((world.agent.calls(), world.mesh().spent), (0, 0));
}

#[tokio::test]
async fn a_disconnect_during_the_outcome_write_keeps_the_outcome() {
    let world = World::new();
    let (answer, later) = tokio::sync::oneshot::channel();
    world.agent.set_behavior(AgentBehavior::Later(later));
    let stall_disk = async {
        until(|| world.agent.calls() == 1).await;
        world.disk.hold();
        answer.send(costly(7)).unwrap();
    };
    let call = abandon(&world, send("hello"), || world.mesh().spent == 7);
    tokio::join!(call, stall_disk);
    world.disk.release();
    world.ended(DecisionOutcome::Allowed, None).await;
}

#[tokio::test]
async fn a_call_dropped_before_it_starts_leaves_no_record() {
    let world = World::new();
    drop(
        world
            .exchange
            .handle_inbound(arrival("ada", "helper", send("hello"))),
    );
    assert!(world.records().is_empty());
    world.is_quiet();
}

#[tokio::test]
async fn shutdown_fails_open_calls_and_audits_them() {
    for operation in [send("hello"), stream("hello")] {
        let world = World::new();
        world.agent.set_behavior(AgentBehavior::Hang);
        let stopping = async {
            until(|| world.agent.calls() == 1).await;
            world.exchange.cut_off();
        };
        let (reply, ()) = tokio::join!(world.ask("helper", operation), stopping);
        assert_eq!(failure(reply).kind, FailureKind::Unavailable);
        let code = FailureKind::Unavailable.code();
        world.ended(DecisionOutcome::Failed, Some(code)).await;
        until(|| world.agent.hung_up() == 1).await;
        assert_eq!(
            world.mesh().spent,
            100,
            "unknown usage costs the reservation"
        );
    }
}

#[tokio::test]
async fn shutdown_ends_a_stream_with_an_error() {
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
    world.exchange.cut_off();
    let failed = events.next().await.unwrap().unwrap_err();
    assert_eq!(failed.kind, FailureKind::Unavailable);
    assert!(events.next().await.is_none());
    world
        .ended(DecisionOutcome::Failed, Some(failed.kind.code()))
        .await;
    assert_eq!(
        world.mesh().spent,
        100,
        "unknown usage costs the reservation"
    );
}

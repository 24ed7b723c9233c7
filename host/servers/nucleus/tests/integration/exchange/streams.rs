//! Streams. The outcome is recorded before the last event is sent.

use super::world::*;
use kgents_audit::DecisionOutcome;
use kgents_codecs::Card;
use kgents_exchange::{EventStream, ReplyBody};
use kgents_ports::Action;
use kgents_registry::Entry;
use kgents_types::{FailureKind, McpCall, Operation, Payload};
use std::sync::atomic::Ordering;

async fn open_stream(world: &World, events: Vec<Event>) -> EventStream {
    world.agent.set_behavior(AgentBehavior::Stream(events));
    match world.ask("helper", stream("hello")).await.body {
        ReplyBody::Events(events) => events,
        ReplyBody::Once(result) => panic!("a stream is expected: {result:?}"),
    }
}

/// Edits `helper`'s card.
pub fn amend(world: &World, change: impl FnOnce(&mut serde_json::Value)) {
    let mut raw = value(card("helper").raw());
    change(&mut raw);
    let card = Card::parse(json(raw)).unwrap();
    let entry = Entry {
        card,
        ..entry("helper")
    };
    world.registry.put(vec![entry]).unwrap();
}

/// A status event of another task.
fn other(state: &str) -> Event {
    Event::Say(json(serde_json::json!({ "statusUpdate": {
        "taskId": "other", "status": { "state": state },
    } })))
}

fn working() -> Event {
    Event::Say(task("t1", "TASK_STATE_WORKING"))
}

#[tokio::test]
async fn a_stream_ends_with_a_final_event() {
    for state in [
        "TASK_STATE_COMPLETED",
        "TASK_STATE_FAILED",
        "TASK_STATE_CANCELED",
        "TASK_STATE_REJECTED",
        "TASK_STATE_INPUT_REQUIRED",
    ] {
        let world = World::new();
        let last = Event::Say(task("t1", state));
        let mut events = open_stream(&world, vec![working(), last, working()]).await;
        events.next().await.unwrap().unwrap();
        assert!(world.outcomes().is_empty());
        events.next().await.unwrap().unwrap();
        assert_eq!(
            world.outcomes().len(),
            1,
            "{state}: audited before the last event"
        );
        assert!(events.next().await.is_none(), "{state}");
        let (outcome, reason) = match state {
            "TASK_STATE_FAILED" => (DecisionOutcome::Failed, Some("TASK_FAILED")),
            _ => (DecisionOutcome::Allowed, None),
        };
        world.ended(outcome, reason).await;
        assert_eq!(world.agent.hung_up(), 1);
    }
}

#[tokio::test]
async fn another_tasks_final_event_does_not_end_the_stream() {
    let world = World::new();
    let done = Event::Say(task("t1", "TASK_STATE_COMPLETED"));
    let script = vec![
        working(),
        other("TASK_STATE_INPUT_REQUIRED"),
        other("TASK_STATE_COMPLETED"),
        done,
    ];
    let mut events = open_stream(&world, script).await;
    for _ in 0..3 {
        events.next().await.unwrap().unwrap();
    }
    assert!(world.outcomes().is_empty());
    let last = events.next().await.unwrap().unwrap();
    assert_eq!(last, task("t1", "TASK_STATE_COMPLETED"));
    assert!(events.next().await.is_none());
    world.ended(DecisionOutcome::Allowed, None).await;
}

#[tokio::test]
async fn a_stream_follows_the_task_that_the_request_names() {
    let mut follow_up = message("go on");
    follow_up.task_id = Some("t1".into());
    let subscribe = Operation::SubscribeToTask(task_call("t1"));
    for operation in [Operation::StreamMessage(follow_up), subscribe] {
        let world = World::new();
        world
            .agent
            .set_behavior(AgentBehavior::Answer(task("t1", "TASK_STATE_WORKING")));
        once(world.ask("helper", send("hello")).await).unwrap();
        let done = Event::Say(task("t1", "TASK_STATE_COMPLETED"));
        let script = vec![other("TASK_STATE_COMPLETED"), done];
        world.agent.set_behavior(AgentBehavior::Stream(script));
        let ReplyBody::Events(mut events) = world.ask("helper", operation).await.body else {
            panic!("a stream is expected");
        };
        events.next().await.unwrap().unwrap();
        let last = events.next().await.unwrap().unwrap();
        assert_eq!(last, task("t1", "TASK_STATE_COMPLETED"));
        assert!(events.next().await.is_none());
    }
}

#[tokio::test]
async fn a_stream_stays_open_while_the_task_waits_for_credentials() {
    let waiting = || Event::Say(task("t1", "TASK_STATE_AUTH_REQUIRED"));
    let done = Event::Say(task("t1", "TASK_STATE_COMPLETED"));
    for (script, count) in [(vec![waiting(), working(), done], 3), (vec![waiting()], 1)] {
        let world = World::new();
        let mut events = open_stream(&world, script).await;
        for _ in 0..count {
            events.next().await.unwrap().unwrap();
        }
        assert!(events.next().await.is_none());
        world.ended(DecisionOutcome::Allowed, None).await;
    }
    let world = World::new();
    let mut events = open_stream(&world, vec![waiting(), Event::Hang]).await;
    events.next().await.unwrap().unwrap();
    drop(events);
    world.ended(DecisionOutcome::Allowed, None).await;
}

#[tokio::test]
async fn the_last_reported_usage_is_charged() {
    let world = World::new();
    let usage = |n: u64| {
        Event::Say(json(serde_json::json!({ "statusUpdate": {
            "taskId": "t1", "status": { "state": "TASK_STATE_WORKING" },
            "metadata": { "usage": { "totalTokens": n } },
        } })))
    };
    let done = Event::Say(task("t1", "TASK_STATE_COMPLETED"));
    let mut events = open_stream(&world, vec![usage(10), usage(25), done]).await;
    while let Some(event) = events.next().await {
        event.unwrap();
    }
    world.ended(DecisionOutcome::Allowed, None).await;
    assert_eq!(world.mesh().spent, 25);
}

#[tokio::test]
async fn a_broken_stream_ends_with_an_error_event() {
    let world = World::new();
    let broken = Event::Fail(FailureKind::InvalidAgentResponse);
    let mut events = open_stream(&world, vec![working(), broken, working()]).await;
    events.next().await.unwrap().unwrap();
    let failed = events.next().await.unwrap().unwrap_err();
    assert_eq!(failed.kind, FailureKind::InvalidAgentResponse);
    assert!(events.next().await.is_none());
    let code = FailureKind::InvalidAgentResponse.code();
    world.ended(DecisionOutcome::Failed, Some(code)).await;
}

#[tokio::test]
async fn a_stream_that_ends_early_fails_and_settles_the_reported_usage() {
    let world = World::new();
    let usage = Event::Say(json(serde_json::json!({ "statusUpdate": {
        "taskId": "t1", "status": { "state": "TASK_STATE_SUBMITTED" },
        "metadata": { "usage": { "totalTokens": 25 } },
    } })));
    let mut events = open_stream(&world, vec![usage]).await;
    events.next().await.unwrap().unwrap();
    let failed = events.next().await.unwrap().unwrap_err();
    assert_eq!(failed.kind, FailureKind::InvalidAgentResponse);
    assert!(failed.message.contains("`helper`") && failed.hint.is_some());
    assert!(events.next().await.is_none());
    let code = FailureKind::InvalidAgentResponse.code();
    world.ended(DecisionOutcome::Failed, Some(code)).await;
    assert_eq!(world.mesh().spent, 25);
}

#[tokio::test]
async fn a_stream_that_fails_at_once_or_is_empty_is_answered_like_a_call() {
    for (events, kind) in [
        (vec![Event::Fail(FailureKind::Agent)], FailureKind::Agent),
        (Vec::new(), FailureKind::InvalidAgentResponse),
    ] {
        let world = World::new();
        world.agent.set_behavior(AgentBehavior::Stream(events));
        let reply = world.ask("helper", stream("hello")).await;
        assert_eq!(failure(reply).kind, kind);
        world
            .ended(DecisionOutcome::Failed, Some(kind.code()))
            .await;
    }
}

#[tokio::test]
async fn an_idle_stream_times_out() {
    let world = World::new();
    let mut events = open_stream(&world, vec![working(), Event::Hang]).await;
    events.next().await.unwrap().unwrap();
    let (next, ()) = tokio::join!(biased; events.next(), expire_timeouts());
    let failed = next.unwrap().unwrap_err();
    assert_eq!(failed.kind, FailureKind::TimedOut);
    assert!(failed.message.contains("for the next event"), "{failed:?}");
    let code = FailureKind::TimedOut.code();
    world.ended(DecisionOutcome::Failed, Some(code)).await;
    assert_eq!(world.agent.hung_up(), 1);
}

#[tokio::test]
async fn a_cancelled_poll_does_not_lose_the_last_event() {
    let world = World::new();
    let done = Event::Say(task("t1", "TASK_STATE_COMPLETED"));
    let mut events = open_stream(&world, vec![working(), done]).await;
    events.next().await.unwrap().unwrap();
    world.disk.hold();
    tokio::select! {
        biased;
        _ = events.next() => panic!("its outcome is not durable"),
        () = tokio::task::yield_now() => {}
    }
    world.disk.release();
    events.next().await.unwrap().unwrap();
    assert!(events.next().await.is_none());
    world.ended(DecisionOutcome::Allowed, None).await;
}

#[tokio::test]
async fn a_subscription_to_a_waiting_task_continues() {
    let waiting = || Event::Say(task("t1", "TASK_STATE_INPUT_REQUIRED"));
    let done = || Event::Say(task("t1", "TASK_STATE_COMPLETED"));
    for (events, count) in [
        (vec![waiting(), working(), done(), working()], 3),
        (vec![waiting()], 1),
    ] {
        let world = World::new();
        world
            .agent
            .set_behavior(AgentBehavior::Answer(task("t1", "TASK_STATE_WORKING")));
        once(world.ask("helper", send("hello")).await).unwrap();
        world.agent.set_behavior(AgentBehavior::Stream(events));
        let subscribe = Operation::SubscribeToTask(task_call("t1"));
        let ReplyBody::Events(mut events) = world.ask("helper", subscribe).await.body else {
            panic!("a stream is expected");
        };
        for _ in 0..count {
            events.next().await.unwrap().unwrap();
        }
        assert!(events.next().await.is_none());
        let last = world.outcomes().pop().unwrap();
        assert_eq!(last.spec.decision.outcome, DecisionOutcome::Allowed);
    }
}

#[tokio::test]
async fn the_mesh_emulates_a_stream_only_for_routed_calls() {
    let world = World::new();
    amend(&world, |card| {
        card["capabilities"]["streaming"] = false.into();
    });
    world.agent.behave(|_, operation| match operation {
        Operation::SendMessage(_) => AgentBehavior::Answer(task("t1", "TASK_STATE_WORKING")),
        _ => AgentBehavior::Fail(FailureKind::Unreachable),
    });
    once(world.ask("helper", send("hello")).await).unwrap();
    let mut follow_up = message("go on");
    follow_up.task_id = Some("t1".into());
    let reply = world.ask("", Operation::StreamMessage(follow_up)).await;
    once(reply).unwrap();
    let subscribe = Operation::SubscribeToTask(task_call("t1"));
    for operation in [stream("hello"), subscribe] {
        let failed = failure(world.ask("helper", operation).await);
        assert_eq!(failed.kind, FailureKind::Unsupported);
    }
    world.is_quiet();
}

#[tokio::test]
async fn a_subscription_begins_with_the_task_where_the_agent_speaks_0_3() {
    let bare = |state: &str| json(serde_json::json!({ "id": "t1", "status": { "state": state } }));
    let done = || Event::Say(task("t1", "TASK_STATE_COMPLETED"));
    let subscribe = || Operation::SubscribeToTask(task_call("t1"));
    let world = World::new();
    amend(&world, |card| {
        card["supportedInterfaces"][0]["protocolVersion"] = "0.3".into();
    });
    world
        .agent
        .set_behavior(AgentBehavior::Answer(task("t1", "TASK_STATE_WORKING")));
    once(world.ask("helper", send("hello")).await).unwrap();

    // If the agent sends the task itself, it is not repeated.
    let same = Event::Say(task("t1", "TASK_STATE_WORKING"));
    for script in [vec![done()], vec![same, done()]] {
        world.agent.set_behavior(AgentBehavior::Stream(script));
        world
            .agent
            .set_behavior(AgentBehavior::Answer(bare("TASK_STATE_WORKING")));
        let ReplyBody::Events(mut events) = world.ask("helper", subscribe()).await.body else {
            panic!("a stream is expected");
        };
        for state in ["TASK_STATE_WORKING", "TASK_STATE_COMPLETED"] {
            assert_eq!(events.next().await.unwrap().unwrap(), task("t1", state));
        }
        assert!(events.next().await.is_none());
    }

    // If the agent closes the stream, the mesh fetches the task.
    for (state, has_ended) in [("TASK_STATE_WORKING", false), ("TASK_STATE_CANCELED", true)] {
        world.agent.set_behavior(AgentBehavior::Stream(Vec::new()));
        world
            .agent
            .set_behavior(AgentBehavior::Answer(bare("TASK_STATE_WORKING")));
        world.agent.set_behavior(AgentBehavior::Answer(bare(state)));
        let ReplyBody::Events(mut events) = world.ask("helper", subscribe()).await.body else {
            panic!("a stream is expected");
        };
        events.next().await.unwrap().unwrap();
        let last = events.next().await.unwrap().ok();
        let status = last.and_then(|last| last.member("statusUpdate")?.member("status"));
        assert_eq!(status, bare(state).member("status").filter(|_| has_ended));
    }

    // A task that has already ended.
    for opened in [
        AgentBehavior::Refuse(-32602),
        AgentBehavior::Stream(vec![Event::Hang]),
    ] {
        world.agent.set_behavior(opened);
        world
            .agent
            .set_behavior(AgentBehavior::Answer(bare("TASK_STATE_FAILED")));
        let failed = failure(world.ask("helper", subscribe()).await);
        assert_eq!(failed.kind, FailureKind::Unsupported);
    }
    world.is_quiet();
}

#[tokio::test]
async fn an_mcp_subscription_ends_when_its_caller_loses_permission() {
    type Change = fn(&World);
    let expire: Change = |world| world.identity.has_expired.store(true, Ordering::SeqCst);
    let forbid: Change = |world| world.policy.forbid("ada", Action::Invoke, "helper");
    let hide: Change = |world| world.policy.forbid("ada", Action::List, "helper");
    let notification = || {
        let method = "notifications/resources/updated";
        Event::Say(json(serde_json::json!({ "method": method, "params": {} })))
    };
    for (change, next, kind) in [
        // With and without further notifications from the server.
        (expire, Event::Hang, FailureKind::Unauthenticated),
        (forbid, notification(), FailureKind::Denied),
        (hide, notification(), FailureKind::UnknownAgent),
    ] {
        let world = World::new();
        amend(&world, |card| {
            card["supportedInterfaces"][0]["protocolBinding"] = "MCP".into();
        });
        world.agent.set_behavior(AgentBehavior::Stream(vec![
            notification(),
            notification(),
            next,
            notification(),
        ]));
        let listen = Operation::Mcp(McpCall {
            method: "subscriptions/listen".into(),
            params: json(serde_json::json!({ "notifications": {} })),
            client: Payload::EMPTY,
            session: String::new(),
            mirrored: Vec::new(),
            is_changed: false,
        });
        let ReplyBody::Events(mut events) = world.ask("helper", listen).await.body else {
            panic!("a stream is expected");
        };
        events.next().await.unwrap().unwrap();
        // A change for another caller does not end it.
        world.policy.forbid("eve", Action::Invoke, "helper");
        events.next().await.unwrap().unwrap();
        change(&world);
        let failed = events.next().await.unwrap().unwrap_err();
        assert_eq!(failed.kind, kind);
        assert!(events.next().await.is_none());
        let code = kind.code();
        world.ended(DecisionOutcome::Denied, Some(code)).await;
        assert_eq!(world.agent.hung_up(), 1);
    }
}

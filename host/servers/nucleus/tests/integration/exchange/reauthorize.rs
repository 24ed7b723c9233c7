//! Open streams end when their caller loses a permission or is revoked.

use super::world::*;
use kgents_audit::DecisionOutcome;
use kgents_exchange::{EventStream, Reply, ReplyBody};
use kgents_ports::Action;
use kgents_types::{Failure, FailureKind, McpCall, Operation, Payload};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

fn working() -> Event {
    Event::Say(task("t1", "TASK_STATE_WORKING"))
}

/// The stream, after its first event.
async fn opened(reply: Reply) -> EventStream {
    let ReplyBody::Events(mut events) = reply.body else {
        panic!("a stream is expected");
    };
    events.next().await.unwrap().unwrap();
    events
}

async fn ends_with(events: &mut EventStream) -> FailureKind {
    let failure = events.next().await.unwrap().unwrap_err();
    assert!(events.next().await.is_none());
    failure.kind
}

#[tokio::test]
async fn a_forbid_ends_an_open_stream_and_settles_it() {
    for (target, action, resource, next, kind) in [
        (
            "helper",
            Action::Invoke,
            "helper",
            Event::Hang,
            FailureKind::Denied,
        ),
        (
            "helper",
            Action::Invoke,
            "helper",
            working(),
            FailureKind::Denied,
        ),
        (
            "helper",
            Action::List,
            "helper",
            working(),
            FailureKind::UnknownAgent,
        ),
        ("", Action::Route, "helper", working(), FailureKind::Denied),
        ("", Action::Ask, "mesh", working(), FailureKind::Denied),
    ] {
        let world = World::new();
        world
            .agent
            .set_behavior(AgentBehavior::Stream(vec![working(), working(), next]));
        let mut events = opened(world.ask(target, stream("helper")).await).await;
        let reserved = world.mesh().reserved;
        world.policy.forbid("eve", action, resource);
        events.next().await.unwrap().unwrap();
        world.policy.forbid("ada", action, resource);
        assert_eq!(ends_with(&mut events).await, kind, "{action:?}");
        let event = world
            .ended(DecisionOutcome::Denied, Some(kind.code()))
            .await;
        assert_eq!(event.spec.decision.policy, "forbidden");
        assert!(reserved > 0 && world.mesh().spent == reserved);
        assert_eq!(world.agent.hung_up(), 1);
    }
}

#[tokio::test]
async fn a_forbid_ends_a_stream_that_has_no_event_yet() {
    let world = World::new();
    world
        .agent
        .set_behavior(AgentBehavior::Stream(vec![Event::Hang]));
    let forbidding = async {
        until(|| world.agent.calls() == 1).await;
        world.policy.forbid("ada", Action::Invoke, "helper");
    };
    let (reply, ()) = tokio::join!(world.ask("helper", stream("hello")), forbidding);
    assert_eq!(failure(reply).kind, FailureKind::Denied);
    world.ended(DecisionOutcome::Denied, Some("DENIED")).await;
}

#[tokio::test]
async fn a_subscription_needs_only_the_right_to_read_its_task() {
    let world = World::new();
    world
        .agent
        .set_behavior(AgentBehavior::Answer(task("t1", "TASK_STATE_WORKING")));
    once(world.ask("helper", send("hello")).await).unwrap();
    world
        .agent
        .set_behavior(AgentBehavior::Stream(vec![working(), working(), working()]));
    let subscribe = Operation::SubscribeToTask(task_call("t1"));
    let mut events = opened(world.ask("helper", subscribe).await).await;
    world.policy.forbid("ada", Action::Invoke, "helper");
    events.next().await.unwrap().unwrap();
    world.policy.forbid("ada", Action::ReadTask, "helper");
    assert_eq!(ends_with(&mut events).await, FailureKind::Denied);
}

#[tokio::test]
async fn a_forbid_ends_the_progress_of_a_tool_call() {
    let world = World::new();
    super::streams::amend(&world, |card| {
        card["supportedInterfaces"][0]["protocolBinding"] = "MCP".into();
    });
    let progress = serde_json::json!({ "method": "notifications/progress", "params": {} });
    let progress = || Event::Say(json(progress.clone()));
    world
        .agent
        .set_behavior(AgentBehavior::Stream(vec![progress(), progress()]));
    let call = Operation::Mcp(McpCall {
        method: "tools/call".into(),
        params: json(serde_json::json!({ "name": "build" })),
        client: Payload::EMPTY,
        session: String::new(),
        mirrored: Vec::new(),
        is_changed: false,
    });
    let mut events = opened(world.ask("helper", call).await).await;
    world.policy.forbid("ada", Action::Invoke, "helper");
    assert_eq!(ends_with(&mut events).await, FailureKind::Denied);
}

#[tokio::test]
async fn a_stream_outlives_its_token_and_its_agent_but_not_a_revocation() {
    let world = World::new();
    let is_revoked = Arc::new(AtomicBool::new(false));
    let revoked = Arc::clone(&is_revoked);
    world.exchange.add_stream_check(move |principal, agent| {
        assert_eq!((principal.name(), &*agent.unwrap().name), ("ada", "helper"));
        if revoked.load(Ordering::SeqCst) {
            Err(Failure::new(FailureKind::Unauthenticated, "revoked"))
        } else {
            Ok(())
        }
    });
    world.agent.set_behavior(AgentBehavior::Stream(vec![
        working(),
        working(),
        Event::Hang,
    ]));
    let mut events = opened(world.ask("helper", stream("hello")).await).await;
    world.identity.has_expired.store(true, Ordering::SeqCst);
    world.registry.withdraw("helper").unwrap();
    events.next().await.unwrap().unwrap();
    is_revoked.store(true, Ordering::SeqCst);
    assert_eq!(ends_with(&mut events).await, FailureKind::Unauthenticated);
    world
        .ended(DecisionOutcome::Denied, Some("UNAUTHENTICATED"))
        .await;
}

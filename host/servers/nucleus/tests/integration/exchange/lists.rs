//! ListTasks: one list of the caller's own tasks across all agents.

use super::world::*;
use kgents_exchange::Limits;
use kgents_ports::Action;
use kgents_types::{FailureKind, Operation};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// A task as the agent stores it. Agents do not know which caller owns it.
fn stored_task(agent: &str, id: &str) -> Value {
    let second: u32 = id[1..].parse().unwrap();
    let second = second * 2 + u32::from(agent == "other");
    json!({ "id": id, "contextId": "c", "status": { "state": "TASK_STATE_WORKING",
        "timestamp": format!("2026-12-01T10:00:{second:02}Z") } })
}

/// A ListTasks operation with these parameters.
pub fn list(more: Value) -> Operation {
    let params = json(more);
    let mut list = json!({ "params": serde_json::from_slice::<Value>(params.as_bytes()).unwrap() });
    for (ours, theirs) in [("page_size", "pageSize"), ("page_token", "pageToken")] {
        list[ours] = list["params"][theirs].clone();
    }
    Operation::ListTasks(serde_json::from_value(list).unwrap())
}

/// Starts `count` tasks (`t0`, `t1`, ...) on each of two agents. `eve` owns the odd ones.
async fn world(count: usize) -> World {
    with_tasks(World::new(), count).await
}

async fn with_tasks(world: World, count: usize) -> World {
    for agent in ["helper", "other"] {
        for number in 0..count {
            world.agent.set_behavior(AgentBehavior::Answer(task(
                &format!("t{number}"),
                "TASK_STATE_WORKING",
            )));
            let principal = ["ada", "eve"][number % 2];
            once(world.ask_as(principal, agent, send("hello")).await).unwrap();
        }
    }
    world
}

fn ids(page: &Value) -> Vec<&str> {
    let tasks = page["tasks"].as_array().unwrap().iter();
    tasks.map(|task| task["id"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn a_caller_sees_its_own_tasks_of_all_agents_newest_first() {
    let world = world(4).await;
    world.agent.behave(|agent, operation| match operation {
        Operation::GetTask(get) => AgentBehavior::Answer(json(stored_task(agent, &get.task_id))),
        _ => AgentBehavior::Fail(FailureKind::Unsupported),
    });
    let page = value(&once(world.ask("", list(json!({}))).await).unwrap());
    assert_eq!(ids(&page), ["t2", "t2", "t0", "t0"]);
    assert_eq!(
        (&page["totalSize"], &page["nextPageToken"]),
        (&json!(4), &json!(""))
    );
    let first = value(&once(world.ask("", list(json!({ "pageSize": 3 }))).await).unwrap());
    let next = json!({ "pageSize": 3, "pageToken": first["nextPageToken"] });
    let second = value(&once(world.ask("", list(next)).await).unwrap());
    assert_eq!((ids(&first).len(), ids(&second)), (3, vec!["t0"]));
    let of_one = value(&once(world.ask("other", list(json!({}))).await).unwrap());
    assert_eq!(ids(&of_one), ["t2", "t0"]);
    let theirs = value(&once(world.ask_as("eve", "", list(json!({}))).await).unwrap());
    assert_eq!(ids(&theirs), ["t3", "t3", "t1", "t1"]);
    let nobodys = value(&once(world.ask_as("bob", "", list(json!({}))).await).unwrap());
    assert_eq!(nobodys["totalSize"], 0);
    world.policy.forbid("ada", Action::ReadTask, "other");
    let fewer = value(&once(world.ask("", list(json!({}))).await).unwrap());
    assert_eq!(ids(&fewer), ["t2", "t0"]);
    world.is_quiet();
}

#[tokio::test]
async fn many_tasks_are_read_through_the_agents_list_and_filtered_by_owner() {
    let world = world(24).await;
    let lists = Arc::new(AtomicUsize::new(0));
    let counted = lists.clone();
    world.agent.behave(move |agent, operation| {
        let Operation::ListTasks(list) = operation else {
            return AgentBehavior::Fail(FailureKind::Internal);
        };
        let params = value(&list.params);
        assert_eq!(
            (&params["pageSize"], &params["contextId"]),
            (&json!(100), &json!("c"))
        );
        counted.fetch_add(1, Ordering::SeqCst);
        let (range, next) = match params["pageToken"].as_str() {
            None => (0..15, "more"),
            Some("more") => (15..24, ""),
            other => panic!("{other:?}"),
        };
        let tasks: Vec<Value> = range
            .map(|n| stored_task(agent, &format!("t{n}")))
            .collect();
        AgentBehavior::Answer(json(json!({ "tasks": tasks, "nextPageToken": next })))
    });
    let page = value(&once(world.ask("", list(json!({ "contextId": "c" }))).await).unwrap());
    assert_eq!((ids(&page).len(), &page["totalSize"]), (24, &json!(24)));
    let odd = |id: &&str| id[1..].parse::<u32>().unwrap() % 2 == 1;
    assert!(!ids(&page).iter().any(odd), "{page}");
    assert_eq!(lists.load(Ordering::SeqCst), 4);
}

#[tokio::test]
async fn an_unresponsive_agent_is_named_and_does_not_block_the_list() {
    let limits = Limits {
        answer: Duration::from_secs(4),
        idle: LONG_TIMEOUT,
        claim_tokens_max: 100_000,
    };
    let setup = Setup {
        limits,
        ..Setup::default()
    };
    let world = with_tasks(World::with(setup), 2).await;
    world.agent.behave(|agent, operation| match operation {
        Operation::GetTask(get) if agent == "other" => {
            AgentBehavior::Answer(json(stored_task(agent, &get.task_id)))
        }
        _ => AgentBehavior::Hang,
    });
    let reply = world.ask("", list(json!({}))).await;
    assert_eq!(reply.head.missing, ["helper"]);
    assert_eq!(ids(&value(&once(reply).unwrap())), ["t0"]);
    world
        .agent
        .behave(|_, _| AgentBehavior::Fail(FailureKind::Unreachable));
    let failed = failure(world.ask("", list(json!({}))).await);
    assert_eq!(
        failed.kind,
        FailureKind::Unreachable,
        "an empty list would hide the outage"
    );
}

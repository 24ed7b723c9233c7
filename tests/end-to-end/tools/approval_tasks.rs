//! The A2A task in which a message waits for approval.

use kgents_tests::http::message;
use kgents_tests::{Agent, Answer, Client, until};
use serde_json::{Value, json};

use super::{Shop, approve_as};
use crate::governance::assert_has;

/// Every message to this agent needs approval.
const PARROT: &str = "/agents/parrot";

fn start() -> (Shop, Agent) {
    let shop = Shop::start("");
    let agent = Agent::start();
    shop.mesh.add(&agent);
    (shop, agent)
}

/// Sends a message that is held, and returns its approval's id.
fn hold(shop: &Shop, text: &str) -> String {
    let answer = shop.ada.say(PARROT, text).json();
    let task = &answer["result"]["task"];
    assert_eq!(task["status"]["state"], "TASK_STATE_WORKING", "{answer}");
    let id = shop.pending();
    assert_eq!(task["id"], format!("kgents-{id}"));
    id
}

fn task_call(client: &Client, method: &str, approval: &str) -> Answer {
    client.rpc(
        PARROT,
        method,
        &json!({ "id": format!("kgents-{approval}") }),
    )
}

fn until_state(shop: &Shop, approval: &str, state: &str) -> Value {
    until(state, || {
        let task = task_call(&shop.ada, "GetTask", approval).json()["result"].clone();
        (task["status"]["state"] == state).then_some(task)
    })
}

fn arrivals(agent: &Agent, text: &str) -> usize {
    let seen = agent.seen();
    seen.iter()
        .filter(|request| request.text().contains(text))
        .count()
}

#[test]
fn a_held_message_is_sent_once_and_only_for_its_caller_also_across_kill_9() {
    let (mut shop, agent) = start();
    let id = hold(&shop, "pay the bill");
    let eve = shop.mesh.client_of("eve");
    shop.crash();
    until_state(&shop, &id, "TASK_STATE_WORKING");
    shop.approve(&id);
    for method in ["GetTask", "CancelTask"] {
        assert_eq!(
            task_call(&eve, method, &id).refusal().reason,
            "TASK_NOT_FOUND"
        );
    }
    assert_eq!(arrivals(&agent, "pay the bill"), 0);
    shop.crash();
    let task = until_state(&shop, &id, "TASK_STATE_COMPLETED");
    assert_has(task["artifacts"].to_string(), "pay the bill");
    shop.crash();
    assert_eq!(until_state(&shop, &id, "TASK_STATE_COMPLETED"), task);
    assert_ne!(hold(&shop, "pay the bill"), id);
    assert_eq!(arrivals(&agent, "pay the bill"), 1);
}

#[test]
fn a_stream_follows_its_approval_and_a_cancelled_or_denied_message_is_never_sent() {
    let (shop, agent) = start();
    let request = shop
        .ada
        .rpc_request(PARROT, "SendStreamingMessage", &message("pay the bill"));
    let mut stream = request.open();
    assert_has(stream.event().unwrap().to_string(), "TASK_STATE_WORKING");
    assert_eq!(arrivals(&agent, "pay the bill"), 0);
    shop.approve(&shop.pending());
    let events: Vec<Value> = std::iter::from_fn(|| stream.event()).collect();
    assert_has(json!(events).to_string(), "pay the bill");
    assert_has(events.last().unwrap().to_string(), "TASK_STATE_COMPLETED");
    assert_eq!(arrivals(&agent, "pay the bill"), 1);

    let cancelled = hold(&shop, "sell the house");
    assert_has(
        task_call(&shop.ada, "CancelTask", &cancelled).text(),
        "TASK_STATE_CANCELED",
    );
    assert_has(approve_as(&shop.reviewer, &cancelled).text(), "cancelled");
    until_state(&shop, &cancelled, "TASK_STATE_CANCELED");

    let denied = hold(&shop, "sell the car");
    shop.deny(&denied);
    assert_has(
        until_state(&shop, &denied, "TASK_STATE_REJECTED").to_string(),
        "wrong order",
    );
    assert_eq!(arrivals(&agent, "sell the"), 0);
}

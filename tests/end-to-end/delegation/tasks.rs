//! Tasks in a request: their later turns, and who sees them.

use kgents_tests::relay::{Relay, outcome};
use kgents_tests::{Answer, Client, Mesh, until};
use serde_json::json;

use super::sidecars::pods;
use super::{say, setup};

/// Sends a message with one more field, such as `taskId`.
pub fn send_with(client: &Client, agent: &str, text: &str, (field, id): (&str, &str)) -> Answer {
    let message =
        json!({"messageId": text, "role": "ROLE_USER", "parts": [{"text": text}], field: id});
    let path = format!("/agents/{agent}");
    client.rpc(&path, "SendMessage", &json!({ "message": message }))
}

#[test]
#[ignore = "slow"]
fn all_turns_of_a_task_have_one_cap_one_tree_and_one_stop() {
    let mesh = Mesh::with(setup("", ""));
    let [_a, b] = ["a", "b"].map(|name| Relay::join(&mesh, name));
    let ada = mesh.client_of("ada");
    let capped = mesh.client_of("ada").with("x-kgents-cap", "calls=3");
    let task = say(&capped, "a", "task");
    let turn = |task: &str, text| outcome(&send_with(&ada, "a", text, ("taskId", task)));
    assert_eq!(turn(&task, "call b one"), "one");
    assert_eq!(turn(&task, "call b two"), "BUDGET_EXHAUSTED");

    let first = ada.say("/agents/a", "task");
    let request = first.header("kgents-event").unwrap();
    turn(&outcome(&first), "call b task");
    let tree = mesh.json(&["audit", "tree", request]);
    assert_eq!(tree["calls"][0]["calls"][0]["calls"][0]["target"], "b");
    let stopped = ada.post(&format!("/v1/requests/{request}/stop"), &json!({}));
    assert_eq!(stopped.status, 200);
    until("the cancellation", || {
        (b.tasks() == ["CANCELED"]).then_some(())
    });
    assert_eq!(turn(&outcome(&first), "again"), "DENIED");
}

/// `planner` starts a task and a conversation at `worker` for `ada`, and then acts for `eve`.
fn check_separation(mesh: &Mesh, planner: &Relay, is_enforced: bool) {
    for user in ["ada", "eve"] {
        say(&mesh.client_of(user), "planner", "task");
    }
    let [ada, eve] = [0, 1].map(|index| planner.client(&planner.baggage(index)));
    let task = outcome(&send_with(&ada, "worker", "task", ("contextId", "c")));
    let has_event = |client| say(client, "n-gent", "latest events").contains("worker");
    until("the event", || has_event(&ada).then_some(()));
    assert!(!has_event(&eve));
    let seen = |client: &Client| {
        let rpc = |method, params| client.rpc("/agents/worker", method, &params).json();
        [
            rpc("GetTask", json!({ "id": task }))["result"]["id"] == task,
            rpc("ListTasks", json!({}))["result"]["tasks"][0]["id"] == task,
            outcome(&send_with(client, "worker", "on", ("taskId", &task))) == "on",
            outcome(&send_with(client, "worker", "on", ("contextId", "c"))) == "on",
        ]
    };
    assert_eq!(seen(&eve), [!is_enforced; 4]);
    assert_eq!(seen(&ada), [true; 4]);
}

#[test]
#[ignore = "slow"]
fn under_enforcement_an_agents_task_for_one_user_is_hidden_while_it_acts_for_another() {
    for is_enforced in [true, false] {
        let mesh = Mesh::with(setup(
            &format!("delegation: {{enforce: {is_enforced}}}"),
            "",
        ));
        let [planner, _worker] = ["planner", "worker"].map(|name| Relay::join(&mesh, name));
        check_separation(&mesh, &planner, is_enforced);
    }
    let mesh = Mesh::with(setup("delegation: {enforce: true}", ""));
    let agents = pods(&mesh, ["planner", "worker"]);
    check_separation(&mesh, &agents[0].0, true);
}

#[test]
#[ignore = "slow"]
fn the_chain_of_a_task_outlasts_a_restart_of_its_sidecar() {
    let mesh = Mesh::with(setup("delegation: {enforce: true}", ""));
    let [(planner, _a), (worker, mut sidecar), _payments] =
        pods(&mesh, ["planner", "worker", "payments"]);
    for user in ["ada", "bob"] {
        say(&mesh.client_of(user), "planner", "task");
    }
    for index in [0, 1] {
        say(&planner.client(&planner.baggage(index)), "worker", "task");
    }
    let folder = sidecar.data().join("chains");
    let stored = || std::fs::read_dir(&folder).unwrap().count();
    until("the stored chains", || (stored() == 2).then_some(()));
    sidecar.kill();
    sidecar.up();
    worker.connect(sidecar.url(), None);
    let pay = |index| say(&worker.client(&worker.baggage(index)), "payments", "paid");
    assert_eq!([pay(0), pay(1)], ["paid", "DENIED"]);
    worker.finish();
    until("the tasks' end", || {
        ([pay(0), pay(1)] == ["DENIED"; 2] && stored() == 0).then_some(())
    });
}

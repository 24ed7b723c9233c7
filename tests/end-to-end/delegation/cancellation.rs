//! Cancelling a task with all that it has begun, and stopping one's own request.

use kgents_tests::http::message;
use kgents_tests::relay::{Relay, outcome};
use kgents_tests::{Client, Mesh, until};
use serde_json::json;

use super::budgets::with_model;
use super::sidecars::pods;
use super::tasks::send_with;
use super::{say, setup};
use crate::federation;

fn cancel(client: &Client, agent: &str, task: &str) {
    let answer = client.rpc(
        &format!("/agents/{agent}"),
        "CancelTask",
        &json!({ "id": task }),
    );
    assert_eq!(
        answer.json()["result"]["status"]["state"],
        "TASK_STATE_CANCELED"
    );
}

fn until_tasks(agent: &Relay, states: &[&str]) {
    until("the tasks' states", || {
        (agent.tasks() == states).then_some(())
    });
}

fn ask_model(agent: &Relay, index: usize) -> u16 {
    let body =
        json!({"model": "m", "messages": [{"role": "user", "content": "hi"}], "max_tokens": 10});
    let client = agent.client(&agent.baggage(index));
    client.post("/v1/chat/completions", &body).status
}

/// `planner` starts two tasks at `worker`, which starts one at `clerk` for each, through `helper`.
fn check_cascade(mesh: &Mesh, [planner, worker, clerk]: [&Relay; 3]) {
    let ada = mesh.client_of("ada");
    let root = say(&ada, "planner", "task");
    let acting = planner.client(&planner.baggage(0));
    let tasks = [0, 1].map(|_| say(&acting, "worker", "task"));
    for index in [0, 1] {
        say(
            &worker.client(&worker.baggage(index)),
            "helper",
            "call clerk task",
        );
    }
    say(&mesh.client_of("bob"), "clerk", "task");

    cancel(&acting, "worker", &tasks[0]);
    until_tasks(clerk, &["CANCELED", "WORKING", "WORKING"]);
    assert_eq!([0, 1].map(|index| ask_model(clerk, index)), [403, 200]);
    assert_eq!(say(&acting, "helper", "on"), "on");

    cancel(&ada, "planner", &root);
    until_tasks(worker, &["CANCELED", "CANCELED"]);
    until_tasks(clerk, &["CANCELED", "CANCELED", "WORKING"]);
    assert_eq!([1, 2].map(|index| ask_model(clerk, index)), [403, 200]);
    until("the events of the mesh's own cancellations", || {
        let mut events = mesh.trail();
        events.retain(|event| {
            let action = &event["spec"]["action"];
            action["type"] == "CANCEL_TASK" && action["target"] == "clerk"
        });
        (events.len() == 2).then_some(())
    });
    assert_eq!(
        say(&worker.client(&worker.baggage(1)), "helper", "on"),
        "DENIED"
    );
}

const NAMES: [&str; 4] = ["planner", "worker", "clerk", "helper"];

#[test]
fn cancelling_a_task_cancels_the_tasks_below_it_and_no_others() {
    let (mesh, _provider) = with_model("{}");
    let agents = NAMES.map(|name| Relay::join(&mesh, name));
    check_cascade(&mesh, [0, 1, 2].map(|index| &agents[index]));
}

#[test]
fn a_cancellation_reaches_the_tasks_behind_sidecars() {
    let (mesh, _provider) = with_model("{}");
    let agents = pods(&mesh, NAMES);
    let [planner, worker, clerk] = [0, 1, 2].map(|index| &agents[index].0);
    check_cascade(&mesh, [planner, worker, clerk]);

    // A task that began between sidecars is cancelled through the nucleus.
    let task = say(&planner.client(""), "worker", "task");
    say(&worker.client(&worker.baggage(2)), "clerk", "task");
    let token = mesh.token(&["--agent", "planner"]);
    let direct = Client::new(mesh.url(), Some(&token));
    until("the task's owner", || {
        let read = direct.rpc("/agents/worker", "GetTask", &json!({ "id": task }));
        read.json().get("result").map(drop)
    });
    cancel(&direct, "worker", &task);
    until_tasks(clerk, &["CANCELED", "CANCELED", "WORKING", "CANCELED"]);
}

#[test]
fn a_cancellation_reaches_a_task_that_another_cluster_has_begun() {
    let [west, east] = ["west", "east"].map(|name| {
        let mut setup = federation::setup(name, "");
        let agents = r#"permit (principal is Agent, action in Action::"use", resource);"#;
        setup
            .files
            .push(("policies/agents.cedar".to_owned(), agents.to_owned()));
        Mesh::with(setup)
    });
    federation::join(&east, &west);
    let planner = Relay::join(&west, "planner");
    let [_helper, clerk] = ["helper", "clerk"].map(|name| Relay::join(&east, name));
    federation::until_health(&west, "helper--east", "healthy");
    let root = say(&west.client(), "planner", "task");
    say(
        &planner.client(&planner.baggage(0)),
        "helper--east",
        "call clerk task",
    );
    assert_eq!(clerk.tasks(), ["WORKING"]);
    cancel(&west.client(), "planner", &root);
    until_tasks(&clerk, &["CANCELED"]);
}

const HELD: &str = r#"@id("held") @approval("money")
permit (principal is Agent, action == Action::"invoke", resource == Agent::"payments");"#;

/// Sends a message that is held, and returns its approval's id.
fn hold(client: &Client, text: &str) -> String {
    let task = say(client, "payments", text);
    task.strip_prefix("kgents-").unwrap().to_owned()
}

fn status(mesh: &Mesh, id: &str) -> String {
    let approval = mesh.client().get(&format!("/v1/approvals/{id}")).json();
    approval["status"].as_str().unwrap().to_owned()
}

/// `interrupt` runs between the requests for approval and the cancellation.
fn check_withdrawal(mesh: &mut Mesh, [planner, worker]: [&Relay; 2], interrupt: fn(&mut Mesh)) {
    let [root, _, _] = ["ada", "amy", "ada"].map(|it| say(&mesh.client_of(it), "planner", "task"));
    let acting = |index| planner.client(&planner.baggage(index));
    say(&acting(0), "worker", "task");
    let below = hold(&worker.client(&worker.baggage(0)), "below");
    let [approved, joined] = ["approved", "joined"].map(|text| hold(&acting(0), text));
    mesh.cli(&["approvals", "approve", &approved]).ended(0);
    let of_amy = hold(&acting(1), "below");
    assert_eq!(hold(&acting(2), "joined"), joined);

    let mut reference = message("on");
    reference["message"]["referenceTaskIds"] = json!([format!("kgents-{joined}")]);
    let refer = |index| outcome(&acting(index).rpc("/agents/worker", "SendMessage", &reference));
    assert_eq!([refer(0), refer(1)], ["on", "TASK_NOT_FOUND"]);

    interrupt(mesh);
    cancel(&mesh.client_of("ada"), "planner", &root);
    say(&mesh.client_of("ada"), "planner", "call payments approved");
    until("the withdrawals", || {
        let statuses = [&below, &approved].map(|id| status(mesh, id));
        (statuses == ["cancelled"; 2]).then_some(())
    });
    assert_eq!(
        [&of_amy, &joined].map(|id| status(mesh, id)),
        ["pending"; 2]
    );
}

#[test]
fn cancelling_a_task_withdraws_its_approvals_and_those_below_it() {
    let mut setup = setup("", HELD);
    setup.listen = Some(kgents_tests::process::free_address());
    let mut mesh = Mesh::with(setup);
    let [planner, worker, payments] =
        ["planner", "worker", "payments"].map(|name| Relay::join(&mesh, name));
    check_withdrawal(&mut mesh, [&planner, &worker], |mesh| {
        mesh.kill();
        mesh.up();
    });
    assert!(payments.messages().is_empty());
}

#[test]
fn a_cancellation_withdraws_the_approvals_of_agents_behind_sidecars() {
    let mut mesh = Mesh::with(setup("", HELD));
    let agents = pods(&mesh, ["planner", "worker", "payments"]);
    check_withdrawal(&mut mesh, [&agents[0].0, &agents[1].0], |_| {});
    assert!(agents[2].0.messages().is_empty());
}

#[test]
fn cancelling_a_task_withdraws_the_approval_of_a_later_message_to_it() {
    let mesh = Mesh::with(setup("", HELD));
    let [planner, _payments] = ["planner", "payments"].map(|name| Relay::join(&mesh, name));
    let client = planner.client("");
    let first = hold(&client, "task");
    mesh.cli(&["approvals", "approve", &first]).ended(0);
    until("the task", || {
        let id = json!({ "id": format!("kgents-{first}") });
        let read = client.rpc("/agents/payments", "GetTask", &id).json();
        (read["result"]["id"] == "task-0").then_some(())
    });
    let held = outcome(&send_with(&client, "payments", "on", ("taskId", "task-0")));
    cancel(&client, "payments", "task-0");
    until("the withdrawal", || {
        (status(&mesh, held.strip_prefix("kgents-").unwrap()) == "cancelled").then_some(())
    });
}

#[test]
fn a_caller_stops_her_request_by_any_event_after_its_first_call_has_ended() {
    let mesh = Mesh::with(setup("", ""));
    let [_planner, worker, _helper] =
        ["planner", "worker", "helper"].map(|it| Relay::join(&mesh, it));
    let [ada, bob] = ["ada", "bob"].map(|user| mesh.client_of(user));
    assert_eq!(
        outcome(&ada.say("/agents/planner", "call worker task")),
        "task-0"
    );
    let acting = worker.client(&worker.baggage(0));
    let call = acting.say("/agents/helper", "hello");
    let path = format!("/v1/requests/{}/stop", call.header("kgents-event").unwrap());
    let statuses =
        [&bob, &acting, &worker.client(""), &ada].map(|it| it.post(&path, &json!({})).status);
    assert_eq!(statuses, [403, 403, 403, 200]);
    until_tasks(&worker, &["CANCELED"]);
}

#[test]
fn a_stop_refuses_the_model_calls_of_a_cancelled_task_behind_sidecars() {
    let (mesh, provider) = with_model("{}");
    let [(planner, _a), (worker, _b)] = pods(&mesh, ["planner", "worker"]);
    let first = mesh.client_of("ada").say("/agents/planner", "task");
    let request = first.header("kgents-event").unwrap();
    say(&planner.client(&planner.baggage(0)), "worker", "task");
    mesh.cli(&["requests", "stop", request]).ended(0);
    until_tasks(&worker, &["CANCELED"]);
    assert_eq!([ask_model(&worker, 0), ask_model(&planner, 0)], [403, 403]);
    assert!(provider.received().is_empty());
    assert_eq!(mesh.json(&["audit", "tree", request])["deniedCount"], 2);
}

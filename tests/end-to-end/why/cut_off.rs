//! A call that a crash has cut off is found like any other.

use kgents_tests::http::message;
use kgents_tests::relay::Relay;
use kgents_tests::{Agent, Client, Mesh, until};
use serde_json::{Value, json};

use super::requests::{outline, text, why};
use crate::delegation::setup;
use crate::delegation::sidecars::pods;
use crate::governance::assert_has;

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

/// The cut-off calls that `audit search` finds with these filters.
fn search(mesh: &Mesh, filters: &[&str]) -> Vec<Value> {
    let arguments = [&["audit", "search"], filters].concat();
    let found = mesh.json(&arguments);
    let events = found["events"].as_array().unwrap().iter();
    events.filter(|event| is_cut_off(event)).cloned().collect()
}

fn is_cut_off(event: &Value) -> bool {
    event["spec"]["decision"]["reason"] == "INTERRUPTED"
}

fn targets(events: &[Value]) -> Vec<&str> {
    let targets = events
        .iter()
        .map(|event| &event["spec"]["action"]["target"]);
    targets.map(|target| target.as_str().unwrap()).collect()
}

/// Waits until a search of the restarted mesh finds `count` cut-off calls.
fn until_found(mesh: &Mesh, filters: &[&str], count: usize) -> Vec<Value> {
    until("the cut-off calls", || {
        Some(search(mesh, filters)).filter(|found| found.len() == count)
    })
}

fn assert_restarted(explained: &Value) {
    assert_eq!(explained["cause"]["step"], "mesh", "{explained}");
    assert_has(text(explained), "The mesh restarted");
}

fn assert_hidden(asker: &Client, id: &str) {
    let answer = asker.get(&format!("/v1/why?id={id}"));
    assert_has(answer.text(), &format!("`{id}`"));
    assert_eq!(answer.status, 422);
}

#[test]
fn a_cut_off_call_is_found_by_search_export_task_and_why() {
    let mut mesh = Mesh::with(setup("", ""));
    let agent = Agent::start();
    mesh.add(&agent);
    let _planner = Relay::join(&mesh, "planner");
    let helper = Relay::join(&mesh, "helper");
    let _call = mesh
        .client_of("ada")
        .rpc_request(
            "/agents/planner",
            "SendMessage",
            &message("call helper hold"),
        )
        .start();
    helper.baggage(0);
    let mut stream = mesh
        .client_of("bob")
        .rpc_request("/agents/parrot", "SendStreamingMessage", &message("stream"))
        .open();
    let first = stream.event().unwrap();
    let task = first["result"]["task"]["id"].as_str().unwrap();
    assert_eq!(search(&mesh, &[]), [Value::Null; 0], "they still run");
    mesh.kill();
    mesh.up();

    let of_ada = until_found(&mesh, &["--caller", "ada"], 2);
    assert_eq!(targets(&of_ada), ["planner", "helper"]);
    assert_eq!(targets(&search(&mesh, &["--task", task])), ["parrot"]);
    let path = format!("/v1/audit/events?task={task}");
    assert!(is_cut_off(&mesh.client().get(&path).json()["events"][0]));
    let exported = mesh.cli(&["audit", "export", "-"]).stdout;
    assert_eq!(exported.matches("INTERRUPTED").count(), 3, "{exported}");
    assert_eq!(mesh.json(&["audit", "verify"])["unknown"], 3);

    let ada = mesh.client_of("ada");
    let bob = mesh.client_of("bob");
    assert_restarted(&why(&bob, task));
    assert_hidden(&ada, task);
    let [outer, inner] = [0, 1].map(|index| of_ada[index]["metadata"]["name"].as_str().unwrap());
    assert_eq!(
        outline(&why(&ada, outer)),
        ["0 ada>planner unknown!", "1 planner>helper unknown"]
    );
    assert_restarted(&why(&mesh.client(), inner));
    assert_hidden(&bob, outer);
    for asker in [ada, bob] {
        assert_restarted(&asker.get("/v1/why").json());
    }
    helper.release();
}

#[test]
#[ignore = "slow"]
fn a_cut_off_call_is_found_before_the_restart_and_long_after_it() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut mesh = Mesh::with(setup("", ""));
    let planner = Relay::join(&mesh, "planner");
    let _call = mesh
        .client_of("ada")
        .rpc_request("/agents/planner", "SendMessage", &message("hold"))
        .header("traceparent", &format!("00-{TRACE}-00f067aa0ba902b7-00"))
        .start();
    planner.baggage(0);
    until("a checkpoint after the intent", || {
        let notes = mesh.cli(&["audit", "search"]).stderr;
        (!notes.contains("not signed yet")).then_some(())
    });
    mesh.kill();
    assert_eq!(targets(&search(&mesh, &["--trace", TRACE])), ["planner"]);
    mesh.up();
    // More events than the mesh keeps in memory.
    let operator = mesh.client();
    for _ in 0..1001 {
        operator.get("/v1/agents/planner");
    }
    for asker in [operator, mesh.client_of("ada")] {
        assert_restarted(&why(&asker, TRACE));
    }
    assert_hidden(&mesh.client_of("bob"), TRACE);
}

#[test]
#[ignore = "slow"]
fn a_call_that_a_sidecars_crash_cut_off_is_found_under_its_user() {
    let mesh = Mesh::with(setup("", ""));
    let [(_planner, mut sidecar), (helper, _callee)] = pods(&mesh, ["planner", "helper"]);
    let _call = mesh
        .client_of("ada")
        .rpc_request(
            "/agents/planner",
            "SendMessage",
            &message("call helper hold"),
        )
        .start();
    helper.baggage(0);
    sidecar.kill();
    sidecar.up();
    let found = until_found(&mesh, &["--caller", "ada", "--target", "helper"], 1);
    let name = found[0]["metadata"]["name"].as_str().unwrap();
    assert_eq!(why(&mesh.client(), name)["event"], name);
    helper.release();
}

#[test]
#[ignore = "slow"]
fn the_cli_warns_that_a_cut_off_call_may_have_run() {
    let mut mesh = Mesh::start();
    let agent = Agent::start();
    mesh.add(&agent);
    let mut command = mesh.command();
    command.args(["call", "parrot", "hold"]);
    let calling = std::thread::spawn(move || command.output().unwrap());
    until("the call", || {
        agent
            .seen()
            .into_iter()
            .find(|it| it.text().contains("hold"))
    });
    mesh.kill();
    let stderr = String::from_utf8(calling.join().unwrap().stderr).unwrap();
    assert_has(stderr, "may have run");
}

#[test]
#[ignore = "slow"]
fn an_erasure_finds_a_cut_off_call_by_the_subject_on_its_agents_card() {
    let agent = Agent::start();
    let card = json!({
        "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard",
        "metadata": { "name": "parrot" },
        "spec": {
            "description": "Repeats.", "labels": { "kgents.io/subject": "ann" }, "skills": [{ "id": "say" }],
            "interfaces": [{ "url": format!("http://{}/rpc", agent.address()) }],
        },
    });
    let mut setup = setup("", "");
    let file = ("agents/parrot.yaml".to_owned(), card.to_string());
    setup.files.push(file);
    let mut mesh = Mesh::with(setup);
    let _call = mesh
        .client_of("ada")
        .rpc_request("/agents/parrot", "SendMessage", &message("hold"))
        .start();
    until("the call", || {
        agent
            .seen()
            .into_iter()
            .find(|it| it.text().contains("hold"))
    });
    mesh.kill();
    mesh.up();
    let found = until_found(&mesh, &[], 1);
    assert!(found[0]["spec"]["processing"]["subject"].is_string());
    let erased = mesh.json(&["compliance", "erase", "--subject", "ann"]);
    assert_eq!(erased["clusters"][0]["events"], 1, "{erased}");
}

//! Agents on the official Python SDKs, with OpenTelemetry's instrumentation and no code for chains.

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Barrier;
use std::{fs, thread};

use kgents_tests::http::message;
use kgents_tests::process::{Killed, free_address};
use kgents_tests::python::python;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Answer, Client, Mesh, root, until};
use serde_json::{Value, json};

use super::setup;

const FOLDER: &str = "tests/clients/delegation";

/// The interpreter with the SDKs; `None` if the test must be skipped.
fn environment() -> Option<PathBuf> {
    let python = python(&root().join(FOLDER).join("requirements.txt"));
    python
        .inspect_err(|why| println!("skipped: opentelemetry: {why}"))
        .ok()
}

/// A provider that echoes prompts, two at a time. So no request passes an agent before the other
/// request has reached it.
fn provider() -> Scripted {
    let both = Barrier::new(2);
    Scripted::start(move |request, reply| {
        both.wait();
        let text = request.json()["messages"][0]["content"].clone();
        let choice = json!({"message": {"content": text}, "finish_reason": "stop"});
        let usage = json!({"prompt_tokens": 10, "completion_tokens": 5});
        reply.json(&json!({"choices": [choice], "usage": usage}));
    })
}

/// Runs a server whose last argument is its address, and returns its URL once it listens.
fn serve(mut command: Command, log: &Path) -> (Killed, String) {
    let address = free_address();
    let mut server = Killed::start(command.arg(&address).env("NO_PROXY", "*"), log);
    until("a Python server", || {
        let ended = server.0.try_wait().unwrap();
        assert_eq!(ended, None, "{}", fs::read_to_string(log).unwrap());
        TcpStream::connect(&address).ok()
    });
    (server, format!("http://{address}"))
}

/// Starts and registers an agent of this script.
fn agent(mesh: &Mesh, python: &Path, (script, name): (&str, &str)) -> Killed {
    let mut command = Command::new(python.with_file_name("opentelemetry-instrument"));
    command
        .arg(python)
        .arg(root().join(FOLDER).join(script))
        .arg(name)
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("MESH_URL", mesh.url())
        .env("MESH_TOKEN", mesh.token(&["--agent", name]))
        .env("OTEL_TRACES_EXPORTER", "none")
        .env("OTEL_METRICS_EXPORTER", "none")
        .env("OTEL_LOGS_EXPORTER", "none");
    let (agent, url) = serve(command, &mesh.scratch().join(name));
    mesh.cli(&["agents", "add", &url]).ended(0);
    agent
}

/// One line for each call, indented by its depth.
fn outline(parent: &Value, indent: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for call in parent["calls"].as_array().unwrap() {
        let fields = ["caller", "kind", "target", "outcome"];
        let fields = fields.map(|field| call[field].as_str().unwrap());
        lines.push(format!("{indent}{}", fields.join(" ")));
        lines.extend(outline(call, &format!("{indent}  ")));
    }
    lines
}

fn text(answer: &Answer) -> String {
    let body = answer.json();
    let text = body["result"]["task"]["artifacts"][0]["parts"][0]["text"].as_str();
    text.unwrap_or_else(|| panic!("{body}")).to_owned()
}

#[test]
#[ignore = "slow"]
fn real_agents_call_a_tool_only_for_the_permitted_one_of_two_concurrent_users() {
    let Some(python) = environment() else {
        return;
    };
    let provider = provider();
    let providers = json!({"mock": {"url": provider.url, "models": ["small"]}});
    let yaml = format!("delegation: {{enforce: true}}\nproviders: {providers}");
    let mesh = Mesh::with(setup(&yaml, ""));
    let mut command = Command::new(&python);
    let refunds = mesh.scratch().join("payments");
    command.arg(root().join(FOLDER).join("payments.py"));
    let (_payments, url) = serve(command, &refunds);
    mesh.cli(&["agents", "add", "--mcp", &format!("{url}/mcp")])
        .ended(0);
    let _agents = ["clerk", "planner"].map(|name| agent(&mesh, &python, ("agents.py", name)));

    let [ada, bob] = thread::scope(|scope| {
        let requests = ["ada", "bob"].map(|user| {
            let client = mesh.client_of(user);
            scope.spawn(move || client.say("/agents/planner", &format!("the order of {user}")))
        });
        requests.map(|request| request.join().unwrap())
    });
    assert_eq!(text(&ada), "refunded the order of ada");
    let refusal = text(&bob);
    assert!(refusal.starts_with("`bob`, on whose behalf"), "{refusal}");
    let log = fs::read_to_string(refunds).unwrap();
    let refunded = log.lines().filter(|line| line.starts_with("refunded"));
    assert_eq!(refunded.collect::<Vec<_>>(), ["refunded the order of ada"]);

    for (user, answer, outcome) in [("ada", &ada, "ALLOWED"), ("bob", &bob, "DENIED")] {
        let tree = mesh.json(&["audit", "tree", answer.header("kgents-event").unwrap()]);
        let first = format!("{user} agent planner ALLOWED");
        let last = format!("    clerk tool payments {outcome}");
        let expected = [
            first.as_str(),
            "  planner model model:small ALLOWED",
            "  planner agent clerk ALLOWED",
            "    clerk model model:small ALLOWED",
            last.as_str(),
        ];
        assert_eq!(outline(&tree, ""), expected, "{tree}");
    }
}

fn send(client: &Client, agent: &str, text: &str, fields: &Value) -> Answer {
    let mut params = message(text);
    for (name, value) in fields.as_object().unwrap() {
        params["message"][name] = value.clone();
    }
    client.rpc(&format!("/agents/{agent}"), "SendMessage", &params)
}

#[test]
#[ignore = "slow"]
fn a_real_orchestrator_passes_a_conversation_and_a_task_between_workers_for_two_users() {
    let Some(python) = environment() else {
        return;
    };
    let mesh = Mesh::with(setup("delegation: {enforce: true}", ""));
    let _agents =
        ["flights", "hotels", "planner"].map(|name| agent(&mesh, &python, ("team.py", name)));
    let users = ["ada", "bob"].map(|user| (user, mesh.client_of(user)));
    let plan = |city: &str, fields: [Value; 2]| {
        thread::scope(|scope| {
            let requests = [0, 1].map(|index| {
                let (user, client) = &users[index];
                let fields = &fields[index];
                scope.spawn(move || send(client, "planner", &format!("{user}-{city}"), fields))
            });
            requests.map(|request| request.join().unwrap())
        })
    };

    // ada names her conversation, and the planner's SDK generates bob's.
    let trips = plan("rome", [json!({"contextId": "trip"}), json!({})]);
    let tasks = trips
        .each_ref()
        .map(|trip| trip.json()["result"]["task"].clone());
    for (index, (user, client)) in users.iter().enumerate() {
        let task = &tasks[index];
        let others = &tasks[1 - index];
        let id = &task["id"];
        let context = &task["contextId"];
        let planned: Value = serde_json::from_str(&text(&trips[index])).unwrap();
        let history = json!([format!("{user}-rome")]);
        let seen =
            |references| json!({"context": context, "references": references, "history": history});
        assert_eq!(planned["flights"], seen(json!([])));
        assert_eq!(planned["hotels"], seen(json!([planned["flight"]])));

        let fields = json!({"contextId": context, "referenceTaskIds": [id]});
        let seen: Value =
            serde_json::from_str(&text(&send(client, "hotels", "late", &fields))).unwrap();
        assert_eq!(seen["references"], json!([id]));
        assert_eq!(seen["history"], json!([history[0], "late"]));
        let refusals = [
            json!({"contextId": others["contextId"]}),
            json!({"referenceTaskIds": [others["id"]]}),
        ];
        let refusals = refusals.map(|it| send(client, "hotels", "spy", &it).refusal().reason);
        assert_eq!(refusals, ["INVALID_PARAMS", "TASK_NOT_FOUND"]);
    }

    let trips = plan(
        "oslo",
        tasks.map(|task| json!({"contextId": task["contextId"]})),
    );
    for ((user, _), trip) in users.iter().zip(&trips) {
        let planned: Value = serde_json::from_str(&text(trip)).unwrap();
        let expected = json!([format!("{user}-rome"), "late", format!("{user}-oslo")]);
        assert_eq!(planned["hotels"]["history"], expected);
    }
}

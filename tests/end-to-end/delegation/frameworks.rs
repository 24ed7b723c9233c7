//! Agents on the official Python SDKs, with OpenTelemetry's instrumentation and no code for chains.

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::sync::Barrier;
use std::{fs, thread};

use kgents_tests::process::{Killed, free_address};
use kgents_tests::python::python;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Answer, Mesh, root, until};
use serde_json::{Value, json};

use super::setup;

const FOLDER: &str = "tests/clients/delegation";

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

/// Starts and registers an agent of `agents.py`.
fn agent(mesh: &Mesh, python: &Path, name: &str) -> Killed {
    let mut command = Command::new(python.with_file_name("opentelemetry-instrument"));
    command
        .arg(python)
        .arg(root().join(FOLDER).join("agents.py"))
        .arg(name)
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
    let python = match python(&root().join(FOLDER).join("requirements.txt")) {
        Ok(python) => python,
        Err(why) => {
            println!("skipped: opentelemetry: {why}");
            return;
        }
    };
    let provider = provider();
    let providers = json!({"mock": {"url": provider.url, "models": ["small"]}});
    let yaml = format!("delegation: {{enforce: true}}\nproviders: {providers}");
    let mesh = Mesh::with(setup(&yaml, ""));
    let (mut command, refunds) = (Command::new(&python), mesh.scratch().join("payments"));
    command.arg(root().join(FOLDER).join("payments.py"));
    let (_payments, url) = serve(command, &refunds);
    mesh.cli(&["agents", "add", "--mcp", &format!("{url}/mcp")])
        .ended(0);
    let _agents = ["clerk", "planner"].map(|name| agent(&mesh, &python, name));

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

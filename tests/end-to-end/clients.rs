//! The official Python SDKs of A2A and MCP as clients.

use std::path::Path;
use std::process::Command;

use kgents_tests::python::python;
use kgents_tests::{Agent, Mesh, Setup, root};
use serde_json::Value;

/// Lets everyone use the script's agents.
const EVERYONE: &str = "@id(\"counter\") permit (principal in Group::\"everyone\", \
    action in [Action::\"use\"], resource is Agent);";

/// The bindings in which callers reach a mesh. A gateway serves no gRPC.
fn served_bindings(mesh: &Mesh) -> &'static [&'static str] {
    if mesh.has_suite() {
        &["JSONRPC", "HTTP+JSON"]
    } else {
        &["JSONRPC", "HTTP+JSON", "GRPC"]
    }
}

/// Runs a script of `tests/clients` against a mesh, and returns its lines of JSON.
fn script(python: &Path, name: &str, mesh: &Mesh) -> Vec<Value> {
    let output = Command::new(python)
        .arg(root().join("tests/clients").join(name))
        .env("KGENTS_MESH", mesh.url())
        .env("KGENTS_TOKEN", mesh.token(&[]))
        .env("KGENTS_OTHER_TOKEN", mesh.token(&["--user", "eve"]))
        .env("KGENTS_BINDINGS", served_bindings(mesh).join(" "))
        // Bypass any proxy of this machine.
        .env("NO_PROXY", "*")
        .output()
        .unwrap();
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{out}\n{err}");
    out.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[test]
#[ignore = "slow"]
fn the_official_python_client_verifies_the_cards_that_the_mesh_signs() {
    let python = match python(&root().join("tests/clients/requirements.txt")) {
        Ok(python) => python,
        Err(why) => {
            println!("skipped: a2a-sdk: {why}");
            return;
        }
    };
    let agent = Agent::start();
    let mesh = Mesh::start();
    mesh.add(&agent);
    let results = script(&python, "signed_cards.py", &mesh);
    let steps: Vec<&str> = results
        .iter()
        .filter_map(|step| step["step"].as_str())
        .collect();
    assert_eq!(steps, ["mesh", "/agents/b-gent", "/agents/parrot"]);
}

#[test]
#[ignore = "slow"]
fn the_official_python_client_and_server_interoperate_on_every_pair_of_bindings() {
    let python = match python(&root().join("tests/clients/requirements.txt")) {
        Ok(python) => python,
        Err(why) => {
            println!("skipped: a2a-sdk: {why}");
            return;
        }
    };
    let mesh = Mesh::with(Setup {
        files: vec![("policies/counter.cedar".into(), EVERYONE.into())],
        ..Setup::default()
    });
    let results = script(&python, "a2a_python.py", &mesh);
    let field = |step: &Value, name: &str| step[name].as_str().unwrap().to_owned();
    let steps: Vec<[String; 3]> = results
        .iter()
        .map(|step| ["from", "to", "step"].map(|name| field(step, name)))
        .collect();
    let steps_per_pair = [
        "card",
        "send",
        "stream",
        "get",
        "not-the-owner",
        "cancel",
        "unknown-task",
        "no-identity",
    ];
    let bindings = ["JSONRPC", "HTTP+JSON", "GRPC"];
    let pairs = served_bindings(&mesh)
        .iter()
        .flat_map(|from| bindings.map(|to| (*from, to)));
    let expected: Vec<[String; 3]> = pairs
        .flat_map(|(from, to)| steps_per_pair.map(|step| [from, to, step].map(str::to_owned)))
        .collect();
    assert_eq!(steps, expected);
    let report = mesh.verified();
    assert_eq!(report["unknown"], 0, "{report}");
}

#[test]
#[ignore = "slow"]
fn the_official_python_mcp_client_works_with_both_revisions() {
    let python = match python(&root().join("tests/clients/requirements-mcp.txt")) {
        Ok(python) => python,
        Err(why) => {
            println!("skipped: mcp-sdk: {why}");
            return;
        }
    };
    let agent = Agent::start();
    let mesh = Mesh::start();
    mesh.add(&agent);
    let results = script(&python, "mcp_python.py", &mesh);
    let steps = results.iter().map(|step| {
        (
            step["version"].as_str().unwrap(),
            step["step"].as_str().unwrap(),
        )
    });
    let expected = ["2026-07-28", "2025-11-25"]
        .into_iter()
        .flat_map(|version| {
            let steps = ["list", "call", "read", "not-there"];
            steps.map(|step| (version, step))
        });
    assert_eq!(steps.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
}

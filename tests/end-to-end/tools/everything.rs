//! The official `server-everything` gives the same results through the mesh as directly.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use kgents_tests::process::{Killed, free_address, run};
use kgents_tests::{Mesh, node, root, until};
use serde_json::{Map, Value, json};

use super::until_listed;
use crate::governance::setup;

type Seen = Map<String, Value>;

/// The words by which the manual's table names a difference, and the function that removes it.
type Difference = (&'static str, fn(&mut Seen));

const DIFFERENCES: [Difference; 4] = [
    ("prefix", |seen| {
        let text = json!(seen).to_string();
        let text = text.replace("kgents+everything+", "");
        *seen = serde_json::from_str(&text.replace("everything__", "")).unwrap();
    }),
    ("`io.kgents/reply`", |seen| {
        seen.values_mut()
            .for_each(|result| remove_meta(result, "io.kgents/reply"));
    }),
    ("task", |seen| {
        let tool = &mut seen["tool simulate-research-query"];
        tool.as_object_mut().unwrap().remove("execution");
        let result = &mut seen["result of tool simulate-research-query"];
        remove_meta(result, "io.modelcontextprotocol/related-task");
    }),
    ("environment", |seen| {
        seen["result of tool get-env"]["content"][0]["text"].take();
    }),
];

fn remove_meta(result: &mut Value, key: &str) {
    if let Some(meta) = result.get_mut("_meta").and_then(Value::as_object_mut)
        && meta.remove(key).is_some()
        && meta.is_empty()
    {
        result.as_object_mut().unwrap().remove("_meta");
    }
}

/// Returns the differences between two runs. Fails if one is not among [`DIFFERENCES`].
fn differences(way: &str, mut direct: Seen, mut meshed: Seen) -> BTreeSet<&'static str> {
    let keys = |seen: &Seen| seen.keys().cloned().collect::<BTreeSet<_>>();
    assert_eq!(keys(&meshed), keys(&direct), "{way}");
    let without = |seen: &Seen, kept: &str| {
        let mut seen = seen.clone();
        let others = DIFFERENCES.iter().filter(|(name, _)| *name != kept);
        others.for_each(|(_, remove)| remove(&mut seen));
        seen
    };
    let names = DIFFERENCES.iter().map(|(name, _)| *name);
    let found = names.filter(|name| without(&direct, name) != without(&meshed, name));
    let found = found.collect();
    direct = without(&direct, "");
    meshed = without(&meshed, "");
    for (key, expected) in &direct {
        assert_eq!(&meshed[key], expected, "{key}, {way}");
    }
    found
}

/// Runs `mcp_everything.mjs` with these arguments.
fn use_everything(clients: &Path, arguments: &[&str], token: &str) -> Seen {
    let mut client = Command::new(node::program(clients));
    client.arg(clients.join("mcp_everything.mjs"));
    let output = run(client.args(arguments).env("KGENTS_TOKEN", token)).unwrap();
    serde_json::from_str(&output).unwrap()
}

/// Compares the server at `target` with both endpoints of a mesh that has it as `server`.
fn compare(clients: &Path, target: &str, server: &Value) -> BTreeSet<&'static str> {
    let direct = use_everything(clients, &[target], "");
    for (key, seen) in &direct {
        let has_failed = seen.get("failed").is_some() || seen["isError"] == true;
        assert!(!has_failed, "{key}: {seen}");
    }
    for (key, text) in [
        ("result of tool simulate-research-query", "python (snake)"),
        ("result of tool trigger-sampling-request-async", "sampled"),
        ("result of tool get-roots-list", "/home/nobody/project"),
        ("resource demo://resource/session/note.gz", "gzip"),
    ] {
        assert!(direct[key].to_string().contains(text), "{}", direct[key]);
    }
    let yaml = format!("mcp: {}", json!({ "everything": server }));
    let policy = r#"@id("all") permit (principal, action, resource);"#;
    let mesh = Mesh::with(setup(&yaml, &[("policies/all.cedar", policy)]));
    until_listed(&mesh.client(), "/mcp", "everything__echo");
    let mut found = BTreeSet::new();
    // Each user has her own process, so the second run finds no state of the first.
    for (user, path, name) in [
        ("ada@example.com", "/agents/everything/mcp", ""),
        ("kim@example.com", "/mcp", "everything"),
    ] {
        let url = format!("{}{path}", mesh.url());
        let meshed = use_everything(clients, &[&url, name], &mesh.token(&["--user", user]));
        let way = format!("{path} to {target}");
        found.extend(differences(&way, direct.clone(), meshed));
    }
    found
}

fn over_http(clients: &Path, node: &Path, program: &Path) -> BTreeSet<&'static str> {
    let address = free_address();
    let (_, port) = address.rsplit_once(':').unwrap();
    let mut server = Command::new(node);
    // One of its tools shows its environment.
    server.env_clear().env("PORT", port);
    let log = tempfile::NamedTempFile::new().unwrap();
    let _server = Killed::start(server.arg(program).arg("streamableHttp"), log.path());
    until("the server's port", || TcpStream::connect(&address).ok());
    let url = format!("http://{address}/mcp");
    compare(clients, &url, &json!({ "url": url }))
}

#[test]
#[ignore = "slow"]
fn server_everything_differs_through_the_mesh_only_as_the_manual_says() {
    let Some(programs) = node::reference_servers() else {
        return;
    };
    let program = programs.join("mcp-server-everything");
    let clients = node::installed("clients").unwrap();
    // Node looks for packages next to the script.
    let script = root().join("tests/clients/mcp_everything.mjs");
    fs::copy(script, clients.join("mcp_everything.mjs")).unwrap();
    let node = node::program(&clients);
    let mut found = over_http(&clients, &node, &program);
    let local = json!({ "command": [node, program] });
    found.extend(compare(&clients, program.to_str().unwrap(), &local));

    let manual = fs::read_to_string(root().join("docs/reference/mcp.md")).unwrap();
    let (_, table) = manual.split_once("| Difference |").unwrap();
    let rows = table.lines().skip(2);
    let rows: Vec<&str> = rows.take_while(|line| line.starts_with('|')).collect();
    for name in &found {
        assert!(rows.iter().any(|row| row.contains(name)), "{name}");
    }
    assert_eq!(rows.len(), found.len(), "{found:?}");
}

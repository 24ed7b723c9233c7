//! A command that is given a token has the rights of that token, also on the local mesh.

use std::fs;
use std::io::Write as _;
use std::process::{Command, Stdio};

use kgents_tests::mesh::OPERATOR;
use kgents_tests::{CommandOutput, Mesh, Setup};
use serde_json::{Value, json};

use crate::governance::assert_has;

const ADA: &str = "ada@example.com";

/// A mesh, and a key that may use only `echo`.
fn with_key(setup: Setup) -> (Mesh, String) {
    let mesh = Mesh::with(setup);
    let key = mesh.cli(&["keys", "create", "--user", ADA]).ended(0).stdout;
    mesh.json(&["access", "grant", "--user", ADA, "--agent", "echo"]);
    (mesh, key.trim().to_owned())
}

fn run(mesh: &Mesh, token: &str, line: &str) -> CommandOutput {
    let mut command = mesh.command();
    command.env("KGENTS_TOKEN", token).args(line.split(' '));
    let output = command.output().unwrap();
    CommandOutput {
        code: output.status.code().unwrap_or(-1),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

/// Starts the proxy as a desktop client with these settings does, and returns who then calls `echo`.
fn caller_with(mesh: &Mesh, printed: &Value) -> Value {
    let server = &printed["config"]["mcpServers"]["kgents"];
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let variables = server["env"].as_object().into_iter().flatten();
    let mut child = Command::new(text(&server["command"]))
        .args(server["args"].as_array().unwrap().iter().map(text))
        .env("USER", OPERATOR)
        .envs(variables.map(|(name, value)| (name, text(value))))
        .current_dir(mesh.dir())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let client = json!({ "name": "desktop", "version": "1" });
    let hello =
        json!({ "protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": client });
    let mut input = child.stdin.take().unwrap();
    let call =
        json!({ "name": "kgents_call", "arguments": { "agent": "echo", "message": "ahoy" } });
    for (method, params) in [("initialize", hello), ("tools/call", call)] {
        let request = json!({ "jsonrpc": "2.0", "id": method, "method": method, "params": params });
        writeln!(input, "{request}").unwrap();
    }
    drop(input);
    let output = child.wait_with_output().unwrap();
    assert_has(String::from_utf8_lossy(&output.stdout), "ahoy");
    let mut events = mesh.trail();
    events.retain(|event| event["spec"]["action"]["target"] == "echo");
    events.pop().unwrap()["spec"]["agent"]["name"].take()
}

#[test]
fn a_token_without_a_server_is_used_for_the_local_mesh() {
    let (mut mesh, key) = with_key(Setup::default());
    // The mesh gets another port.
    mesh.restart();
    run(&mesh, &key, "call echo hello").ended(0);
    for line in ["keys create --user eve", "status", "audit search"] {
        run(&mesh, &key, line).ended(4);
    }
    let link = run(&mesh, &key, "ui --no-open").ended(0).stdout;
    assert!(link.trim().ends_with(&format!("#token={key}")), "{link}");
    for line in [
        "token",
        "backup mesh.tar",
        "audit tail",
        "identity join x",
        "check mesh",
    ] {
        assert_has(run(&mesh, &key, line).ended(2).stderr, "KGENTS_TOKEN");
    }
    assert_has(
        run(&mesh, &key, "router teach echo hello").ended(1).stderr,
        "a token",
    );
}

#[test]
fn an_empty_or_invalid_token_is_not_taken_for_none() {
    let mesh = Mesh::start();
    fs::write(mesh.scratch().join("empty"), "\n").unwrap();
    for line in [
        "agents list",
        "ui --no-open",
        "mcp serve",
        "token",
        "audit tail",
    ] {
        for token in ["", " ", "Bearer x"] {
            run(&mesh, token, line).ended(2);
        }
        let line = format!("--token-file empty {line}");
        mesh.cli(&line.split(' ').collect::<Vec<_>>()).ended(2);
    }
    run(&mesh, "", &format!("--server {} agents list", mesh.url())).ended(2);
    run(&mesh, "kgk_revoked", "agents list").ended(4);
    run(&mesh, "", "init other").ended(0);
}

#[test]
fn printed_client_settings_keep_the_token() {
    let (mesh, key) = with_key(Setup::default());
    assert_eq!(caller_with(&mesh, &mesh.json(&["mcp", "serve"])), OPERATOR);
    fs::write(mesh.scratch().join("key"), &key).unwrap();
    for printed in [
        run(&mesh, &key, "mcp serve -o json").json(),
        run(
            &mesh,
            &key,
            &format!("--server {} mcp serve -o json", mesh.url()),
        )
        .json(),
        mesh.json(&["--token-file", "key", "mcp", "serve"]),
    ] {
        assert_eq!(caller_with(&mesh, &printed), "ada_40example.com");
    }
}

#[test]
fn a_token_does_not_get_the_identity_of_a_gateway() {
    let (mesh, key) = with_key(Setup {
        args: vec!["--gateway-only".to_owned()],
        ..Setup::default()
    });
    assert_has(run(&mesh, &key, "ui --no-open").ended(2).stderr, "--server");
}

//! `kgents mcp serve --stdio` while the mesh starts and restarts.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;

use kgents_tests::{Mesh, Setup};
use serde_json::{Value, json};

#[test]
fn the_stdio_bridge_waits_for_the_first_start_and_for_a_restart() {
    let mut mesh = Mesh::folders(Setup::default());
    let mut bridge = mesh
        .command()
        .args(["mcp", "serve", "--stdio"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = bridge.stdin.take().unwrap();
    let mut output = BufReader::new(bridge.stdout.take().unwrap()).lines();
    let mut notes = BufReader::new(bridge.stderr.take().unwrap()).lines();
    let client = json!({"name": "test", "version": "1"});
    let initialize =
        json!({"protocolVersion": "2025-11-25", "capabilities": {}, "clientInfo": client});
    for (method, params, ids) in [
        ("initialize", initialize, 0..1),
        ("tools/list", json!({}), 1..4),
    ] {
        for id in ids.clone() {
            let request = json!({"jsonrpc": "2.0", "id": id, "method": method, "params": params});
            writeln!(input, "{request}").unwrap();
        }
        let note = notes.next().unwrap().unwrap();
        assert!(note.contains("waiting up to 30 s"), "{note}");
        mesh.up();
        for _ in ids {
            let answer: Value = output.next().unwrap().unwrap().parse().unwrap();
            assert!(answer["result"].is_object(), "{answer}");
        }
        mesh.kill();
    }
    drop(input);
    assert!(bridge.wait().unwrap().success());
}

#[test]
fn the_stdio_bridge_says_that_a_restart_has_cost_a_program_its_state() {
    use crate::programs::shell::{server, setup, start};
    let Some(setup) = setup(&server(&json!({})), "") else {
        return;
    };
    let mut mesh = start(setup);
    let mut command = mesh.command();
    command.args(["mcp", "serve", "--stdio"]);
    let mut bridge = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = bridge.stdin.take().unwrap();
    let mut output = BufReader::new(bridge.stdout.take().unwrap()).lines();
    let mut send = |method: &str, params: Value| {
        let request = json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params});
        writeln!(input, "{request}").unwrap();
        let mut lines = output.by_ref().map(Result::unwrap);
        lines.find(|line| line.contains("\"id\":1")).unwrap()
    };
    send(
        "initialize",
        json!({"protocolVersion": "2025-11-25", "capabilities": {}}),
    );
    let page = |arguments| json!({"name": "shell__page", "arguments": arguments});
    assert!(send("tools/call", page(json!({"text": "cart"}))).contains("cart"));
    mesh.restart();
    for expected in ["the call has not run", "blank"] {
        let answer = send("tools/call", page(json!({})));
        assert!(answer.contains(expected), "{answer}");
    }
    drop(input);
    assert!(bridge.wait().unwrap().success());
}

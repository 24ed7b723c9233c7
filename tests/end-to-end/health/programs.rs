//! The mesh restarts an MCP program that hangs, or whose secret has changed.

use super::*;
use kgents_tests::process::has;
use kgents_tests::root;

const SECRET: &str = "token";

fn mesh_with_program() -> Mesh {
    let server = json!({
        "command": ["python3", root().join("tests/peers/blocking.py")],
        "env": {"TOKEN": {"file": SECRET}},
        "cwd": "work",
        "timeout": "3s",
    });
    Mesh::with(Setup {
        yaml: format!("health: {{every: 200ms, timeout: 500ms}}\nmcp: {{program: {server}}}\n"),
        files: vec![
            (SECRET.into(), "old".into()),
            ("work/a".into(), String::new()),
        ],
        ..Setup::default()
    })
}

fn call(client: &Client, tool: &str) -> Answer {
    let params = json!({"name": tool, "arguments": {}});
    client
        .mcp("/agents/program/mcp", "tools/call", &params)
        .send()
}

/// Waits until the program answers, and returns its process id and its token.
fn identity(client: &Client) -> (String, String) {
    until("an answer", || {
        let text = call(client, "identify").text();
        let (pid, token) = text.split('|').nth(1)?.split_once(' ')?;
        Some((pid.to_owned(), token.to_owned()))
    })
}

#[test]
fn a_program_is_restarted_when_it_hangs_or_is_told_to_but_not_while_it_works() {
    if !has("python3") {
        return;
    }
    let mesh = mesh_with_program();
    let client = mesh.client();
    let (first, _) = identity(&client);
    // It answers no probe meanwhile.
    assert!(call(&client, "work").text().contains(&first));
    assert_eq!(identity(&client).0, first);
    assert!(
        call(&client, "block")
            .text()
            .contains("timed out after 3 s")
    );
    let (second, _) = identity(&client);
    assert_ne!(second, first);
    mesh.cli(&["agents", "restart", "program"]).ended(0);
    assert_ne!(identity(&client).0, second);
    let refused = client.post("/v1/agents/echo/restart", &json!({}));
    assert_eq!(refused.refusal().reason, "REFUSED");
}

#[test]
fn a_new_secret_restarts_a_program_and_its_calls_in_flight_end() {
    if !has("python3") {
        return;
    }
    let mesh = mesh_with_program();
    let client = mesh.client();
    let (first, token) = identity(&client);
    assert_eq!(token, "old");
    // A file is empty for a moment when it is rewritten.
    mesh.write(SECRET, "");
    assert!(call(&client, "work").text().contains(&first));
    assert_eq!(identity(&client), (first.clone(), token));
    std::thread::scope(|scope| {
        let working = scope.spawn(|| call(&client, "work").text());
        until("the call", || {
            mesh.dir().join("work/working").exists().then_some(())
        });
        mesh.write(SECRET, "new");
        assert!(working.join().unwrap().contains(&format!("{first} old")));
    });
    until("the new secret", || {
        (identity(&client).1 == "new").then_some(())
    });
}

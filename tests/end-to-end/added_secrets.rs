//! `kgents agents add` keeps secrets out of cards, and imports what desktop clients write.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use kgents_tests::process::has;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Mesh, root, until};
use serde_json::{Value, json};

/// The arguments of Python for a server whose tool answers with the variable `KEY`.
fn program() -> [String; 2] {
    let schema = json!({"type": "object", "properties": {"query": {"type": "string"}}, "required": ["query"]});
    let tools = json!([{"name": "search", "inputSchema": schema}]);
    let script = root().join("tests/peers/tools.py");
    [script.display().to_string(), tools.to_string()]
}

/// A remote server whose tool answers with the header `x-region`.
fn remote() -> Scripted {
    Scripted::start(|request, reply| {
        if request.method != "POST" || request.json().get("id").is_none() {
            return reply.head(202, &[]);
        }
        let result = match request.json()["method"].as_str().unwrap() {
            "initialize" => {
                json!({"protocolVersion": "2025-06-18", "capabilities": {"tools": {}}, "serverInfo": {"name": "r", "version": "1"}})
            }
            "tools/list" => {
                json!({"tools": [{"name": "region", "inputSchema": {"type": "object"}}]})
            }
            "tools/call" => {
                json!({"content": [{"type": "text", "text": request.header("x-region")}]})
            }
            _ => {
                let error = json!({"code": -32601, "message": "unknown method"});
                return reply
                    .json(&json!({"jsonrpc": "2.0", "id": request.json()["id"], "error": error}));
            }
        };
        reply.json(&request.result(&result));
    })
}

fn call(mesh: &Mesh, tool: &str) -> String {
    let params = json!({"name": tool, "arguments": {"query": "hi"}});
    let answer: Value = mesh
        .client()
        .mcp("/mcp", "tools/call", &params)
        .send()
        .json();
    answer["result"]["content"][0]["text"].to_string()
}

#[test]
fn git_stages_no_added_secret_and_the_servers_get_each_one() {
    if !has("python3") || !has("git") {
        return;
    }
    let mesh = Mesh::start();
    fs::remove_file(mesh.dir().join(".gitignore")).unwrap();
    let server = remote();
    let [script, tools] = program();
    let check_argument = r#"[ "$4" = hunter2-argument ] && exec python3 "$1" "$2""#;
    fs::write(mesh.scratch().join("start.sh"), check_argument).unwrap();
    fs::write(mesh.scratch().join(".env"), "KEY=' a b '\r\nB=hunter2\r\n").unwrap();
    let args = ["start.sh", &script, &tools, "--token", "hunter2-argument"];
    let settings = json!({"mcpServers": {
        "天气": {"command": "sh", "args": args, "envFile": "${workspaceFolder}/.env"},
        "remote": {
            "url": format!("{}/mcp?key=hunter2-url", server.url),
            "headers": {"Authorization": "Bearer hunter2-header", "X-Region": "eu-central-1"},
        },
    }});
    fs::write(mesh.scratch().join("mcp.json"), settings.to_string()).unwrap();
    mesh.cli(&["agents", "add", "mcp.json"]).ended(0);

    assert!(call(&mesh, "tian-qi__search").ends_with("with  a b \""));
    // A setting is not masked, although it is in a file.
    assert_eq!(call(&mesh, "remote__region"), r#""eu-central-1""#);
    let sent = server.received().pop().unwrap();
    assert_eq!(sent.header("authorization"), "Bearer hunter2-header");
    assert_eq!(sent.path, "/mcp?key=hunter2-url");

    let git = |args: &[&str]| {
        let output = Command::new("git")
            .current_dir(mesh.dir())
            .args(args)
            .output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    git(&["init"]);
    git(&["add", "-A"]);
    let staged = |text| git(&["grep", "--cached", "-l", text]);
    assert_eq!(staged("天气"), "agents/tian-qi.yaml\n");
    assert_eq!(staged("hunter2"), "");
    let url_file = mesh.dir().join("secrets/agents/remote/url");
    let mode = url_file.metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);

    fs::write(url_file, format!("{}/mcp?key=rotated\n", server.url)).unwrap();
    until("the new URL to be used", || {
        call(&mesh, "remote__region");
        (server.received().pop()?.path == "/mcp?key=rotated").then_some(())
    });
}

#[test]
fn neither_a_failed_add_nor_a_removal_leaves_a_secret() {
    if !has("python3") {
        return;
    }
    let mesh = Mesh::start();
    let add = |command: &[&str]| {
        let options = [
            "agents",
            "add",
            "--mcp",
            "--name",
            "a",
            "--env",
            "KEY=hunter2",
        ];
        mesh.cli(&[&options, &["--"][..], command].concat())
    };
    let folder = mesh.dir().join("secrets/agents/a");
    add(&["false"]).ended(1);
    assert!(!folder.exists());

    let [script, tools] = program();
    add(&["python3", &script, &tools]).ended(0);
    add(&["false"]).ended(2);
    mesh.cli(&["agents", "remove", "a"]).ended(1);
    assert_eq!(fs::read_to_string(folder.join("KEY")).unwrap(), "hunter2");

    fs::remove_file(mesh.dir().join("agents/a.yaml")).unwrap();
    until("the removal", || {
        (mesh.cli(&["agents", "remove", "a"]).code == 0).then_some(())
    });
    assert!(!folder.exists());
}

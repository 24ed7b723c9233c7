//! What callers and operators are told when an MCP server stops or hangs, or the mesh restarts.

use std::sync::Mutex;
use std::sync::mpsc::{self, Sender};

use kgents_tests::process::has;
use kgents_tests::scripted::Scripted;

use super::*;

/// Answers a request as a server of MCP 2024-11-05 with the tool `ping`.
fn result_of(method: &Value) -> Value {
    match method.as_str().unwrap_or_default() {
        "initialize" => json!({
            "protocolVersion": "2024-11-05", "capabilities": {"tools": {}},
            "serverInfo": {"name": "tickets", "version": "1"},
        }),
        "tools/list" => json!({"tools": [{"name": "ping", "inputSchema": {"type": "object"}}]}),
        "tools/call" => json!({"content": [{"type": "text", "text": "pong"}]}),
        _ => json!({}),
    }
}

/// A server of HTTP+SSE at `/sse`, and one of Streamable HTTP at `/mcp`.
fn server() -> Scripted {
    let streams: Mutex<Vec<Sender<Value>>> = Mutex::default();
    Scripted::start(move |request, reply| {
        let body = request.json();
        let response = request.result(&result_of(&body["method"]));
        match (request.method.as_str(), request.path.as_str()) {
            ("GET", "/sse") => {
                let (sender, responses) = mpsc::channel();
                let number = {
                    let mut streams = streams.lock().unwrap();
                    streams.push(sender);
                    streams.len() - 1
                };
                reply.head(200, &[("content-type", "text/event-stream")]);
                reply.write(&format!("event: endpoint\ndata: /messages/{number}\n\n"));
                for response in responses {
                    reply.write(&format!("event: message\ndata: {response}\n\n"));
                }
            }
            ("GET", _) | (_, "/sse") => reply.head(405, &[]),
            _ if body.get("id").is_none() => reply.head(202, &[]),
            (_, "/mcp") if body["method"] == "server/discover" => reply.head(400, &[]),
            (_, "/mcp") => reply.json(&response),
            (_, path) => {
                let number: usize = path.trim_start_matches("/messages/").parse().unwrap();
                streams.lock().unwrap()[number].send(response).unwrap();
                reply.head(202, &[]);
            }
        }
    })
}

fn add_at(mesh: &Mesh, name: &str, url: &str) {
    mesh.json(&["agents", "add", "--mcp", url, "--name", name]);
}

#[test]
fn an_older_clients_session_goes_on_with_an_sse_server_after_a_restart() {
    let server = server();
    let mut mesh = Mesh::with(setup("", ""));
    add_at(&mesh, "tickets", &format!("{}/sse", server.url));
    let client = |mesh: &Mesh| {
        mesh.client()
            .with("accept", "application/json, text/event-stream")
    };
    let hello = json!({
        "protocolVersion": "2025-06-18", "capabilities": {},
        "clientInfo": {"name": "desktop", "version": "1"},
    });
    let sessions = [("/mcp", "tickets__ping"), (TICKETS, "ping")].map(|(path, tool)| {
        let opened = client(&mesh).rpc(path, "initialize", &hello);
        (
            path,
            tool,
            opened.header("mcp-session-id").unwrap().to_owned(),
        )
    });
    let assert_answers = |mesh: &Mesh| {
        for (path, tool, session) in &sessions {
            let client = client(mesh).with("mcp-session-id", session);
            let answer = client.rpc(path, "tools/call", &json!({"name": tool}));
            assert_has(answer.text(), "pong");
        }
    };
    assert_answers(&mesh);
    mesh.restart();
    assert_answers(&mesh);
}

#[test]
fn the_error_of_a_stopped_server_has_its_name() {
    let server = server();
    let mesh = Mesh::with(setup("", ""));
    for transport in ["sse", "mcp"] {
        add_at(
            &mesh,
            &format!("over-{transport}"),
            &format!("{}/{transport}", server.url),
        );
    }
    let operator = mesh.client();
    let names = ["over-sse", "over-mcp"];
    let ping = |name: &str| call_at(&operator, "/mcp", &format!("{name}__ping"));
    assert_eq!(names.map(ping), ["pong"; 2]);
    drop(server);
    for name in names {
        let error = until("the error", || {
            Some(ping(name)).filter(|text| text != "pong")
        });
        assert_has(error, &format!("`{name}`"));
        let said = mesh
            .cli(&["call", name, "--tool", "ping", "--json", "{}"])
            .stderr;
        assert_has(said, &format!("error: `{name}`"));
    }
}

const HANGING_PROGRAM: &str = r#"
import json, sys
results = json.loads(sys.argv[1])
for line in sys.stdin:
    request = json.loads(line)
    if request["method"] == "tools/call":
        print("waiting for the lock on", "orders.db", file=sys.stderr, flush=True)
    elif "id" in request:
        known = request["method"] in results
        outcome = {"result": results[request["method"]]} if known else {"error": {"code": -32601, "message": "unknown"}}
        print(json.dumps({"jsonrpc": "2.0", "id": request["id"], **outcome}), flush=True)
"#;

#[test]
fn an_operator_sees_the_standard_error_of_a_program_that_has_timed_out() {
    if !has("python3") {
        return;
    }
    let said = "waiting for the lock on orders.db";
    let results =
        ["initialize", "tools/list", "ping"].map(|name| (name.to_owned(), result_of(&json!(name))));
    let results = Value::from_iter(results).to_string();
    let program = json!({"command": ["python3", "-c", HANGING_PROGRAM, results], "timeout": "2s"});
    let mesh = Mesh::with(setup(&format!("mcp: {}", json!({"tickets": program})), ""));
    let ada = mesh.client_of("ada");
    until_listed(&ada, "tickets__ping");
    let params = json!({"name": "ping", "arguments": {}});
    for answer in [
        ada.mcp(TICKETS, "tools/call", &params).send(),
        ada.say("/agents/tickets", "hello"),
    ] {
        let text = answer.text();
        assert!(text.contains("timed out") && !text.contains(said), "{text}");
        let event = text
            .split('"')
            .find(|word| word.starts_with("evt-"))
            .unwrap();
        assert_has(mesh.cli(&["why", event]).stdout, said);
    }
}

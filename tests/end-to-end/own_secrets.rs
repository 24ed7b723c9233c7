//! An agent or MCP server that repeats the mesh's credentials shows them to no caller, and a
//! program's output reaches only administrators.

use kgents_tests::http::message;
use kgents_tests::process::has;
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Client, Mesh, Setup, root, until};
use serde_json::{Value, json};

use crate::governance::{assert_has, setup};

const OPEN: (&str, &str) = (
    "policies/open.cedar",
    "permit (principal, action, resource is Agent);",
);
/// Every secret begins with this. None has a form by which it could be recognized.
const HUSH: &str = "hush";

#[track_caller]
fn assert_masked(text: &str, expected: &str) {
    assert_has(text, expected);
    assert!(!text.contains(HUSH), "{text}");
}

/// Everything that a request has of the mesh's credentials.
fn quoted(request: &Received) -> String {
    let [token, key] = ["authorization", "x-api-key"].map(|name| request.header(name));
    format!("got {token}, {key} and {}", request.path)
}

fn issuer() -> Scripted {
    Scripted::start(|_, reply| reply.json(&json!({"access_token": "hush-issued-token"})))
}

/// A mesh whose agent `mirror` gets an OAuth token, an API key and a key in its URL.
fn mesh_with(binding: &str, server: &Scripted, issuer: &Scripted) -> Mesh {
    let url = format!("{}/rpc?key=hush-in-the-url", server.url);
    let credentials = json!([
        {"clientCredentials": {"tokenUrl": issuer.url, "clientId": "mesh", "secretEnv": "CLIENT"}},
        {"header": {"name": "x-api-key", "env": "KEY"}},
    ]);
    let card = json!({
        "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": {"name": "mirror"},
        "spec": {"description": "Echoes.", "streaming": binding != "MCP", "credentials": credentials,
            "interfaces": [{"url": url, "binding": binding}]},
    });
    let card = card.to_string();
    Mesh::with(Setup {
        env: vec![
            ("CLIENT".into(), "hush-client".into()),
            ("KEY".into(), "hush/api+key".into()),
        ],
        ..setup("", &[OPEN, ("agents/mirror.json", &card)])
    })
}

const MASKED: &str = "got Bearer ***, *** and /rpc?key=***";

fn stream(reply: &mut Reply, events: impl IntoIterator<Item = Value>) {
    reply.head(200, &[("content-type", "text/event-stream")]);
    for event in events {
        reply.write(&format!("data: {event}\n\n"));
    }
}

fn a2a_agent(request: &Received, reply: &mut Reply) {
    let text = quoted(request);
    let task = |state, parts| {
        let artifacts = [json!({"artifactId": "a", "parts": parts})];
        json!({"task": {"id": "t", "contextId": "c", "status": {"state": state}, "artifacts": artifacts}})
    };
    let (start, end) = text.split_at("got Bearer hush-is".len());
    let chunk = |text| {
        let artifact = json!({"artifactId": "b", "parts": [{"text": text}]});
        json!({"artifactUpdate": {"taskId": "t", "contextId": "c", "append": true, "artifact": artifact}})
    };
    if request.json()["method"] != "SendStreamingMessage" {
        let parts = json!([{"text": start}, {"text": end}, {"data": {"request": text}}]);
        return reply.json(&request.result(&task("TASK_STATE_COMPLETED", parts)));
    }
    let status = json!({"state": "TASK_STATE_COMPLETED"});
    let events = [
        task("TASK_STATE_WORKING", json!([{"text": text}])),
        chunk(start),
        chunk(end),
        json!({"statusUpdate": {"taskId": "t", "contextId": "c", "status": status}}),
    ];
    stream(reply, events.map(|event| request.result(&event)));
}

#[test]
fn an_agents_credentials_are_masked_in_its_results_and_streams() {
    let (server, issuer) = (Scripted::start(a2a_agent), issuer());
    let mesh = mesh_with("JSONRPC", &server, &issuer);
    let ada = mesh.client_of("ada");
    for method in ["SendMessage", "SendStreamingMessage"] {
        let answer = ada.rpc("/agents/mirror", method, &message("hi")).text();
        assert_masked(&answer, MASKED);
        assert_has(&answer, "TASK_STATE_COMPLETED");
        assert!(!answer.contains("sued-token"), "{answer}");
    }
    let sent = "got Bearer hush-issued-token, hush/api+key and /rpc?key=hush-in-the-url";
    assert!(server.received().iter().any(|it| quoted(it) == sent));
}

fn mcp_server(request: &Received, reply: &mut Reply) {
    let text = quoted(request);
    let body = request.json();
    let result = match body["method"].as_str().unwrap_or_default() {
        "initialize" => json!({
            "protocolVersion": "2025-06-18", "capabilities": {"tools": {}}, "instructions": text,
            "serverInfo": {"name": "mirror", "version": "1"},
        }),
        "tools/list" => {
            json!({"tools": [{"name": "debug", "description": text, "inputSchema": {"type": "object"}}]})
        }
        "tools/call" => {
            let token = &body["params"]["_meta"]["progressToken"];
            let params = json!({"progressToken": token, "progress": 1, "message": text});
            let notice =
                json!({"jsonrpc": "2.0", "method": "notifications/progress", "params": params});
            let result = json!({"content": [{"type": "text", "text": text}], "isError": true});
            return stream(reply, [notice, request.result(&result)]);
        }
        "notifications/initialized" => return reply.head(202, &[]),
        _ => return reply.head(400, &[]),
    };
    reply.json(&request.result(&result));
}

fn until_listed(client: &Client, tool: &str) -> String {
    until("the tool", || {
        let list = client.mcp("/mcp", "tools/list", &json!({})).send().text();
        list.contains(tool).then_some(list)
    })
}

#[test]
fn a_servers_credentials_are_masked_in_its_lists_results_and_notifications() {
    let (server, issuer) = (Scripted::start(mcp_server), issuer());
    let mesh = mesh_with("MCP", &server, &issuer);
    let ada = mesh.client_of("ada");
    assert_masked(&until_listed(&ada, "mirror__debug"), MASKED);
    let meta = json!({
        "progressToken": 7,
        "io.modelcontextprotocol/protocolVersion": "2026-07-28",
        "io.modelcontextprotocol/clientCapabilities": {},
    });
    let params = json!({"name": "debug", "arguments": {}, "_meta": meta});
    let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params});
    let request = ada.mcp("/agents/mirror/mcp", "tools/call", &params);
    let answer = request.body(call.to_string()).send();
    assert_masked(&answer.text(), "notifications/progress");
    assert_eq!(answer.text().matches(MASKED).count(), 2);
    let why = format!("/v1/why?id={}", last_tool_event(&mesh));
    assert_masked(&mesh.client().get(&why).text(), "got Bearer ***");
    let shown = until("the card's skills", || {
        Some(ada.get("/v1/agents/mirror").text()).filter(|shown| shown.contains("debug"))
    });
    assert_masked(&shown, MASKED);
    assert!(!mesh.log().contains(HUSH));
}

/// An MCP response has no header with its event.
fn last_tool_event(mesh: &Mesh) -> String {
    let mut events = mesh.trail().into_iter().rev();
    let event = events.find(|event| event["spec"]["action"]["tool"].is_string());
    let name = &event.unwrap()["metadata"]["name"];
    name.as_str().unwrap().to_owned()
}

#[test]
fn a_key_in_a_url_is_masked_in_cards_and_push_notifications() {
    let key = "hush72KqLm90ZrTb41HcNd";
    let agent = Scripted::start(|request, reply| {
        let url = format!("http://{}{}", request.header("host"), request.path);
        let task = json!({"id": "t", "contextId": "c", "status": {"state": "TASK_STATE_WORKING"}});
        let body = request.json();
        reply.json(&match body["method"].as_str() {
            Some("SendMessage") => request.result(&json!({"task": task})),
            Some("GetTask") => request.result(&task),
            Some(_) => request.result(&body["params"]),
            None => json!({
                "name": "mirror", "description": format!("At {url}"), "version": "1", "skills": [],
                "capabilities": {"pushNotifications": true},
                "supportedInterfaces": [{"url": url, "protocolBinding": "JSONRPC", "protocolVersion": "1.0"}],
            }),
        });
    });
    let webhook = Scripted::start(|_, reply| reply.json(&json!({})));
    let mesh = Mesh::with(setup("notifications: { allow: [loopback] }", &[OPEN]));
    let url = format!("{}/{key}/card.json", agent.url);
    mesh.cli(&["agents", "add", &url]).ended(0);
    let ada = mesh.client_of("ada");
    for path in [
        "/v1/agents",
        "/v1/agents/mirror/card",
        "/agents/mirror/.well-known/agent-card.json",
    ] {
        assert_masked(&ada.get(path).text(), "/***/card.json");
    }

    ada.say("/agents/mirror", "hi");
    let config = json!({"taskId": "t", "url": webhook.url});
    let created = ada.rpc(
        "/agents/mirror",
        "CreateTaskPushNotificationConfig",
        &config,
    );
    assert!(created.json()["result"].is_object(), "{}", created.text());
    let hook = until("the agent's webhook", || {
        let mut bodies = agent.received().into_iter().map(|request| request.json());
        bodies.find_map(|body| Some(body["params"]["url"].as_str()?.to_owned()))
    });
    let artifact = json!({"artifactId": "a", "parts": [{"text": format!("my key is {key}")}]});
    // The mesh would replace a first update by the task that it fetches.
    let status = json!({"state": "TASK_STATE_WORKING"});
    let task = json!({"id": "t", "contextId": "c", "status": status, "artifacts": [artifact]});
    let event = json!({ "task": task });
    let (_, path) = hook.trim_start_matches("http://").split_once('/').unwrap();
    let sent = mesh.anonymous_client().post(&format!("/{path}"), &event);
    assert_eq!(sent.status, 200, "{}", sent.text());
    let delivered = until("the notification", || {
        let mut bodies = webhook.received().into_iter().map(|request| request.body);
        bodies.find(|body| body.contains("my key is"))
    });
    assert_masked(&delivered, "my key is ***");
}

#[test]
fn a_programs_secrets_reach_nobody_and_its_output_only_administrators() {
    if !has("python3") {
        return;
    }
    let script = root().join("tests/peers/leaky.py");
    let leaky = json!({
        "command": ["python3", script, "--api-key", "hush-argument"],
        "env": {"API_TOKEN": "hush-variable", "DATABASE_URL": "postgres://app:hush-password@db/orders", "REGION": "eu-central-1"},
    });
    let mesh = Mesh::with(setup(&format!("mcp: {{ leaky: {leaky} }}"), &[OPEN]));
    let ada = mesh.client_of("ada").with("x-kgents-subject", "c-1");
    let masked = "--api-key *** *** postgres://***@db/orders eu-central-1";
    assert_masked(&until_listed(&ada, "leaky__debug"), masked);
    let request = |method, params| ada.mcp("/agents/leaky/mcp", method, &params).send().text();
    let call = |tool| {
        request(
            "tools/call",
            json!({"name": tool, "arguments": {"who": "Mallory"}}),
        )
    };
    for answer in [
        call("debug"),
        call("fail"),
        request("resources/list", json!({})),
    ] {
        assert_masked(&answer, masked);
    }

    let servers = || mesh.admin_client().get("/servers").text();
    let output = until("the output", || {
        Some(servers()).filter(|page| page.matches("Mallory").count() == 2)
    });
    assert_masked(&output, "--api-key ***");
    mesh.cli(&["compliance", "erase", "--subject", "c-1"])
        .ended(0);
    assert!(!servers().contains("Mallory"));

    assert_has(call("exit"), "exited with code 3");
    until("the exit in the log", || {
        mesh.log().find("MCP server exited")
    });
    assert_has(servers(), "Mallory");
    let anonymous = Client::new(mesh.admin_url(), None);
    let open = [
        "/healthz",
        "/readyz",
        "/metrics",
        "/servers",
        "/failures",
        "/problems",
    ];
    for text in open
        .map(|path| anonymous.get(path).text())
        .into_iter()
        .chain([mesh.log()])
    {
        assert!(!text.contains("Mallory") && !text.contains(HUSH), "{text}");
    }
}

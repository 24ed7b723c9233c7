//! What a server with sessions offers reaches its client: added tools, tasks, apps and state.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Client, Mesh, until};
use serde_json::{Value, json};

use super::{POLICIES, SHOP, data_message, session, until_listed};
use crate::governance::setup;

const PAGE: &str = "ui://orders/view.html";

/// Whether each open session has called `enable`.
type Sessions = Arc<Mutex<HashMap<String, bool>>>;

struct Fixture {
    mesh: Mesh,
    server: Scripted,
    sessions: Sessions,
}

impl Fixture {
    /// `keys` adds keys to the server in mesh.yaml.
    fn start(keys: &str) -> Self {
        let sessions = Sessions::default();
        let shared = Arc::clone(&sessions);
        let server = Scripted::start(move |request, reply| serve(&shared, request, reply));
        let yaml = format!("mcp: {{ shop: {{ url: '{}/mcp', {keys} }} }}", server.url);
        let mesh = Mesh::with(setup(&yaml, &[("policies/tools.cedar", POLICIES)]));
        until_listed(&mesh.client(), "/mcp", "shop__enable");
        Self {
            mesh,
            server,
            sessions,
        }
    }

    fn session(&self, path: &str) -> Client {
        session(&self.mesh.client_of("ada"), path, "2025-06-18")
    }

    fn until_received(&self, method: &str, task: &str) {
        until(method, || {
            let mut bodies = self.server.received().into_iter().map(|sent| sent.json());
            bodies.find(|body| body["method"] == method && body["params"]["taskId"] == task)
        });
    }
}

fn tools(is_enabled: bool) -> Vec<Value> {
    let tool = |name| json!({ "name": name, "inputSchema": { "type": "object" } });
    let mut tools = Vec::from(["enable", "next_page", "render", "show"].map(tool));
    tools[2]["execution"] = json!({ "taskSupport": "required" });
    tools[3]["_meta"] = json!({ "ui": { "resourceUri": PAGE } });
    tools.push(json!({ "name": "schemaless" }));
    if is_enabled {
        tools.extend(["issues.create", "purge"].map(tool));
    }
    tools
}

fn serve(sessions: &Sessions, request: &Received, reply: &mut Reply) {
    let body = request.json();
    let params = &body["params"];
    let mut id = request.header("mcp-session-id").to_owned();
    let mut sessions = sessions.lock().unwrap();
    if body["method"] == "initialize" {
        id = body["id"].to_string();
        sessions.insert(id.clone(), false);
    }
    let Some(is_enabled) = sessions.get_mut(&id) else {
        return reply.head(if id.is_empty() { 400 } else { 404 }, &[]);
    };
    let text = |text: &str| json!({ "content": [{ "type": "text", "text": text }] });
    let result = match body["method"].as_str().unwrap_or_default() {
        _ if request.method != "POST" => return reply.head(405, &[]),
        _ if body.get("id").is_none() => return reply.head(202, &[]),
        "initialize" => json!({ "protocolVersion": "2025-11-25", "instructions": "a".repeat(9000),
            "serverInfo": { "name": "shop", "version": "1" },
            "capabilities": { "tools": { "listChanged": true }, "prompts": {}, "resources": {},
                "tasks": { "requests": { "tools": { "call": {} } } } } }),
        "tools/list" => json!({ "tools": tools(*is_enabled) }),
        "prompts/list" if *is_enabled => json!({ "prompts": [{ "name": "triage" }] }),
        "resources/read" => json!({ "contents": [{ "uri": params["uri"], "text": "<html>" }] }),
        "tools/call" if params["arguments"]["malformed"] == true => return reply.head(400, &[]),
        "tools/call" if params.get("task").is_some() => {
            json!({ "task": { "taskId": params["arguments"]["film"], "status": "working" } })
        }
        "tools/call" => {
            *is_enabled |= params["name"] == "enable";
            text(&format!("ran {}", params["name"].as_str().unwrap()))
        }
        "tasks/result" if params["taskId"] == "endless" => {
            drop(sessions);
            return reply.wait_for_close();
        }
        "tasks/result" => text("rendered"),
        _ => json!({}),
    };
    let headers = [
        ("content-type", "application/json"),
        ("mcp-session-id", &id),
    ];
    reply.head(200, &headers);
    reply.write(&request.result(&result).to_string());
}

fn tool_call(name: &str, arguments: &Value) -> Value {
    json!({ "name": name, "arguments": arguments })
}

#[test]
fn a_tool_that_is_added_to_a_session_is_for_that_client_only_and_policies_apply() {
    let shop = Fixture::start("");
    let in_session = shop.session("/mcp");
    let sessionless = shop.mesh.client_of("kim");
    let other = shop.session("/mcp");
    let mut changes = in_session.request("GET", "/mcp").open();
    type Send<'a> = &'a dyn Fn(&str, &str, &Value) -> String;
    let clients: [Send<'_>; 2] = [
        &|path, method, params| in_session.rpc(path, method, params).text(),
        &|path, method, params| sessionless.mcp(path, method, params).send().text(),
    ];
    for send in clients {
        let call = |name: &str| send("/mcp", "tools/call", &tool_call(name, &json!({})));
        assert!(call("shop__enable").contains("ran enable"));
        let listed = send("/mcp", "tools/list", &json!({}));
        assert!(!listed.contains("purge"), "{listed}");
        let mut names = listed.split('"');
        let added = names.find(|name| name.starts_with("shop__issues")).unwrap();
        assert!(call(added).contains("ran issues.create"));
        assert!(call("shop__purge").contains("may not call the tool `purge`"));
        assert!(send("/mcp", "prompts/list", &json!({})).contains("shop__triage"));
        let search = tool_call("kgents_find_tools", &json!({ "query": "create issues" }));
        assert!(send("/mcp?tools=search", "tools/call", &search).contains(added));
    }
    let change = changes.try_event().unwrap().unwrap();
    assert!(change.contains("tools/list_changed"), "{change}");
    other.rpc("/mcp", "tools/call", &tool_call("shop__show", &json!({})));
    let listed = other.rpc("/mcp", "tools/list", &json!({})).text();
    assert!(listed.contains("shop__enable") && !listed.contains("shop__issues"));
}

#[test]
fn a_pinned_server_cannot_add_a_tool_to_a_session() {
    let shop = Fixture::start("pin: true");
    let client = shop.session("/mcp");
    let call = |path, name| client.rpc(path, "tools/call", &tool_call(name, &json!({})));
    assert!(call("/mcp", "shop__enable").text().contains("ran enable"));
    let listed = client.rpc("/mcp", "tools/list", &json!({})).text();
    assert!(listed.contains("shop__enable") && !listed.contains("shop__issues"));
    assert!(call("/mcp", "shop__purge").text().contains("unknown tool"));
}

#[test]
fn a_session_whose_state_the_server_has_lost_gets_404() {
    let shop = Fixture::start("");
    for (path, tool) in [("/mcp", "shop__enable"), (SHOP, "enable")] {
        let call = |client: &Client, arguments| {
            client.rpc(path, "tools/call", &tool_call(tool, &arguments))
        };
        let [calling, listing, unused] = [(); 3].map(|()| shop.session(path));
        for client in [&calling, &listing] {
            assert!(!call(client, json!({})).text().contains("pstreamSession"));
        }
        // A refused request does not cost the session.
        assert_eq!(call(&calling, json!({ "malformed": true })).status, 200);
        assert!(call(&calling, json!({})).text().contains("ran enable"));
        shop.sessions.lock().unwrap().clear();
        // A list at `/mcp` is about all servers, so only a call to this one ends the session.
        let listed = listing.rpc(path, "tools/list", &json!({}));
        assert_eq!(listed.status, if path == SHOP { 404 } else { 200 });
        for client in [&calling, &calling, &listing] {
            assert_eq!(call(client, json!({})).status, 404, "{path}");
        }
        assert!(call(&unused, json!({})).text().contains("ran enable"));
    }
}

#[test]
fn a_tool_that_needs_a_task_is_an_ordinary_tool_for_every_caller() {
    let shop = Fixture::start("");
    let ada = shop.mesh.client_of("ada");
    let film = json!({ "film": "short" });
    for (path, tool) in [("/mcp", "shop__render"), (SHOP, "render")] {
        assert!(!until_listed(&ada, path, tool).contains("taskSupport"));
        let params = tool_call(tool, &film);
        let old = shop.session(path).rpc(path, "tools/call", &params);
        let new = ada.mcp(path, "tools/call", &params).send();
        assert!(old.text().contains("rendered") && new.text().contains("rendered"));
    }
    let sent = ada.rpc(
        "/agents/shop",
        "SendMessage",
        &data_message("render", &film),
    );
    assert!(sent.text().contains("rendered"), "{}", sent.text());

    let endless = tool_call("render", &json!({ "film": "endless" }));
    let connection = ada.mcp(SHOP, "tools/call", &endless).start().unwrap();
    shop.until_received("tasks/get", "endless");
    drop(connection);
    shop.until_received("tasks/cancel", "endless");
}

#[test]
fn an_app_uses_its_servers_tools_and_resources_by_their_own_names() {
    let shop = Fixture::start("");
    let host = shop.session("/mcp");
    let called = host.rpc("/mcp", "tools/call", &tool_call("next_page", &json!({})));
    assert!(called.text().contains("ran next_page"), "{}", called.text());
    let read = host.rpc("/mcp", "resources/read", &json!({ "uri": PAGE }));
    assert!(read.text().contains(PAGE) && read.text().contains("<html>"));
}

#[test]
fn check_names_what_the_mesh_cannot_pass_on() {
    let report = Fixture::start("").mesh.cli(&["check"]);
    let text = format!("{}{}", report.stdout, report.stderr);
    assert!(
        text.contains("`schemaless`: it has no `inputSchema`"),
        "{text}"
    );
    assert!(text.contains("instructions: `/mcp` has only"), "{text}");
}

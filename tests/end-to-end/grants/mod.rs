//! `kgents access`: grants, revocations, and reports of who can use what.

mod commands;
mod conditions;
mod deployments;
mod property;
mod reports;

use kgents_tests::http::Request;
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Answer, Client, Mesh, Setup, until};
use serde_json::{Value, json};

use crate::governance::inference::generate;
use crate::governance::setup;

const GRANTS: &str = "/v1/access/grants";
/// The text of every result of the server.
const DONE: &str = "done by the server";
/// A tool whose name would end a Cedar string.
const QUOTED: &str = r#"a"]||true||["\"#;
const TOOLS: [&str; 4] = ["lookup", "search", "refund", QUOTED];
const RESOURCES: [&str; 2] = ["file:///public/prices", "file:///private/wages"];
const TEMPLATE: &str = "file:///orders/{id}";
const MODELS: [&str; 3] = ["m-1", "m-2", "fast"];

/// Answers as an MCP server at `/mcp`, and elsewhere as a provider of models.
fn serve(request: &Received, reply: &mut Reply) {
    if request.method != "POST" {
        return reply.head(if request.path == "/mcp" { 405 } else { 404 }, &[]);
    }
    if request.path != "/mcp" {
        return generate(request, reply);
    }
    let body = request.json();
    let text = json!({ "type": "text", "text": DONE });
    let schema = json!({ "type": "object", "properties": { "amount": { "type": "integer" } } });
    let tool = |name| json!({ "name": name, "description": "A tool", "inputSchema": schema });
    let resource = |uri| json!({ "name": "a file", "uri": uri });
    let result = match body["method"].as_str().unwrap_or_default() {
        _ if body.get("id").is_none() => return reply.head(202, &[]),
        "server/discover" => return reply.head(400, &[]),
        "initialize" => json!({ "protocolVersion": "2025-06-18",
            "capabilities": { "tools": {}, "prompts": {}, "resources": {} },
            "serverInfo": { "name": "shop", "version": "1" } }),
        "tools/list" => json!({ "tools": TOOLS.map(tool) }),
        "tools/call" => json!({ "content": [text] }),
        "prompts/list" => json!({ "prompts": [{ "name": "greeting" }] }),
        "prompts/get" => json!({ "messages": [{ "role": "user", "content": text }] }),
        "resources/list" => json!({ "resources": RESOURCES.map(resource) }),
        "resources/templates/list" => {
            json!({ "resourceTemplates": [{ "name": "order", "uriTemplate": TEMPLATE }] })
        }
        "resources/read" => json!({ "contents": [{ "uri": body["params"]["uri"], "text": DONE }] }),
        _ => json!({}),
    };
    reply.json(&request.result(&result));
}

/// A mesh with [`MODELS`], the servers `shop` and `desk`, and the server `down`, which never answers.
fn shop(server: &Scripted, policies: &str) -> Setup {
    let yaml = format!(
        "mcp: {{ shop: {{ url: '{0}/mcp' }}, desk: {{ url: '{0}/mcp' }}, down: {{ url: 'http://{1}/mcp' }} }}\n\
         providers: {{ p: {{ url: '{0}/v1', models: [m-1, m-2] }} }}\naliases: {{ fast: [m-1] }}",
        server.url,
        kgents_tests::process::free_address()
    );
    setup(&yaml, &[("policies/own.cedar", policies)])
}

/// Starts a mesh from [`shop`], and waits for its tools.
fn start(setup: Setup) -> Mesh {
    let mesh = Mesh::with(setup);
    until_listed(&mesh.client());
    mesh
}

fn until_listed(operator: &Client) {
    until("the servers' tools", || {
        let tools = operator.mcp("/mcp", "tools/list", &json!({})).send().text();
        (tools.contains("shop__lookup") && tools.contains("desk__lookup")).then_some(())
    });
}

fn call(client: &Client, server: &str, tool: &str, amount: u64) -> Request {
    let params = json!({ "name": tool, "arguments": { "amount": amount } });
    client.mcp(&format!("/agents/{server}/mcp"), "tools/call", &params)
}

fn can_call(client: &Client, tool: &str) -> bool {
    call(client, "shop", tool, 1).send().text().contains(DONE)
}

fn revoke(client: &Client, id: &str) -> Answer {
    client.request("DELETE", &format!("{GRANTS}/{id}")).send()
}

#[track_caller]
fn succeeded(answer: &Answer) -> Value {
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.json()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("no text: {value}"))
}

/// Splits a command line at its spaces.
fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

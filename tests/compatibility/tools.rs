//! Checks the stored API keys, and the pinned tools that they may call.

use std::fs;

use kgents_tests::scripted::{Received, Reply};
use kgents_tests::{Client, Mesh, until};
use serde_json::{Value, json};

use super::expected::PinnedServer;

/// A tool that the release never saw. A mesh that lost its pins would trust it.
const NEW_TOOL: &str = "new_tool";
const RESULT: &str = "done by the server";

/// An MCP server with the pinned tools and [`NEW_TOOL`].
pub fn server(pinned: &PinnedServer) -> impl Fn(&Received, &mut Reply) + use<> {
    let names = pinned.tools.iter().map(String::as_str).chain([NEW_TOOL]);
    let tool = |name| json!({"name": name, "description": name, "inputSchema": {"type": "object"}});
    let tools: Vec<Value> = names.map(tool).collect();
    move |request, reply| {
        let body = request.json();
        let result = match body["method"].as_str().unwrap_or_default() {
            _ if request.method != "POST" => return reply.head(405, &[]),
            _ if body.get("id").is_none() => return reply.head(202, &[]),
            "initialize" => json!({"protocolVersion": "2025-06-18", "capabilities": {"tools": {}},
                "serverInfo": {"name": "pinned", "version": "1"}}),
            "tools/list" => json!({"tools": tools}),
            "tools/call" => json!({"content": [{"type": "text", "text": RESULT}]}),
            _ => return reply.head(400, &[]),
        };
        reply.json(&request.result(&result));
    }
}

/// The revoked key is refused. Returns a client with the valid one.
pub fn check_api_keys(mesh: &Mesh, file: &str) -> Client {
    let keys = fs::read(mesh.scratch().join(file)).unwrap();
    let keys: Value = serde_json::from_slice(&keys).unwrap();
    let client = |name: &str| Client::new(mesh.url(), Some(keys[name].as_str().unwrap()));
    let allowed = client("kept").say("/agents/echo", "hello").json();
    assert!(allowed["result"].is_object(), "{allowed}");
    let refused = client("revoked").say("/agents/echo", "hello").refusal();
    assert!(refused.message.contains("was revoked"), "{refused:?}");
    client("kept")
}

/// The pinned tools are offered, and only the new tool waits for approval.
pub fn check_pins(mesh: &Mesh, caller: &Client, pinned: &PinnedServer) {
    let (operator, path) = (mesh.client(), format!("/agents/{}/mcp", pinned.server));
    let request = |method, params: Value| caller.mcp(&path, method, &params).send().text();
    let call = |tool: &str| request("tools/call", json!({"name": tool, "arguments": {}}));
    let pending = until("the new tool to wait for approval", || {
        let refused = call(NEW_TOOL);
        assert!(!refused.contains(RESULT), "the pins are lost");
        let listed = operator.get("/v1/approvals?status=pending").json();
        Some(listed["approvals"].as_array()?.clone()).filter(|all| !all.is_empty())
    });
    let waiting: Vec<&Value> = pending.iter().map(|approval| &approval["tool"]).collect();
    assert_eq!(waiting, [NEW_TOOL]);
    let list = request("tools/list", json!({}));
    let is_listed = |tool: &str| list.contains(tool);
    assert!(pinned.tools.iter().all(|tool| is_listed(tool)), "{list}");
    assert!(!is_listed(NEW_TOOL), "{list}");
    let answer = call(&pinned.tools[0]);
    assert!(answer.contains(RESULT), "{answer}");
}

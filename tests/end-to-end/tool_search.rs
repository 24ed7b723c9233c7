//! Tool search, and the places that must not show a forbidden tool.

use kgents_tests::{Client, Mesh, Setup, until};
use serde_json::{Value, json};

use crate::servers::Server;

const SEARCH: &str = "/mcp?tools=search";
const POLICIES: &str = r#"
permit (principal, action in Action::"use", resource);
permit (principal, action == Action::"ask", resource);
forbid (principal == User::"bob", action, resource == Agent::"paper")
when { context has tool && context.tool == "origami_crane" };
"#;

/// Starts a mesh with the server `paper`, whose tool `origami_crane` is forbidden to bob.
fn start() -> (Mesh, Server) {
    let server = Server::of("origami_crane");
    let mesh = Mesh::with(Setup {
        files: vec![("policies/tools.cedar".to_owned(), POLICIES.to_owned())],
        ..Setup::default()
    });
    let url = format!("http://{}/mcp", server.address);
    mesh.json(&["agents", "add", "--mcp", &url, "--name", "paper"]);
    let ada = mesh.client_of("ada");
    until("the tool to be listed", || {
        let list = ada.mcp("/mcp", "tools/list", &json!({})).send().text();
        list.contains("paper__origami_crane").then_some(())
    });
    (mesh, server)
}

fn call(client: &Client, tool: &str, arguments: &Value) -> String {
    let params = json!({ "name": tool, "arguments": arguments });
    client.mcp(SEARCH, "tools/call", &params).send().text()
}

#[test]
fn tool_search_finds_and_calls_only_permitted_tools() {
    let (mesh, _server) = start();
    for (user, is_permitted) in [("ada", true), ("bob", false)] {
        let client = mesh.client_of(user);
        let list = client.mcp(SEARCH, "tools/list", &json!({})).send().json();
        assert_eq!(list["result"]["tools"].as_array().unwrap().len(), 2);
        assert_eq!(list.to_string().contains("paper"), is_permitted, "{list}");
        let found = call(&client, "kgents_find_tools", &json!({ "query": "cranes" }));
        assert!(found.contains("structuredContent"), "{found}");
        assert_eq!(found.contains("origami_crane"), is_permitted, "{found}");
        let tool = json!({ "name": "paper__origami_crane" });
        let called = call(&client, "kgents_call_tool", &tool);
        assert_eq!(called.contains("folded"), is_permitted, "{called}");
    }
    until("both calls to be audited as the real tool", || {
        let is_call = |event: &&Value| {
            let action = &event["spec"]["action"];
            action["tool"] == "origami_crane" && action["method"] != "ToolChange"
        };
        (mesh.trail().iter().filter(is_call).count() == 2).then_some(())
    });
    let client = mesh.client();
    for path in ["/mcp?tools=all", "/agents/paper/mcp?tools=search"] {
        let refused = client.mcp(path, "tools/list", &json!({})).send();
        assert_eq!(refused.status, 400, "{path}");
        assert!(refused.text().contains("tools=search"), "{path}");
    }
}

#[test]
fn a_forbidden_tool_is_on_no_card_list_or_route() {
    let (mesh, _server) = start();
    let route = json!({ "text": "origami crane folds", "explain": true });
    let views = |client: &Client| {
        let agents = json!({ "uri": "kgents://agents" });
        let resource = client.mcp("/mcp", "resources/read", &agents);
        [
            client.get("/v1/agents"),
            client.get("/v1/agents/paper"),
            client.get("/agents/paper/.well-known/agent-card.json"),
            client.get("/v1/agents/paper/card"),
            client.say("/agents/l-gent", "list agents"),
            client.say("/agents/l-gent", "describe paper"),
            resource.header("mcp-name", "kgents://agents").send(),
            client.post("/v1/route", &route),
        ]
    };
    let ada = mesh.client_of("ada");
    let bob = mesh.client_of("bob");
    for (client, is_shown) in [(&ada, true), (&bob, false)] {
        for answer in views(client) {
            let text = answer.text();
            assert_eq!(answer.status, 200, "{text}");
            assert_eq!(text.contains("origami_crane"), is_shown, "{text}");
        }
    }
    let by_id = json!({ "text": "origami_crane" });
    assert_eq!(ada.post("/v1/route", &by_id).json()["agent"], "paper");
    assert_ne!(bob.post("/v1/route", &by_id).json()["agent"], "paper");
}

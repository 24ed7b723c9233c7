//! Token exchange for MCP servers.

use std::collections::HashMap;

use kgents_tests::relay::Relay;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Answer, Client, Mesh, until};
use serde_json::{Value, json};

use super::servers::{Login, mcp_server};
use super::{assert_has, card, say};

/// The own path of the server `drive`.
pub const DRIVE: &str = "/agents/drive/mcp";

pub fn drive_card(server: &Scripted, credentials: Value) -> (String, String) {
    let url = format!("{}/mcp", server.url);
    card("drive", json!({"url": url, "binding": "MCP"}), credentials)
}

pub fn until_listed(client: &Client) {
    until("the server's tools", || {
        let list = client.mcp("/mcp", "tools/list", &json!({})).send();
        list.text().contains("drive__whoami").then_some(())
    });
}

/// Sends a request of revision 2025-06-18 to [`DRIVE`].
fn legacy(client: &Client, method: &str, params: Value) -> Answer {
    let body = json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params});
    let request = client.request("POST", DRIVE).json(&body);
    request
        .header("accept", "application/json, text/event-stream")
        .send()
}

#[test]
fn an_agents_one_mcp_session_has_a_token_and_an_upstream_session_for_each_user() {
    let login = Login::start();
    let server = mcp_server();
    let credentials = login.exchange(json!({"audience": "drive", "listAsClient": true}));
    let mesh = Mesh::with(login.setup(vec![drive_card(&server, credentials)]));
    let planner = Relay::join(&mesh, "planner");

    // The agent connects before any user has called it.
    let alone = planner.client("");
    until_listed(&alone);
    let info = json!({"name": "planner", "version": "1"});
    let params = json!({"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": info});
    let opened = legacy(&alone, "initialize", params);
    let session = opened.header("mcp-session-id").unwrap();
    let in_session = |baggage: &str| planner.client(baggage).with("mcp-session-id", session);
    assert_has(
        legacy(&in_session(""), "tools/list", json!({})).text(),
        "whoami",
    );

    for name in ["ada", "bob", "eve", "mallory"] {
        say(&login.user(&mesh, name).0, "planner", "task");
    }
    say(&mesh.client_of("local"), "planner", "task");
    for (index, expected) in [
        (0, "Bearer *** is ada"),
        (1, "Bearer *** is bob"),
        (2, "refused to exchange"),
        (3, "rejected the user's token"),
        (4, "has no user's OAuth token"),
        (0, "Bearer *** is ada"),
    ] {
        let call = json!({"name": "whoami", "arguments": {}});
        let answer = legacy(&in_session(&planner.baggage(index)), "tools/call", call);
        assert_has(answer.text(), expected);
        assert_eq!(answer.status, 200);
        let is_error = answer.text().contains(r#""isError":true"#);
        assert_eq!(is_error, !expected.starts_with("Bearer"));
    }

    let requests = server.received();
    let mut owners = HashMap::new();
    let mut calls = Vec::new();
    for request in &requests {
        let session = request.header("mcp-session-id");
        let bearer = request.header("authorization");
        if !session.is_empty() {
            assert_eq!(*owners.entry(session).or_insert(bearer), bearer);
        }
        if request.json()["method"] == "tools/call" {
            calls.push(session);
        }
    }
    assert_eq!(calls, [calls[0], calls[1], calls[0]]);
    assert_ne!(calls[0], calls[1]);
}

#[test]
fn a_server_that_lists_no_tools_without_a_token_can_still_be_called_by_a_user() {
    let login = Login::start();
    let server = mcp_server();
    let credentials = login.exchange(json!({"audience": "drive"}));
    let mesh = Mesh::with(login.setup(vec![drive_card(&server, credentials)]));
    let list = |client: &Client| client.mcp(DRIVE, "tools/list", &json!({})).send().text();
    assert_has(list(&mesh.client_of("local")), "listAsClient");
    assert!(login.http.received().is_empty());

    let (ada, _) = login.user(&mesh, "ada");
    assert_has(list(&ada), "whoami");
    let call = json!({"name": "whoami", "arguments": {}});
    let answer = ada.mcp(DRIVE, "tools/call", &call).send();
    assert_has(answer.text(), "Bearer *** is ada");
}

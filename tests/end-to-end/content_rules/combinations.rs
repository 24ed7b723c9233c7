//! Rules that meet other rules, approvals, canaries and tasks on one call.

use kgents_tests::http::message;
use serde_json::json;

use super::secret::is_leaked;
use super::{SHOP, World, file, rule, send_tool_message};
use crate::governance::assert_has;

#[test]
#[ignore = "slow"]
fn a_rule_on_the_skill_still_runs_when_another_rule_needs_the_tool() {
    let deny = json!({
        "trigger": { "request": { "to": "shop" } },
        "when": "has(request.skill) && request.skill == 'refund'",
        "then": [{ "deny": { "reason": "no refunds" } }],
    });
    let watch = json!({
        "mode": "audit",
        "trigger": { "request": { "calls": ["tools"] } },
        "when": "request.tool == 'query'",
        "then": [{ "deny": { "reason": "no queries" } }],
    });
    let world = World::start(&[rule("skill", &deny), rule("tool", &watch)]);
    let send = |text| world.ada.rpc("/agents/shop", "SendMessage", &message(text));
    assert_has(world.stopped(|| send("refund")).text(), "no refunds");
    world.passed(|| send("lookup"));
}

#[test]
#[ignore = "slow"]
fn an_approved_call_is_not_changed_again() {
    let policy = r#"@id("ask") @approval("a person checks queries")
        permit (principal, action == Action::"invoke", resource)
        when { context has tool && context.tool == "query" };"#;
    let spec = json!({
        "trigger": { "request": { "calls": ["tools"] } },
        "when": "'sql' in request.arguments",
        "then": [{ "set": { "argument": "sql", "value": "${request.arguments['sql']} LIMIT 10" } }],
    });
    let world = World::start(&[rule("bound", &spec), file("policies/ask.cedar", policy)]);
    let held = send_tool_message(&world.ada, "query", &json!({ "sql": "SELECT 1" }));
    let reviewer = world.mesh.client();
    let pending = reviewer.get("/v1/approvals?status=pending").json();
    let id = pending["approvals"][0]["id"].as_str().unwrap();
    let approved = reviewer.post(&format!("/v1/approvals/{id}/approve"), &json!({}));
    assert_eq!(approved.status, 200, "{}", approved.text());
    let task = json!({ "id": held.json()["result"]["task"]["id"] });
    world.passed(|| world.ada.rpc("/agents/shop", "GetTask", &task));
    let expected = json!({ "sql": "SELECT 1 LIMIT 10" });
    assert_eq!(world.last_arguments(), expected);
}

#[test]
#[ignore = "slow"]
fn an_agents_response_rule_guards_its_canary_wherever_the_task_is_read() {
    let canary = json!({
        "trigger": { "request": { "calls": ["messages"], "to": "teller" } },
        "then": [{ "route": { "agent": "teller-v2" } }],
    });
    let redact = json!({
        "trigger": { "response": { "calls": ["messages"], "to": "teller" } },
        "then": [{ "redact": { "detect": ["secret", "card"] } }],
    });
    let world = World::start(&[rule("canary", &canary), rule("clean", &redact)]);
    let card = world.upstream.card_url("teller-v2");
    world.mesh.json(&["agents", "add", &card]);
    let begun = world
        .ada
        .rpc("/agents/teller", "SendMessage", &message("begin"));
    assert_eq!(begun.header("kgents-agent"), Some("teller-v2"));
    let task = json!({ "id": begun.json()["result"]["task"]["id"] });
    for path in ["/agents/teller", "/agents/teller-v2", "/"] {
        let read = world.ada.rpc(path, "GetTask", &task).text();
        assert_has(&read, "[REDACTED:secret]");
        assert!(!is_leaked(&read), "{path}: {read}");
    }
}

#[test]
#[ignore = "slow"]
fn a_response_rule_knows_the_tool_of_an_mcp_task() {
    let spec = json!({
        "trigger": { "response": { "calls": ["tools"] } },
        "when": "request.tool == 'lookup' && request.method == 'tasks/get'",
        "then": [{ "deny": { "reason": "lookups are private" } }],
    });
    let world = World::start(&[rule("private", &spec)]);
    let send = |method: &str, key: &str, name: &str| {
        let capabilities = json!({ "extensions": { "io.modelcontextprotocol/tasks": {} } });
        let params = json!({ key: name, "_meta": {
            "io.modelcontextprotocol/protocolVersion": "2026-07-28",
            "io.modelcontextprotocol/clientCapabilities": capabilities,
        } });
        let request = world.ada.mcp(SHOP, method, &json!({}));
        let body = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
        request
            .header("mcp-name", name)
            .body(body.to_string())
            .send()
    };
    for (tool, is_withheld) in [("lookup", true), ("query", false)] {
        let started = json!({ "resultType": "task", "taskId": tool, "status": "working" });
        world.upstream.answer_with(&json!({ "result": started }));
        let begun = world.passed(|| send("tools/call", "name", tool));
        assert_eq!(
            begun.json()["result"]["resultType"],
            "task",
            "{}",
            begun.text()
        );
        let read = send("tasks/get", "taskId", tool).text();
        assert_eq!(read.contains("lookups are private"), is_withheld, "{read}");
    }
}

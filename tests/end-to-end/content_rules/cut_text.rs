//! Requests whose text was cut in the middle of an emoji.

use kgents_tests::http::message;
use serde_json::json;

use super::{World, chat, redacting_rules};

#[test]
fn half_an_emoji_is_forwarded_with_and_without_rules() {
    let text = "passed HALF 4111 1111 1111 1111";
    let rpc =
        |method, params| json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
    let requests = [
        ("/v1/chat/completions", chat("small", text)),
        ("/v1/messages", chat("claude", text)),
        ("/v1/responses", json!({ "model": "small", "input": text })),
        ("/agents/teller", rpc("SendMessage", message(text))),
        ("/agents/teller/message:send", message(text)),
    ];
    for rules in [&[][..], &redacting_rules()] {
        let world = World::start(rules);
        let tool = json!({ "name": "shop__send_email", "arguments": { "body": text } });
        let own =
            json!({ "name": "kgents_call", "arguments": { "agent": "teller", "message": text } });
        let tools = [tool, own].map(|mut params| {
            let request = world.ada.mcp("/mcp", "tools/call", &params);
            params["_meta"] = json!({
                "io.modelcontextprotocol/protocolVersion": "2026-07-28",
                "io.modelcontextprotocol/clientCapabilities": {},
            });
            (request, rpc("tools/call", params))
        });
        let others = requests.clone().map(|(path, body)| {
            let request = world.ada.request("POST", path).json(&body);
            (request.header("a2a-version", "1.0"), body)
        });
        for (request, body) in others.into_iter().chain(tools) {
            let request = request.body(body.to_string().replace("HALF", r"\ud83d"));
            let answer = world.passed(|| request.send());
            assert_eq!(answer.status, 200, "{}", answer.text());
            let arrived = world.upstream.last_call().json().to_string();
            assert!(arrived.contains("passed \u{fffd} "), "{arrived}");
            assert_eq!(arrived.contains("4111 1111"), rules.is_empty(), "{arrived}");
        }
    }
}

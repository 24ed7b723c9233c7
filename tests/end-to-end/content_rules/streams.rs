//! A redaction changes no other byte, and holds back no other text.

use std::iter;

use kgents_tests::http::message;
use serde_json::{Value, json};

use super::secret::{MARKER, check_redacted, expand};
use super::upstream::chunk;
use super::{CHAT, MESSAGES, RESPONSES, SHOP, TELLER, World, chat, redacting_rules};
use crate::governance::assert_has;

/// JSON that parsing and serializing would change, with `TEXT` in a string.
const ODD: &str = r#"{ "z" :2.50, "a":[1e3,-0, 123456789012345678901234567890],"t":"\u00fc\/ TEXT \ud83e\udd9c\n" }"#;

#[test]
#[ignore = "slow"]
fn bytes_that_no_rule_changes_pass_untouched() {
    let world = World::start(&redacting_rules());
    let ada = &world.ada;
    let meta = r#""_meta":{"io.modelcontextprotocol/protocolVersion":"2026-07-28","io.modelcontextprotocol/clientCapabilities":{}}"#;
    let rpc = |members: &str| format!(r#"{{"jsonrpc":"2.0","id":1,{members}}}"#);
    let anthropic =
        r#"{"role":"assistant" , "content":[{"type":"tool_use","id":"t","name":"f","input":ODD}]}"#;
    // A request, its body and the response's, in which `ODD` is a placeholder.
    let cases = [
        (
            ada.rpc_request(TELLER, "SendMessage", &Value::Null),
            rpc(
                r#""method":"SendMessage","params":{"message":{"messageId":"m","role":"ROLE_USER","parts":[{"data":ODD}]}}"#,
            ),
            rpc(
                r#""result":{"message":{"messageId":"a","role":"ROLE_AGENT","parts":[{"data":ODD}]}}"#,
            ),
        ),
        (
            ada.mcp(SHOP, "tools/call", &json!({ "name": "lookup" })),
            rpc(&format!(
                r#""method":"tools/call","params":{{"name":"lookup","arguments":ODD,{meta}}}"#
            )),
            rpc(r#""result":{"resultType":"complete","content":[],"structuredContent":ODD}"#),
        ),
        (
            ada.request("POST", MESSAGES).json(&Value::Null),
            format!(r#"{{ "messages":[{anthropic}], "model":"claude","max_tokens":50 }}"#),
            anthropic.to_owned(),
        ),
    ];
    for (request, body, response) in cases {
        for (sent, arrived) in [("plain", "plain"), ("$SECRET", MARKER)] {
            let [sent, arrived] = [sent, arrived].map(|text| expand(&ODD.replace("TEXT", text)));
            let response = response
                .replace("ODD", &sent)
                .replace(r#""id":1"#, r#""id":$ID"#);
            world.upstream.answer_with(&json!({ "text": response }));
            let answer = world.passed(|| request.clone().body(body.replace("ODD", &sent)).send());
            assert_has(world.upstream.last_call().body, &arrived);
            assert_has(answer.text(), &arrived);
        }
    }
}

#[test]
fn the_text_before_a_secret_arrives_before_the_stream_ends() {
    let world = World::start(&redacting_rules());
    let model = |path: &str, mut body: Value| {
        body["stream"] = json!(true);
        world.ada.request("POST", path).json(&body)
    };
    let agent = world
        .ada
        .rpc_request(TELLER, "SendStreamingMessage", &message("hello"));
    type Delta = fn(&str) -> Value;
    #[rustfmt::skip]
    let cases: [(_, Delta); 4] = [
        (agent, |text| json!({ "result": chunk("$TASK", text) })),
        (model(CHAT, chat("small", "hello")),
            |text| json!({ "choices": [{ "index": 0, "delta": { "content": text } }] })),
        (model(RESPONSES, json!({ "model": "small", "input": "hello" })),
            |text| json!({ "type": "response.output_text.delta", "item_id": "i", "output_index": 0, "content_index": 0, "delta": text })),
        (model(MESSAGES, chat("claude", "hello")),
            |text| json!({ "type": "content_block_delta", "index": 0, "delta": { "type": "text_delta", "text": text } })),
    ];
    for (request, delta) in cases {
        let events = json!([
            delta("First things first, and then: $HEAD"),
            "wait",
            delta("$TAIL, at last! ")
        ]);
        world.upstream.answer_with(&json!({ "events": events }));
        let mut stream = request.open();
        let mut events = iter::from_fn(|| stream.try_event().unwrap());
        let mut received = String::new();
        while !received.contains("First things first") {
            received += &events
                .next()
                .unwrap_or_else(|| panic!("it ended: {received}"));
        }
        world.upstream.release();
        received.extend(events);
        check_redacted(&received, "secret").unwrap();
        assert_has(received, "at last!");
    }
}

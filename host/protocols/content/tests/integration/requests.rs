//! The places of a request, and the bytes that a redaction leaves.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use kgents_content::{Error, Protocol, Role, redact_request, request_text};
use kgents_types::{Dialect, Failure, InferenceApi, Operation, RouteCall};

use crate::rule::{self, CHAT, MASK, MESSAGES, RESPONSES, SECRET, body, redacted, request, source};

fn check(protocol: Protocol, before: &str, after: &str) {
    assert_eq!(source(body(&redacted(&request(protocol, before)))), after);
}

fn check_template(protocol: Protocol, template: &str) {
    let (before, after) = rule::fill(template);
    check(protocol, &before, &after);
}

#[test]
fn every_place_of_a_message_is_redacted() {
    check_template(
        Protocol::A2a,
        r#"{"message":{"messageId":"^","context_id":"^","role":"ROLE_USER","novel":["$"],
        "metadata":{"id":"$"},"parts":[{"text":"a $"},{"url":"https://h/?k=$","filename":"$.txt"},
        {"data":{"type":"$","$":[{"role":"$"}]},"metadata":{"kind":"$"}}]},"metadata":{"a":"$"},
        "configuration":{"taskPushNotificationConfig":{"token":"^"}}}"#,
    );
}

// Another guard never saw the arguments of MCP tools.
#[test]
fn every_place_of_an_mcp_request_is_redacted() {
    check_template(
        Protocol::Mcp,
        r#"{"name":"^","arguments":{"name":"$","a":[{"requestState":"$"}]},"requestState":"^",
        "uri":"file:///$","_meta":{"progressToken":"^","$":"$"},"inputResponses":{
        "^":{"action":"accept","content":{"type":"$"}},
        "b":{"role":"assistant","model":"^","content":{"type":"text","text":"$"}}}}"#,
    );
}

// In another guard, messages with `role: tool` were skipped.
#[test]
fn every_role_of_a_chat_is_redacted() {
    check_template(
        CHAT,
        r#"{"model":"^","user":"$","stop":["$"],"prediction":{"content":"$"},"messages":[
        {"role":"developer","content":"$"},{"role":"tool","tool_call_id":"^","content":"$"},
        {"role":"user","name":"$","content":[{"type":"text","text":"$"},
          {"type":"image_url","image_url":{"url":"https://h/$"}},
          {"type":"image_url","image_url":{"url":"data:image/png;base64,/^"}},
          {"type":"input_audio","input_audio":{"data":"^"}}]},
        {"role":"assistant","refusal":"$","reasoning_content":"$","tool_calls":[
          {"id":"^","function":{"name":"^","arguments":"{\"id\": \"a\\n%\"}"}},
          {"function":{"arguments":"{\"truncated\": \"%"}}]}]}"#,
    );
}

// In another guard, tool results were skipped, and dropped when a request was rebuilt.
#[test]
fn every_block_of_an_anthropic_request_is_redacted() {
    check_template(
        MESSAGES,
        r#"{"system":[{"type":"text","text":"$"}],"messages":[{"role":"assistant","content":[
        {"type":"redacted_thinking","data":"^"},{"type":"tool_use","id":"^","input":{"id":"$"}}]},
        {"role":"user","content":[{"type":"tool_result","tool_use_id":"^","content":"$"},
        {"type":"tool_result","content":[{"type":"text","text":"$"}]},
        {"type":"document","title":"$","source":{"type":"text","data":"$"}}]}]}"#,
    );
}

#[test]
fn every_item_of_a_responses_or_embeddings_request_is_redacted() {
    check_template(
        RESPONSES,
        r#"{"instructions":"$","previous_response_id":"^","prompt":{"id":"^","variables":{"id":"$"}},
        "input":[{"role":"user","content":[{"type":"input_text","text":"$"}]},
        {"type":"function_call","call_id":"^","arguments":"[\"%\"]"},
        {"type":"function_call_output","output":"$"},{"type":"custom_tool_call","input":"$"},
        {"type":"reasoning","encrypted_content":"^","summary":[{"text":"$"}]}]}"#,
    );
    let embeddings = Protocol::Model(InferenceApi::Embeddings);
    check_template(embeddings, r#"{"model":"^","input":["$","b $"]}"#);
}

#[test]
fn a_plain_request_has_only_the_users_text() {
    let message = r#"{"message":{"messageId":"m","role":"ROLE_AGENT","parts":[{"text":"hi\n"}]},
        "configuration":{"acceptedOutputModes":["text/plain"],"historyLength":3}}"#;
    let chat = r#"{"model":"m","temperature":0.5,"reasoning_effort":"low","tool_choice":"auto",
        "response_format":{"type":"text"},"messages":[{"role":"user","content":"hi\n"}]}"#;
    for call in [request(Protocol::A2a, message), request(CHAT, chat)] {
        let text = request_text(&call).unwrap();
        assert_eq!((&*text.text, text.parts[0].role), ("hi\n", Role::User));
    }
    let stored = request(Protocol::Model(InferenceApi::GetResponse), r#""resp_1""#);
    assert_eq!(request_text(&stored).unwrap().parts, []);
}

#[test]
fn prose_comes_first_and_definitions_last() {
    let chat = r#"{"tools":[{"type":"function","function":{"name":"f","description":"d"}}],
        "user":"m","messages":[{"role":"system","content":"s"},{"role":"assistant","content":"a",
        "tool_calls":[{"function":{"name":"f","arguments":"{\"k\":7}"}}]}]}"#;
    let text = request_text(&request(CHAT, chat)).unwrap();
    let roles: Vec<_> = text.parts.iter().map(|part| part.role).collect();
    assert_eq!(text.text, "s\na\n7\nm\nk\nd");
    use Role::{Assistant, Definition, System, Tool, User};
    assert_eq!(roles, [System, Assistant, Tool, User, Tool, Definition]);
}

#[test]
fn bytes_around_a_redaction_stay_as_they_were() {
    check_template(
        Protocol::Mcp,
        r#" { "arguments" : {"z":1.50e+3 , "a":"\u00e9\/\ud83d\ude00 \ud800 $ \udc00é\\","a":"$"} } "#,
    );
    let (_, after) = rule::fill(r#"{"arguments":{"a":"\t$\t"}}"#);
    check(
        Protocol::Mcp,
        r#"{"arguments":{"a":"\t\u006bey-123\u0034\t"}}"#,
        &after,
    );
}

#[test]
fn redacted_numbers_become_strings_and_keys_stay_unique() {
    let (_, after) = rule::fill(r#"{"arguments":{"$_2":"$","$_3":"-$.5","$":0}}"#);
    let (before, _) = rule::fill(r#"{"arguments":{"key-1111":99991234,"key-2222":-99991234.5,"#);
    check(Protocol::Mcp, &(before + r#""<\"é\">":0}}"#), &after);
}

#[test]
fn base64_text_is_decoded_and_binary_is_not() {
    let part = |media_type: &str, raw: &str| {
        format!(r#"{{"message":{{"parts":[{{"raw":"{raw}","mediaType":"{media_type}"}}]}}}}"#)
    };
    let latin1 = |word: &str| [b"\xe9\xff\xff ", word.as_bytes()].concat();
    let (json, masked_json) = rule::fill(r#"{"a":"\n$"}"#);
    let cases = [
        ("text/plain", latin1(SECRET), latin1(MASK)),
        ("application/json", json.into(), masked_json.into()),
        ("", SECRET.into(), MASK.into()),
    ];
    for (media_type, before, after) in cases {
        let before = URL_SAFE_NO_PAD.encode(before);
        let after = STANDARD.encode(after);
        check(
            Protocol::A2a,
            &part(media_type, &before),
            &part(media_type, &after),
        );
        let file = |digits| {
            format!(r#"{{"input":[{{"file_data":"data:{media_type};base64,{digits}"}}]}}"#)
        };
        check(RESPONSES, &file(before), &file(after));
    }
    let image = part("image/png", &STANDARD.encode(SECRET));
    check(Protocol::A2a, &image, &image);
    check_template(Protocol::A2a, &part("text/plain", "not base64: $"));
}

#[test]
fn a_signed_thinking_block_is_dropped_instead_of_changed() {
    let body =
        |blocks: &[&str]| format!(r#"{{"messages":[{{"content":[{}]}}]}}"#, blocks.join(","));
    let signed = r#"{"type":"thinking","thinking":"key-1234","signature":"s"}"#;
    let clean = r#"{"type":"thinking","thinking":"fine","signature":"s"}"#;
    check(
        MESSAGES,
        &body(&[signed, clean, signed, signed]),
        &body(&[clean]),
    );
    let placeholder = r#"{"type":"text","text":"[REDACTED]"}"#;
    check(MESSAGES, &body(&[signed, signed]), &body(&[placeholder]));
}

#[test]
fn a_message_keeps_its_dialect_until_it_changes() {
    let redact = |text: &str| {
        let json = format!(
            r#"{{"message":{{"parts":[{{"text":"a"}},{{"data":["{text}"]}},{{"text":"{text}"}}]}}}}"#
        );
        let mut call = request(Protocol::A2a, &json);
        let original = body(&call)
            .clone()
            .translated_from(Dialect::Json03, "old".into());
        call.operation.mark_received_in_03(original);
        let (Operation::SendMessage(after), Operation::SendMessage(before)) =
            (redacted(&call).operation, call.operation)
        else {
            panic!("not a message");
        };
        assert_eq!(after.push, before.push);
        after
    };
    assert_eq!(redact("clean").params.dialect(), Dialect::Json03);
    let message = redact(SECRET);
    assert_eq!(message.params.dialect(), Dialect::Json);
    assert_eq!(message.text, format!("a\n{MASK}"));
    assert_eq!(rule::value(&message.data.unwrap())[0], MASK);
}

// In another guard, overlapping matches deleted the text next to them.
#[test]
fn overlapping_redactions_merge_and_misplaced_ones_fail() {
    let route = |text: &str| {
        let text = text.to_owned();
        rule::call(Operation::Route(RouteCall {
            text,
            ..RouteCall::default()
        }))
    };
    let overlapping =
        [(3, 6), (1, 4), (2, 3), (7, 7)].map(|(start, end)| rule::redaction(start, end));
    let merged = redact_request(&route("01234567"), &overlapping);
    assert_eq!(merged, Ok(route(&format!("0{MASK}67"))));

    let call = request(Protocol::Mcp, r#"{"arguments":{"key":"é"}}"#);
    for (start, end) in [(0, 1), (0, 4), (5, 4), (3, 7), (9, 10)] {
        let result = redact_request(&call, &[rule::redaction(start, end)]);
        assert_eq!(result, Err(Error::OutOfRange { start, end }));
    }
}

#[test]
fn deep_nesting_is_refused_also_inside_a_string() {
    let deep = format!("{}{}", "[".repeat(200), "]".repeat(200));
    for arguments in [deep.clone(), format!("\"{deep}\"")] {
        let call = request(
            RESPONSES,
            &format!(r#"{{"input":[{{"arguments":{arguments}}}]}}"#),
        );
        assert_eq!(request_text(&call), Err(Error::TooDeep));
    }
    assert!(Failure::from(Error::TooDeep).hint.is_some());
}

#[test]
fn a_request_with_too_many_texts_is_refused() {
    let call = request(
        Protocol::Mcp,
        &format!(r#"{{"arguments":[{}1]}}"#, "1,".repeat(500_000)),
    );
    assert_eq!(request_text(&call), Err(Error::TooManyTexts));
}

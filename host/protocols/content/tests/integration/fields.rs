//! The fields of the request types in OpenAI's and Anthropic's SDKs, and fields that they lack yet.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kgents_content::{Protocol, request_text};

use crate::rule::{self, CHAT, MASK, MESSAGES, RESPONSES, SECRET, body, redacted, request, source};

fn check(protocol: Protocol, template: &str) {
    let (before, after) = rule::fill(template);
    assert_eq!(source(body(&redacted(&request(protocol, &before)))), after);
}

#[test]
fn every_text_of_the_responses_api_is_scanned_and_no_opaque_field_is() {
    check(
        RESPONSES,
        r#"{"metadata":{"$":"$"},"safety_identifier":"$","conversation":{"id":"^","novel":"$"},
        "reasoning":{"effort":"^","novel":"$"},"text":{"format":{"name":"^","description":"$"}},
        "tool_choice":{"type":"allowed_tools","tools":[{"name":"^","description":"$"}]},"input":[
        {"type":"shell_call","call_id":"^","action":{"commands":["$"]}},
        {"type":"shell_call_output","output":[{"stdout":"$","stderr":"$"}]},
        {"type":"local_shell_call","action":{"env":{"$":"$"}}},
        {"type":"apply_patch_call","operation":{"path":"$","diff":"$"}},
        {"type":"computer_call","actions":[{"type":"type","text":"$"}]},
        {"type":"file_search_call","queries":["$"],"results":[{"file_id":"^","text":"$","attributes":{"$":"$"}}]},
        {"type":"mcp_approval_response","approval_request_id":"^","reason":"$"},
        {"type":"program","code":"$","fingerprint":"^"},
        {"type":"novel","id":"^","name":"$","detail":"about $","status":{"novel":"$"},"novel":[{"id":"$"}]}]}"#,
    );
}

#[test]
fn every_text_of_the_messages_api_is_scanned_and_no_opaque_field_is() {
    check(
        MESSAGES,
        r#"{"stop_sequences":["$"],"metadata":{"user_id":"$"},"compaction":{"instructions":"$"},
        "fallback_credit_token":"^","resumption":{"token":"^"},"thinking":{"type":"^","novel":"$"},
        "tools":[{"name":"^","description":"$","input_examples":[{"a":"$"}]}],"messages":[{"content":[
        {"type":"search_result","source":"$","title":"$","content":[{"type":"text","text":"$"}]},
        {"type":"document","context":"$","source":{"type":"content","content":"$"}},
        {"type":"text","citations":[{"cited_text":"$","document_title":"$","encrypted_index":"^"}]},
        {"type":"code_execution_tool_result","content":{"encrypted_stdout":"^","stderr":"$"}}]}]}"#,
    );
}

#[test]
fn every_text_of_an_mcp_request_is_scanned_and_no_name_is() {
    check(
        Protocol::Mcp,
        r#"{"ref":{"type":"^","name":"^","title":"$","uri":"db://$"},"argument":{"name":"a","value":"$"},
        "context":{"arguments":{"a":"$"}},"notifications":{"resourceSubscriptions":["db://$"]},"reason":"$",
        "inputResponses":{"a":{"roots":[{"uri":"file:///$","name":"$","_meta":{"a":"$"}}]},
        "b":{"content":[{"type":"tool_use","id":"^","input":{"a":"$"},"_meta":{"a":"$"}}]}}}"#,
    );
}

#[test]
fn a_file_in_a_variable_of_a_prompt_is_decoded() {
    let prompt = |text: &str| {
        let url = format!("data:text/plain;base64,{}", STANDARD.encode(text));
        format!(r#"{{"prompt":{{"variables":{{"a":{{"file_data":"{url}"}}}}}}}}"#)
    };
    let call = redacted(&request(RESPONSES, &prompt(SECRET)));
    assert_eq!(source(body(&call)), prompt(MASK));
}

#[test]
fn the_tokens_of_an_earlier_answer_do_not_spell_a_redacted_text() {
    let (before, after) = rule::fill(r#"{"input":[{"content":[{"text":"$","logprobs":[#]}]}]}"#);
    let before = before.replace('#', r#"{"token":"key-"},{"token":"12345678"}"#);
    let call = redacted(&request(RESPONSES, &before));
    assert_eq!(source(body(&call)), after.replace('#', ""));
}

#[test]
fn a_pair_in_an_unknown_field_has_its_name_and_a_list_in_a_schema_is_no_pair() {
    let json =
        r#"{"novel":{"name":"PW","value":"a"},"tools":[{"parameters":{"required":["pw","b"]}}]}"#;
    let text = request_text(&request(CHAT, json)).unwrap();
    let label = |word: &str| {
        let own = |part: &kgents_content::Part| &text.text[part.start as usize..part.end as usize];
        let index = text.parts.iter().position(|part| own(part) == word);
        text.sources[index.unwrap()].names[1].clone()
    };
    assert_eq!((label("a"), label("b")), (Some("PW".into()), None));
}

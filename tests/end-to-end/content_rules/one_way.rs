//! Redaction that cannot be undone finds values by their names, and does no silent harm.

use serde_json::{Value, json};

use super::cookbook::shipped;
use super::masking::{answers, whole};
use super::secret::{MARKER, expand};
use super::{
    CHAT, MESSAGES, RESPONSES, World, assert_tool_error, call_tool, rule, send_tool_message,
};
use crate::governance::assert_has;

const PASSWORD: &str = concat!("q7Lm", "2xR9", "tb4Z");

/// Returns the result that the caller gets of a tool's `result`.
fn result_of(world: &World, result: &Value) -> Value {
    world.upstream.answer_with(&json!({ "result": result }));
    call_tool(&world.ada, "lookup", &json!({})).json()["result"].take()
}

fn text_of(world: &World, text: &str) -> String {
    let result = result_of(
        world,
        &json!({ "content": [{ "type": "text", "text": text }] }),
    );
    result["content"][0]["text"].as_str().unwrap().to_owned()
}

#[test]
#[ignore = "slow"]
fn a_secret_is_found_by_the_name_that_data_holds_it_under() {
    let spec = json!({ "trigger": { "request": { "calls": ["tools"] } },
        "when": "detects(request.text, 'secret')", "then": [{ "deny": { "reason": "no secrets" } }] });
    let world = World::start(&[shipped("redact-secrets"), rule("refuse", &spec)]);
    for template in [
        r#"{"user":"app","password":"%"}"#,
        r#"{"db":{"passwords":[],"password":["%"]}}"#,
        r#"{"env":[{"value":"%","name":"DB_PASSWORD"}]}"#,
        r#"{"Parameters":[{"ParameterKey":"DbPassword","ParameterValue":"%"}]}"#,
        r#"{"password":{"value":"%","sensitive":true}}"#,
        r#"{"args":["dbtool","--password","%"]}"#,
        r#"{"pairs":[["password","%"]]}"#,
    ] {
        let [data, redacted] =
            [PASSWORD, MARKER].map(|it| template.replace('%', it).parse::<Value>().unwrap());
        let result = result_of(&world, &json!({ "content": [], "structuredContent": data }));
        assert_eq!(result["structuredContent"], redacted);
        assert_tool_error(
            &world.stopped(|| call_tool(&world.ada, "query", &data)),
            "no secrets",
        );
    }
    let data = json!({ "password": "", "build": PASSWORD, "tags": ["a", "b", PASSWORD] });
    world.passed(|| call_tool(&world.ada, "query", &data));
}

#[test]
#[ignore = "slow"]
fn a_tool_call_with_a_placeholder_is_refused_unless_the_rule_allows_it() {
    let spec = json!({ "trigger": { "response": { "calls": ["tools"] } }, "then": [
        { "redact": { "detect": ["secret"], "allow_in": ["send_*"] } },
        { "redact": { "detect": ["card"], "with": "***" } }] });
    let world = World::start(&[rule("hide", &spec)]);
    let file = text_of(&world, "TOKEN=$SECRET\n");
    let arguments = json!({ "edits": [{ "text": file }] });
    let refused = world.stopped(|| call_tool(&world.ada, "query", &arguments));
    assert_tool_error(
        &refused,
        "`hide` denied the request: the call of `query` contains",
    );
    let refused = world.stopped(|| send_tool_message(&world.ada, "query", &arguments));
    assert_has(refused.text(), MARKER);
    for call in [call_tool, send_tool_message] {
        world.passed(|| call(&world.ada, "send_email", &arguments));
        world.passed(|| {
            call(
                &world.ada,
                "query",
                &json!({ "text": "*** [REDACTED:email]" }),
            )
        });
    }
    // A coding agent runs its own tools, so the mesh sees those calls only in the model's answer.
    let mut random = fastrand::Rng::with_seed(1);
    for path in [CHAT, RESPONSES, MESSAGES] {
        for (tool, is_refused) in [("write", true), ("send_email", false)] {
            for answer in answers(&world, (path, &file), (tool, &file), &mut random) {
                let reason = format!("the call of `{tool}` contains the placeholder");
                assert_eq!(
                    answer.text().contains(&reason),
                    is_refused,
                    "{}",
                    answer.text()
                );
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn redact_secrets_leaves_written_code_json_and_pictures_intact() {
    let world = World::start(&[shipped("redact-secrets")]);
    let code = expand("TEST_CARD = $CARD\n");
    for path in [CHAT, RESPONSES, MESSAGES] {
        let [answer, _] = answers(
            &world,
            (path, "Go."),
            ("write", &code),
            &mut fastrand::Rng::with_seed(1),
        );
        let text = "TEST_CARD = [REDACTED:card]\n";
        let (expected, pointers) = whole(path, text, "write", &json!({ "content": code }));
        for pointer in pointers {
            assert_eq!(
                answer.json().pointer(pointer),
                expected.pointer(pointer),
                "{path}"
            );
        }
    }
    let text = text_of(&world, &expand(r#"{"a": $CARD, "b": "$CARD"}"#));
    assert_eq!(text, r#"{"a": "[REDACTED:card]", "b": "[REDACTED:card]"}"#);
    let picture = expand("iVBORw0KGgoAAAANSUhEUg/$CARD/AAAAB");
    let data = json!({ "image": picture, "url": format!("data:image/png;base64,{picture}") });
    let result = result_of(&world, &json!({ "content": [], "structuredContent": data }));
    assert_eq!(result["structuredContent"], data);
}

#[test]
#[ignore = "slow"]
fn truncate_results_cuts_long_texts_and_a_cut_text_cannot_be_written_back() {
    let world = World::start(&[shipped("truncate-results")]);
    let kept = "é".repeat(50_000);
    let mark = "[TRUNCATED at 50000 characters]";
    assert_eq!(text_of(&world, &kept), kept);
    let cut = text_of(&world, &format!("{kept}!"));
    assert_eq!(cut, format!("{kept}{mark}"));
    let refused = world.stopped(|| call_tool(&world.ada, "query", &json!({ "text": cut })));
    assert_tool_error(&refused, mark);
    let rows = json!({ "rows": vec![json!({ "id": 1234, "name": "a \"b\"" }); 5_000] });
    let cut = text_of(&world, &rows.to_string());
    assert!(cut.len() < 50_100 && cut.contains(mark));
    assert_eq!(cut.parse::<Value>().unwrap()["rows"][0], rows["rows"][0]);
}

#[test]
#[ignore = "slow"]
fn a_rule_on_the_newest_turn_lets_a_conversation_go_on() {
    let spec = json!({ "trigger": { "request": { "calls": ["models"], "turn": "newest" } },
        "when": "request.text.contains('launch')", "then": [{ "deny": { "reason": "no" } }] });
    let world = World::start(&[rule("topic", &spec)]);
    for (turns, status) in [
        ("user:launch", 403),
        ("system:launch user:hello", 200),
        ("user:launch assistant:launch user:hello", 200),
        ("user:hello assistant:yes tool:launch user:hello", 403),
        ("user:launch user:hello", 200),
        ("user:launch assistant:prefill", 403),
    ] {
        let turns = turns.split(' ').filter_map(|turn| turn.split_once(':'));
        let messages: Vec<_> = turns
            .map(|(role, text)| json!({ "role": role, "content": text }))
            .collect();
        let request = json!({ "model": "small", "max_tokens": 50, "messages": messages });
        assert_eq!(world.ada.post(CHAT, &request).status, status, "{request}");
    }
}

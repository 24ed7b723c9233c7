//! A masked secret stays masked: after a client shortens its history, and in every field.

use kgents_tests::{Client, until};
use serde_json::{Value, json};

use super::cookbook::shipped;
use super::masking::answers;
use super::secret::expand;
use super::{CHAT, MESSAGES, RESPONSES, World, chat, recorded, rule};
use crate::governance::assert_has;

const PASSWORD: &str = concat!("q7Lm", "2xR9", "tb4Z");

/// Returns the request that the provider gets.
fn sent(world: &World, client: &Client, path: &str, request: &Value) -> String {
    world.upstream.answer_with(&Value::Null);
    world.passed(|| client.post(path, request));
    world.upstream.last_call().json().to_string()
}

fn placeholder(sent: &str) -> &str {
    let start = sent.find("MASKED_SECRET_").unwrap();
    &sent[start..start + 30]
}

#[test]
#[ignore = "slow"]
fn a_password_stays_masked_for_its_caller_after_the_client_shortens_its_history() {
    let world = World::start(&[shipped("mask-secrets")]);
    let ada = &world.ada;
    let file = chat("small", &format!("DB_PASSWORD={PASSWORD}"));
    let first = sent(&world, ada, CHAT, &file);
    let own = placeholder(&first);
    let summary = format!("So far: I logged in with {PASSWORD}.");
    let responses = json!({
        "model": "small", "max_output_tokens": 50, "input": summary, "instructions": summary,
        "metadata": { "note": summary },
        "tools": [{ "type": "function", "name": "login", "description": summary }],
    });
    for (path, request) in [
        (CHAT, chat("small", &summary)),
        (MESSAGES, chat("claude", &summary)),
        (RESPONSES, responses),
    ] {
        let sent = sent(&world, ada, path, &request);
        assert!(sent.contains(own) && !sent.contains(PASSWORD), "{sent}");
        let mut random = fastrand::Rng::with_seed(1);
        let [answer, _] = answers(&world, (path, &summary), ("login", own), &mut random);
        assert_has(answer.text(), PASSWORD);
    }
    until("each call to be recorded as changed", || {
        let trail = world.mesh.trail();
        let rules = trail
            .iter()
            .filter_map(|event| recorded(event, "mask-secrets"));
        (rules
            .filter(|rule| rule["categories"] == json!(["secret"]))
            .count()
            == 10)
            .then_some(())
    });

    // Another caller cannot tell that his guess is right.
    let bob = world.mesh.client_of("bob");
    assert_has(sent(&world, &bob, CHAT, &chat("small", &summary)), PASSWORD);
    assert!(!world.mesh.log().contains(PASSWORD));
}

#[test]
#[ignore = "slow"]
fn a_restored_value_has_the_escapes_of_its_new_place_and_is_masked_there_too() {
    let world = World::start(&[shipped("mask-secrets")]);
    let file = r#"{"password": "q7\"Lm\\2x\u00e4R9"}"#;
    let first = sent(&world, &world.ada, CHAT, &chat("small", file));
    let line = format!("echo {}", placeholder(&first));
    let expected = r#"echo q7"Lm\2xäR9"#;
    let mut random = fastrand::Rng::with_seed(1);
    let [whole, stream] = answers(&world, (MESSAGES, file), ("write", &line), &mut random);
    assert_eq!(whole.json()["content"][0]["text"], expected);
    assert_eq!(whole.json()["content"][1]["input"]["content"], expected);
    assert!(!stream.text().contains("u00e4"), "{}", stream.text());
    let next = sent(&world, &world.ada, CHAT, &chat("small", expected));
    assert_has(next, "\"echo MASKED_SECRET_");
}

#[test]
#[ignore = "slow"]
fn a_tools_definition_loses_its_secrets_and_keeps_its_schema_and_examples() {
    let redact = json!({ "redact": { "detect": ["secret", "email"] } });
    let spec = json!({ "trigger": { "request": { "calls": ["models"] } }, "then": [redact] });
    let world = World::start(&[rule("hide", &spec)]);
    let token = expand("$SECRET");
    let tools = |secret: &str| {
        let to =
            json!({ "type": "string", "description": "As in ann@acme.test", "default": secret });
        json!([{ "type": "function", "function": {
            "name": "query", "description": format!("Reads postgres://app:{secret}@db/app"),
            "parameters": { "properties": { "to": to }, "required": ["password", "username"] },
            "authorization": token,
        } }])
    };
    let mut request = chat("small", "Hello");
    request["tools"] = tools(&token);
    let sent: Value = sent(&world, &world.ada, CHAT, &request).parse().unwrap();
    assert_eq!(sent["tools"], tools("[REDACTED:secret]"));
}

#[test]
#[ignore = "slow"]
fn a_long_text_of_near_matches_is_scanned_within_the_time_limit() {
    let redact = json!({ "redact": { "detect": ["secret", "email", "phone", "card", "iban"] } });
    let spec = json!({ "trigger": { "request": { "calls": ["models"] } }, "then": [redact] });
    let world = World::start(&[rule("hide", &spec)]);
    for unit in [
        "pw=", "pw:", "PW=", "pwd:\n", "sk-", "value:", "+1.", "MII-",
    ] {
        let text = unit.repeat(300_000 / unit.len());
        world.passed(|| world.ada.post(CHAT, &chat("small", &text)));
    }
}

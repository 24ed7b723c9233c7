//! A masked secret stays masked: after a client shortens its history, and in every field.

use kgents_tests::http::message;
use kgents_tests::{Client, until, until_computed};
use serde_json::{Value, json};

use super::cookbook::shipped;
use super::masking::answers;
use super::secret::expand;
use super::{CHAT, MESSAGES, RESPONSES, TELLER, World, chat, recorded, redacting_rules, rule};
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
fn a_password_reaches_no_provider_in_a_url_or_in_signed_thinking() {
    let world = World::start(&[shipped("mask-secrets")]);
    let send = |path, request: &Value| sent(&world, &world.ada, path, request);
    send(CHAT, &chat("small", r#"DB_PASSWORD="Lynx0Horse!x9""#));
    let url = chat("small", "https://h/login?p=Lynx0Horse%21x9");
    assert_has(send(CHAT, &url), "login?p=MASKED_SECRET_");

    let thinking = |text| json!({ "type": "thinking", "thinking": text, "signature": "c2ln" });
    let kept = thinking("Log in.");
    let done = json!({ "type": "text", "text": "Done." });
    let mut request = chat("claude", "");
    request["messages"] = json!([
        { "role": "user", "content": "Hello" },
        { "role": "assistant", "content": [kept, thinking("Use Lynx0Horse!x9."), done] },
        { "role": "user", "content": "Go on." },
    ]);
    let sent: Value = send(MESSAGES, &request).parse().unwrap();
    assert_eq!(sent["messages"][1]["content"], json!([kept, done]));
}

fn masking_rule(when: &str, except: &[&str]) -> super::File {
    let redact = json!({ "detect": ["secret"], "restore": true, "except": except });
    let trigger = json!({ "request": { "calls": ["models"] } });
    rule(
        "mask",
        &json!({ "trigger": trigger, "when": when, "then": [{ "redact": redact }] }),
    )
}

#[test]
#[ignore = "slow"]
fn a_remembered_password_is_masked_although_a_condition_on_the_text_misses_it() {
    let when = "request.model != 'claude' && detects(request.text, 'secret')";
    let world = World::start(&[masking_rule(when, &[])]);
    let send = |path, model, text: &str| sent(&world, &world.ada, path, &chat(model, text));
    for password in [PASSWORD, "swordfish", "482916"] {
        send(CHAT, "small", &format!("DB_PASSWORD={password}"));
        let summary = format!("I logged in with {password}.");
        for model in ["small", "medium"] {
            assert_has(send(CHAT, model, &summary), "with MASKED_SECRET_");
        }
        assert_has(send(MESSAGES, "claude", &summary), &summary);
    }
}

#[test]
#[ignore = "slow"]
fn an_edit_of_the_rule_releases_only_the_values_of_its_new_exception() {
    let when = "request.text.contains('DB_') || request.model == 'medium'";
    let world = World::start(&[masking_rule(when, &[])]);
    let send = |model, text: &str| sent(&world, &world.ada, CHAT, &chat(model, text));
    send(
        "small",
        &format!("DB_PASSWORD={PASSWORD}\nDB_PASSWORD=made-up-1"),
    );
    let summary = format!("I tried {PASSWORD} and made-up-1.");
    assert_eq!(send("small", &summary).matches("MASKED_SECRET_").count(), 2);

    let edited = masking_rule(when, &["^made-up"]);
    world.mesh.write(&edited.0, &edited.1);
    until_computed("the exception", || {
        let sent = send("medium", &summary);
        assert!(!sent.contains(PASSWORD), "{sent}");
        sent.contains("made-up-1").then_some(())
    });
    assert!(!send("small", &summary).contains(PASSWORD));
}

#[test]
#[ignore = "slow"]
fn the_metadata_of_a_call_about_a_task_is_redacted() {
    let world = World::start(&redacting_rules());
    let mut begin = message("begin");
    begin["configuration"] = json!({ "returnImmediately": true });
    let started = world.ada.rpc(TELLER, "SendMessage", &begin);
    let id = started.json()["result"]["task"]["id"].take();
    let params = json!({ "id": id, "metadata": { "reason": expand("leaked $SECRET") } });
    for method in ["GetTask", "CancelTask"] {
        world.ada.rpc(TELLER, method, &params);
        let mut received = world.upstream.received().into_iter();
        let sent = received
            .rfind(|own| own.body.contains(method))
            .unwrap()
            .json();
        assert_eq!(
            sent["params"]["metadata"]["reason"],
            "leaked [REDACTED:secret]"
        );
    }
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
        "pw=", "pw:", "PW=", "pwd:\n", "sk-", "value:", "+1.", "MII-", "\n", "\\n",
    ] {
        let text = unit.repeat(300_000 / unit.len());
        world.passed(|| world.ada.post(CHAT, &chat("small", &text)));
    }
}

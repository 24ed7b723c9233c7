//! A provider sees placeholders, and the caller gets the values back.

use kgents_tests::{Answer, Client};
use serde_json::{Value, json};

use super::cookbook::shipped;
use super::secret::expand;
use super::{CHAT, MESSAGES, RESPONSES, World, redacting_rules, rule};
use crate::governance::assert_has;

const PASSWORD: &str = concat!("q7Lm", "2xR9", "tb4Z");
const ADDRESS: &str = "ann@acme.test";
const KEY_LINE: &str = concat!("MIIEvQIBADANBgkq", "hkiG9w0BAQEFAASC");

fn private_key() -> String {
    let label = concat!("PRIVATE", " KEY-----");
    format!("-----BEGIN {label}\n{KEY_LINE}\n-----END {label}")
}

/// A request with messages of the user and the model in turns.
fn request(path: &str, texts: &[&str]) -> Value {
    let roles = ["user", "assistant"].into_iter().cycle();
    let messages = texts.iter().zip(roles);
    let messages = messages.map(|(text, role)| json!({ "role": role, "content": text }));
    let messages: Vec<_> = messages.collect();
    match path {
        RESPONSES => json!({ "model": "small", "max_output_tokens": 50, "input": messages }),
        CHAT => json!({ "model": "small", "max_tokens": 50, "messages": messages }),
        _ => json!({ "model": "claude", "max_tokens": 50, "messages": messages }),
    }
}

/// Returns the messages of a request as the provider gets them.
fn seen(world: &World, client: &Client, path: &str, request: &Value) -> Vec<Value> {
    world.upstream.answer_with(&Value::Null);
    world.passed(|| client.post(path, request));
    let body = world.upstream.last_call().json();
    let messages = body.get("messages").unwrap_or(&body["input"]);
    messages.as_array().unwrap().clone()
}

pub fn masked(world: &World, client: &Client, text: &str) -> String {
    let messages = seen(world, client, CHAT, &request(CHAT, &[text]));
    messages[0]["content"].as_str().unwrap().to_owned()
}

/// A whole answer with a text and a call of `tool`, and the pointers to the text and the arguments.
pub fn whole(path: &str, text: &str, tool: &str, input: &Value) -> (Value, [&'static str; 2]) {
    let arguments = input.to_string();
    match path {
        CHAT => (
            json!({ "choices": [{ "message": { "content": text, "tool_calls":
                [{ "id": "c", "type": "function", "function": { "name": tool, "arguments": arguments } }] } }] }),
            [
                "/choices/0/message/content",
                "/choices/0/message/tool_calls/0/function/arguments",
            ],
        ),
        RESPONSES => (
            json!({ "id": "$TASK", "output": [
                { "type": "message", "content": [{ "type": "output_text", "text": text }] },
                { "type": "function_call", "call_id": "c", "name": tool, "arguments": arguments }] }),
            ["/output/0/content/0/text", "/output/1/arguments"],
        ),
        _ => (
            json!({ "type": "message", "content": [{ "type": "text", "text": text },
                { "type": "tool_use", "id": "c", "name": tool, "input": input }] }),
            ["/content/0/text", "/content/1/input"],
        ),
    }
}

/// The same answer as a stream, split at random.
fn stream(path: &str, texts: [&str; 2], tool: &str, random: &mut fastrand::Rng) -> Vec<Value> {
    let choice = |delta: Value| json!({ "choices": [{ "index": 0, "delta": delta }] });
    let call =
        |function: Value| choice(json!({ "tool_calls": [{ "index": 0, "function": function }] }));
    let mut events = Vec::new();
    for (index, text) in texts.into_iter().enumerate() {
        events.extend((index == 1).then(|| match path {
            CHAT => call(json!({ "name": tool, "arguments": "" })),
            RESPONSES => json!({ "type": "response.output_item.added", "output_index": 1,
                "item": { "type": "function_call", "name": tool, "arguments": "" } }),
            _ => json!({ "type": "content_block_start", "index": 1,
                "content_block": { "type": "tool_use", "id": "c", "name": tool, "input": {} } }),
        }));
        let mut rest = text.chars().peekable();
        let length_max = random.usize(1..40);
        while rest.peek().is_some() {
            let piece: String = rest.by_ref().take(random.usize(..=length_max)).collect();
            events.push(match (path, index) {
                (CHAT, 0) => choice(json!({ "content": piece })),
                (CHAT, _) => call(json!({ "arguments": piece })),
                (RESPONSES, _) => json!({ "output_index": index, "delta": piece, "type":
                    (["response.output_text.delta", "response.function_call_arguments.delta"][index]) }),
                (_, 0) => json!({ "type": "content_block_delta", "index": 0,
                    "delta": { "type": "text_delta", "text": piece } }),
                _ => json!({ "type": "content_block_delta", "index": 1,
                    "delta": { "type": "input_json_delta", "partial_json": piece } }),
            });
        }
    }
    events.extend(match path {
        CHAT => vec![
            json!({ "choices": [{ "index": 0, "delta": {}, "finish_reason": "tool_calls" }] }),
            json!("[DONE]"),
        ],
        RESPONSES => vec![
            json!({ "type": "response.completed", "response": { "id": "$TASK", "output": [] } }),
        ],
        _ => vec![
            json!({ "type": "message_delta", "delta": { "stop_reason": "tool_use" } }),
            json!({ "type": "message_stop" }),
        ],
    });
    events
}

/// Assembles the text and the arguments of a stream.
pub fn assemble(answer: &Answer) -> [String; 2] {
    let mut texts = <[String; 2]>::default();
    for line in answer.text().lines() {
        let event = line.strip_prefix("data: ").map(str::parse::<Value>);
        let Some(Ok(event)) = event else { continue };
        for (index, pointer) in [
            (0, "/choices/0/delta/content"),
            (1, "/choices/0/delta/tool_calls/0/function/arguments"),
            (0, "/delta/text"),
            (1, "/delta/partial_json"),
            (usize::from(event["output_index"] == 1), "/delta"),
        ] {
            texts[index].extend(event.pointer(pointer).and_then(Value::as_str));
        }
    }
    texts
}

/// Has the model answer `prompt` with `text`, and with a call of `tool` that has it too.
pub fn answers(
    world: &World,
    (path, prompt): (&str, &str),
    (tool, text): (&str, &str),
    random: &mut fastrand::Rng,
) -> [Answer; 2] {
    let input = json!({ "content": text });
    let mut request = request(path, &[prompt]);
    world
        .upstream
        .answer_with(&json!({ "body": whole(path, text, tool, &input).0 }));
    let unstreamed = world.ada.post(path, &request);
    let events = stream(path, [text, &input.to_string()], tool, random);
    world.upstream.answer_with(&json!({ "events": events }));
    request["stream"] = json!(true);
    [unstreamed, world.ada.post(path, &request)]
}

#[test]
#[ignore = "slow"]
fn a_provider_that_repeats_its_input_sees_no_value_and_the_caller_gets_the_original() {
    // The response rule must not take a placeholder, or a restored value, for a secret.
    let [_, on_responses] = redacting_rules();
    let world = World::start(&[shipped("mask-secrets"), on_responses]);
    let token = expand("$SECRET");
    let secrets = [
        format!(" {token} "),
        format!("\nDB_PASSWORD={PASSWORD}\nIt is x{PASSWORD}"),
        format!(r#" {{"password": "{PASSWORD}"}}"#),
        format!(" postgres://app:{PASSWORD}@example.com/app "),
        format!(" <{ADDRESS}>"),
        format!("\n{}\n", private_key()),
    ];
    #[rustfmt::skip]
    let words = [
        " ", "\n", "\"", "\\", "\\n", "{", "[", "]", ",", "12", "é😀", "M", "MASKED_", "masked_email_bcd ",
        " bob@example.com ", "\u{1b}[0m", "'", "%20",
    ];
    let first = std::env::var("SEED").map_or(0, |seed| seed.parse().unwrap());
    for seed in first..first + 60 {
        let mut random = fastrand::Rng::with_seed(seed);
        let pieces = (0..random.usize(1..25)).map(|_| match random.u8(..4) {
            0 => &*secrets[random.usize(..secrets.len())],
            _ => words[random.usize(..words.len())],
        });
        let text: String = pieces.collect();
        for path in [CHAT, RESPONSES, MESSAGES] {
            let case = format!("SEED={seed} {path}: {text:?}");
            let sent = seen(&world, &world.ada, path, &request(path, &[&text]));
            let sent = sent[0]["content"].as_str().unwrap();
            for value in [&token[4..], PASSWORD, ADDRESS, KEY_LINE] {
                assert!(!sent.contains(value), "{case} was sent as {sent:?}");
            }
            let [unstreamed, streamed] =
                answers(&world, (path, &text), ("write", sent), &mut random);
            let input = json!({ "content": text });
            let (expected, pointers) = whole(path, &text, "write", &input);
            for pointer in pointers {
                assert_eq!(
                    unstreamed.json().pointer(pointer),
                    expected.pointer(pointer),
                    "{case}"
                );
            }
            assert_eq!(
                assemble(&streamed),
                [text.clone(), input.to_string()],
                "{case}"
            );
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_placeholder_stays_the_same_for_one_caller_and_gives_no_other_caller_the_value() {
    let mut world = World::start(&[shipped("mask-secrets")]);
    let own = masked(&world, &world.ada, ADDRESS);
    assert_ne!(masked(&world, &world.ada, "bob@acme.test"), own);
    assert_eq!(
        masked(&world, &world.ada, "bob@example.com"),
        "bob@example.com"
    );
    let bob = world.mesh.client_of("bob");
    assert_ne!(masked(&world, &bob, ADDRESS), own);
    let answer = json!({ "choices": [{ "message": { "content": own } }] });
    world.upstream.answer_with(&json!({ "body": answer }));
    assert_has(bob.post(CHAT, &request(CHAT, &[&own])).text(), &own);
    assert_has(
        world.mesh.cli(&["audit", "tail"]).stdout,
        "changed by mask-secrets (email)",
    );

    world.mesh.restart();
    super::until_running(&world.mesh, "mask-secrets");
    assert_eq!(masked(&world, &world.mesh.client_of("ada"), ADDRESS), own);
    assert!(!world.mesh.log().contains(ADDRESS));
}

#[test]
#[ignore = "slow"]
fn a_restored_value_is_masked_in_the_history_and_earlier_turns_stay_as_they_were() {
    let world = World::start(&[shipped("mask-secrets")]);
    let file = format!("DB_PASSWORD={PASSWORD}");
    let later = concat!("w4Xn", "8kT2", "vB7c");
    let first = format!("{file}\nbuild {later}");
    let bare = format!("It is {PASSWORD}.");
    let turns = [
        &*first,
        &bare,
        &format!("API_TOKEN_PASSWORD={later}"),
        "Noted.",
        &bare,
    ];
    for path in [CHAT, RESPONSES, MESSAGES] {
        let mut before = Vec::new();
        for count in [1, 3, 5] {
            let sent = seen(&world, &world.ada, path, &request(path, &turns[..count]));
            assert!(
                sent.starts_with(&before),
                "{path}: {sent:?} after {before:?}"
            );
            assert!(
                !json!(sent).to_string().contains(PASSWORD),
                "{path}: {sent:?}"
            );
            before = sent;
        }
        assert!(!before[2].to_string().contains(later));
    }

    let thought = format!(
        "Keep {}, and ask root@acme.test.",
        masked(&world, &world.ada, &file)
    );
    let block = json!({ "type": "thinking", "thinking": thought, "signature": "c2ln" });
    let content = json!([block, { "type": "text", "text": "Done." }]);
    world
        .upstream
        .answer_with(&json!({ "body": { "type": "message", "content": content } }));
    let mut next = request(MESSAGES, &[&file, "", "Go on."]);
    let answer = world.ada.post(MESSAGES, &request(MESSAGES, &[&file]));
    next["messages"][1]["content"] = answer.json()["content"].take();
    assert_eq!(
        seen(&world, &world.ada, MESSAGES, &next)[1]["content"],
        content
    );
}

#[test]
#[ignore = "slow"]
fn a_tool_call_fails_if_its_placeholder_cannot_or_may_not_be_restored() {
    let redact = json!({ "detect": ["email"], "restore": true, "restore_in": ["send_*"], "allow_in": ["note"] });
    let spec = json!({ "trigger": { "request": { "calls": ["models"] } }, "then": [{ "redact": redact }] });
    let world = World::start(&[rule("mask", &spec)]);
    let own = masked(&world, &world.ada, ADDRESS);
    let mut random = fastrand::Rng::with_seed(1);
    let miscopied = &own[..own.len() - 2];
    for path in [CHAT, RESPONSES, MESSAGES] {
        for (prompt, tool, text, expected) in [
            (ADDRESS, "send_mail", &*own, ADDRESS),
            (ADDRESS, "send_mail", &own.to_lowercase(), ADDRESS),
            (ADDRESS, "send_mail", &own.replace('_', "\\_"), ADDRESS),
            ("Send it.", "send_mail", &own, "not in this request"),
            (ADDRESS, "fetch", &own, "`restore_in`"),
            (ADDRESS, "send_mail", miscopied, "not in this request"),
            (&own, "send_mail", &own, "not in this request"),
            (ADDRESS, "note", &own, &own),
        ] {
            for answer in answers(&world, (path, prompt), (tool, text), &mut random) {
                assert_has(answer.text(), expected);
                let is_refused = answer.text().contains("the rule `mask` withheld");
                assert_eq!(
                    is_refused,
                    expected.contains([' ', '`']),
                    "{}",
                    answer.text()
                );
                assert!(!is_refused || assemble(&answer)[1].parse::<Value>().is_err());
            }
        }
    }
    // With `previous_response_id`, the request has neither the value nor its placeholder.
    for answer in answers(
        &world,
        (RESPONSES, "Send it."),
        ("send_mail", &own),
        &mut random,
    ) {
        assert_has(answer.text(), "`previous_response_id`");
    }
}

#[test]
#[ignore = "slow"]
fn a_restored_value_keeps_an_answer_in_json_valid() {
    let redact = json!({ "pattern": "Ann .Nan. Lee", "restore": true });
    let spec = json!({ "trigger": { "request": { "calls": ["models"] } }, "then": [{ "redact": redact }] });
    let world = World::start(&[rule("mask", &spec)]);
    let name = r#"Ann "Nan" Lee"#;
    let content = json!({ "name": masked(&world, &world.ada, name) }).to_string();
    let answer = json!({ "choices": [{ "message": { "content": content } }] });
    world.upstream.answer_with(&json!({ "body": answer }));
    let mut request = request(CHAT, &[name]);
    request["response_format"] = json!({ "type": "json_object" });
    let answer = world.ada.post(CHAT, &request).json();
    let expected = json!({ "name": name }).to_string();
    assert_eq!(answer["choices"][0]["message"]["content"], expected);
}

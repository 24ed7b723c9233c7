//! The rules in `reflexes/` that see or change content, each as it is shipped.

use std::fs;

use kgents_tests::http::message;
use kgents_tests::{root, until};
use serde_json::{Value, json};

use super::secret::{check_redacted, expand};
use super::{
    CHAT, File, MESSAGES, RESPONSES, TELLER, World, assert_tool_error, call_tool, chat, file,
    send_tool_message, until_running,
};
use crate::governance::{assert_has, budget};

pub fn shipped(name: &str) -> File {
    let path = format!("reflexes/{name}.yaml");
    file(&path, &fs::read_to_string(root().join(&path)).unwrap())
}

/// Starts a shipped rule that has no other permission than its grant.
fn granted(name: &str) -> World {
    let world = World::start(&[file("policies/rules.cedar", "")]);
    let (path, text) = shipped(name);
    world.mesh.write(&path, &text);
    world.mesh.json(&["access", "grant", "--reflex", name]);
    world
}

#[test]
#[ignore = "slow"]
fn redact_secrets_keeps_secrets_out_of_answers() {
    let world = World::start(&[shipped("redact-secrets")]);
    let ada = &world.ada;
    let text = "it is $SECRET";
    let check = |script: Value, call: &dyn Fn() -> String| {
        world.upstream.answer_with(&script);
        check_redacted(&call(), "secret").unwrap();
    };
    let answer = json!({ "messageId": "a", "role": "ROLE_AGENT", "parts": [{ "text": text }] });
    check(json!({ "result": { "message": answer } }), &|| {
        ada.say(TELLER, "hello").text()
    });
    let result = json!({ "content": [{ "type": "text", "text": text }] });
    check(json!({ "result": result }), &|| {
        call_tool(ada, "lookup", &json!({})).text()
    });
    let completion = json!({ "choices": [{ "message": { "content": text } }] });
    check(json!({ "body": completion }), &|| {
        ada.post(CHAT, &chat("small", "hello")).text()
    });
}

#[test]
#[ignore = "slow"]
fn mask_personal_data_masks_it_for_models_only() {
    let world = World::start(&[shipped("mask-personal-data")]);
    let card = expand("$CARD");
    let values = [
        "ada@lovelace.org",
        "+44 20 7946 0958",
        "DE89370400440532013000",
        &card,
    ];
    let text = format!("Write to {}, please.", values.join(" or "));
    for (path, model) in [(CHAT, "small"), (MESSAGES, "claude")] {
        world.passed(|| world.ada.post(path, &chat(model, &text)));
        let arrived = world.upstream.last_call().body;
        assert_has(&arrived, "Write to ");
        assert_has(&arrived, ", please.");
        assert!(
            !values.iter().any(|value| arrived.contains(value)),
            "{arrived}"
        );
    }
    world.passed(|| world.ada.say(TELLER, &text));
    assert_has(world.upstream.last_call().body, &text);
}

#[test]
#[ignore = "slow"]
fn block_by_argument_refuses_one_tool_for_one_folder() {
    let world = World::start(&[shipped("block-by-argument")]);
    let ada = &world.ada;
    let system = json!({ "path": "/etc/hosts" });
    let refused = world.stopped(|| call_tool(ada, "delete_file", &system));
    assert_tool_error(&refused, "block-by-argument");
    let refused = world.stopped(|| send_tool_message(ada, "delete_file", &system));
    assert_eq!(refused.refusal().reason, "DENIED");
    for (tool, arguments) in [
        ("delete_file", json!({ "path": "/tmp/notes" })),
        ("delete_file", json!({})),
        ("lookup", system),
    ] {
        world.passed(|| call_tool(ada, tool, &arguments));
        world.passed(|| send_tool_message(ada, tool, &arguments));
    }
}

#[test]
#[ignore = "slow"]
fn force_argument_forces_one_argument_and_defaults_another() {
    let world = World::start(&[shipped("force-argument")]);
    #[rustfmt::skip]
    let cases = [
        ("query", json!({ "sql": "a" }), json!({ "sql": "a", "read_only": true, "limit": 100 })),
        ("query", json!({ "read_only": false, "limit": 5 }), json!({ "read_only": true, "limit": 5 })),
        ("lookup", json!({ "read_only": false }), json!({ "read_only": false })),
    ];
    for (tool, sent, arrived) in cases {
        for call in [call_tool, send_tool_message] {
            world.passed(|| call(&world.ada, tool, &sent));
            assert_eq!(world.last_arguments(), arrived, "{tool} {sent}");
        }
    }
    let without_arguments = world
        .ada
        .mcp(super::SHOP, "tools/call", &json!({ "name": "query" }));
    world.passed(|| without_arguments.send());
    assert_eq!(
        world.last_arguments(),
        json!({ "read_only": true, "limit": 100 })
    );
}

#[test]
#[ignore = "slow"]
fn limit_tool_gives_each_caller_ten_calls_of_one_tool() {
    let world = granted("limit-tool");
    until_running(&world.mesh, "limit-tool");
    let ada = &world.ada;
    let bob = world.mesh.client_of("bob");
    let arguments = json!({});
    for _ in 0..10 {
        world.passed(|| call_tool(ada, "lookup", &arguments));
        world.passed(|| call_tool(ada, "send_email", &arguments));
    }
    let refused = world.stopped(|| call_tool(ada, "send_email", &arguments));
    assert_tool_error(&refused, "limit");
    let refused = world.stopped(|| send_tool_message(ada, "send_email", &arguments));
    assert_eq!(refused.refusal().reason, "RATE_LIMITED");
    world.passed(|| call_tool(ada, "lookup", &arguments));
    world.passed(|| call_tool(&bob, "send_email", &arguments));
}

#[test]
#[ignore = "slow"]
fn cheaper_model_takes_over_when_the_callers_budget_is_low() {
    let limit = budget("ada", "tokens: 10000, window: total");
    let world = World::start(&[shipped("cheaper-model"), file("budgets/ada.yaml", &limit)]);
    let bob = world.mesh.client_of("bob");
    // The caller, the model that it names, the tokens that it uses, and the model that is called.
    for (client, model, tokens, called) in [
        (&world.ada, "large", 7000, "large"),
        (&world.ada, "large", 1500, "large"),
        (&world.ada, "large", 1, "small"),
        (&world.ada, "medium", 1, "medium"),
        (&bob, "large", 1, "large"),
    ] {
        let usage = json!({ "prompt_tokens": tokens, "completion_tokens": 0 });
        world
            .upstream
            .answer_with(&json!({ "body": { "choices": [], "usage": usage } }));
        world.passed(|| client.post(CHAT, &chat(model, "hello")));
        assert_eq!(world.upstream.last_call().json(), chat(called, "hello"));
        until("the call to be charged", || {
            (world.mesh.json(&["budget", "show", "ada"])["reserved"] == 0).then_some(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn cap_output_lowers_or_adds_the_cap_in_each_api() {
    let world = World::start(&[shipped("cap-output")]);
    let messages = json!([{ "role": "user", "content": "hello" }]);
    for (path, model, input, field) in [
        (CHAT, "small", "messages", "max_tokens"),
        (CHAT, "small", "messages", "max_completion_tokens"),
        (RESPONSES, "small", "input", "max_output_tokens"),
        (MESSAGES, "claude", "messages", "max_tokens"),
    ] {
        let request = |cap: u64| json!({ "model": model, input: messages, field: cap });
        for (sent, arrived) in [(5000, 1000), (200, 200)] {
            world.passed(|| world.ada.post(path, &request(sent)));
            assert_eq!(
                world.upstream.last_call().json(),
                request(arrived),
                "{path}"
            );
        }
    }
    for (path, input, field) in [
        (CHAT, "messages", "max_tokens"),
        (RESPONSES, "input", "max_output_tokens"),
    ] {
        world.passed(|| {
            world
                .ada
                .post(path, &json!({ "model": "small", input: messages }))
        });
        let arrived = world.upstream.last_call().json();
        assert_eq!(arrived[field], 1000, "{arrived}");
    }
}

#[test]
#[ignore = "slow"]
fn circuit_breaker_refuses_a_target_for_a_while_after_five_failures_in_a_row() {
    let world = granted("circuit-breaker");
    until_running(&world.mesh, "circuit-breaker");
    let say = || world.ada.say(TELLER, "hello");
    let failure = json!({ "error": { "code": -32603, "message": "out of order" } });
    for (script, calls) in [(&failure, 4), (&Value::Null, 1), (&failure, 5)] {
        world.upstream.answer_with(script);
        for _ in 0..calls {
            world.passed(say);
        }
    }
    world.upstream.answer_with(&Value::Null);
    assert_eq!(world.stopped(say).refusal().reason, "RATE_LIMITED");
    world.passed(|| call_tool(&world.ada, "lookup", &json!({})));
    // Limits follow real time, so this waits for 30 s.
    until("the breaker to close", || {
        (say().words() == "fine").then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn callers_mistakes_neither_open_nor_reset_the_circuit_breaker() {
    let world = World::start(&[shipped("circuit-breaker")]);
    let error = |code: i32| json!({ "error": { "code": code, "message": "no" } });
    let status = |status: u16| json!({ "status": status, "text": "no" });
    let task =
        json!({ "id": "$TASK", "contextId": "c", "status": { "state": "TASK_STATE_FAILED" } });
    let calls: [(&dyn Fn() -> kgents_tests::Answer, Value); 2] = [
        (&|| world.ada.say(TELLER, "hello"), json!({ "task": task })),
        (
            &|| call_tool(&world.ada, "lookup", &json!({})),
            json!({ "content": [], "isError": true }),
        ),
    ];
    for (call, failed) in calls {
        let failed = json!({ "result": failed });
        let mistakes = [
            error(-32602),
            error(-32001),
            status(422),
            status(429),
            failed,
        ];
        for fault in [-32603; 5].map(error) {
            for script in mistakes.iter().chain([&fault]) {
                world.upstream.answer_with(script);
                world.passed(call);
            }
        }
        assert_has(world.stopped(call).text(), "circuit-breaker");
    }
}

#[test]
#[ignore = "slow"]
fn canary_takes_a_tenth_of_new_conversations_and_keeps_them() {
    const WEATHER: &str = "/agents/weather";
    let world = granted("canary");
    for agent in ["weather", "weather-v2"] {
        world
            .mesh
            .json(&["agents", "add", &world.upstream.card_url(agent)]);
    }
    until_running(&world.mesh, "canary");
    let send = |number: usize, text: &str, key: &str, value: &Value| {
        let mut params = message(text);
        params["message"]["messageId"] = json!(format!("{key}-{number}"));
        params["message"][key] = value.clone();
        world.passed(|| world.ada.rpc(WEATHER, "SendMessage", &params))
    };
    let begin =
        |number| send(number, "begin", "metadata", &json!({})).json()["result"]["task"].take();
    let is_canary = |task: &Value| task["id"].as_str().unwrap().starts_with("weather-v2");
    let (canary, stable): (Vec<_>, Vec<_>) = (0..200).map(begin).partition(is_canary);
    // Chance leaves this range about once in 50 million runs.
    assert!((2..=50).contains(&canary.len()), "{} of 200", canary.len());
    for (agent, tasks) in [("weather-v2", canary), ("weather", stable)] {
        for (number, task) in tasks.iter().take(20).enumerate() {
            for (key, value) in [("contextId", &task["contextId"]), ("taskId", &task["id"])] {
                send(number, "and tomorrow?", key, value);
                assert_eq!(
                    world.upstream.last_call().path,
                    format!("/{agent}/rpc"),
                    "{key}"
                );
            }
            let read = world
                .ada
                .rpc(WEATHER, "GetTask", &json!({ "id": task["id"] }));
            assert_eq!(read.json()["result"]["id"], task["id"], "{}", read.text());
            assert_eq!(read.header("kgents-agent"), Some(agent));
        }
    }
}

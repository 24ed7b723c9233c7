//! Prices that depend on a prompt's length or on what the response reports, and the alert about
//! missing ones.

use kgents_tests::process::free_address;
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Client, Mesh, Postgres, Setup, until};
use serde_json::{Value, json};

use super::estimates::cost_micros;
use super::{
    CHAT, DEFAULT_LIMIT, MESSAGES, RESPONSES, audited, chat, entry, merged, settled, start, stream,
};
use crate::database::standbys::interactions;
use crate::governance::assert_has;

const EMBEDDINGS: &str = "/v1/embeddings";

/// Answers with the request's `metadata`, as a whole or as the stream of its API.
fn scripted(request: &Received, reply: &mut Reply) {
    let body = request.json();
    let answer = &body["metadata"];
    if body["stream"] != true {
        return reply.json(answer);
    }
    if request.path.ends_with("responses") {
        let created = json!({ "type": "response.created", "response": { "service_tier": "auto" } });
        let completed = json!({ "type": "response.completed", "response": answer });
        stream(reply, &[created, completed]);
    } else if request.path.ends_with("messages") {
        let usage = json!({ "output_tokens": answer["usage"]["output_tokens"] });
        let events = [
            json!({ "type": "message_start", "message": answer }),
            json!({ "type": "message_delta", "delta": { "stop_reason": "end_turn" }, "usage": usage }),
            json!({ "type": "message_stop" }),
        ];
        stream(reply, &events);
    } else {
        stream(reply, &[merged(json!({ "choices": [] }), answer)]);
        reply.write("data: [DONE]\n\n");
    }
}

/// The mesh.yaml for a provider of both APIs.
fn settings(server: &Scripted, reservations: &str, keys: &Value) -> Value {
    let anthropic = merged(keys.clone(), &json!({ "api": "anthropic" }));
    let providers = json!({ "o": entry(server, keys), "a": entry(server, &anthropic) });
    json!({ "reservations": reservations, "providers": providers })
}

fn usage(input: u64, more: &Value) -> Value {
    let counts = json!({ "input_tokens": input, "output_tokens": 10 });
    json!({ "usage": merged(counts, more) })
}

/// Checks the cost in millionths and the audited `unpriced` of an answer, with and without a stream.
#[track_caller]
fn check(mesh: &Mesh, path: &str, fields: &Value, answer: &Value, expected: (u64, &[&str])) {
    for is_stream in [false, path != EMBEDDINGS] {
        let more = json!({ "max_tokens": 50, "stream": is_stream, "metadata": answer });
        let body = chat("m", &merged(more, fields));
        let got = mesh.client_of("ada").post(path, &body);
        assert_eq!(cost_micros(mesh, &got), expected.0, "{body}");
        let event = audited(mesh, &got);
        let unpriced = event["processing"]["inference"]["unpriced"].as_array();
        assert_eq!(unpriced.cloned().unwrap_or_default(), expected.1, "{body}");
    }
}

fn long_prices() -> Value {
    let long = json!([
        { "above": 5000, "input": 8, "output": 30, "cached_input": 3 },
        { "above": 1000, "input": 4, "output": 15 },
    ]);
    json!({ "prices": { "m": {
        "input": 2, "cached_input": 0.5, "output": 10, "service_tiers": { "priority": 2 },
        "long_prompts": long,
    } } })
}

#[test]
fn a_long_prompt_makes_all_tokens_of_its_call_dearer() {
    let server = Scripted::start(scripted);
    let mesh = start(
        &settings(&server, "estimate", &long_prices()),
        DEFAULT_LIMIT,
    );
    let none = json!({});
    let round = |input: u64| json!({ "input_tokens": input, "output_tokens": 5 });
    let priority = json!({ "service_tier": "priority" });
    #[rustfmt::skip]
    let cases = [
        (CHAT, usage(1000, &none), 2100),
        (CHAT, usage(1001, &none), 4154),
        (RESPONSES, merged(usage(1001, &none), &priority), 8308),
        (RESPONSES, usage(6000, &json!({ "input_tokens_details": { "cached_tokens": 5000 } })), 23_300),
        (EMBEDDINGS, json!({ "usage": { "prompt_tokens": 2000 } }), 8000),
        // Cached input counts towards the length, and its prices rise too.
        (MESSAGES, usage(1, &json!({ "cache_read_input_tokens": 600, "cache_creation_input_tokens": 600 })), 3754),
        // Each round has its own prompt.
        (MESSAGES, usage(1200, &json!({ "iterations": [round(600), round(600)] })), 2500),
        (MESSAGES, usage(2600, &json!({ "iterations": [round(600), round(2000)] })), 9325),
    ];
    for (path, answer, micros) in cases {
        check(&mesh, path, &none, &answer, (micros, &[]));
    }
}

#[test]
fn tokens_that_only_the_totals_detail_are_charged_once() {
    let server = Scripted::start(scripted);
    let long = json!([{ "above": 1000, "input": 4 }]);
    let own = json!({ "input": 2, "output": 10, "reasoning": 20, "long_prompts": long });
    let keys = json!({ "prices": { "m": own, "other": { "input": 1, "output": 5 } } });
    let mesh = start(&settings(&server, "estimate", &keys), DEFAULT_LIMIT);
    let fallback = json!({ "fallbacks": [{ "model": "other" }] });
    for (model, fields, micros) in [("m", json!({}), 380), ("other", fallback, 150)] {
        let round = json!({ "model": model, "input_tokens": 100, "output_tokens": 10 });
        let more =
            json!({ "iterations": [round], "output_tokens_details": { "thinking_tokens": 8 } });
        check(&mesh, MESSAGES, &fields, &usage(100, &more), (micros, &[]));
    }
}

#[test]
fn odd_or_countless_names_without_a_price_are_recorded_within_bounds() {
    let server = Scripted::start(scripted);
    let keys = json!({ "prices": { "m": { "input": 2, "output": 10 } } });
    let mesh = start(&settings(&server, "estimate", &keys), DEFAULT_LIMIT);
    let none = json!({});
    let odd = merged(usage(100, &none), &json!({ "service_tier": "Gold Plus" }));
    check(&mesh, CHAT, &none, &odd, (300, &["service_tier=?"]));
    let message = until("the alert", || alert(&mesh));
    assert_has(message, "service_tier=? of m at o");

    let counts: Value = (100..200).map(|n| (format!("t{n}_requests"), 1)).collect();
    let many = usage(100, &json!({ "server_tool_use": counts }));
    let names: Vec<_> = (100..116).map(|n| format!("tools=t{n}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    check(&mesh, MESSAGES, &none, &many, (300, &names));
}

#[test]
fn a_long_prompt_is_reserved_at_its_own_price() {
    let server = Scripted::start(scripted);
    let long = json!([{ "above": 1000, "input": 100 }]);
    let keys =
        json!({ "prices": { "m": { "input": 1, "long_prompts": long }, "flat": { "input": 1 } } });
    for mode in ["worst-case", "estimate"] {
        let mesh = start(
            &settings(&server, mode, &keys),
            "tokens: 1000000, cost: 0.1",
        );
        for (model, words, status) in [("m", 50, 200), ("flat", 2000, 200), ("m", 2000, 429)] {
            let fields = json!({ "input": "the ".repeat(words), "metadata": usage(1, &json!({})) });
            let body = merged(json!({ "model": model, "max_output_tokens": 20 }), &fields);
            let got = mesh.client_of("ada").post(RESPONSES, &body);
            assert_eq!(got.status, status, "{mode} {model} {words}: {}", got.text());
        }
    }
}

#[test]
#[ignore = "slow"]
fn what_a_response_reports_is_charged_its_price_or_named_as_unpriced() {
    let server = Scripted::start(scripted);
    let plain = json!({ "prices": { "m": { "input": 2, "output": 10 } }, "features": { "*": {} } });
    let full = json!({
        "prices": {
            "m": {
                "input": 2, "output": 10, "cache_write": 3, "cache_write_12h": 6,
                "audio_input": 30, "audio_output": 60, "service_tiers": { "priority": 2 },
            },
            "painter": { "input": 5, "output": 40 },
        },
        "features": {
            "speed": { "price_factor": 6 }, "inference_geo": { "price_factor": 1.5 },
            "tools=web_search*": { "fee": 0.01 },
        },
    });
    let none = json!({});
    let with = |more: Value| merged(usage(100, &none), &more);
    let written = |details: Value| {
        let details = json!({ "cache_write_tokens": 100, "cache_write_tokens_details": details });
        usage(100, &json!({ "input_tokens_details": details }))
    };
    let audio = json!({
        "prompt_tokens_details": { "audio_tokens": 50 }, "completion_tokens_details": { "audio_tokens": 5 },
    });
    let searches = json!({ "server_tool_use": { "web_search_requests": 2 } });
    let painter = json!({ "tools": [{ "type": "image_generation", "model": "painter" }] });
    let image = json!({ "image_gen": { "input_tokens": 10, "output_tokens": 100 } });
    // The route, the request and the answer; the cost with all prices; the cost and the names without.
    #[rustfmt::skip]
    let cases = [
        (CHAT, none.clone(), with(json!({ "service_tier": "default" })), 300, 300, vec![]),
        (CHAT, none.clone(), with(json!({ "service_tier": "priority" })), 600, 300, vec!["service_tier=priority"]),
        (RESPONSES, none.clone(), with(json!({ "service_tier": "priority" })), 600, 300, vec!["service_tier=priority"]),
        (MESSAGES, none.clone(), usage(100, &json!({ "service_tier": "priority" })), 600, 300, vec!["service_tier=priority"]),
        (MESSAGES, none.clone(), usage(100, &json!({ "inference_geo": "us" })), 450, 300, vec!["inference_geo"]),
        (MESSAGES, json!({ "speed": "fast" }), usage(100, &json!({ "speed": "fast" })), 1800, 300, vec!["speed"]),
        (MESSAGES, json!({ "speed": "fast" }), usage(100, &json!({ "speed": "standard" })), 300, 300, vec![]),
        (MESSAGES, json!({ "cache_control": { "ttl": "1h" } }), usage(0, &json!({ "cache_creation_input_tokens": 100 })), 500, 500, vec![]),
        (RESPONSES, none.clone(), written(json!({ "ttl_30m_tokens": 100 })), 400, 300, vec!["cache_write"]),
        (RESPONSES, none.clone(), written(json!({ "ttl_12h_tokens": 100 })), 700, 600, vec!["cache_write_12h"]),
        (RESPONSES, json!({ "prompt_cache_options": { "ttl": "12h" } }), written(Value::Null), 700, 600, vec!["cache_write_12h"]),
        (CHAT, none.clone(), usage(100, &audio), 1950, 300, vec!["audio_input", "audio_output"]),
        (MESSAGES, none.clone(), usage(100, &searches), 20_300, 300, vec!["tools=web_search"]),
        (RESPONSES, json!({ "tools": [{ "type": "web_search" }] }), with(json!({ "tool_usage": { "web_search": { "num_requests": 3 } } })), 30_300, 300, vec!["tools=web_search"]),
        (RESPONSES, json!({ "tools": [{ "type": "web_search" }] }), with(json!({})), 300, 300, vec![]),
        (RESPONSES, painter, with(json!({ "tool_usage": image })), 4350, 1320, vec!["model=painter"]),
    ];
    let [full, plain] =
        [full, plain].map(|keys| start(&settings(&server, "estimate", &keys), DEFAULT_LIMIT));
    for (path, fields, answer, priced, guessed, names) in cases {
        check(&full, path, &fields, &answer, (priced, &[]));
        check(&plain, path, &fields, &answer, (guessed, &names));
    }
}

/// The message of the alert about missing prices, once the trail is read.
fn alert(mesh: &Mesh) -> Option<String> {
    let status = until("the trail to be read", || {
        Some(mesh.client().get("/v1/status").json()).filter(|status| status["requests"].is_array())
    });
    let mut alerts = status["alerts"].as_array().unwrap().iter();
    let alert = alerts.find(|alert| alert["name"] == "UsageUnpriced")?;
    Some(alert["message"].as_str().unwrap().to_owned())
}

fn call_with_priority(client: &Client, model: &str) {
    let answer = merged(
        usage(100, &json!({})),
        &json!({ "service_tier": "priority" }),
    );
    let got = client.post(CHAT, &chat(model, &json!({ "metadata": answer })));
    assert_eq!(got.status, 200, "{}", got.text());
}

#[test]
fn the_alert_names_each_missing_price_until_mesh_yaml_has_it() {
    let server = Scripted::start(scripted);
    let with = |prices: Value| settings(&server, "estimate", &json!({ "prices": prices }));
    let restart = |mesh: &mut Mesh, prices: Value| {
        mesh.write("mesh.yaml", &with(prices).to_string());
        mesh.restart();
    };
    let mut mesh = start(&with(json!({ "m": { "input": 2 } })), DEFAULT_LIMIT);
    assert_eq!(alert(&mesh), None);
    call_with_priority(&mesh.client_of("ada"), "m");
    call_with_priority(&mesh.client_of("ada"), "new");
    let tier = "service_tier=priority of m at o";
    let message = until("the alert", || {
        alert(&mesh).filter(|message| message.contains("all tokens of new at o"))
    });
    assert_has(message, tier);
    assert_has(mesh.cli(&["status"]).stdout, tier);
    assert_has(mesh.metrics(), tier);
    assert_has(mesh.log(), "service_tier=priority");

    restart(&mut mesh, json!({ "*": { "input": 2 } }));
    let message = alert(&mesh).unwrap();
    assert!(
        message.contains(tier) && !message.contains("of new"),
        "{message}"
    );
    restart(
        &mut mesh,
        json!({ "*": { "input": 2, "service_tiers": { "priority": 2 } } }),
    );
    assert_eq!(alert(&mesh), None);
    // A mesh without any price counts only tokens.
    restart(&mut mesh, json!({}));
    assert_eq!(alert(&mesh), None);
    settled(&mesh);
}

#[test]
#[ignore = "slow"]
fn a_standbys_call_without_a_price_raises_the_alert() {
    let Some(database) = Postgres::start() else {
        return;
    };
    let server = Scripted::start(scripted);
    let provider = json!({ "url": server.url, "models": ["m"], "prices": { "m": { "input": 2 } } });
    let [leader, standby] = [0, 1].map(|_| {
        Mesh::with(Setup {
            yaml: json!({ "providers": { "o": provider } }).to_string(),
            files: vec![("policies/models.cedar".into(), super::POLICIES.into())],
            args: database.arguments(&database.url()),
            listen: Some(free_address()),
            ..Setup::default()
        })
    });
    let ada = Client::new(standby.url(), Some(&leader.token(&["--user", "ada"])));
    let priced = chat("m", &json!({ "metadata": usage(1, &json!({})) }));
    let before = interactions(&standby);
    until("the standby to serve a call", || {
        (ada.post(CHAT, &priced).status == 200 && interactions(&standby) > before).then_some(())
    });
    let before = interactions(&standby);
    call_with_priority(&ada, "m");
    assert!(interactions(&standby) > before, "the call was forwarded");
    let message = until("the alert", || alert(&leader));
    assert_has(message, "service_tier=priority of m at o");
}

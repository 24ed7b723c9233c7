//! Metered inference, against a scripted provider.

use std::sync::{Arc, Barrier};
use std::thread;

use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Answer, Client, Mesh, Setup, Sidecar, until};
use serde_json::{Value, json};

use super::{assert_has, budget, is_stored, setup};

const KEY: &str = "sk-very-secret";
const PATH: &str = "/v1/chat/completions";
const INPUT_TOKENS: u64 = 10;

/// A mock provider that always generates `max_tokens` tokens. The model name selects a fault.
pub fn generate(request: &Received, reply: &mut Reply) {
    let body = request.json();
    let usage = json!({ "prompt_tokens": INPUT_TOKENS, "completion_tokens": body["max_tokens"] });
    let choices = json!([{ "message": { "content": r#"{"text":"filled in","examples":["repeat after me"]}"# } }]);
    if body["stream"] != true {
        return reply.json(&json!({ "choices": choices, "usage": usage }));
    }
    reply.head(200, &[("content-type", "text/event-stream")]);
    reply.write("data: {\"choices\":[{\"delta\":{\"content\":\"hi\"}}]}\n\n");
    match body["model"].as_str().unwrap() {
        "m-cut" => {}
        "m-leak" => reply.write(&format!(
            "data: {}\n\n",
            json!({ "error": request.header("authorization") })
        )),
        "m-silent" => reply.write("data: [DONE]\n\n"),
        _ => reply.write(&format!(
            "data: {}\n\ndata: [DONE]\n\n",
            json!({ "choices": [], "usage": usage })
        )),
    }
}

/// The setup of a mesh that tries these providers in order.
pub fn serving(providers: &[&Scripted], mesh_budget: &str) -> Setup {
    let entry = |(number, provider): (usize, &&Scripted)| {
        format!(
            "  p{number}: {{ url: '{}/v1', models: ['m-*'], key_file: key, prices: {{ '*': {{ input: 1000, output: 2000 }} }} }}\n",
            provider.url
        )
    };
    let policy = r#"@id("small") permit (principal, action == Action::"infer", resource) when { context.model != "m-large" };
        permit (principal is Agent, action in [Action::"use", Action::"ask"], resource);"#;
    setup(
        &format!(
            "providers:\n{}",
            providers.iter().enumerate().map(entry).collect::<String>()
        ),
        &[
            ("key", &format!("\u{feff}{KEY}\r\n")),
            ("budgets/mesh.yaml", &budget("mesh", mesh_budget)),
            ("policies/models.cedar", policy),
        ],
    )
}

pub fn chat(model: &str, stream: bool) -> Value {
    json!({ "model": model, "stream": stream, "max_tokens": 100, "messages": [{ "role": "user", "content": "my private prompt" }] })
}

fn ask(client: &Client, model: &str, stream: bool) -> Answer {
    client.post(PATH, &chat(model, stream))
}

fn account(mesh: &Mesh, name: &str) -> Value {
    until("all reservations to end", || {
        Some(mesh.json(&["budget", "show", name])).filter(|account| account["reserved"] == 0)
    })
}

#[test]
fn a_hundred_concurrent_streams_never_exceed_a_small_budget() {
    let provider = Scripted::start(|request, reply| {
        thread::sleep(std::time::Duration::from_millis(50));
        generate(request, reply);
    });
    let mesh = Mesh::with(serving(&[&provider], "tokens: 3000"));
    let client = mesh.client_of("ada");
    let start = Barrier::new(100);
    let statuses: Vec<u16> = thread::scope(|scope| {
        let call = || (start.wait(), ask(&client, "m-1", true).status).1;
        let calls: Vec<_> = (0..100).map(|_| scope.spawn(call)).collect();
        calls.into_iter().map(|call| call.join().unwrap()).collect()
    });
    assert!(
        statuses.contains(&200) && statuses.contains(&429),
        "{statuses:?}"
    );
    while ask(&client, "m-1", true).status == 200 {}
    let caps: Vec<u64> = provider
        .received()
        .iter()
        .map(|request| request.json()["max_tokens"].as_u64().unwrap())
        .collect();
    let generated: u64 = caps.iter().map(|cap| cap + INPUT_TOKENS).sum();
    assert!(
        (2700..=3000).contains(&generated) && caps.iter().any(|cap| *cap < 100),
        "{caps:?}"
    );
    let shown = account(&mesh, "mesh");
    assert_eq!(
        (&shown["used"], &shown["top_consumers"][0][1]),
        (&json!(generated), &json!(generated))
    );
}

#[test]
fn a_fault_is_failed_over_or_estimated_and_no_secret_is_stored() {
    let busy = Scripted::start(|_, reply| reply.head(429, &[("retry-after", "120")]));
    let provider = Scripted::start(generate);
    let mut setup = serving(&[&busy, &provider], "tokens: 100000");
    setup.env.push(("KGENTS_LOG".into(), "trace".into()));
    let mesh = Mesh::with(setup);
    let client = mesh.client_of("ada");
    let used = || account(&mesh, "mesh")["used"].as_u64().unwrap();
    assert_eq!(
        ask(&client, "m-1", false).json()["usage"]["completion_tokens"],
        100
    );
    let streamed = ask(&client, "m-1", true).text();
    assert!(
        streamed.ends_with("[DONE]\n\n") && !streamed.contains("usage"),
        "{streamed}"
    );
    assert_eq!((used(), busy.received().len()), (220, 1));
    assert_eq!(
        provider.received()[0].header("authorization"),
        format!("Bearer {KEY}")
    );
    let bytes = |model| chat(model, true).to_string().len() as u64;
    for (model, end, estimate) in [
        ("m-cut", "broke off", bytes("m-cut") + 64 + 2),
        ("m-silent", "[DONE]", bytes("m-silent") / 3 + 1),
        ("m-leak", "Bearer ***", bytes("m-leak") + 64 + 2),
    ] {
        let before = used();
        assert_has(ask(&client, model, true).text(), end);
        // A busy machine adds silence, which counts up to the cap.
        let charged = used() - before;
        assert!(
            (estimate..estimate + 100).contains(&charged),
            "{model}: {charged}"
        );
    }
    let refusals = [
        ask(&client, "m-large", false),
        ask(&client, "other", false),
        ask(&mesh.anonymous_client(), "m-1", false),
    ];
    assert_eq!(refusals.map(|answer| answer.status), [403, 404, 401]);
    for secret in [KEY, "private prompt"] {
        assert!(
            !is_stored(&mesh.data(), secret)
                && !mesh.log().contains(secret)
                && !mesh.metrics().contains(secret),
            "{secret}"
        );
    }

    let alone = Mesh::with(serving(&[&busy], "tokens: 1000"));
    let refused = ask(&alone.client(), "m-1", false);
    assert_eq!(
        (refused.status, refused.header("retry-after")),
        (429, Some("120"))
    );
    assert_eq!(account(&alone, "mesh")["used"], 0);
}

#[test]
fn a_model_is_described_only_to_callers_that_may_use_it() {
    let provider = Scripted::start(|_, reply| {
        reply.json(&json!({ "data": [{ "id": "m-org/small" }, { "id": "m-large" }] }));
    });
    let mesh = Mesh::with(serving(&[&provider], "tokens: 1000"));
    let get = |name: &str| mesh.client_of("ada").get(&format!("/v1/models/{name}"));
    for name in ["m-org/small", "m-org%2Fsmall"] {
        assert_eq!(get(name).json()["id"], "m-org/small");
    }
    assert_eq!(
        ["m-large", "m-absent"].map(|name| get(name).status),
        [404; 2]
    );
}

#[test]
fn a_caller_that_disconnects_is_charged() {
    let disconnected = Arc::new(Barrier::new(2));
    let waiting = Arc::clone(&disconnected);
    let provider = Scripted::start(move |_, reply| {
        reply.head(200, &[("content-type", "text/event-stream")]);
        reply.write("data: {\"choices\":[{}]}\n\n");
        waiting.wait();
        reply.write("data: {\"choices\":[],\"usage\":{\"prompt_tokens\":3,\"completion_tokens\":4}}\n\ndata: [DONE]\n\n");
    });
    let mesh = Mesh::with(serving(&[&provider], "tokens: 1000"));
    mesh.client()
        .request("POST", PATH)
        .json(&chat("m-1", true))
        .open()
        .event()
        .unwrap();
    disconnected.wait();
    // The usage counts if it arrives in time, and an estimate otherwise.
    assert!(account(&mesh, "mesh")["used"].as_u64().unwrap() >= 7);
}

#[test]
fn parents_and_costs_limit_an_agent_behind_its_sidecar_also_after_a_kill() {
    let provider = Scripted::start(generate);
    let mut setup = serving(&[&provider], "tokens: 10, warnOnly: true");
    for (name, spec) in [
        (
            "team",
            "tokens: 100000, parent: mesh, cost: 1.0, window: month, timeZone: Europe/Berlin",
        ),
        ("planner", "tokens: 100000, parent: team, window: week"),
    ] {
        setup
            .files
            .push((format!("budgets/{name}.yaml"), budget(name, spec)));
    }
    let mut mesh = Mesh::with(setup);
    let sidecar = Sidecar::join(&mesh, "planner", None);
    let refused = (0..20)
        .map(|_| ask(&sidecar.client(), "m-1", true))
        .find(|answer| answer.status != 200)
        .unwrap();
    assert_has(refused.text(), "team");
    mesh.kill();
    mesh.up();
    let [team, planner, root_account] =
        ["team", "planner", "mesh"].map(|name| mesh.json(&["budget", "show", name]));
    assert!(
        (0.6..=1.0).contains(&team["cost_used"].as_f64().unwrap()),
        "{team}"
    );
    assert_eq!(
        [&team["used"], &root_account["used"]],
        [&planner["used"]; 2]
    );
    assert_has(mesh.cli(&["status"]).ended(0).stdout, "BudgetExceeded");
}

#[test]
fn a_model_fills_in_arguments_after_confirmation_and_drafts_examples() {
    if !kgents_tests::process::has("python3") {
        return;
    }
    let provider = Scripted::start(generate);
    let mesh = Mesh::with(serving(&[&provider], "tokens: 100000"));
    let script = kgents_tests::root().join("tests/peers/tools.py");
    let tools = json!([{ "name": "post", "inputSchema": { "type": "object", "properties": { "text": { "type": "string" } }, "required": ["text"] } }]);
    mesh.cli(&[
        "agents",
        "add",
        "--mcp",
        "--name",
        "post",
        "--",
        "python3",
        script.to_str().unwrap(),
        &tools.to_string(),
    ])
    .ended(0);
    let question = ["ask", "@post say hello", "--model", "m-1"];
    assert_has(mesh.cli(&question).ended(1).stderr, "--yes");
    assert_has(
        mesh.cli(&[&question[..], &["--yes"]].concat())
            .ended(0)
            .stdout,
        "filled in",
    );
    assert_has(
        mesh.cli(&["router", "suggest", "--model", "m-1"])
            .ended(0)
            .stdout,
        "repeat after me",
    );
}

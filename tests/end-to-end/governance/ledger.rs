//! The ledger records usage and enforces limits. Provider-side state is private to its caller.

use std::sync::atomic::{AtomicU32, Ordering};

use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, Answer, Mesh, Sidecar, until};
use serde_json::{Value, json};

use super::{assert_has, budget, setup};

const POLICY: &str = r#"permit (principal, action == Action::"infer", resource);
    permit (principal is Agent, action in Action::"use", resource);
    permit (principal, action in Action::"use", resource == Agent::"b-gent");"#;

/// A mock Responses API with sequential ids. It reports `metadata.tokens` as its input tokens.
pub fn provider() -> Scripted {
    let count = AtomicU32::new(0);
    Scripted::start(move |request, reply| {
        let body = request.json();
        let number = count.fetch_add(1, Ordering::Relaxed);
        let item = json!({ "id": format!("msg_{number}"), "type": "message" });
        let tokens = body["metadata"]["tokens"].as_u64().unwrap_or(10);
        let response = json!({
            "id": format!("resp_{number}"), "output": [item], "usage": { "input_tokens": tokens },
        });
        if body["stream"] != true {
            return reply.json(&response);
        }
        reply.head(200, &[("content-type", "text/event-stream")]);
        let kind = if body["input"] == "break off" {
            "response.in_progress"
        } else {
            "response.completed"
        };
        let event = json!({ "type": kind, "response": response });
        reply.write(&format!("data: {event}\n\n"));
    })
}

pub fn mesh_with(provider: &Scripted, keys: &str, budgets: &[(&str, &str)]) -> Mesh {
    let url = &provider.url;
    let prices = "{ m: { input: 2 } }";
    let yaml =
        format!("providers: {{ p: {{ url: '{url}', models: [m], prices: {prices}, {keys} }} }}");
    let mut setup = setup(&yaml, &[("policies/all.cedar", POLICY)]);
    let file = |(name, spec): &(&str, &str)| (format!("budgets/{name}.yaml"), budget(name, spec));
    setup.files.extend(budgets.iter().map(file));
    Mesh::with(setup)
}

pub fn ask(mesh: &Mesh, user: &str, mut body: Value) -> Answer {
    body["model"] = "m".into();
    mesh.client_of(user).post("/v1/responses", &body)
}

pub fn used(mesh: &Mesh, account: &str) -> (u64, f64) {
    let shown = mesh.json(&["budget", "show", account]);
    let number = |field: &str| shown[field].as_f64().unwrap();
    (number("used") as u64, number("cost_used"))
}

#[test]
fn an_overrun_is_recorded_in_full_in_every_ancestor_also_after_a_kill() {
    let provider = provider();
    let budgets = [
        ("mesh", "tokens: 200000"),
        ("ada", "tokens: 9000, parent: mesh"),
        ("bob", "tokens: 9000, parent: mesh"),
    ];
    let mut mesh = mesh_with(&provider, "", &budgets);
    let interrupted =
        json!({ "input": "break off", "stream": true, "metadata": { "tokens": 50_000 } });
    assert_has(ask(&mesh, "bob", interrupted).text(), "broke off");
    let overrun = json!({ "metadata": { "tokens": 200_000 } });
    assert_eq!(ask(&mesh, "ada", overrun).status, 200);
    mesh.kill();
    mesh.up();
    assert_eq!(
        ["ada", "bob", "mesh"].map(|account| used(&mesh, account)),
        [(200_000, 0.4), (50_000, 0.1), (250_000, 0.5)]
    );
    assert_eq!(ask(&mesh, "eve", json!({})).status, 429);
    let balance = mesh.cli(&["call", "b-gent", "balance of ada"]).ended(0);
    assert_has(
        balance.stdout,
        "0 of 9,000 tokens left today (0%): 200,000 spent",
    );
    assert_eq!(mesh.json(&["status"])["tokens"]["used"], 250_000);
}

#[test]
fn a_cost_limit_binds_allocated_accounts_and_refuses_what_has_no_price() {
    let provider = provider();
    let features =
        "features: { service_tier=priority: { price_factor: 2, fee: 0.1 }, plugins: {} }";
    let mesh = mesh_with(
        &provider,
        features,
        &[("mesh", "tokens: 1000000, cost: 0.5")],
    );
    mesh.cli(&["call", "b-gent", "allocate 900000 tokens to ada"])
        .ended(0);
    for (body, name) in [
        (json!({ "service_tier": "scale" }), "`service_tier=scale`"),
        (
            json!({ "tools": [{ "type": "file_search" }] }),
            "`tools=file_search`",
        ),
        (json!({ "thinking_budget": 9 }), "`thinking_budget`"),
    ] {
        let refused = ask(&mesh, "ada", body);
        assert_eq!(refused.status, 422);
        assert_has(refused.text(), &format!("{name} to `providers.p.features`"));
    }
    assert!(provider.received().is_empty());
    let priced =
        json!({ "service_tier": "priority", "plugins": [], "metadata": { "tokens": 100_000 } });
    assert_eq!(ask(&mesh, "ada", priced).status, 200);
    assert_eq!(
        [used(&mesh, "ada"), used(&mesh, "mesh")],
        [(100_000, 0.5), (0, 0.5)]
    );
    assert_has(
        ask(&mesh, "ada", json!({})).text(),
        "`mesh` has too little left of its cost limit",
    );
}

#[test]
fn b_gent_names_a_cost_limit_that_is_reached_while_tokens_are_left() {
    let provider = provider();
    let spec = "tokens: 9000000, cost: 100, perUser: {tokens: 5000000,cost: 2}";
    let mesh = mesh_with(&provider, "", &[("mesh", spec)]);
    let large = json!({ "metadata": { "tokens": 1_250_000 } });
    assert_eq!(ask(&mesh, "dana@example.com", large).status, 200);
    assert_eq!(ask(&mesh, "dana@example.com", json!({})).status, 429);
    let reached = "has reached its cost limit: 2.5000 of 2.0000";
    let answer = mesh.client().say("/", "is dana@example.com over budget?");
    assert_has(answer.words(), reached);
    assert_has(answer.words(), "2.5000 of 100.0000");
    let dana = mesh.client_of("dana@example.com");
    let answer = dana.say("/agents/b-gent", "how many tokens have I used?");
    let answer = answer.words();
    assert_has(&answer, reached);
    assert!(!answer.contains("100.0000"), "the mesh's limit: {answer}");
}

#[test]
fn stored_state_stays_with_the_caller_that_got_its_id_also_after_a_kill() {
    let provider = provider();
    let mut mesh = mesh_with(&provider, "shared_ids: [handbook]", &[]);
    for stream in [false, true] {
        assert_has(
            ask(&mesh, "ada", json!({ "stream": stream })).text(),
            "resp_",
        );
    }
    mesh.kill();
    mesh.up();
    for number in 0..2 {
        let response = format!("resp_{number}");
        let item = format!("msg_{number}");
        for body in [
            json!({ "previous_response_id": response }),
            json!({ "input": [{ "id": item }], "stream": true }),
        ] {
            let before = provider.received().len();
            assert_eq!(ask(&mesh, "bob", body.clone()).status, 400, "{body}");
            assert_eq!(provider.received().len(), before);
            assert_eq!(ask(&mesh, "ada", body.clone()).status, 200, "{body}");
        }
    }
    let message = json!({ "input": [{ "id": "msg_0", "role": "user", "content": "hi" }] });
    for (user, id) in [("ada", json!("msg_0")), ("bob", Value::Null)] {
        assert_eq!(ask(&mesh, user, message.clone()).status, 200);
        assert_eq!(
            provider.received().last().unwrap().json()["input"][0]["id"],
            id
        );
    }
    let status = |id: &str| ask(&mesh, "bob", json!({ "conversation": id })).status;
    assert_eq!([status("unknown"), status("handbook")], [400, 200]);
}

#[test]
fn a_claim_is_bounded_and_raises_an_anomaly_wherever_it_is_made() {
    let files = [("policies/all.cedar", POLICY)];
    let mesh = Mesh::with(setup("limits: { claim_tokens: 500 }", &files));
    let agent = Agent::start();
    let _parrot = Sidecar::join(&mesh, "parrot", Some(&agent.card_url()));
    let mut planner = Sidecar::join(&mesh, "planner", None);
    for client in [mesh.client(), planner.client()] {
        let say = |text| {
            client
                .say("/agents/parrot", text)
                .json()
                .get("result")
                .cloned()
        };
        until("the agent", || say("use 0"));
        assert!(say("use 2000000").is_some());
    }
    planner.stop();
    let order = r#"{"operation":"settle","account":"mesh","tokens":501}"#;
    let settled = mesh.cli(&["call", "b-gent", "settle", "--json", order]);
    assert_has(settled.stderr, "limits.claim_tokens");
    assert_eq!(used(&mesh, "mesh").0, 1000);
    until("three anomalies", || {
        let counted = r#"kgents_anomalies_total{kind="excess_claim"} 3"#;
        mesh.metrics()
            .lines()
            .any(|line| line == counted)
            .then_some(())
    });
}

//! A budget's model calls by caller, model and provider.

use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Agent, Mesh};
use serde_json::{Value, json};

use super::inference::{chat, generate, serving};
use super::{assert_has, budget};

const PATH: &str = "/v1/chat/completions";
const COLUMNS: &str =
    "caller model provider calls failed_calls input_tokens cached_input_tokens output_tokens cost";

fn answer(request: &Received, reply: &mut Reply) {
    match request.json()["model"].as_str().unwrap() {
        "m-missing" => reply.head(400, &[]),
        "m-cached" => reply.json(&json!({
            "choices": [{ "message": { "content": "hi" } }],
            "usage": { "prompt_tokens": 50, "completion_tokens": 5, "prompt_tokens_details": { "cached_tokens": 40 } },
        })),
        _ => generate(request, reply),
    }
}

fn rows(account: &Value) -> Value {
    let cells = |row: &Value| -> Value { COLUMNS.split(' ').map(|it| row[it].clone()).collect() };
    let rows = account["breakdown"]["rows"].as_array().unwrap();
    rows.iter().map(cells).collect()
}

#[test]
fn a_budgets_breakdown_adds_up_in_every_ancestor_also_after_a_kill() {
    let provider = Scripted::start(answer);
    let mut setup = serving(&[&provider], "tokens: 100000");
    let rights = r#"permit (principal == User::"bob", action == Action::"balance", resource);"#;
    setup.files.extend([
        ("policies/bob.cedar".into(), rights.into()),
        (
            "budgets/ada.yaml".into(),
            budget("ada", "tokens: 50000, parent: mesh"),
        ),
    ]);
    let mut mesh = Mesh::with(setup);
    let agent = Agent::start();
    mesh.add(&agent);
    let ada = mesh.client_of("ada");
    let bob = mesh.client_of("bob");
    ada.say("/agents/parrot", "use 1000");
    for (client, model, is_stream, status) in [
        (&ada, "m-1", true, 200),
        (&ada, "m-1", false, 200),
        (&ada, "m-cached", false, 200),
        (&bob, "m-1", true, 200),
        (&bob, "m-missing", false, 400),
    ] {
        assert_eq!(client.post(PATH, &chat(model, is_stream)).status, status);
    }
    let listed = bob.get("/v1/budgets").json();
    let unentitled = &listed["budgets"][0];
    assert!(unentitled["used"].is_u64() && unentitled["breakdown"].is_null());

    let check = |mesh: &Mesh| {
        let shown = mesh.json(&["budget", "show", "mesh"]);
        let all = json!([
            ["ada", "m-1", "p0", 2, 0, 20, 0, 200, 0.42],
            ["bob", "m-1", "p0", 1, 0, 10, 0, 100, 0.21],
            ["ada", "m-cached", "p0", 1, 0, 10, 40, 5, 0.06],
            ["bob", "m-missing", "p0", 1, 1, 0, 0, 0, 0.0],
        ]);
        assert_eq!(rows(&shown), all);
        let breakdown = &shown["breakdown"];
        assert_eq!(
            json!([shown["used"], shown["cost_used"]]),
            json!([1385, 0.69])
        );
        assert_eq!(
            json!([breakdown["other_tokens"], breakdown["other_cost"]]),
            json!([1000, 0.0])
        );
        assert_eq!(breakdown["rows"][0]["streams"], 1);
        assert!(breakdown["rows"][0]["mean_first_token_ms"].is_number());
        assert_eq!(
            rows(&mesh.json(&["budget", "show", "ada"])),
            json!([all[0], all[2]])
        );
    };
    check(&mesh);
    mesh.kill();
    mesh.up();
    check(&mesh);
    mesh.restart();
    check(&mesh);

    let grouped = mesh.json(&["budget", "show", "mesh", "--by", "provider"]);
    assert_eq!(
        rows(&grouped),
        json!([[null, null, "p0", 5, 1, 40, 40, 305, 0.69]])
    );
    let text = mesh
        .cli(&["budget", "show", "mesh", "--by", "caller"])
        .stdout;
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert_has(&words, "CALLER CALLS FAILED INPUT CACHED OUTPUT");
    assert_has(&words, "ada 3 0 30 40 205 0 0.4800");
    assert_has(&words, "1,000 tokens");
}

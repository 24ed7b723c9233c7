//! The regions of providers, in compliance reports and in policies.

use kgents_tests::process::free_address;
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Mesh, Sidecar, until};
use serde_json::{Value, json};

use super::{CHAT, DEFAULT_LIMIT, answer, audited, chat, chunk, entry, refuse, start, stream};

const CLASS: (&str, &str) = ("x-kgents-data-class", "eu-personal");
const STAY_IN_EU: &str = r#"
    @id("stay-in-eu") forbid (principal, action == Action::"infer", resource)
    when { context has data_class && context.data_class == "eu-personal" }
    unless { context has region && context.region like "eu-*" };"#;

/// Fails without getting ejected, so that the order of the providers stays.
fn absent(_: &Received, reply: &mut Reply) {
    refuse(reply, 404, "No such deployment");
}

fn provider(server: &Scripted, region: Option<&str>, priority: u32, models: &[&str]) -> Value {
    let keys = json!({ "region": region, "priority": priority, "models": models });
    entry(server, &keys)
}

/// The residency figures, once they count this many requests.
fn residency(mesh: &Mesh, declared: u64) -> Value {
    let first = mesh.trail()[0]["spec"]["timestamp"].clone();
    let last = mesh.trail().pop().unwrap()["spec"]["timestamp"].clone();
    let [start, end] = [&first, &last].map(|time| &time.as_str().unwrap()[..10]);
    until("the calls to be signed", || {
        let mut report = mesh.json(&["compliance", "report", "--start", start, "--end", end]);
        Some(report["residency"].take()).filter(|it| it["declared"] == declared)
    })
}

fn stay_in_eu(mesh: &Mesh) {
    mesh.write("policies/residency.cedar", STAY_IN_EU);
    until("the policy to be in force", || {
        let policies = mesh.client().get("/v1/policies").text();
        policies.contains("stay-in-eu").then_some(())
    });
}

#[test]
fn a_report_counts_a_model_call_in_the_worst_region_that_received_it() {
    let up = Scripted::start(answer);
    let failing = Scripted::start(absent);
    let mut closed = provider(&up, Some("us-east-1"), 0, &["us-closed"]);
    closed["url"] = json!(format!("http://{}", free_address()));
    let in_eu = ["eu", "eu-eu", "us-eu", "unknown-eu", "us-closed"];
    let providers = json!({
        "us-closed": closed,
        "us-failing": provider(&failing, Some("us-west-1"), 0, &["us-eu"]),
        "eu-failing": provider(&failing, Some("eu-west-3"), 0, &["eu-eu", "eu-us"]),
        "unknown-failing": provider(&failing, None, 0, &["unknown-eu", "unknown-us"]),
        "eu": provider(&up, Some("eu-west-1"), 1, &in_eu),
        "us": provider(&up, Some("us-east-1"), 1, &["us", "eu-us", "unknown-us"]),
        "unknown": provider(&up, None, 1, &["unknown"]),
    });
    let settings = json!({ "region": "eu-west-1", "providers": providers });
    let mesh = start(&settings, DEFAULT_LIMIT);
    let sidecar = Sidecar::join(&mesh, "writer", None);
    let client = mesh.client_of("ada").with(CLASS.0, CLASS.1);
    let relayed = sidecar.client().with(CLASS.0, CLASS.1);
    let embedding = json!({ "model": "eu", "input": "hi" });
    for (client, path, body) in [
        (&client, CHAT, chat("eu", &json!({ "stream": true }))),
        (&client, "/v1/embeddings", embedding),
        (&client, CHAT, chat("eu-eu", &json!({}))),
        (&client, CHAT, chat("us-closed", &json!({}))),
        (&relayed, CHAT, chat("eu", &json!({}))),
    ] {
        assert_eq!(client.post(path, &body).status, 200, "{body}");
    }
    assert_eq!(residency(&mesh, 5)["in_region"], 5);

    for model in [
        "us",
        "us-eu",
        "eu-us",
        "unknown-us",
        "unknown",
        "unknown-eu",
    ] {
        assert_eq!(client.post(CHAT, &chat(model, &json!({}))).status, 200);
    }
    let found = residency(&mesh, 11);
    assert_eq!([&found["in_region"], &found["unknown_region"]], [5, 2]);
    let violations = found["violations"].as_array().unwrap().iter();
    let violations: Vec<_> = violations
        .map(|it| json!([it["target"], it["region"]]))
        .collect();
    let expected = json!([
        ["model:us", "us-east-1"],
        ["model:us-eu", "us-west-1"],
        ["model:eu-us", "us-east-1"],
        ["model:unknown-us", "us-east-1"],
    ]);
    assert_eq!(json!(violations), expected);
}

#[test]
fn a_policy_keeps_a_call_from_providers_in_other_regions_also_in_a_failover() {
    let [eu, abroad] = [(); 2].map(|()| Scripted::start(answer));
    let failing = Scripted::start(absent);
    let settings = json!({
        "providers": {
            "us": provider(&abroad, Some("us-east-1"), 0, &["both", "us"]),
            "eu-failing": provider(&failing, Some("eu-west-3"), 1, &["failing"]),
            "eu": provider(&eu, Some("eu-west-1"), 2, &["both", "eu"]),
            "unknown": provider(&abroad, None, 3, &["failing", "unknown"]),
        },
        "aliases": { "any": ["us", "eu"] },
    });
    let mesh = start(&settings, DEFAULT_LIMIT);
    stay_in_eu(&mesh);
    let client = mesh.client_of("ada").with(CLASS.0, CLASS.1);
    for (model, status) in [
        ("both", 200),
        ("any", 200),
        ("failing", 404),
        ("us", 403),
        ("unknown", 403),
    ] {
        let answer = client.post(CHAT, &chat(model, &json!({ "stream": true })));
        assert_eq!(answer.status, status, "{model}: {}", answer.text());
        let policy = &audited(&mesh, &answer)["decision"]["policy"];
        assert_eq!(policy == "stay-in-eu", status == 403, "{model}");
        let question = json!({ "as": "user:ada", "action": "infer", "resource": model, "data_class": CLASS.1 });
        let explained = mesh.client().post("/v1/policies/explain", &question).json();
        assert_eq!(explained["allowed"], status != 403, "{explained}");
    }
    assert_eq!((eu.received().len(), abroad.received().len()), (2, 0));
    let listed = client.get("/v1/models").json();
    let listed: Vec<_> = listed["data"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| &it["id"])
        .collect();
    assert_eq!(listed, ["any", "both", "eu", "failing"]);
    let other_data = mesh.client_of("ada").post(CHAT, &chat("both", &json!({})));
    assert_eq!(other_data.header("kgents-provider"), Some("us"));
}

#[test]
fn a_new_policy_ends_the_open_stream_of_a_provider_in_another_region() {
    let endless = Scripted::start(|_, reply| {
        stream(reply, &[chunk("begun")]);
        reply.wait_for_close();
    });
    let providers = json!({ "us": provider(&endless, Some("us-east-1"), 0, &["m"]) });
    let mesh = start(&json!({ "providers": providers }), DEFAULT_LIMIT);
    let client = mesh.client_of("ada").with(CLASS.0, CLASS.1);
    let body = chat("m", &json!({ "stream": true }));
    let mut events = client.request("POST", CHAT).json(&body).open();
    assert_eq!(events.event(), Some(chunk("begun")));
    stay_in_eu(&mesh);
    let last = events.event().unwrap().to_string();
    assert!(last.contains("stay-in-eu"), "{last}");
}

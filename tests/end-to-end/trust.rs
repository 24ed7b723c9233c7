//! Trust boundaries: the admin listener, cards from the API, outside services, policy errors.

use std::fs;

use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, Client, Mesh, until};
use serde_json::{Value, json};

use crate::governance::inference::{chat, generate, serving};
use crate::governance::{assert_has, setup};

#[test]
fn the_admin_listener_changes_nothing() {
    let mesh = Mesh::start();
    let agent = Agent::start();
    let run: Value =
        serde_json::from_slice(&fs::read(mesh.data().join("run.json")).unwrap()).unwrap();
    for token in [None, Some(mesh.token(&[]))] {
        let admin = Client::new(run["admin"].as_str().unwrap(), token.as_deref());
        for (path, body) in [
            ("/v1/agents", json!({ "card": agent.card() })),
            ("/v1/pheromones", json!({ "type": "CHAOS" })),
            ("/v1/resources", json!({ "apply": [], "delete": [] })),
        ] {
            assert_eq!(admin.post(path, &body).status, 404, "{path}");
        }
    }
    let operator = mesh.client();
    assert_eq!(operator.get("/v1/agents/parrot").status, 404);
    let pheromones = operator.get("/v1/pheromones?type=CHAOS").json();
    assert_eq!(pheromones["pheromones"], json!([]));
}

#[test]
fn the_admin_listener_gives_only_probes_and_metrics_without_a_token() {
    let observer = r#"permit (principal == User::"olga", action == Action::"observe", resource);"#;
    let mesh = Mesh::with(setup(
        "anonymous: allow",
        &[("policies/olga.cedar", observer)],
    ));
    let of_user = |name| Some(mesh.token(&["--user", name]));
    for (token, status, diagnostics) in [
        (None, 401, 401),
        (Some("guess".to_owned()), 401, 401),
        (of_user("ada"), 403, 403),
        (of_user("kgents-admin-reader"), 403, 403),
        (Some(mesh.token(&["--gateway", "cli"])), 403, 403),
        (of_user("olga"), 200, 403),
        (Some(mesh.token(&[])), 200, 200),
    ] {
        let admin = Client::new(mesh.admin_url(), token.as_deref());
        for (paths, expected) in [
            ("/healthz /readyz /metrics", 200),
            ("/federation /model /sidecars", status),
            (
                "/failures /policies /problems /reflexes /routing /servers",
                diagnostics,
            ),
        ] {
            for path in paths.split(' ') {
                assert_eq!(admin.get(path).status, expected, "{path}");
            }
        }
    }
    // A local command needs no policy, so that it can report broken ones.
    let mut command = mesh.command();
    let listed = command
        .env("USER", "ada")
        .args(["sidecars", "list"])
        .output();
    assert!(listed.unwrap().status.success());
}

#[test]
fn a_card_from_the_api_cannot_name_a_secret_a_program_or_a_builtin_agent() {
    let mesh = Mesh::start();
    let agent = Agent::start();
    let secret = mesh.scratch().join("secret");
    fs::write(&secret, "of the operator").unwrap();
    let interfaces = json!([{ "url": format!("http://{}/rpc", agent.address()) }]);
    let register = |name: &str, mut spec: Value| {
        spec["description"] = json!("An agent");
        let card = json!({ "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": { "name": name }, "spec": spec });
        mesh.client()
            .post("/v1/agents", &json!({ "name": name, "card": card }))
    };
    for (name, spec, cause) in [
        (
            "reader",
            json!({ "interfaces": interfaces, "credentials": { "bearerFile": secret } }),
            "`credentials` is not allowed",
        ),
        (
            "runner",
            json!({ "program": { "command": ["true"] } }),
            "`program` is not allowed",
        ),
        (
            "b-gent",
            json!({ "interfaces": interfaces }),
            "built-in agent",
        ),
    ] {
        let answer = register(name, spec);
        assert_eq!(answer.status, 422, "{name}: {}", answer.text());
        assert_has(answer.refusal().message, cause);
    }
    assert_eq!(
        register("plain", json!({ "interfaces": interfaces })).status,
        200
    );
}

#[test]
fn providers_and_embeddings_endpoints_see_no_caller() {
    const CALLER: &str = "wilhelmina";
    let provider = Scripted::start(generate);
    let encoder = Scripted::start(|request, reply| {
        let texts = request.json()["input"].as_array().map_or(0, Vec::len);
        let data = (0..texts).map(|index| json!({ "index": index, "embedding": vec![0.5; 384] }));
        reply.json(&json!({ "data": data.collect::<Vec<_>>() }));
    });
    let mut setup = serving(&[&provider], "tokens: 10000");
    setup.yaml += &format!(
        "encoder: {{ url: '{}', model: m, dimensions: 384, timeout: 20s }}\n",
        encoder.url
    );
    let mesh = Mesh::with(setup);
    let token = mesh.token(&["--agent", CALLER]);
    let client = Client::new(mesh.url(), Some(&token));

    let answer = client.post("/v1/chat/completions", &chat("m-1", false));
    assert_eq!(answer.status, 200, "{}", answer.text());
    until("the question to be embedded", || {
        client.post("/v1/route", &json!({ "text": "when is high tide" }));
        let mut requests = encoder.received().into_iter();
        requests.find(|request| request.body.contains("high tide"))
    });
    let sent = format!("{:?}", [provider.received(), encoder.received()]);
    assert_has(&sent, "my private prompt");
    assert!(!sent.contains(CALLER) && !sent.contains(&token), "{sent}");
}

#[test]
fn a_policy_that_fails_to_evaluate_denies() {
    // Cedar itself would skip this policy when the product overflows, and so allow the request.
    let policy = r#"@id("overflow") forbid (principal, action == Action::"allocate", resource)
        when { context.tokens * 4611686018427387904 < 0 };"#;
    let mesh = Mesh::with(setup("", &[("policies/overflow.cedar", policy)]));
    let allocate = |tokens: u32| {
        let text = format!("allocate {tokens} tokens to translation");
        let answer = mesh.client().say("/agents/b-gent", &text);
        mesh.event(answer.header("kgents-event").unwrap())["spec"]["decision"].take()
    };
    assert_eq!(allocate(1)["outcome"], "ALLOWED");
    let decision = allocate(2);
    assert_eq!(
        [&decision["outcome"], &decision["policy"]],
        ["DENIED", "policy-error"]
    );
    assert_eq!(mesh.json(&["budget", "show", "translation"])["limit"], 1);
}

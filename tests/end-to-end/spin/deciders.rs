//! A mesh whose remote deciders are down, hang, or run apart.

use std::time::Instant;

use kgents_tests::process::free_address;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Mesh, suite, until};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{component, digest_of};
use crate::governance::{assert_has, setup};

const PHEROMONE: &str = "
apiVersion: kgents.io/v1
kind: Pheromone
metadata: { name: outage }
spec: { type: WARNING, target: planner, halfLifeMinutes: 600 }
";

fn alerts(mesh: &Mesh) -> Vec<Value> {
    let status = mesh.json(&["status"]);
    let alerts = status["alerts"].as_array().unwrap().iter();
    alerts.map(|alert| alert["name"].clone()).collect()
}

fn until_alert(mesh: &Mesh, fires: bool) {
    until("the alert to change", || {
        (alerts(mesh).contains(&json!("DecidersUnreachable")) == fires).then_some(())
    });
}

#[test]
fn a_mesh_starts_without_its_deciders_refuses_calls_and_recovers() {
    let address = free_address();
    let yaml = format!("deciders: http://{address}/v1/decide");
    let mesh = Mesh::with(setup(&yaml, &[("pheromones/outage.yaml", PHEROMONE)]));
    let refusal = mesh.client().say("/agents/echo", "hello").refusal();
    assert_eq!(refusal.reason, "UNAVAILABLE");
    assert_has(&refusal.message, "the remote decider `router` failed");
    assert_has(
        mesh.client().get("/v1/agents").text(),
        "the remote decider `policy` failed",
    );
    assert_has(&refusal.message, "refused");
    assert!(!refusal.message.contains(&address), "{refusal:?}");
    until_alert(&mesh, true);
    assert_has(
        mesh.cli(&["status"]).ended(0).stdout,
        &format!("http://{address} (down: "),
    );
    assert_eq!(mesh.client_of("ada").get("/v1/status").status, 403);
    assert_has(
        mesh.cli(&["check"]).stdout,
        "cannot call the remote decider",
    );

    suite::compile();
    let deciders = suite::deciders(&["decide"], &address);
    assert_eq!(mesh.client().say("/agents/echo", "hello").status, 200);
    assert_has(mesh.client().get("/v1/pheromones").text(), "planner");
    until_alert(&mesh, false);
    assert!(!alerts(&mesh).contains(&json!("ReflexesNotInForce")));

    deciders.signal(Signal::STOP);
    until("calls to fail at once", || {
        let answer = mesh.client().say("/", "how many tokens are left?");
        answer.text().contains("probes timed out").then_some(())
    });
    until_alert(&mesh, true);
    deciders.signal(Signal::CONT);
    until_alert(&mesh, false);
    assert_eq!(
        mesh.client().say("/", "how many tokens are left?").status,
        200
    );
}

#[test]
fn an_outage_of_the_policy_decider_is_logged_once_in_ten_seconds() {
    let began = Instant::now();
    let yaml = format!("deciders: {{ policy: 'http://{}' }}", free_address());
    let mesh = Mesh::with(setup(&yaml, &[]));
    let client = mesh.client();
    for _ in 0..20 {
        assert_has(client.get("/v1/agents").text(), "`policy` failed");
    }
    let count = || mesh.log().matches("the policy decider failed").count() as u64;
    let lines = until("the log line", || Some(count()).filter(|lines| *lines > 0));
    assert!(lines <= 1 + began.elapsed().as_secs() / 10, "{lines} lines");
}

#[test]
fn another_json_server_does_not_pass_as_a_decider() {
    let server = Scripted::start(|_, reply| reply.json(&json!({ "status": "ok" })));
    let mesh = Mesh::with(setup(&format!("deciders: {}", server.url), &[]));
    until_alert(&mesh, true);
    assert_has(mesh.cli(&["check"]).stdout, "is not from a decider");
    let refusal = mesh.client().say("/agents/echo", "hello").refusal();
    assert_eq!(refusal.reason, "UNAVAILABLE");
}

#[test]
fn each_decider_can_run_apart_while_the_others_stay_built_in() {
    let router = suite::deciders(&["router"], "127.0.0.1:0");
    let mesh = Mesh::with(setup(
        &format!("deciders: {{ router: '{}' }}", router.url()),
        &[],
    ));
    assert_eq!(
        mesh.client().say("/", "how many tokens are left?").status,
        200
    );
    let remote = until("the first probe", || {
        Some(component(&mesh, "router")).filter(|one| !one["digest"].is_null())
    });
    assert_eq!(remote["location"], router.url());
    assert_eq!(remote["digest"], digest_of("router.wasm"));
    let built_in = component(&mesh, "policy");
    assert_eq!(built_in["location"], "nucleus");
    assert_eq!(built_in["digest"], digest_of("policy.wasm"));
    assert_eq!(
        router.client(None).get("/v1/decide/policy/schema").status,
        404
    );

    drop(router);
    let routed = mesh.client().say("/", "which agents are there?");
    assert_has(routed.text(), "the remote decider `router` failed");
    assert_eq!(mesh.client().get("/v1/agents").status, 200);
}

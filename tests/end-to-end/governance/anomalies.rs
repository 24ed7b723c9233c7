//! Anomalies that the nucleus finds while it runs.

use kgents_tests::{Client, Mesh, root, until};
use serde_json::{Value, json};
use wit_component::{ComponentEncoder, StringEncoding, dummy_module, embed_component_metadata};
use wit_parser::{ManglingAndAbi, Resolve};

use super::setup;
use crate::replacements::{configure, set_key};

/// Calls without a token, and waits until the anomaly is counted.
fn call_as_stranger(mesh: &Mesh) {
    assert_eq!(Client::new(mesh.url(), None).say("/", "hello").status, 401);
    until("the metric", || {
        let metrics = mesh.metrics();
        let counted = r#"kgents_anomalies_total{kind="blocked_caller"} 1"#;
        metrics.lines().any(|line| line == counted).then_some(())
    });
}

fn warnings(mesh: &Mesh) -> Value {
    mesh.client().get("/v1/pheromones?type=WARNING").json()["pheromones"].clone()
}

#[test]
fn an_unknown_caller_is_counted_and_a_warning_names_its_event() {
    let mesh = Mesh::start();
    call_as_stranger(&mesh);
    let warning = until("the warning", || warnings(&mesh).get(0).cloned());
    assert_eq!(warning["payload"]["anomaly"], "blocked_caller");
    let event = mesh.event(warning["payload"]["event"].as_str().unwrap());
    assert_eq!(event["spec"]["decision"]["outcome"], "DENIED");
}

#[test]
fn an_anomaly_is_only_counted_when_warnings_are_off() {
    let mesh = Mesh::with(setup("audit: { warn_of_anomalies: false }", &[]));
    call_as_stranger(&mesh);
    assert_eq!(warnings(&mesh), json!([]));
}

/// An `agents` decider whose functions all trap, also those about anomalies and alerts.
fn trapping() -> Vec<u8> {
    let mut resolve = Resolve::default();
    let (package, _) = resolve.push_dir(root().join("wit/agents")).unwrap();
    let world = resolve
        .select_world(&[package], Some("monitoring-agents"))
        .unwrap();
    let mut module = dummy_module(&resolve, world, ManglingAndAbi::Standard32);
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false).unwrap();
    let mut encoder = ComponentEncoder::default();
    encoder.module(&module).unwrap().encode().unwrap()
}

#[test]
fn a_failing_decider_raises_an_alert_and_fails_reports_until_it_is_removed() {
    const REPORT: [&str; 6] = [
        "compliance",
        "report",
        "--start",
        "2020-01-01",
        "--end",
        "2999-01-01",
    ];
    let mesh = Mesh::with(setup("", &[]));
    let alert = |name: &str| {
        let status = mesh.json(&["status"]);
        let mut alerts = status["alerts"].as_array().unwrap().iter();
        let alert = alerts.find(|alert| alert["name"] == name)?;
        Some(alert["message"].as_str()?.to_owned())
    };
    assert_eq!(mesh.client().say("/agents/echo", "hello").status, 200);
    let earlier = until("a report with events", || {
        Some(mesh.json(&REPORT)).filter(|report| report["anomalies"].is_array())
    });
    std::fs::write(mesh.scratch().join("earlier.json"), earlier.to_string()).unwrap();

    configure(&mesh, "agents", &trapping());
    until("the alert about the decider", || {
        alert("StatusStale").filter(|message| message.contains("`agents` fails"))
    });
    assert_eq!(Client::new(mesh.url(), None).say("/", "hello").status, 401);
    let failed = until("the stored replacement", || {
        Some(mesh.cli(&REPORT)).filter(|report| !report.stderr.is_empty())
    });
    let stderr = failed.ended(1).stderr;
    assert!(
        stderr.contains("cannot check for anomalies: `deciders/agents.wasm`"),
        "{stderr}"
    );
    let served = mesh
        .client()
        .get("/v1/compliance/report?start=2020-01-01&end=2999-01-01");
    assert_eq!(served.status, 503, "{}", served.text());
    mesh.cli(&["compliance", "verify", "earlier.json"]).ended(0);
    assert_eq!(alert("Anomalies"), None);

    set_key(&mesh, None);
    until("the anomaly that waited", || alert("Anomalies"));
    until("the end of the alert", || {
        alert("StatusStale").is_none().then_some(())
    });
}

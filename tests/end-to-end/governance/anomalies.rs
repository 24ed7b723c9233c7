//! Anomalies that the nucleus finds while it runs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use kgents_tests::{Client, Mesh, root, until};
use serde_json::{Value, json};
use wit_component::{ComponentEncoder, StringEncoding, dummy_module, embed_component_metadata};
use wit_parser::{ManglingAndAbi, Resolve};

use super::{assert_has, setup};
use crate::candidate_deciders::component;
use crate::replacements::{components, configure, digest, set_key, until_running};

const REPORT: [&str; 6] = [
    "compliance",
    "report",
    "--start",
    "2020-01-01",
    "--end",
    "2999-01-01",
];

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
    let mut module = dummy_module(
        &resolve,
        world,
        ManglingAndAbi::Standard32,
        wit_component::IndexType::I32,
    );
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false).unwrap();
    let mut encoder = ComponentEncoder::default();
    encoder.module(&module).unwrap().encode().unwrap()
}

#[test]
fn a_failing_decider_raises_an_alert_and_fails_reports_until_it_is_removed() {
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

#[test]
fn a_report_names_the_replacement_that_judged_it_and_verify_asks_for_that_one() {
    let mesh = Mesh::with(setup("", &[]));
    assert_eq!(mesh.json(&REPORT)["proof"].get("decider"), None);
    let wasm = components::copy_of_built_in("agents");
    configure(&mesh, "agents", &wasm);
    until_running(&mesh, "agents", Some(&wasm));
    let report = until("a report of the replacement", || {
        Some(mesh.json(&REPORT)).filter(|report| report["proof"]["decider"] == digest(&wasm))
    });
    std::fs::write(mesh.scratch().join("report.json"), report.to_string()).unwrap();
    let verify = || mesh.cli(&["compliance", "verify", "report.json"]);
    verify().ended(0);

    set_key(&mesh, None);
    let refused = until("the removal of the replacement", || {
        Some(verify()).filter(|run| run.stderr.contains("not in force"))
    });
    assert_has(refused.ended(1).stderr, &digest(&wasm));
}

#[test]
fn alerts_that_loop_hold_up_the_status_but_no_call() {
    const LOOPS: &str = "(loop $again (br $again)) unreachable";
    let functions = [
        ("check-budgets", "i32 i32", LOOPS),
        ("check-backlog", "i64", LOOPS),
        ("find-failing", "i32 i32", LOOPS),
        ("find-expiring", "i32 i32 i64", LOOPS),
    ];
    let wasm = component("agents", "alerting", &functions, "");
    let mesh = Mesh::with(setup("", &[]));
    configure(&mesh, "agents", &wasm);
    until("the alert about the decider", || {
        let status = mesh.client().get("/v1/status").text();
        status.contains("`agents` fails").then_some(())
    });

    let is_done = AtomicBool::new(false);
    let mut calls = std::thread::scope(|scope| {
        // More viewers than the mesh has runtime threads.
        for _ in 0..=std::thread::available_parallelism().unwrap().get() {
            let metrics = Client::new(mesh.admin_url(), None);
            for (client, path) in [(mesh.client(), "/v1/status"), (metrics, "/metrics")] {
                let is_done = &is_done;
                scope.spawn(move || {
                    // The deadline ends the thread if the test panics.
                    let began = Instant::now();
                    while !is_done.load(Ordering::Relaxed) && began.elapsed().as_secs() < 60 {
                        assert_eq!(client.get(path).status, 200);
                    }
                });
            }
        }
        let client = mesh.client();
        let began = Instant::now();
        let mut calls = Vec::new();
        while began.elapsed() < Duration::from_secs(3) {
            let sent = Instant::now();
            assert_eq!(client.say("/agents/echo", "hello").status, 200);
            calls.push(sent.elapsed());
        }
        is_done.store(true, Ordering::Relaxed);
        calls
    });
    // A stall lasts for the decider's deadline of 500 ms, and recurs at least once a second.
    let total = calls.len();
    calls.retain(|took| *took > Duration::from_millis(400));
    assert!(calls.len() < 2, "{calls:?} of {total} calls");
}

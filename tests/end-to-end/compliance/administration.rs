//! Routine administration raises no anomaly.

use kgents_tests::generated_trail::{DAY_MS, START_MS, TrailWriter};
use kgents_tests::{Agent, Mesh, Setup};
use serde_json::{Value, json};

use super::{DECEMBER, stopped_mesh, verify};
use crate::keys::Key;
use crate::sidecars::identity::now_ms;

fn texts(report: &Value) -> Vec<&str> {
    let anomalies = report["anomalies"].as_array().unwrap().iter();
    anomalies.map(|one| one["text"].as_str().unwrap()).collect()
}

fn administer(trail: &mut TrailWriter, day: u64, pair: (&str, &str), kind: &str) {
    trail.call(START_MS + day * DAY_MS, pair, |spec| {
        spec.action.kind = kind.into()
    });
}

#[test]
fn new_ids_are_no_anomaly_but_a_new_administrator_or_a_flood_is() {
    let mesh = stopped_mesh(|mut trail| {
        for caller in ["ada", "bob"] {
            trail.call(START_MS - 20 * DAY_MS, (caller, "echo"), |_| ());
        }
        let kinds = "CREATE_KEY REVOKE_KEY GRANT REVOKE_GRANT PROPOSE APPROVE HOLD TEACH STOP_REQUEST \
                     REGISTER REMOVE PAUSE_AGENT RESUME_AGENT RESTART_AGENT";
        for kind in kinds.split(' ') {
            for number in 0..3 {
                administer(&mut trail, 0, ("ada", &format!("{kind}-{number}")), kind);
            }
        }
        for _ in 0..25 {
            trail.call(START_MS + DAY_MS, ("ada", "REGISTER-0"), |_| ());
        }
        // Having paused an agent is no excuse for calling it.
        trail.call(START_MS + 2 * DAY_MS, ("ada", "PAUSE_AGENT-0"), |_| ());
        administer(&mut trail, 3, ("eve", "key-e"), "CREATE_KEY");
        for number in 0..100 {
            administer(
                &mut trail,
                4,
                ("bob", &format!("key-{number}")),
                "CREATE_KEY",
            );
        }
    });
    assert_eq!(
        texts(&mesh.json(&DECEMBER)),
        [
            "ada accessed PAUSE_AGENT-0 for the first time",
            "eve accessed mesh:administration for the first time",
            "bob accessed mesh:administration 100 times after 7 days without traffic",
        ]
    );
}

#[test]
fn a_report_of_version_4_still_verifies_with_its_anomaly() {
    let mesh = stopped_mesh(|mut trail| {
        trail.call(START_MS - 20 * DAY_MS, ("ada", "echo"), |_| ());
        administer(&mut trail, 0, ("ada", "key-1"), "CREATE_KEY");
    });
    let mut report = mesh.json(&DECEMBER);
    assert_eq!(report["anomalies"], json!([]));
    report["version"] = json!(4);
    report["proof"]["signature"] = Value::Null;
    report["anomalies"] = json!([{
        "date": "2025-12-01", "kind": "first_seen", "caller": "spiffe://eu.example/agents/ada",
        "target": "key-1", "count": 1, "text": "ada accessed key-1 for the first time",
        "events": [mesh.trail()[1]["metadata"]["name"]],
    }]);
    verify(&mesh, &report).ended(0);
}

#[test]
#[ignore = "slow"]
fn an_operators_commands_in_an_old_mesh_raise_no_anomaly() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut mesh = Mesh::folders(Setup {
        operator: Some("ada".to_owned()),
        ..crate::governance::setup("cluster: eu", &[])
    });
    TrailWriter::open(&mesh.data(), "eu").call(START_MS, ("ada", "echo"), |spec| {
        spec.agent.svid = "spiffe://mesh.local/users/ada".into();
    });
    mesh.up();
    let agent = Agent::start();
    mesh.add(&agent);
    let key = Key::create(&mesh, &["--user", "sam"]);
    for command in [
        &format!("keys revoke {}", key.id),
        "agents list",
        "agents show b-gent",
        "call parrot hello",
        "access grant --group support --agent parrot",
        "agents pause parrot",
        "agents resume parrot",
        "compliance hold case-17 --reason litigation",
        "compliance hold case-17 --release",
        "agents remove parrot",
    ] {
        mesh.cli(&Vec::from_iter(command.split(' '))).ended(0);
    }
    let day = |ms: u64| kgents_audit::timestamp(ms)[..10].to_owned();
    let start = day(now_ms() - DAY_MS);
    let end = day(now_ms() + DAY_MS);
    mesh.restart();
    let report = mesh.json(&["compliance", "report", "--start", &start, "--end", &end]);
    assert_eq!(texts(&report), [""; 0]);
}

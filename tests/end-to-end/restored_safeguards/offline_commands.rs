//! The events of `identity revoke`, `identity rotate` and `router forget`, and their use in a restore.

use std::fs;

use kgents_tests::postgres::keep_state_in_folder;
use kgents_tests::{Mesh, until};
use serde_json::{Value, json};

use super::exports::WITH_EXPORT;
use super::{leave_data, restore, served};
use crate::governance::setup;

const COMMANDS: [&[&str]; 3] = [
    &["identity", "revoke", "thief"],
    &["identity", "rotate", "--after", "0s"],
    &["router", "forget", "bobby"],
];
const OPERATIONS: [&str; 3] = ["identity revoke", "identity rotate", "router forget"];

/// The events of those commands, oldest first.
pub(super) fn events(mesh: &Mesh) -> Vec<Value> {
    let mut events = mesh.trail();
    events.retain(|event| {
        let operation = event["spec"]["action"]["operation"].as_str();
        OPERATIONS.contains(&operation.unwrap_or_default())
    });
    events
}

fn operations(mesh: &Mesh) -> Vec<Value> {
    let operation = |event: &Value| event["spec"]["action"]["operation"].clone();
    events(mesh).iter().map(operation).collect()
}

/// The fingerprint and start of the signing CA.
fn signing_ca(mesh: &Mesh) -> [Value; 2] {
    let shown = mesh.json(&["identity", "show"]);
    let mut authorities = shown["authorities"].as_array().unwrap().iter();
    let signing = authorities.find(|ca| ca["state"] == "signing").unwrap();
    ["fingerprint", "signs_from"].map(|field| signing[field].clone())
}

#[test]
fn each_offline_command_is_one_event_whether_or_not_the_mesh_runs() {
    let mut mesh = Mesh::start();
    for command in COMMANDS {
        mesh.json(command);
    }
    until("three events", || (events(&mesh).len() >= 3).then_some(()));
    mesh.kill();
    for command in COMMANDS {
        mesh.json(command);
    }
    mesh.up();
    mesh.restart();
    assert_eq!(operations(&mesh), OPERATIONS.repeat(2));
    assert!(!json!(events(&mesh)).to_string().contains("bobby"));
    mesh.verified();
}

#[test]
fn a_crash_before_or_after_the_event_of_a_command_neither_loses_nor_repeats_it() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::start();
    mesh.stop();
    mesh.json(COMMANDS[0]);
    let outbox = mesh.data().join("unaudited");
    let file = fs::read_dir(&outbox).unwrap().next().unwrap();
    let file = file.unwrap().path();
    let mut entry: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    entry["from_index"] = json!(0);
    fs::write(outbox.join("0.json"), "damaged").unwrap();
    for _ in 0..2 {
        fs::write(&file, entry.to_string()).unwrap();
        mesh.up();
        mesh.stop();
        assert_eq!(operations(&mesh), ["identity revoke"]);
        assert!(!file.exists());
    }
}

#[test]
fn a_command_that_no_leader_has_audited_is_audited_after_a_restore() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::start();
    mesh.json(&["backup", "mesh.tar"]);
    mesh.stop();
    mesh.json(COMMANDS[0]);
    restore(&mesh, "mesh.tar");
    mesh.up();
    assert_eq!(operations(&mesh), ["identity revoke"]);
}

#[test]
fn an_audit_export_repeats_the_offline_commands_on_a_new_disk() {
    let _folder = keep_state_in_folder();
    let policy = "permit (principal is User, action, resource);";
    let mut mesh = Mesh::with(setup("", &[("policies/all.cedar", policy)]));
    leave_data(&mesh, &mesh.client_of("bobby"), "Bobbury");
    leave_data(&mesh, &mesh.client_of("eve"), "Evesham");
    mesh.json(&["backup", "mesh.tar"]);
    let [retired, _] = signing_ca(&mesh);
    for command in COMMANDS {
        mesh.json(command);
    }
    until("three events", || (events(&mesh).len() >= 3).then_some(()));
    mesh.stop();
    mesh.json(&["audit", "export", "events.jsonl"]);
    let revoked = |mesh: &Mesh| -> Value {
        let json = fs::read(mesh.data().join("identity/revoked.json")).unwrap();
        serde_json::from_slice(&json).unwrap()
    };
    let revocations = revoked(&mesh);
    let rotated = signing_ca(&mesh);

    // The data folder has the rotation, so the export adds none.
    mesh.json(&WITH_EXPORT);
    assert_eq!(signing_ca(&mesh), rotated);

    for is_restored_blindly in [false, true] {
        fs::remove_dir_all(mesh.data()).unwrap();
        if is_restored_blindly {
            restore(&mesh, "mesh.tar");
            assert_eq!(signing_ca(&mesh)[0], retired);
        }
        let kept = mesh.json(&WITH_EXPORT)["kept"].take();
        assert_eq!(kept["revocations"], json!(["thief"]), "{kept}");
        assert_eq!(kept["key_rotations"], json!(["ca.json"]), "{kept}");
        let replacement = signing_ca(&mesh);
        assert_ne!(replacement[0], retired);
        assert_eq!(replacement[1], rotated[1]);
        mesh.json(&WITH_EXPORT);
        mesh.up();
        assert_eq!(signing_ca(&mesh), replacement);
        assert_eq!(revoked(&mesh), revocations);
        assert_eq!(served(&mesh, "Bobbury"), [true, false]);
        assert_eq!(served(&mesh, "Evesham"), [true, true]);
        mesh.stop();
    }
}

//! `kgents audit rotate-key`.

use std::fs;

use kgents_tests::{CommandOutput, Mesh, Setup, until};
use serde_json::Value;

use super::{assert_has, report};

/// Makes a call, and returns the proof of its event.
fn proof_of_a_call(mesh: &Mesh) -> Value {
    let answer = mesh
        .client()
        .say("/agents/b-gent", "how many tokens are left?");
    let prove = [
        "audit",
        "prove",
        answer.header("kgents-event").unwrap(),
        "-o",
        "json",
    ];
    until("a checkpoint", || {
        Some(mesh.cli(&prove)).filter(|ran| ran.code == 0)
    })
    .json()
}

/// Runs a command with `key` as the trusted key.
pub fn trusting(mesh: &Mesh, key: &Value, command: &[&str]) -> CommandOutput {
    fs::write(mesh.scratch().join("key"), key.as_str().unwrap()).unwrap();
    mesh.cli(&[command, &["--key", "key"]].concat())
}

fn verify_document(mesh: &Mesh, key: &Value, document: &Value) -> CommandOutput {
    fs::write(mesh.scratch().join("given.json"), document.to_string()).unwrap();
    trusting(mesh, key, &["compliance", "verify", "given.json"])
}

fn rotations(mesh: &Mesh) -> Vec<Value> {
    let actions = mesh
        .trail()
        .into_iter()
        .map(|it| it["spec"]["action"].clone());
    let rotations = actions.filter(|action| action["type"] == "ROTATE_AUDIT_KEY");
    rotations
        .map(|action| action["operation"].clone())
        .collect()
}

#[test]
#[ignore = "slow"]
fn records_proofs_and_reports_still_verify_after_the_audit_key_is_rotated() {
    let mut mesh = Mesh::with(Setup::default());
    let old_proof = proof_of_a_call(&mesh);
    let old_report = report(&mesh, &[]);
    let first = old_proof["key"].clone();
    let rotated = mesh.json(&["audit", "rotate-key"]);
    assert_eq!(rotated["active"], true);
    mesh.kill();
    let requested = mesh.json(&["audit", "rotate-key"]);
    assert_eq!(requested["active"], false);
    mesh.up();
    let keys = [first, rotated["key"].clone(), requested["key"].clone()];
    until("the rotation", || {
        (rotations(&mesh) == keys[1..]).then_some(())
    });
    let new_proof = proof_of_a_call(&mesh);
    assert_eq!(new_proof["key"], keys[2]);
    let new_report = report(&mesh, &[]);
    mesh.cli(&["audit", "copy", "copy"]).ended(0);
    for key in &keys {
        trusting(&mesh, key, &["audit", "verify"]).ended(0);
        trusting(&mesh, key, &["audit", "verify", "--data", "copy"]).ended(0);
        for document in [&old_report, &new_report, &new_proof] {
            verify_document(&mesh, key, document).ended(0);
        }
    }
    verify_document(&mesh, &keys[0], &old_proof).ended(0);
    // The retired key could have made this proof up.
    let mut forged = old_proof;
    forged["rotations"] = new_proof["rotations"].clone();
    verify_document(&mesh, &keys[2], &forged).ended(1);
    mesh.cli(&["audit", "export", "events.parquet"]).ended(0);
}

#[test]
#[ignore = "slow"]
fn a_rotation_survives_a_kill_and_a_backup_and_the_restore_of_an_older_one() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut mesh = Mesh::with(Setup::default());
    let [current, next] = ["audit-signer.key", "audit-next-signer.key"]
        .map(|name| mesh.data().join("identity").join(name));
    let retired = fs::read(&current).unwrap();
    mesh.json(&["backup", "before.tar"]);
    let key = mesh.json(&["audit", "rotate-key"])["key"].clone();
    mesh.kill();
    // As after a kill between the event and the replacement of the secret.
    fs::copy(&current, &next).unwrap();
    fs::write(&current, &retired).unwrap();
    mesh.up();
    until("the rotation's end", || (!next.exists()).then_some(()));
    assert_ne!(fs::read(&current).unwrap(), retired);
    mesh.json(&["backup", "after.tar"]);
    mesh.stop();
    mesh.json(&["restore", "after.tar", "--yes"]);
    mesh.up();
    assert_eq!(proof_of_a_call(&mesh)["key"], key);
    trusting(&mesh, &key, &["audit", "verify"]).ended(0);
    mesh.stop();
    let restored = mesh.json(&["restore", "before.tar", "--yes"]);
    assert_has(restored["kept"].to_string(), "audit-signer.key");
    trusting(&mesh, &key, &["audit", "verify"]).ended(0);
}

//! An audit log that is moved away, emptied, cut short or damaged in a data folder.

use std::fs;

use kgents_tests::{Mesh, Sidecar, keep_state_in_folder, until};
use serde_json::json;

use super::*;

fn assert_unrecorded_loss(mesh: &Mesh) {
    let verified = mesh.cli(&VERIFY).ended(1).stdout;
    assert!(verified.starts_with("incomplete"), "{verified}");
    assert_has(verified, "gap the log lacks its checkpoint");
    assert_has(report_of(mesh, &days_ago(0)).ended(1).stderr, "has a gap");
}

#[test]
fn a_log_that_was_moved_away_leaves_one_gap_in_the_reports_of_all_earlier_days() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::start();
    assert_gaps(&mesh, &[]);
    mesh.stop();
    fs::rename(mesh.data().join("audit"), mesh.scratch().join("moved")).unwrap();
    assert_unrecorded_loss(&mesh);
    assert_has(mesh.cli(&["check"]).ended(1).stdout, "lacks its checkpoint");
    mesh.up();
    let yesterday = report_of(&mesh, &days_ago(1)).ended(0);
    assert_has(yesterday.stdout, "Gap: an audit log was removed");
    mesh.restart();
    assert_gaps(&mesh, &["LOG_LOST"]);
}

#[test]
#[ignore = "slow"]
fn a_log_that_was_cut_short_with_its_checkpoints_leaves_a_gap_also_without_the_ledger_or_the_anchor()
 {
    let _folder = keep_state_in_folder();
    for also_lost in ["state.redb", "audit-anchor.json"] {
        let mut mesh = Mesh::start();
        let kept = signed_call(&mesh);
        mesh.stop();
        let files = ["log", "heads"].map(|part| first_segment(&mesh).with_extension(part));
        let earlier = files.each_ref().map(|file| fs::read(file).unwrap());
        mesh.up();
        signed_call(&mesh);
        mesh.stop();
        for (file, bytes) in files.iter().zip(earlier) {
            fs::write(file, bytes).unwrap();
        }
        assert_unrecorded_loss(&mesh);
        fs::remove_file(mesh.data().join(also_lost)).unwrap();
        mesh.up();
        assert_gaps(&mesh, &["LOG_LOST"]);
        assert!(has_event(&mesh, &kept));
    }
}

#[test]
fn a_log_that_is_deleted_under_a_running_mesh_leaves_a_gap_after_a_kill() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::start();
    signed_call(&mesh);
    fs::remove_dir_all(mesh.data().join("audit")).unwrap();
    assert_has(mesh.cli(&VERIFY).ended(1).stdout, "gap the log");
    mesh.kill();
    mesh.up();
    assert_gaps(&mesh, &["LOG_LOST"]);
}

#[test]
fn a_repair_gives_up_a_log_for_its_damaged_key_only_when_that_is_confirmed() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::start();
    signed_call(&mesh);
    mesh.stop();
    fs::write(mesh.data().join("identity/audit-signer.key"), "cut").unwrap();
    let refusal = mesh.cli(&["audit", "repair"]).ended(2).stderr;
    assert_has(refusal, "audit-signer.key");
    assert!(first_segment(&mesh).exists());
    assert_eq!(mesh.json(&["audit", "repair", "--yes"])["records"], 0);
    mesh.up();
    assert_gaps(&mesh, &["LOG_LOST"]);
}

#[test]
fn a_mesh_with_a_damaged_log_names_the_repair_which_keeps_the_earlier_records() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::start();
    let kept = signed_call(&mesh);
    let lost = signed_call(&mesh);
    assert_has(
        mesh.cli(&["audit", "repair"]).ended(1).stderr,
        "stop it first",
    );
    mesh.stop();
    assert_eq!(
        mesh.json(&["audit", "repair"]),
        json!({ "repaired": false })
    );
    damage(&first_segment(&mesh), &lost);
    let damaged = fs::read(first_segment(&mesh)).unwrap();
    assert_has(
        mesh.refuses_to_start().ended(1).stdout,
        "kgents audit repair",
    );
    assert_has(mesh.cli(&["audit", "repair"]).ended(2).stderr, "--yes");
    assert!(fs::read(first_segment(&mesh)).unwrap() == damaged);
    assert_eq!(mesh.json(&["audit", "repair", "--yes"])["gap"], true);
    let aside = mesh.data().join("audit.damaged/00000000000000000000.log");
    assert!(fs::read(aside).unwrap() == damaged);
    assert_has(
        mesh.cli(&VERIFY).ended(0).stdout,
        "the next start records it",
    );
    mesh.up();
    assert_gaps(&mesh, &["LOG_LOST"]);
    assert!(has_event(&mesh, &kept) && !has_event(&mesh, &lost));
}

#[test]
fn feedback_that_no_erasure_could_find_goes_with_its_lost_event() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::with(crate::governance::setup("", &[]));
    let client = mesh.client().with("x-kgents-subject", "customer-7");
    let text = "how many tokens has Quuxville left?";
    let routed = client.post("/v1/route", &json!({ "text": text })).json();
    let feedback =
        json!({ "decision": routed["id"], "verdict": "right", "agent": "b-gent", "text": text });
    assert_eq!(client.post("/v1/router/feedback", &feedback).status, 200);
    mesh.stop();
    fs::remove_dir_all(mesh.data().join("audit")).unwrap();
    mesh.up();
    mesh.json(&["compliance", "erase", "--subject", "customer-7"]);
    assert!(!crate::governance::is_stored(&mesh.data(), "Quuxville"));
}

#[test]
#[ignore = "slow"]
fn a_sidecar_whose_log_was_moved_away_or_emptied_leaves_a_gap() {
    let mesh = Mesh::with(crate::sidecars::setup(""));
    let mut sidecar = Sidecar::join(&mesh, "planner", None);
    let log = sidecar.data().join("audit");
    let lost_logs = || {
        let gaps = mesh.verified()["gaps"].as_array().cloned();
        let gaps = gaps.into_iter().flatten();
        gaps.filter(|gap| gap["reason"] == "LOG_LOST").count()
    };
    sidecar.stop();
    sidecar.up();
    assert_gaps(&mesh, &[]);
    for (count, is_emptied) in [(1, false), (2, true)] {
        sidecar.stop();
        fs::remove_dir_all(&log).unwrap();
        if is_emptied {
            fs::create_dir(&log).unwrap();
        }
        sidecar.up();
        until("the gap", || (lost_logs() == count).then_some(()));
    }
    signed_call(&mesh);
    let report = report_of(&mesh, &days_ago(0)).ended(0).stdout;
    assert_has(report, "cut short or damaged 2 times");
}

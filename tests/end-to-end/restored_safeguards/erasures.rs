//! Erasures and expiry that follow a backup.

use std::fs;

use kgents_tests::postgres::{Postgres, keep_state_in_folder};
use kgents_tests::{Mesh, until};
use serde_json::json;

use super::exports::WITH_EXPORT;
use super::{ERASED, OTHER, leave_data, restore, rotate_audit_key, served, start};
use crate::governance::key_rotation::trusting;
use crate::governance::retention::segments;
use crate::governance::{assert_has, is_stored, report, setup};
use crate::restored_access::import;
use crate::tenants::cluster::Cluster;

#[test]
fn an_erasure_outlasts_repeated_restores_and_reaches_nobody_else() {
    let _folder = keep_state_in_folder();
    let (mut mesh, _agent) = start();
    ERASED.appear(&mesh);
    OTHER.appear(&mesh);
    mesh.json(&["backup", "mesh.tar"]);
    ERASED.erase(&mesh);
    let plan = mesh.json(&["restore", "mesh.tar", "--dry-run"]);
    assert_eq!(plan["kept"]["erasures"], 1, "{plan}");
    for restores in [2, 1] {
        mesh.kill();
        for _ in 0..restores {
            let restored = restore(&mesh, "mesh.tar");
            assert_eq!(restored["kept"]["erasures"], 1, "{restored}");
            assert_eq!(restored["undone"]["warnings"], json!([]));
        }
        let found = mesh.json(&["audit", "search", "--subject", ERASED.subject]);
        assert_eq!(found["matches"], 0, "before the start");
        mesh.up();
        ERASED.assert_gone(&mesh);
        assert_eq!(OTHER.traces(&mesh), [true; 3]);
    }
    // `replaced/` had the data of both.
    OTHER.erase(&mesh);
    OTHER.assert_gone(&mesh);
    let replaced = mesh.data().join("replaced/data");
    assert!(!replaced.join("subjects").exists());
    assert!(replaced.join("audit/vkey").exists() && replaced.join("state.redb").exists());
}

#[test]
fn a_pending_erasure_is_listed_by_each_restore_until_it_is_repeated() {
    let _folder = keep_state_in_folder();
    let (mut mesh, _agent) = start();
    ERASED.appear(&mesh);
    mesh.json(&["backup", "mesh.tar"]);
    mesh.json(&["compliance", "hold", "case", "--reason", "a dispute"]);
    let erase = ["compliance", "erase", "--subject", ERASED.subject];
    mesh.cli(&erase).ended(5);
    mesh.stop();
    mesh.json(&["audit", "export", "events.jsonl"]);
    for _ in 0..2 {
        let restored = mesh.cli(&["restore", "mesh.tar", "--yes"]).ended(0);
        assert_has(restored.stdout, "pending erasures: 1; repeat");
    }
    mesh.up();
    mesh.json(&["compliance", "hold", "case", "--release"]);
    ERASED.erase(&mesh);
    ERASED.assert_gone(&mesh);
    let completed = json!({ "requests": 1, "completed": 1, "pending": [] });
    until("the report to count the erasure", || {
        (report(&mesh, &[])["erasures"] == completed).then_some(())
    });
    mesh.stop();
    assert_eq!(restore(&mesh, "mesh.tar")["kept"]["erasures_pending"], 0);

    fs::remove_dir_all(mesh.data()).unwrap();
    assert_has(
        mesh.cli(&WITH_EXPORT).ended(0).stdout,
        "was pending; repeat",
    );
}

#[test]
fn a_backup_between_a_restore_and_its_start_has_no_erased_subject() {
    let _folder = keep_state_in_folder();
    let (mut mesh, _agent) = start();
    ERASED.appear(&mesh);
    mesh.json(&["backup", "mesh.tar"]);
    ERASED.erase(&mesh);
    mesh.stop();
    restore(&mesh, "mesh.tar");
    mesh.json(&["backup", "between.tar"]);
    fs::remove_dir_all(mesh.data()).unwrap();
    restore(&mesh, "between.tar");
    mesh.up();
    ERASED.assert_gone(&mesh);
}

#[test]
fn an_erasure_is_kept_if_either_its_event_or_its_tombstone_is_left() {
    let _folder = keep_state_in_folder();
    for lost in [["audit", "state.redb"], ["erased", "subjects"]] {
        let (mut mesh, _agent) = start();
        ERASED.appear(&mesh);
        OTHER.appear(&mesh);
        mesh.json(&["backup", "mesh.tar"]);
        ERASED.erase(&mesh);
        mesh.stop();
        for path in lost.map(|name| mesh.data().join(name)) {
            if path.is_dir() {
                fs::remove_dir_all(path).unwrap();
            } else {
                fs::write(path, format!("damaged, with {}", ERASED.word)).unwrap();
            }
        }
        restore(&mesh, "mesh.tar");
        mesh.up();
        ERASED.assert_gone(&mesh);
        assert_eq!(OTHER.traces(&mesh), [true; 3], "{lost:?}");
    }
}

#[test]
fn restoring_an_older_backup_by_mistake_erases_nobody_in_a_newer_one() {
    let _folder = keep_state_in_folder();
    let (mut mesh, _agent) = start();
    mesh.json(&["backup", "old.tar"]);
    // The subject returns after an erasure, and gets a new key.
    OTHER.appear(&mesh);
    OTHER.erase(&mesh);
    OTHER.appear(&mesh);
    ERASED.appear(&mesh);
    mesh.json(&["backup", "mesh.tar"]);
    mesh.stop();
    restore(&mesh, "old.tar");
    mesh.up();
    ERASED.erase(&mesh);
    mesh.stop();
    restore(&mesh, "mesh.tar");
    mesh.up();
    assert_eq!(OTHER.traces(&mesh), [true; 3]);
    ERASED.assert_gone(&mesh);
}

#[test]
fn the_erased_data_and_questions_of_callers_stay_erased() {
    let _folder = keep_state_in_folder();
    let policy = (
        "policies/all.cedar",
        "permit (principal is User, action, resource);",
    );
    let mut mesh = Mesh::with(setup("", &[policy]));
    let users = [("ada", "Adaton"), ("bob", "Bobbury"), ("eve", "Evesham")];
    for (user, word) in users {
        leave_data(&mesh, &mesh.client_of(user), word);
    }
    mesh.stop();
    mesh.json(&["backup", "mesh.tar"]);
    mesh.json(&["router", "forget", "bob"]);
    mesh.up();
    let domain = mesh.json(&["identity", "show"])["trust_domain"].take();
    let ada = format!("spiffe://{}/users/ada", domain.as_str().unwrap());
    mesh.json(&["compliance", "erase", "--subject", &ada]);
    mesh.stop();
    assert_eq!(restore(&mesh, "mesh.tar")["kept"]["callers_erased"], 2);
    mesh.up();
    let expected = [[false, false], [true, false], [true, true]];
    assert_eq!(users.map(|(_, word)| served(&mesh, word)), expected);
    let has_text = |user| mesh.json(&["router", "forget", user])["erased"].take();
    assert_eq!(["ada", "bob", "eve"].map(has_text), [false, false, true]);
}

#[test]
fn the_erasures_of_one_tenant_are_kept_and_the_data_of_another_stays_whole() {
    let _folder = keep_state_in_folder();
    let mut cluster = Cluster::start("", "");
    let policy = "permit (principal, action, resource);";
    cluster.mesh.write("policies/all.cedar", policy);
    cluster.mesh.restart();
    // Both tenants have a ServiceAccount of the same name.
    for (tenant, person, word) in [("acme", &ERASED, "Acmeville"), ("zoo", &OTHER, "Zooton")] {
        let pod = || cluster.pod(tenant, "job");
        leave_data(&cluster.mesh, &pod(), word);
        let about = pod().with("x-kgents-subject", person.subject);
        leave_data(&cluster.mesh, &about, person.word);
    }
    let mesh = &mut cluster.mesh;
    mesh.json(&["backup", "mesh.tar"]);
    ERASED.erase(mesh);
    let pod = "spiffe://mesh.local/agents/job.acme";
    mesh.json(&["compliance", "erase", "--subject", pod]);
    mesh.stop();
    restore(mesh, "mesh.tar");
    mesh.up();
    ERASED.assert_gone(mesh);
    assert_eq!(served(mesh, "Acmeville"), [false; 2]);
    assert_eq!(OTHER.traces(mesh), [true; 3]);
    assert_eq!(served(mesh, "Zooton"), [true; 2]);
}

#[test]
fn all_feedback_is_deleted_if_the_restored_log_cannot_say_which_was_erased() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::with(setup("audit: { retention: 365d, seal_after: 1s }", &[]));
    until("the first segment to be sealed", || {
        mesh.client()
            .say("/agents/b-gent", "how many tokens are left?");
        (segments(&mesh).len() > 2).then_some(())
    });
    ERASED.appear(&mesh);
    OTHER.appear(&mesh);
    mesh.stop();
    mesh.json(&["backup", "mesh.tar"]);
    mesh.up();
    ERASED.erase(&mesh);
    mesh.stop();
    restore(&mesh, "mesh.tar");
    let segment = mesh.data().join("audit/00000000000000000000.log");
    let mut bytes = crate::governance::compression::plain(&mesh, 0);
    let at = memchr::memmem::find(&bytes, b"AgentAuditEvent").unwrap();
    bytes[at] = b'X';
    fs::write(segment, bytes).unwrap();
    mesh.up();
    assert!(mesh.log().contains("deleting all routing feedback"));
    assert_eq!(served(&mesh, ERASED.word), [false, false]);
    assert_eq!(served(&mesh, OTHER.word), [true, false]);
    assert!(!is_stored(&mesh.data(), ERASED.word));
}

#[test]
fn audit_records_that_expired_after_the_backup_are_deleted_again() {
    let _folder = keep_state_in_folder();
    let (mut mesh, _agent) = start();
    OTHER.appear(&mesh);
    mesh.json(&["backup", "mesh.tar"]);
    let first = segments(&mesh)[0];
    mesh.write("mesh.yaml", "audit: { retention: 1s, seal_after: 1s }");
    mesh.restart();
    until("the first segment to expire", || {
        mesh.client()
            .say("/agents/b-gent", "how many tokens are left?");
        (!segments(&mesh).contains(&first)).then_some(())
    });
    mesh.kill();
    mesh.write("mesh.yaml", "{}");
    for _ in 0..2 {
        let kept = restore(&mesh, "mesh.tar")["kept"].take();
        assert!(kept["audit_records_expired"].as_u64() > Some(0), "{kept}");
    }
    mesh.up();
    assert!(!segments(&mesh).contains(&first));
    assert_eq!(OTHER.traces(&mesh), [false, true, false]);
    mesh.restart();
    assert_eq!(mesh.verified()["restores"].as_array().unwrap().len(), 1);
}

#[test]
#[ignore = "slow"]
fn a_restore_of_a_database_keeps_its_erasures_and_its_audit_key() {
    let _folder = keep_state_in_folder();
    if Postgres::start().is_none() {
        return;
    }
    let (mut mesh, _agent) = start();
    ERASED.appear(&mesh);
    OTHER.appear(&mesh);
    mesh.stop();
    let retired = fs::read_to_string(mesh.data().join("identity/audit-signer.key")).unwrap();
    let _old = import(&mesh);
    mesh.up();
    mesh.json(&["backup", "mesh.tar"]);
    ERASED.erase(&mesh);
    let key = rotate_audit_key(&mesh);
    mesh.stop();
    mesh.json(&["state", "export"]);
    assert_eq!(restore(&mesh, "mesh.tar")["undone"]["warnings"], json!([]));
    let _new = import(&mesh);
    mesh.up();
    ERASED.assert_gone(&mesh);
    assert_eq!(OTHER.traces(&mesh), [true; 3]);
    trusting(&mesh, &key, &["audit", "verify"]).ended(0);
    assert!(!is_stored(&mesh.data(), retired.trim()));
}

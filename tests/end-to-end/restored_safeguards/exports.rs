//! A restore on a new machine, with an export of the audit log that was lost with the old one.

use std::fs;

use kgents_tests::postgres::keep_state_in_folder;
use kgents_tests::{Agent, Client};
use serde_json::{Value, json};

use super::{ERASED, OTHER, restore, rotate_audit_key, start};
use crate::governance::{assert_has, is_stored};
use crate::keys::Key;
use crate::restored_access::lose_machine;

pub(super) const WITH_EXPORT: [&str; 5] = [
    "restore",
    "mesh.tar",
    "--yes",
    "--audit-export",
    "events.jsonl",
];

#[test]
fn an_audit_export_gives_a_new_machine_the_later_erasures_removals_and_revocations() {
    let _folder = keep_state_in_folder();
    let (mut mesh, _agent) = start();
    let gone = Agent::named("gone");
    mesh.add(&gone);
    let users = ["kept", "revoked", "eve@example.com", "readmitted"];
    let keys = users.map(|user| Key::create(&mesh, &["--user", user]));
    let grant = mesh.json(&["access", "grant", "--user", "bob", "--agent", "parrot"])["id"].take();
    let grant = grant.as_str().unwrap();
    let token = mesh.token(&["--agent", "gone"]);
    ERASED.appear(&mesh);
    OTHER.appear(&mesh);
    let retired = fs::read_to_string(mesh.data().join("identity/audit-signer.key")).unwrap();
    mesh.json(&["backup", "mesh.tar"]);
    ERASED.erase(&mesh);
    for command in [
        &["keys", "revoke", &keys[1].id][..],
        &["access", "revoke", grant],
        &["access", "remove-user", "kept", "--dry-run"],
        &["access", "remove-user", "eve@example.com"],
        &["access", "remove-user", "readmitted"],
        &["access", "readmit-user", "readmitted"],
        &["agents", "remove", "gone"],
        &["agents", "pause", "parrot"],
        &["compliance", "hold", "open", "--reason", "a dispute"],
        &["compliance", "hold", "closed", "--reason", "a dispute"],
        &["compliance", "hold", "closed", "--release"],
    ] {
        mesh.json(command);
    }
    rotate_audit_key(&mesh);
    mesh.stop();
    mesh.json(&["audit", "export", "events.jsonl"]);
    let export = fs::read_to_string(mesh.scratch().join("events.jsonl")).unwrap();
    assert!(!export.contains(ERASED.subject));

    lose_machine(&mesh);
    let blind = mesh.cli(&["restore", "mesh.tar", "--dry-run"]).ended(0);
    assert_has(blind.stdout, "--audit-export");
    let dry_run = [
        "restore",
        "mesh.tar",
        "--dry-run",
        "--audit-export",
        "events.jsonl",
    ];
    let informed = mesh.cli(&dry_run).ended(0);
    assert!(!informed.stdout.contains("--audit-export"));
    let restored = mesh.json(&WITH_EXPORT);
    assert_eq!(restored["undone"]["are_revocations_unknown"], true);
    for text in ["give your auditors", "nothing after"] {
        assert_has(restored["undone"]["warnings"].to_string(), text);
    }
    // The new machine then knows of these changes without the export.
    for kept in [
        restored["kept"].clone(),
        restore(&mesh, "mesh.tar")["kept"].take(),
    ] {
        assert_eq!(kept["agents_removed"], json!(["gone"]), "{kept}");
        assert_eq!(kept["agents_paused"], json!(["parrot"]), "{kept}");
        assert_eq!(kept["holds_placed"], json!(["open"]), "{kept}");
        assert_eq!(kept["users_removed"].as_array().unwrap().len(), 1, "{kept}");
        assert_has(kept["policies_deleted"].to_string(), grant);
    }
    mesh.up();
    ERASED.assert_gone(&mesh);
    assert_eq!(OTHER.traces(&mesh), [true; 3]);
    assert!(!is_stored(&mesh.data(), retired.trim()));
    let status = |client: Client| client.get("/v1/keys").status;
    assert_eq!(
        keys.each_ref().map(|key| status(key.client(&mesh)) == 200),
        [true, false, false, false]
    );
    let listed = mesh.json(&["keys", "list"])["keys"].take();
    let active = listed.as_array().unwrap().iter();
    assert_eq!(active.filter(|key| key["status"] == "active").count(), 1);
    assert_eq!(status(mesh.client_of("readmitted")), 200);
    let is_served = || mesh.client().say("/agents/parrot", "hello").json()["result"].is_object();
    assert!(!is_served());
    mesh.json(&["agents", "resume", "parrot"]);
    kgents_tests::until("the resumed agent to answer", || is_served().then_some(()));
    assert_eq!(status(Client::new(mesh.url(), Some(&token))), 401);
    assert!(!mesh.dir().join(format!("policies/{grant}.cedar")).exists());
    assert_eq!(
        mesh.json(&["compliance", "hold"])["holds"][0]["name"],
        "open"
    );
}

#[test]
fn an_export_removes_nothing_for_a_sidecar_or_another_cluster_and_a_bad_one_fails_the_restore() {
    let _folder = keep_state_in_folder();
    let (mut mesh, _agent) = start();
    mesh.json(&["backup", "mesh.tar"]);
    mesh.json(&["agents", "remove", "parrot"]);
    mesh.stop();
    let is_removal = |event: &Value| event["spec"]["action"]["type"] == "REMOVE";
    let removal = mesh.trail().into_iter().find(is_removal).unwrap();
    mesh.json(&["audit", "export", "events.parquet"]);
    fs::remove_dir_all(mesh.data()).unwrap();

    let file = mesh.scratch().join("events.jsonl");
    fs::rename(mesh.scratch().join("events.parquet"), &file).unwrap();
    assert_has(
        mesh.cli(&WITH_EXPORT).ended(1).stderr,
        "line 1 is not an audit event",
    );
    let text = removal.to_string();
    fs::write(&file, format!("{text}\n{}", &text[..text.len() / 2])).unwrap();
    assert_has(mesh.cli(&WITH_EXPORT).ended(1).stderr, "line 2");
    assert!(!mesh.data().join("state.redb").exists());

    let mut others = [(); 3].map(|()| removal.clone());
    others[0]["metadata"]["recordedBy"] = json!("planner-1");
    others[1]["spec"]["agent"]["cluster"] = json!("eu");
    others[2]["spec"]["decision"]["outcome"] = json!("DENIED");
    fs::write(&file, others.map(|event| event.to_string()).join("\n")).unwrap();
    let restored = mesh.json(&WITH_EXPORT);
    assert_eq!(restored["kept"]["agents_removed"], json!([]));
    assert_has(
        restored["undone"]["warnings"].to_string(),
        "no event of this cluster",
    );
}

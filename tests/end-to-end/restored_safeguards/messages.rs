//! The advice that commands give about a restore.

use std::fs;

use kgents_tests::postgres::keep_state_in_folder;
use kgents_tests::{Agent, Mesh};
use serde_json::json;

use super::restore;
use crate::governance::assert_has;
use crate::keys::Key;

#[test]
fn a_later_agent_or_key_that_was_removed_again_is_listed_only_as_removed() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::start();
    let agent = Agent::start();
    mesh.json(&["backup", "mesh.tar"]);
    mesh.add(&agent);
    let key = Key::create(&mesh, &["--user", "ada"]);
    mesh.json(&["agents", "remove", "parrot"]);
    mesh.json(&["keys", "revoke", &key.id]);
    mesh.stop();
    let restored = restore(&mesh, "mesh.tar");
    assert_eq!(restored["undone"]["agents_registered"], json!([]));
    assert_eq!(restored["undone"]["keys_created"], json!([]));
    assert_eq!(restored["kept"]["agents_removed"], json!(["parrot"]));
    assert_eq!(restored["kept"]["keys_revoked"], json!([key.id]));
}

#[test]
fn no_new_mesh_starts_in_place_of_a_restore_that_was_killed_early() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::start();
    mesh.json(&["backup", "mesh.tar"]);
    mesh.stop();
    fs::remove_dir_all(mesh.data()).unwrap();
    fs::create_dir_all(mesh.data().join(".restore/extracted/audit")).unwrap();
    for command in [&["audit", "verify"][..], &["up", "--listen", "127.0.0.1:0"]] {
        let refused = mesh.cli(command).ended(1);
        assert_has(refused.stderr, "repeat `kgents restore`");
    }
    restore(&mesh, "mesh.tar");
    mesh.up();
    mesh.verified();
}

#[test]
fn verifying_the_audit_log_names_an_interrupted_restore() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::start();
    mesh.stop();
    let entering = mesh.data().join(".restore/entering");
    fs::create_dir_all(&entering).unwrap();
    fs::rename(mesh.data().join("audit"), entering.join("audit")).unwrap();
    let refused = mesh.cli(&["audit", "verify"]).ended(1);
    assert_has(refused.stderr, "was interrupted; start the mesh");
    mesh.up();
    mesh.verified();
}

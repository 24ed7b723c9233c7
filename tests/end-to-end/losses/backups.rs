//! A backup of damaged files fails, and its archive can still be restored.

use std::fs;

use kgents_tests::{Mesh, keep_state_in_folder};
use serde_json::json;

use super::*;

const RESTORE: [&str; 3] = ["restore", "mesh.tar", "--yes"];

#[test]
fn a_backup_of_a_damaged_log_fails_spares_the_last_archive_and_restores_with_a_gap() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::start();
    let kept = signed_call(&mesh);
    let lost = signed_call(&mesh);
    mesh.json(&["backup", "mesh.tar"]);
    damage(&first_segment(&mesh), &lost);
    let failed = mesh.cli(&["backup", "mesh.tar"]).ended(1).stderr;
    assert_has(
        &failed,
        "mesh.tar.damaged`, but the mesh has damaged files: `audit/0",
    );
    let earlier = mesh.json(&["restore", "mesh.tar", "--dry-run"]);
    assert!(earlier["backup"].get("damaged").is_none(), "{earlier}");
    mesh.stop();
    fs::remove_dir_all(mesh.data()).unwrap();
    let restored = mesh.cli(&["restore", "mesh.tar.damaged", "--yes"]).ended(0);
    assert_has(restored.stdout, "set aside in `audit.damaged`");
    mesh.up();
    assert_gaps(&mesh, &["LOG_LOST", "NUCLEUS_RESTORED"]);
    assert!(has_event(&mesh, &kept) && !has_event(&mesh, &lost));
    mesh.json(&["backup", "mesh.tar"]);
}

#[test]
#[ignore = "slow"]
fn a_backup_names_any_damaged_file_and_the_restored_mesh_starts_without_it() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::start();
    mesh.json(&["compliance", "hold", "case", "--reason", "litigation"]);
    mesh.stop();
    mesh.json(&["backup", "good.tar"]);
    for (index, file) in [
        "state.redb",
        "identity/audit-signer.key",
        "identity/authority.p8",
        "identity/ca.json",
        "identity/mesh-key.json",
        "audit/vkey",
        "holds.json",
    ]
    .into_iter()
    .enumerate()
    {
        fs::remove_dir_all(mesh.data()).unwrap();
        mesh.json(&["restore", "good.tar", "--yes"]);
        let path = mesh.data().join(file);
        let bytes = fs::read(&path).unwrap_or_else(|_| b"[1, 2]".to_vec());
        fs::write(&path, &bytes[..bytes.len() / 2]).unwrap();
        let archive = format!("{index}.tar");
        assert_has(mesh.cli(&["backup", &archive]).ended(1).stderr, file);
        fs::remove_dir_all(mesh.data()).unwrap();
        let restored = mesh.json(&["restore", &archive, "--yes"]);
        assert_eq!(restored["backup"]["damaged"][0]["file"], file, "{restored}");
        mesh.up();
        signed_call(&mesh);
        assert_eq!(mesh.verified()["complete"], false);
        let hold = if file == "holds.json" {
            "damaged-holds"
        } else {
            "case"
        };
        assert_eq!(mesh.json(&["compliance", "hold"])["holds"][0]["name"], hold);
        mesh.stop();
    }
}

#[test]
fn a_backup_finds_a_changed_byte_in_the_store_of_a_running_mesh() {
    let _folder = keep_state_in_folder();
    let mesh = Mesh::start();
    mesh.json(&["keys", "create", "--user", "quuxville"]);
    mesh.json(&["backup", "good.tar"]);
    let store = mesh.data().join("state.redb");
    while memchr::memmem::find(&fs::read(&store).unwrap(), b"quuxville").is_some() {
        damage(&store, "quuxville");
    }
    assert_has(
        mesh.cli(&["backup", "mesh.tar"]).ended(1).stderr,
        "`state.redb`",
    );
}

#[test]
fn a_restore_takes_the_data_folders_version_of_a_damaged_key() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::start();
    let event = signed_call(&mesh);
    mesh.stop();
    let key = mesh.data().join("identity/audit-signer.key");
    let intact = fs::read(&key).unwrap();
    fs::write(&key, format!("{}=\n", "A".repeat(43))).unwrap();
    assert_has(
        mesh.cli(&["backup", "mesh.tar"]).ended(1).stderr,
        "audit-signer.key",
    );
    fs::write(&key, intact).unwrap();
    mesh.json(&RESTORE);
    mesh.up();
    assert_gaps(&mesh, &["NUCLEUS_RESTORED"]);
    assert!(has_event(&mesh, &event));
}

#[test]
fn a_restore_takes_a_revoked_grant_out_of_a_stale_mesh_folder() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::start();
    mesh.json(&["access", "grant", "--user", "ada", "--agent", "b-gent"]);
    let files = fs::read_dir(mesh.dir().join("policies")).unwrap();
    let mut names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let name = names.find(|name| name.starts_with("grant-")).unwrap();
    let file = format!("policies/{name}");
    let grant = fs::read_to_string(mesh.dir().join(&file)).unwrap();
    mesh.restart();
    mesh.json(&["backup", "mesh.tar"]);
    mesh.json(&["access", "revoke", name.trim_end_matches(".cedar")]);
    mesh.restart();
    mesh.stop();
    mesh.write(&file, &grant);
    assert_eq!(mesh.json(&RESTORE)["stale_grants"], json!([file]));
    assert!(!mesh.dir().join(&file).exists());
    let aside = mesh.data().join("replaced/mesh-files").join(&file);
    assert_eq!(fs::read_to_string(aside).unwrap(), grant);
}

//! Key rotations that follow a backup, and what verification and the report say of a restore.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use kgents_tests::postgres::keep_state_in_folder;
use kgents_tests::{Client, Mesh};
use serde_json::json;

use super::{restore, rotate_audit_key, start};
use crate::governance::key_rotation::trusting;
use crate::governance::{assert_has, is_stored, report};

const VERIFY: [&str; 2] = ["audit", "verify"];

/// The files with private keys in a data folder.
fn keys(data: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries = fs::read_dir(data.join("identity"))
        .unwrap()
        .map(Result::unwrap);
    let files = entries.map(|entry| {
        (
            entry.file_name().into_string().unwrap(),
            fs::read(entry.path()).unwrap(),
        )
    });
    let is_key = |name: &str| {
        [".p8", ".key", "ca.json", "key.json"]
            .iter()
            .any(|end| name.ends_with(end))
    };
    files.filter(|(name, _)| is_key(name)).collect()
}

/// Rotates each key in the way that the manual describes. Leaves the mesh stopped.
fn rotate_all(mesh: &mut Mesh) {
    rotate_audit_key(mesh);
    mesh.json(&["identity", "rotate", "--after", "0s"]);
    mesh.stop();
    for name in keys(&mesh.data())
        .keys()
        .filter(|name| name.ends_with(".p8"))
    {
        fs::remove_file(mesh.data().join("identity").join(name)).unwrap();
    }
    mesh.up();
    mesh.stop();
}

#[test]
fn no_retired_key_returns_or_stays_behind_whichever_backup_is_restored() {
    let _folder = keep_state_in_folder();
    let (mut mesh, _agent) = start();
    mesh.json(&["backup", "old.tar"]);
    mesh.json(&["keys", "create", "--user", "ada"]);
    mesh.json(&["backup", "mesh.tar"]);
    let first_key = json!(fs::read_to_string(mesh.data().join("audit/vkey")).unwrap());
    let retired = keys(&mesh.data());
    let token = mesh.token(&["--user", "ada"]);
    rotate_all(&mut mesh);
    let current = keys(&mesh.data());
    for file in ["old.tar", "mesh.tar", "mesh.tar"] {
        let restored = restore(&mesh, file);
        assert!(keys(&mesh.data()) == current, "{restored}");
        assert_eq!(restored["undone"]["key_rotations"], json!([]));
        for name in ["audit-signer.key", "authority.p8", "ca.json", "cards-"] {
            assert_has(restored["kept"]["key_rotations"].to_string(), name);
        }
        trusting(&mesh, &first_key, &VERIFY).ended(0);
    }
    mesh.up();
    assert_eq!(
        Client::new(mesh.url(), Some(&token)).get("/v1/me").status,
        401
    );
    rotate_audit_key(&mesh);
    for keys in [retired, current] {
        let seed = str::from_utf8(&keys["audit-signer.key"]).unwrap();
        assert!(!is_stored(&mesh.data(), seed.trim()));
    }
    assert!(keys(&mesh.data().join("replaced/data")).is_empty());
}

#[test]
fn the_keys_of_an_older_backup_on_a_new_disk_do_not_replace_those_of_a_newer_one() {
    let _folder = keep_state_in_folder();
    let (mut mesh, _agent) = start();
    mesh.json(&["backup", "old.tar"]);
    rotate_all(&mut mesh);
    mesh.json(&["backup", "mesh.tar"]);
    let current = keys(&mesh.data());
    fs::remove_dir_all(mesh.data()).unwrap();
    restore(&mesh, "old.tar");
    mesh.up();
    mesh.stop();
    let restored = restore(&mesh, "mesh.tar");
    assert!(keys(&mesh.data()) == current, "{restored}");
}

#[test]
fn a_damaged_key_is_not_kept_and_the_one_that_it_replaced_stays_retired() {
    let _folder = keep_state_in_folder();
    let (mut mesh, _agent) = start();
    mesh.json(&["backup", "mesh.tar"]);
    let before = keys(&mesh.data());
    rotate_audit_key(&mesh);
    mesh.stop();
    for name in before.keys() {
        fs::write(mesh.data().join("identity").join(name), "damaged").unwrap();
    }
    let warnings = restore(&mesh, "mesh.tar")["undone"]["warnings"].to_string();
    assert_has(&warnings, "`authority.p8` is damaged");
    let mut after = keys(&mesh.data());
    after.retain(|name, key| before[name] != *key);
    assert_eq!(Vec::from_iter(after.keys()), ["audit-signer.key"]);
    let (_, rest) = warnings.split_once("give your auditors `").unwrap();
    mesh.up();
    trusting(&mesh, &json!(rest.split('`').next()), &VERIFY).ended(0);
}

#[test]
fn a_rotation_that_no_mesh_has_adopted_yet_is_kept_also_on_a_volume_with_group_access() {
    let _folder = keep_state_in_folder();
    let (mut mesh, _agent) = start();
    mesh.json(&["backup", "mesh.tar"]);
    mesh.stop();
    let key = mesh.json(&["audit", "rotate-key"])["key"].take();
    // As Kubernetes does for a pod's `fsGroup`.
    for name in keys(&mesh.data()).keys() {
        let path = mesh.data().join("identity").join(name);
        fs::set_permissions(path, fs::Permissions::from_mode(0o660)).unwrap();
    }
    restore(&mesh, "mesh.tar");
    mesh.up();
    let next = mesh.data().join("identity/audit-next-signer.key");
    kgents_tests::until("the rotation's end", || (!next.exists()).then_some(()));
    trusting(&mesh, &key, &VERIFY).ended(0);
}

#[test]
fn another_mesh_keeps_its_keys_in_the_replaced_state_and_gives_none() {
    let _folder = keep_state_in_folder();
    let (mut mesh, _agent) = start();
    let mut other = Mesh::start();
    mesh.stop();
    other.stop();
    let archive = other.scratch().join("mesh.tar");
    mesh.json(&["backup", archive.to_str().unwrap()]);
    let own = keys(&other.data());
    for _ in 0..2 {
        restore(&other, "mesh.tar");
        assert!(keys(&other.data()) == keys(&mesh.data()));
        assert!(keys(&other.data().join("replaced/data")) == own);
    }
}

#[test]
fn verify_and_the_report_tell_a_restore_from_tampering_and_from_a_lost_sidecar() {
    let _folder = keep_state_in_folder();
    let (mut mesh, _agent) = start();
    mesh.json(&["backup", "mesh.tar"]);
    let key = rotate_audit_key(&mesh);
    mesh.stop();
    assert!(mesh.verified().get("restores").is_none());
    let foreign = fs::read_to_string(Mesh::start().data().join("audit/vkey")).unwrap();
    assert!(
        !trusting(&mesh, &json!(foreign), &VERIFY)
            .ended(1)
            .stdout
            .contains("restore")
    );

    fs::remove_dir_all(mesh.data()).unwrap();
    restore(&mesh, "mesh.tar");
    assert_has(
        mesh.cli(&VERIFY).ended(0).stdout,
        "the next start records it",
    );
    mesh.up();
    mesh.stop();
    assert_has(mesh.verified()["restores"][0]["event"].to_string(), "evt-");
    assert_has(
        trusting(&mesh, &key, &VERIFY).ended(1).stdout,
        "says that it was restored",
    );
    let report = report(&mesh, &[]);
    assert_eq!(
        [&report["audit"]["gaps"], &report["audit"]["restores"]],
        [1, 1]
    );
    let warnings = report["warnings"].to_string();
    assert!(
        warnings.contains("restored from a backup") && !warnings.contains("sidecar"),
        "{warnings}"
    );

    // A restore does not excuse a changed record.
    let segment = mesh.data().join("audit/00000000000000000000.log");
    let mut bytes = fs::read(&segment).unwrap();
    let at = memchr::memmem::find(&bytes, b"parrot").unwrap();
    bytes[at] = b'c';
    fs::write(segment, bytes).unwrap();
    assert_has(mesh.cli(&VERIFY).ended(1).stdout, "changed or damaged");
    assert!(
        !trusting(&mesh, &key, &VERIFY)
            .ended(1)
            .stdout
            .contains("intact")
    );
}

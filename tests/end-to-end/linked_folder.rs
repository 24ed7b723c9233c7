//! What commands refuse and report without reaching a database.

use std::fs;

use kgents_tests::postgres::keep_state_in_folder;
use kgents_tests::{Mesh, Setup};
use serde_json::{Value, json};

/// A socket folder without a server, and a valid state key.
fn absent_database(mesh: &Mesh) -> [String; 2] {
    let key = mesh.scratch().join("state.key");
    fs::write(&key, "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=\n").unwrap();
    let folder = mesh.scratch().display();
    let url = format!("postgres://kgents:hunter2@/kgents?host={folder}");
    [url, key.display().to_string()]
}

fn error(mesh: &Mesh, args: &[&str], exit: i32) -> Value {
    let ran = mesh.cli(&[args, &["--output", "json"]].concat());
    ran.ended(exit).json()["error"].take()
}

#[test]
fn a_folder_that_uses_a_database_is_never_taken_for_an_empty_one() {
    let _folder = keep_state_in_folder();
    let mesh = Mesh::folders(Setup::default());
    let [url, key] = absent_database(&mesh);
    let link = json!({ "url": url, "key_file": key, "folder_id": "a" });
    fs::create_dir_all(mesh.data()).unwrap();
    fs::write(mesh.data().join("state.json"), link.to_string()).unwrap();
    let backup = error(&mesh, &["backup", "mesh.tar"], 5);
    assert_eq!(backup["code"], "STATE_UNAVAILABLE");
    let cases: [&[&str]; 2] = [
        &["restore", "state.key", "--yes"],
        &["restore", "state.key", "--dry-run"],
    ];
    for args in cases {
        let error = error(&mesh, args, 1);
        assert_eq!(error["code"], "STATE_IN_DATABASE", "{args:?}");
        assert!(error["hint"].as_str().unwrap().contains("state export"));
    }
    let report = mesh.cli(&["check", "--output", "json"]).ended(1).json();
    let fails = |it: &Value| it["subject"] == "database" && it["level"] == "fail";
    assert!(report["findings"].as_array().unwrap().iter().any(fails));
    for absent in ["hunter2", "will be created"] {
        assert!(!report.to_string().contains(absent), "{report}");
    }
}

#[test]
fn a_refused_transfer_leaves_the_mesh_in_its_folder() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::start();
    let [url, key] = absent_database(&mesh);
    let import = ["state", "import", "--state", &url, "--state-key", &key];
    let export = ["state", "export", "--state", &url, "--state-key", &key];
    assert_eq!(error(&mesh, &import, 1)["code"], "ALREADY_RUNNING");
    mesh.kill();
    assert_eq!(error(&mesh, &["state", "import"], 2)["code"], "USAGE");
    assert_eq!(error(&mesh, &import, 5)["code"], "STATE_UNAVAILABLE");
    assert_eq!(error(&mesh, &export, 1)["code"], "STATE_IN_FOLDER");
    assert!(mesh.data().join("identity/authority.p8").exists());
    assert!(!mesh.data().join("state.json").exists());
    mesh.up();
}

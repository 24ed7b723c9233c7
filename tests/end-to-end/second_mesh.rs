//! A data folder belongs to one mesh, wherever that mesh's folder goes.

use std::fs;
use std::process::Command;

use kgents_tests::{Client, Mesh, Setup, keep_state_in_folder, process};

use crate::governance::assert_has;

/// A stopped mesh, and a key that it has issued.
fn stopped_with_key() -> (Mesh, String) {
    let mut mesh = Mesh::start();
    let key = mesh.cli(&["keys", "create", "--user", "visitor@example.com"]);
    let key = key.ended(0).stdout.trim().to_owned();
    mesh.stop();
    (mesh, key)
}

/// A new mesh folder that is to run on the data folder of `first`.
fn beside(first: &Mesh, args: &[&str]) -> Mesh {
    Mesh::folders(Setup {
        data: Some(first.data()),
        args: args.iter().map(|&arg| arg.to_owned()).collect(),
        ..Setup::default()
    })
}

fn accepts(mesh: &mut Mesh, key: &str) -> bool {
    mesh.up();
    let status = Client::new(mesh.url(), Some(key)).get("/v1/agents").status;
    mesh.stop();
    status == 200
}

#[track_caller]
fn assert_refused(mesh: &Mesh) {
    assert_has(mesh.refuses_to_start().ended(1).stderr, "--data");
}

#[test]
fn a_second_folder_gets_the_data_only_by_adopting_it() {
    let _folder = keep_state_in_folder();
    let (mut first, key) = stopped_with_key();
    let second = beside(&first, &[]);
    assert_refused(&second);
    assert_has(second.cli(&["check", "mesh"]).stdout, "another mesh");
    assert!(accepts(&mut first, &key));

    assert!(accepts(&mut beside(&first, &["--adopt-data"]), &key));
    assert_refused(&first);
}

#[test]
fn a_copy_is_the_same_mesh_and_a_folder_made_again_is_not() {
    let _folder = keep_state_in_folder();
    let (mut first, key) = stopped_with_key();
    let mut clone = beside(&first, &[]);
    fs::remove_dir_all(clone.dir()).unwrap();
    process::run(
        Command::new("cp")
            .arg("-r")
            .args([first.dir(), clone.dir()]),
    )
    .unwrap();
    clone.write("policies/later.cedar", "// a later commit");
    assert!(accepts(&mut clone, &key));
    first.cli(&["init", "mesh", "--force"]).ended(0);
    assert!(accepts(&mut first, &key));

    fs::remove_dir_all(first.dir()).unwrap();
    first.cli(&["init", "mesh"]).ended(0);
    assert_refused(&first);
}

#[test]
fn a_restored_mesh_keeps_its_data_from_other_folders() {
    let _folder = keep_state_in_folder();
    let (mut mesh, key) = stopped_with_key();
    mesh.json(&["backup", "mesh.tar"]);
    let id = fs::read(mesh.dir().join("mesh.id")).unwrap();
    for folder in [mesh.dir(), mesh.data()] {
        fs::remove_dir_all(folder).unwrap();
    }
    mesh.json(&["restore", "mesh.tar", "--yes"]);
    assert_eq!(fs::read(mesh.dir().join("mesh.id")).unwrap(), id);
    assert_refused(&beside(&mesh, &[]));
    assert!(accepts(&mut mesh, &key));
}

//! Files that are meant for the mesh, in places that it does not read.

use kgents_tests::{Mesh, Setup, until};

const FORBID: &str = "forbid (principal, action, resource);";
const REFLEX: &str = "apiVersion: reflex.kgents.io/v1\nkind: Reflex\n";
const CARD: &str = "name: planner\ndefaultInputModes:\n  - text/plain\n";

const MISPLACED: [(&str, &str); 9] = [
    ("policy/deny.cedar", FORBID),
    ("deny.cedar", FORBID),
    ("policies/deny.cedar.txt", FORBID),
    ("reflex/quiet.yaml", REFLEX),
    ("reflex/quiet.wasm", "\0asm"),
    ("rule.yml", REFLEX),
    ("agent/planner.yaml", CARD),
    ("budget/team/sales.yaml", "spec: {}"),
    ("mesh.yml", "fallback: echo"),
];

fn warning(path: &str) -> String {
    format!("`{path}` is not read")
}

#[test]
fn a_mesh_with_misplaced_files_starts_and_names_each_of_them() {
    let mut mesh = Mesh::folders(Setup::default());
    for (path, text) in MISPLACED {
        mesh.write(path, text);
    }
    let checked = mesh.cli(&["check", "mesh"]).ended(0).stdout;
    let policies = mesh.cli(&["policy", "check", "mesh"]).ended(0).stdout;
    assert!(
        policies.contains(&warning("policy/deny.cedar")),
        "{policies}"
    );
    assert!(!policies.contains("rule.yml"), "{policies}");
    mesh.up();
    for (path, _) in MISPLACED {
        assert!(checked.contains(&warning(path)), "{path}: {checked}");
        until(path, || mesh.log().contains(&warning(path)).then_some(()));
    }
}

#[test]
fn a_running_mesh_names_a_misplaced_file_once_it_is_saved() {
    let mesh = Mesh::start();
    // One at a time, so that each must be noticed by itself.
    let paths = ["reflex/quiet.yaml", "rule.yml", "agent/planner.yaml"];
    for (path, text) in MISPLACED.iter().filter(|(path, _)| paths.contains(path)) {
        mesh.write(path, text);
        until(path, || mesh.log().contains(&warning(path)).then_some(()));
    }
    assert_eq!(mesh.log().matches(&warning(paths[0])).count(), 1);
}

#[test]
fn init_makes_every_folder_that_a_mesh_reads() {
    let mesh = Mesh::folders(Setup::default());
    for (_, folder) in kgents_config::folder::KINDS {
        assert!(mesh.dir().join(folder).is_dir(), "{folder}");
    }
}

//! `kgents app export --decider`. `health::example_decider` runs such an application.

use std::fs;

use kgents_tests::{DECIDERS, Mesh, Setup, example_decider, root};

use crate::governance::assert_has;

#[test]
fn an_export_has_the_wit_of_every_decider() {
    let mesh = Mesh::folders(Setup::default());
    mesh.cli(&["app", "export", "suite"]).ended(0);
    for name in DECIDERS {
        let file = format!("wit/{name}/{name}.wit");
        let exported = fs::read_to_string(mesh.scratch().join("suite").join(&file));
        let source = fs::read_to_string(root().join(&file));
        assert!(exported.unwrap() == source.unwrap(), "{file} differs");
    }
}

#[test]
fn an_export_with_an_unusable_decider_names_the_problem_and_writes_nothing() {
    let mesh = Mesh::folders(Setup::default());
    fs::write(mesh.scratch().join("text.wasm"), "text").unwrap();
    fs::write(mesh.scratch().join("a.wasm"), example_decider::component()).unwrap();
    for (values, exit, problem) in [
        ("health=missing.wasm", 1, "missing.wasm"),
        ("health=text.wasm", 1, "not a WebAssembly component"),
        ("router=a.wasm", 1, "for `health`, not for `router`"),
        (
            "agents=a.wasm",
            2,
            "router or policy or pheromone or health",
        ),
        ("a.wasm", 2, "expected NAME=FILE"),
        ("health=a.wasm health=a.wasm", 2, "twice"),
    ] {
        let mut arguments = vec!["app", "export", "suite"];
        arguments.extend(values.split(' ').flat_map(|value| ["--decider", value]));
        assert_has(mesh.cli(&arguments).ended(exit).stderr, problem);
        assert!(!mesh.scratch().join("suite").exists(), "{values}");
    }
}

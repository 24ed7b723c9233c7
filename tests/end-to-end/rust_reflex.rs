//! The two ways of docs/guides/reflex-in-rust.md: a Rust crate, and a moderation service.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use kgents_tests::{Mesh, binary, root, until};
use serde_json::{Value, json};

use crate::governance::setup;

/// Returns the entry of `kgents reflex list` with this name.
fn listed(mesh: &Mesh, name: &str) -> Option<Value> {
    let list = mesh.json(&["reflex", "list"]);
    let mut reflexes = list["reflexes"].as_array().unwrap().iter();
    reflexes.find(|reflex| reflex["name"] == name).cloned()
}

#[test]
fn a_new_rust_reflex_has_the_wit_bindgen_of_the_workspace() {
    let [template, workspace] = [
        "host/cli/kgents/src/commands/reflex/templates/Cargo.toml.in",
        "Cargo.toml",
    ]
    .map(|file| {
        let text = fs::read_to_string(root().join(file)).unwrap();
        let (_, rest) = text.split_once("\nwit-bindgen = { version = ").unwrap();
        rest.split_once(',').unwrap().0.to_owned()
    });
    assert_eq!(template, workspace);
}

#[test]
#[ignore = "slow"]
fn a_new_rust_reflex_passes_its_examples_and_only_its_component_is_deployed() {
    let folder = tempfile::tempdir().unwrap();
    let reflexes = folder.path().join("reflexes");
    fs::create_dir(&reflexes).unwrap();
    let reflex = |arguments: &[&str], path: &std::ffi::OsStr| {
        let mut command = Command::new(binary());
        command
            .args(["--data", "../data", "reflex"])
            .args(arguments);
        command.current_dir(&reflexes).env("PATH", path);
        // The shared folder keeps wit-bindgen compiled between runs of this test.
        command.env("CARGO_TARGET_DIR", root().join("target/rust-reflex"));
        command.env_remove("CARGO_BUILD_BUILD_DIR");
        command.env("CARGO_NET_OFFLINE", "true").output().unwrap()
    };
    let path = std::env::var_os("PATH").unwrap();
    let succeed = |arguments: &[&str]| {
        let ran = reflex(arguments, &path);
        assert!(ran.status.success(), "{ran:?}");
    };
    succeed(&["new", "--rust", "tags"]);
    succeed(&["check", "tags"]);
    let without_cargo = reflex(&["test", "tags"], "".as_ref());
    assert!(String::from_utf8_lossy(&without_cargo.stderr).contains("cargo is not on the PATH"));
    // Selects the versions that the workspace has downloaded.
    fs::copy(root().join("Cargo.lock"), reflexes.join("tags/Cargo.lock")).unwrap();
    succeed(&["test", "tags"]);
    succeed(&["build", "tags", "-o", "../tags.wasm"]);
    let replay = reflex(&["replay", "tags"], &path);
    assert!(String::from_utf8_lossy(&replay.stderr).contains("cannot be replayed"));

    let read = |file: &str| fs::read_to_string(reflexes.join("tags").join(file)).unwrap();
    let mesh = Mesh::with(setup(
        "",
        &[
            ("reflexes/tags/reflex.yaml", &read("reflex.yaml")),
            ("reflexes/tags/Cargo.toml", &read("Cargo.toml")),
            ("reflexes/tags/target/release/tags.wasm", "a core module"),
        ],
    ));
    let say = || {
        mesh.client()
            .say("/agents/echo", "one\u{e0068}\u{e0069}two")
    };
    assert_eq!(say().status, 200);
    assert_eq!(listed(&mesh, "tags"), None);
    assert!(mesh.cli(&["check"]).stdout.contains("it is a Rust crate"));

    let deployed = mesh.dir().join("reflexes/tags.wasm");
    fs::rename(folder.path().join("tags.wasm"), deployed).unwrap();
    until("the rule to be deployed", || listed(&mesh, "tags"));
    assert!(say().text().contains("onetwo"));
    let matched = &listed(&mesh, "tags").unwrap()["matched"];
    assert_eq!(matched["redact:invisible"], 1, "{matched}");
}

/// Stops the server at the end of the test.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn the_moderation_service_of_the_guide_refuses_a_flagged_message() {
    if !kgents_tests::process::has("python3") {
        return;
    }
    let guide = include_str!("../../docs/guides/reflex-in-rust.md");
    let block = |language: &str| {
        let (_, rest) = guide.split_once(&format!("```{language}\n")).unwrap();
        rest.split_once("```").unwrap().0
    };
    let mut python = Command::new("python3");
    python
        .args(["-c", block("python"), "0"])
        .stdout(Stdio::piped());
    let mut server = Server(python.spawn().unwrap());
    let mut lines = BufReader::new(server.0.stdout.take().unwrap()).lines();
    let port = lines.next().unwrap().unwrap();
    let yaml = format!("reflexes: {{ elsewhere: ['http://127.0.0.1:{port}'] }}\n");
    let mesh = Mesh::with(setup(&yaml, &[("policies/moderate.cedar", block("cedar"))]));
    let say = |text| mesh.client().say("/agents/echo", text);
    until("the rule to refuse", || {
        say("a forbidden word")
            .text()
            .contains("Refused by moderation.")
            .then_some(())
    });
    assert_eq!(say("a kind word").status, 200);
    let reflex = listed(&mesh, "moderate").unwrap();
    assert_eq!(reflex["mode"], "enforce");
    assert_eq!(reflex["calls"]["reads"], json!(["text"]));
    assert!(reflex["matched"]["deny"].as_u64() >= Some(1), "{reflex}");
}

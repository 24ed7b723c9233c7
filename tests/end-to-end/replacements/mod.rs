//! Deciders that an operator replaces with a file or an OCI reference.

pub mod components;
mod leader;
mod registry;
mod standbys;

use std::fs;

use kgents_tests::{Answer, Mesh, Setup, until};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

const POLICY: &str = r#"@id("all") permit (principal, action in [Action::"use"], resource);"#;

fn setup() -> Setup {
    // A setting that is not the default, so that an empty mesh.yaml is a change.
    crate::governance::setup(
        "limits: { body: 65536 }\n",
        &[("policies/all.cedar", POLICY)],
    )
}

pub fn digest(wasm: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(wasm)))
}

/// Saves a file of the mesh folder in one step.
fn save(mesh: &Mesh, path: &str, bytes: &[u8]) {
    let draft = mesh.scratch().join("draft");
    fs::write(&draft, bytes).unwrap();
    fs::create_dir_all(mesh.dir().join("deciders")).unwrap();
    fs::rename(draft, mesh.dir().join(path)).unwrap();
}

/// Sets the key `deciders` of mesh.yaml, or removes it.
pub fn set_key(mesh: &Mesh, value: Option<&str>) {
    let text = fs::read_to_string(mesh.dir().join("mesh.yaml")).unwrap();
    let kept = text.lines().filter(|line| !line.starts_with("deciders:"));
    let mut lines: Vec<String> = kept.map(|line| format!("{line}\n")).collect();
    lines.extend(value.map(|value| format!("deciders: {{ {value} }}\n")));
    save(mesh, "mesh.yaml", lines.concat().as_bytes());
}

/// Saves a replacement, and names it in mesh.yaml.
pub fn configure(mesh: &Mesh, decider: &str, wasm: &[u8]) {
    let path = format!("deciders/{decider}.wasm");
    save(mesh, &path, wasm);
    set_key(mesh, Some(&format!("{decider}: {path}")));
}

/// The status of a decider: first the leader's, then that of each process that runs another.
pub fn rows(mesh: &Mesh, decider: &str) -> Vec<Value> {
    let answer = mesh.client().get("/v1/status");
    let components = answer.json()["components"].as_array().cloned();
    let mut rows = components.unwrap_or_else(|| panic!("{}", answer.text()));
    rows.retain(|row| row["name"] == decider);
    rows
}

/// Waits until every process runs this component, or the built-in decider.
#[track_caller]
pub fn until_running(mesh: &Mesh, decider: &str, wasm: Option<&[u8]>) {
    kgents_tests::poll::until_computed("the switch of a decider", || {
        let [row] = <[Value; 1]>::try_from(rows(mesh, decider)).ok()?;
        let is_running = match wasm {
            Some(wasm) => row["digest"] == digest(wasm),
            None => row["source"].is_null(),
        };
        (is_running && row["warning"].is_null()).then_some(())
    });
}

/// Waits for a warning of the leader with this text, and returns the decider's status.
#[track_caller]
fn until_warned(mesh: &Mesh, decider: &str, text: &str) -> Value {
    until(text, || {
        let row = rows(mesh, decider).swap_remove(0);
        row["warning"].as_str()?.contains(text).then_some(row)
    })
}

fn call(mesh: &Mesh, user: &str) -> Answer {
    mesh.client_of(user).say("/agents/parrot", "hello")
}

#[track_caller]
fn allows(mesh: &Mesh, user: &str) -> bool {
    let answer = call(mesh, user);
    assert!([200, 403].contains(&answer.status), "{}", answer.text());
    answer.status == 200
}

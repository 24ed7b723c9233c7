//! The official clients get the same results directly and through the mesh. The calls, the
//! provider and the permitted differences are in `tests/clients/models`.

use std::fs;
use std::process::Command;

use kgents_tests::process::{free_address, run};
use kgents_tests::python::python;
use kgents_tests::{Sidecar, node, root};

use super::{DEFAULT_LIMIT, start};

/// The command for `differential.py`; `None`, and a skip, if a client cannot be installed.
pub fn script() -> Option<Command> {
    let folder = root().join("tests/clients/models");
    let interpreter = python(&folder.join("requirements.txt"))
        .inspect_err(|why| println!("skipped: openai: {why}"))
        .ok()?;
    let packages = node::installed("clients")
        .inspect_err(|why| println!("skipped: npm: {why}"))
        .ok()?;
    // Node looks for packages next to the script.
    let client = packages.join("models.mjs");
    fs::copy(folder.join("client.mjs"), &client).unwrap();
    let mut command = Command::new(interpreter);
    command
        .arg(folder.join("differential.py"))
        .arg("--node")
        .args([node::program(&packages), client])
        .env("NO_PROXY", "*");
    Some(command)
}

/// Runs the script, and returns how many calls it compared.
pub fn comparisons(script: &mut Command) -> u32 {
    let output = run(script).unwrap_or_else(|differences| panic!("{differences}"));
    output.trim().parse().unwrap()
}

#[test]
#[ignore = "slow"]
fn the_official_clients_get_the_same_results_and_errors_through_the_mesh() {
    let Some(mut script) = script() else {
        return;
    };
    let provider = format!("http://{}", free_address());
    let settings = include_str!("../../clients/models/mesh.yaml").replace("PROVIDER", &provider);
    let mesh = start(&settings, DEFAULT_LIMIT);
    let sidecar = Sidecar::join(&mesh, "writer", None);
    script
        .args(["scripted", &provider])
        .args(["--mesh", mesh.url(), &mesh.token(&["--user", "ada"])])
        .args(["--mesh", sidecar.url(), "any"])
        .args(["--spent", mesh.url(), &mesh.token(&["--user", "eve"])]);
    assert!(comparisons(&mut script) >= 300);
}

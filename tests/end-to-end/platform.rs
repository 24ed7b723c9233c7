//! Runs the demos with a limited virtual address space.

use kgents_tests::process::has;
use kgents_tests::{Mesh, Setup, suite};

/// ARM kernels with 39-bit addresses, such as the Raspberry Pi's, give a process this much.
const ADDRESS_BYTES: u64 = 512 << 30;

fn run_in_small_address_space(arguments: &[&str]) {
    if !has("prlimit") {
        return;
    }
    let mesh = Mesh::folders(Setup {
        launcher: vec!["prlimit".to_owned(), format!("--as={ADDRESS_BYTES}")],
        ..Setup::default()
    });
    let mut kgents = mesh.command();
    // Spin is not in these folders, so components run on the built-in runtime.
    kgents.env("PATH", "/usr/bin:/bin");
    let ran = kgents.args(arguments).output().unwrap();
    assert!(ran.status.success(), "{ran:?}");
}

#[test]
fn the_demo_passes_in_512_gib_of_address_space() {
    run_in_small_address_space(&["demo"]);
}

#[test]
fn the_spin_suite_runs_in_512_gib_of_address_space() {
    suite::compile();
    run_in_small_address_space(&["demo", "--spin"]);
}

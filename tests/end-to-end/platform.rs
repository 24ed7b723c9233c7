//! What differs between the platforms of the packages.

use kgents_tests::process::has;
use kgents_tests::{Mesh, Setup, suite};

#[test]
fn the_demo_passes_on_this_platform() {
    let mesh = Mesh::folders(Setup::default());
    assert_eq!(mesh.json(&["demo"])["ok"], true);
}

/// ARM kernels with 39-bit addresses, such as the Raspberry Pi's, give a process this much.
#[test]
fn the_spin_suite_runs_in_512_gib_of_address_space() {
    if !has("prlimit") {
        return;
    }
    suite::compile();
    let mesh = Mesh::folders(Setup {
        launcher: vec!["prlimit".to_owned(), format!("--as={}", 512_u64 << 30)],
        ..Setup::default()
    });
    let mut demo = mesh.command();
    // Spin is not in these folders, so the suite runs on the built-in runtime.
    demo.env("PATH", "/usr/bin:/bin");
    let ran = demo.args(["demo", "--spin"]).output().unwrap();
    assert!(ran.status.success(), "{ran:?}");
}

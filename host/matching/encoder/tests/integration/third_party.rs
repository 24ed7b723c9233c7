//! Runs the tests of the kernels for 64-bit ARM under QEMU. The other tests would take many minutes.

use std::path::Path;
use std::process::Command;

const TARGET: &str = "aarch64-unknown-linux-gnu";
const LINKER: &str = "aarch64-linux-gnu-gcc";
const EMULATOR: &str = "qemu-aarch64";

/// Where Debian's cross compiler keeps the target's C library.
const SYSROOT: &str = "/usr/aarch64-linux-gnu";

#[test]
#[ignore = "third-party"]
fn vectors_have_the_same_bits_on_arm() {
    let is_installed = |program| Command::new(program).arg("--version").output().is_ok();
    if !is_installed(LINKER) || !is_installed(EMULATOR) {
        println!("skipped: qemu: install the packages qemu-user and gcc-aarch64-linux-gnu");
        return;
    }
    let mut rustup = Command::new("rustup");
    let added = rustup.args(["target", "add", TARGET]).output().unwrap();
    assert!(added.status.success(), "{added:?}");
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("encoder-arm");
    let output = Command::new(env!("CARGO"))
        .args(["test", "--locked", "--package", env!("CARGO_PKG_NAME")])
        .args(["--target", TARGET, "--lib", "--test", "integration"])
        .args(["--", "--show-output", "kernel"])
        .env("CARGO_TARGET_DIR", &folder)
        .env("CARGO_BUILD_BUILD_DIR", &folder)
        .env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", LINKER)
        .env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER", EMULATOR)
        .env("QEMU_LD_PREFIX", SYSROOT)
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}\n{stderr}");
    for test in [
        "multiplies_as_defined",
        "gives_the_bits_of_the_last_release",
    ] {
        assert!(stdout.contains(&format!("{test} ... ok")), "{stdout}");
    }
    // Passes on the skip of a test that has no model.
    for skip in stdout.lines().filter(|line| line.starts_with("skipped:")) {
        println!("{skip}");
    }
}

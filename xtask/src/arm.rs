//! `test arm`: builds optimised binaries for 64-bit ARM Linux, and runs the end-to-end tests of
//! nextest's profile `arm` with them under QEMU. The components are precompiled under QEMU too, by
//! the same programs as on an ARM machine.

use std::env;
use std::path::Path;

use anyhow::{Result, ensure};

use crate::build::{self, Scope};
use crate::nextest::Nextest;
use crate::prerequisites;
use crate::test::{TEST_BINARY, TEST_DECIDERS};
use crate::test_report::TestReport;
use crate::workspace::{Profile, Workspace};

const TARGET: &str = "aarch64-unknown-linux-gnu";
/// The variable in which Cargo looks for the target's linker.
const LINKER_VARIABLE: &str = "CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER";
/// The kernel's rule that starts ARM programs with QEMU. kgents starts itself as a child process, so
/// a runner in front of the command is not enough.
const BINFMT_RULE: &str = "/proc/sys/fs/binfmt_misc/qemu-aarch64";
/// The C library's loader, where QEMU looks for it without an environment variable. Tests clear those.
const LOADER: &str = "/etc/qemu-binfmt/aarch64/lib/ld-linux-aarch64.so.1";

/// Checks that this machine can build and start ARM programs.
///
/// # Errors
/// When it cannot, with the commands that set it up.
pub fn check_prerequisites() -> Result<()> {
    let has_emulator = [BINFMT_RULE, LOADER].map(Path::new).map(Path::exists) == [true; 2];
    ensure!(
        has_emulator && env::var_os(LINKER_VARIABLE).is_some(),
        "`test arm` needs a cross compiler and QEMU. On Debian, run:\n  \
         sudo apt-get install gcc-aarch64-linux-gnu qemu-user-binfmt\n  \
         sudo mkdir -p /etc/qemu-binfmt && sudo ln -s /usr/aarch64-linux-gnu /etc/qemu-binfmt/aarch64\n  \
         export {LINKER_VARIABLE}=aarch64-linux-gnu-gcc"
    );
    prerequisites::ensure(&[TARGET])
}

/// Builds the ARM binaries, and runs the tests.
///
/// # Errors
/// The first step of the build that failed.
pub fn run(workspace: &Workspace) -> Result<TestReport> {
    let arm = workspace.in_profile(Profile::Release).for_target(TARGET);
    build::cli(&arm, Scope::Embedded)?;
    build::sidecar(&arm)?;
    let nextest = Nextest::install(workspace)?;
    let mut command = nextest.command("arm");
    command.args(["--workspace", "--test", "end-to-end", "--test-threads=1"]);
    command.env(TEST_BINARY, arm.binary("kgents"));
    command.env(TEST_DECIDERS, &arm.components);
    nextest.run("arm", command)
}

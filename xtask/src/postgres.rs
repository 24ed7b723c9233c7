//! Installs the PostgreSQL that tests start, if the machine has none.

use std::fs;
use std::process::Command;

use crate::workspace::{Workspace, headline, succeeds};

/// The oldest version that kgents supports.
const VERSION_MIN: u32 = 15;

/// Installs conda-forge's build into the target folder. Without `micromamba`, or if that fails, the
/// tests report a skip.
pub fn install(workspace: &Workspace) {
    let prefix = workspace.target.join("postgresql");
    let debian = fs::read_dir("/usr/lib/postgresql").into_iter().flatten();
    let has_debian = debian.flatten().any(|entry| {
        let version = entry.file_name().to_string_lossy().parse::<u32>();
        version.is_ok_and(|version| version >= VERSION_MIN)
            && entry.path().join("bin/postgres").is_file()
    });
    if has_debian
        || prefix.join("bin/postgres").is_file()
        || succeeds(Command::new("postgres").arg("--version"))
    {
        return;
    }
    if !succeeds(Command::new("micromamba").arg("--version")) {
        return;
    }
    headline("PostgreSQL");
    let mut create = Command::new("micromamba");
    create.args([
        "create",
        "-q",
        "-y",
        "-c",
        "conda-forge",
        "postgresql",
        "-p",
    ]);
    if !create.arg(prefix).status().is_ok_and(|it| it.success()) {
        eprintln!(
            "cannot install PostgreSQL with `micromamba`, so its tests are skipped; install it with\n  \
             apt-get install postgresql"
        );
    }
}

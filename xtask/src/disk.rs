//! Stops a command before it builds, if the disk is too small for the build.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::workspace::Workspace;

/// Space for the components and the binary in one profile, in GB.
pub const BINARY_GB: u64 = 7;
/// Space for those, the lints, the test binaries and what the tests install, in GB.
pub const TESTS_GB: u64 = 20;
/// Space for a rebuild, in GB.
const REBUILD_GB: u64 = 2;
const KIB_PER_GB: u64 = 1_000_000_000 / 1024;

/// Checks that the target folder has room for a build of `needed_gb`, less what is already built.
///
/// # Errors
/// When it has not, or `df` fails.
pub fn ensure(workspace: &Workspace, needed_gb: u64) -> Result<()> {
    let target = &workspace.target;
    let existing = target.ancestors().find(|folder| folder.exists());
    let free_kib =
        measure("df", existing.unwrap_or(target), 3).context("`df` gave no free space")?;
    if free_kib >= needed_gb * KIB_PER_GB {
        return Ok(());
    }
    let built_kib = measure("du", &target.join(workspace.profile.folder()), 0).unwrap_or(0);
    check(needed_gb, built_kib, free_kib)
        .with_context(|| format!("too little disk space for `{}`", target.display()))
}

fn check(needed_gb: u64, built_kib: u64, free_kib: u64) -> Result<()> {
    let missing_gb = needed_gb.saturating_sub(built_kib / KIB_PER_GB);
    let missing_gb = missing_gb.max(REBUILD_GB);
    let free_gb = free_kib / KIB_PER_GB;
    ensure!(
        free_gb >= missing_gb,
        "the build needs {missing_gb} GB, and {free_gb} GB are free; free some, for example with \
         `cargo clean`, or set CARGO_TARGET_DIR to a folder on another disk"
    );
    Ok(())
}

/// A column of the last line that `df` or `du` prints for `path`, in KiB.
fn measure(program: &str, path: &Path, column: usize) -> Option<u64> {
    let flags = if program == "df" { "-Pk" } else { "-sk" };
    let output = Command::new(program).arg(flags).arg(path).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let mut columns = text.lines().last()?.split_whitespace();
    columns.nth(column)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::Profile;

    #[test]
    fn what_is_built_counts_towards_the_space_but_a_rebuild_needs_some() {
        for (built, free, fits) in [(0, 20, true), (0, 19, false), (15, 5, true), (30, 1, false)] {
            let result = check(20, built * KIB_PER_GB, free * KIB_PER_GB);
            assert_eq!(result.is_ok(), fits, "{built} built, {free} free");
        }
    }

    #[test]
    fn too_small_a_disk_stops_the_build_with_the_fix() {
        let folder = tempfile::tempdir().unwrap();
        let mut workspace = Workspace::find(Profile::Dev).unwrap();
        workspace.target = folder.path().join("not/yet/there");
        ensure(&workspace, 0).unwrap();
        let error = format!("{:#}", ensure(&workspace, 1 << 30).unwrap_err());
        assert!(error.contains("needs 1073741824 GB"), "{error}");
        assert!(error.contains("CARGO_TARGET_DIR"), "{error}");
    }
}

//! `dist --verify`: unpacks every package that the checksums name, and uses it from an empty folder.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::{BINARY, CHECKSUMS, LICENSE, TARBALL_SUFFIX, share};
use crate::workspace::{output, read_text, step};
use crate::{licenses, model};

/// Files that every package has, under its prefix.
const EXPECTED: [&str; 6] = [
    LICENSE,
    licenses::PACKAGED,
    model::PACKAGED_NOTICE,
    "share/bash-completion/completions/kgents",
    "share/kgents/docs/tutorial.md",
    "share/man/man1/kgents-demo.1.gz",
];

/// Verifies the packages in `dist`.
///
/// # Errors
/// The first step that failed.
pub fn run(dist: &Path) -> Result<()> {
    let sums = read_text(&dist.join(CHECKSUMS));
    let sums = sums.context("nothing to verify; run `cargo xtask dist`")?;
    let mut check = Command::new("sha256sum");
    check.current_dir(dist).args(["--strict", "-c", CHECKSUMS]);
    step("checksums", &mut check)?;
    for (_, file) in sums.lines().filter_map(|line| line.split_once("  ")) {
        let unpacked = tempfile::tempdir()?;
        let (program, flag, prefix) = match file.strip_suffix(TARBALL_SUFFIX) {
            Some(name) => ("tar", "-xf", name),
            None => ("dpkg-deb", "--extract", "usr"),
        };
        let mut unpack = Command::new(program);
        unpack.current_dir(&unpacked).arg(flag).arg(dist.join(file));
        output(unpack.args((program == "dpkg-deb").then_some(".")))?;
        verify(file, &unpacked.path().join(prefix))?;
        println!("verified {file}");
    }
    Ok(())
}

/// Runs the demos as a user without Rust would, and then compiles a rule with this machine's `rustc`.
fn verify(file: &str, prefix: &Path) -> Result<()> {
    for path in EXPECTED {
        ensure!(prefix.join(path).is_file(), "`{file}` lacks `{path}`");
    }
    let home = tempfile::tempdir()?;
    let kgents = |arguments: &[&str]| {
        let mut kgents = Command::new(prefix.join(BINARY));
        kgents.current_dir(&home).args(arguments).env_clear();
        kgents.env("HOME", home.path());
        kgents.env("PATH", prefix.join("bin"));
        kgents
    };
    for arguments in [
        &["encoder", "status"][..],
        &["demo"],
        &["demo", "--sidecars"],
        &["demo", "--spin"],
    ] {
        let title = format!("{file}: kgents {}", arguments.join(" "));
        step(&title, &mut kgents(arguments))?;
    }
    let sysroot = output(Command::new("rustc").args(["--print", "sysroot"]))?;
    let mut build = kgents(&["reflex", "build"]);
    build.arg(
        prefix
            .join(share::PACKAGED)
            .join("reflexes/mask-secrets.yaml"),
    );
    build.env("PATH", Path::new(sysroot.trim()).join("bin"));
    step(&format!("{file}: kgents reflex build"), &mut build)
}

//! Makes a Debian package of a staged tree.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::{BINARY, reset_modes};
use crate::workspace::{VERSION, output, source_url, step, write};

/// The flags of `dpkg-deb` for a release. Ubuntu's default, zstd, is larger and needs Debian 12.
pub const SMALLEST: [&str; 2] = ["-Zxz", "-z9"];
/// The flags of `dpkg-deb` for a test.
pub const FASTEST: [&str; 2] = ["-Zgzip", "-z1"];

/// The name of the package for this architecture, as Debian names it.
pub fn file_name(architecture: &str) -> String {
    format!("kgents_{VERSION}_{architecture}.deb")
}

/// Moves `tree` to `/usr` of a Debian package, and returns the package's file name. `compression`
/// is [`SMALLEST`] or [`FASTEST`].
///
/// # Errors
/// The first step that failed.
pub fn package(staging: &Path, tree: &Path, dist: &Path, compression: [&str; 2]) -> Result<String> {
    // dpkg-shlibdeps only runs in what looks like a source package.
    write(&staging.join("debian/control"), b"")?;
    let root = staging.join("debian/kgents");
    let usr = root.join("usr");
    fs::create_dir_all(root.join("DEBIAN"))
        .and_then(|()| fs::rename(tree, &usr))
        // Debian uses different paths for these two.
        .and_then(|()| {
            let zsh = usr.join("share/zsh");
            fs::rename(zsh.join("site-functions"), zsh.join("vendor-completions"))?;
            let doc = usr.join("share/doc/kgents");
            fs::copy(doc.join("LICENSE"), doc.join("copyright"))
        })
        .with_context(|| format!("cannot create `{}`", root.display()))?;
    // The system's libraries come first. Those of another compiler belong to no package.
    let multiarch = output(Command::new("dpkg-architecture").arg("-qDEB_HOST_MULTIARCH"))?;
    let mut shlibdeps = Command::new("dpkg-shlibdeps");
    shlibdeps.current_dir(staging).arg("-O");
    shlibdeps.arg(format!("-l/lib/{}", multiarch.trim()));
    let depends = output(shlibdeps.arg(usr.join(BINARY)))?;
    let depends = depends.trim().trim_start_matches("shlibs:Depends=");
    let architecture = output(Command::new("dpkg").arg("--print-architecture"))?;
    let architecture = architecture.trim();
    // `~` sorts a pre-release before its release.
    let debian_version = VERSION.replace('-', "~");
    let homepage = source_url().map_or_else(String::new, |url| format!("Homepage: {url}\n"));
    let control = format!(
        "Package: kgents\n\
         Version: {debian_version}\n\
         Architecture: {architecture}\n\
         Maintainer: kgents maintainers <maintainers@kgents.invalid>\n\
         Depends: {depends}\n\
         Recommends: ca-certificates\n\
         Section: net\n\
         Priority: optional\n\
         {homepage}\
         Description: agent mesh with routing, policies, budgets and an audit log\n \
         kgents routes A2A and MCP requests to agents, authorizes them with Cedar\n \
         policies, enforces budgets and records a tamper-evident audit log.\n"
    );
    write(&root.join("DEBIAN/control"), control.as_bytes())?;
    reset_modes(&root)?;
    let file = file_name(architecture);
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.args(compression)
        .args(["--root-owner-group", "--build"]);
    step("Debian package", dpkg.arg(&root).arg(dist.join(&file)))?;
    Ok(file)
}

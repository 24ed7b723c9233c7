//! `dist`: writes the release tarball, the Debian package and their checksums to `target/dist`.
//!
//! Both contain the same tree: `bin/kgents`, and the sentence encoder, completions, man pages and
//! documents under `share/`. It needs GNU `tar` and `sha256sum`, and `dpkg-dev` for the Debian package.

mod man;

use std::env::consts::{ARCH, OS};
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use flate2::{Compression, write::GzEncoder};

use crate::build::{self, Scope};
use crate::model;
use crate::workspace::{Workspace, headline, output, read, source_url, step, succeeds, write};

const BINARY: &str = "bin/kgents";
const CHECKSUMS: &str = "SHA256SUMS";
const DOCUMENTS: [&str; 2] = ["LICENSE", "README.md"];
/// Each shell, and where it looks for completions under a prefix.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/kgents"),
    ("zsh", "share/zsh/site-functions/_kgents"),
    ("fish", "share/fish/vendor_completions.d/kgents.fish"),
];

/// What to package, or whether to verify instead.
#[derive(clap::Args)]
pub struct Arguments {
    /// Build nothing: check the checksums in `target/dist`, unpack each package into a
    /// temporary folder, and run its `kgents demo` on a PATH without Rust.
    #[arg(long)]
    verify: bool,
    /// Package this binary instead of building one.
    #[arg(long, value_name = "PATH", conflicts_with = "verify")]
    binary: Option<PathBuf>,
}

impl Arguments {
    /// Whether the command compiles.
    pub fn builds(&self) -> bool {
        !self.verify && self.binary.is_none()
    }
}

/// Writes the packages, or verifies them.
///
/// # Errors
/// The first step that failed.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<()> {
    let dist = workspace.target.join("dist");
    if arguments.verify {
        return verify(&dist);
    }
    let binary = match &arguments.binary {
        Some(binary) => binary.clone(),
        None => {
            build::cli(workspace, Scope::Embedded)?;
            workspace.binary("kgents")
        }
    };
    let staging = tempfile::tempdir_in(&workspace.target)
        .with_context(|| format!("cannot write to `{}`", workspace.target.display()))?;
    let name = package_name();
    let tree = staging.path().join(&name);
    stage(&workspace.root, &binary, &tree)?;

    remove_packages(&dist).with_context(|| format!("cannot clear `{}`", dist.display()))?;
    let tarball = format!("{name}.tar.gz");
    let mut tar = Command::new("tar");
    tar.current_dir(staging.path());
    tar.args(["--owner=0", "--group=0", "--numeric-owner", "-czf"]);
    step("tarball", tar.arg(dist.join(&tarball)).arg(&name))?;
    let mut files = vec![tarball];
    if succeeds(Command::new("dpkg-shlibdeps").arg("--version")) {
        files.push(debian_package(staging.path(), &tree, &dist)?);
    } else {
        eprintln!("skipped: Debian package: `dpkg-dev` is not installed");
    }
    let sums = output(Command::new("sha256sum").current_dir(&dist).args(&files))?;
    write(&dist.join(CHECKSUMS), sums.as_bytes())?;
    for file in files.iter().map(String::as_str).chain([CHECKSUMS]) {
        println!("{}", dist.join(file).display());
    }
    Ok(())
}

fn package_name() -> String {
    format!("kgents-{}-{ARCH}-{OS}", env!("CARGO_PKG_VERSION"))
}

/// The path of the tarball.
pub fn tarball(workspace: &Workspace) -> PathBuf {
    let file = format!("dist/{}.tar.gz", package_name());
    workspace.target.join(file)
}

/// Writes a Debian package of the binary under test into `folder`, and returns its path.
///
/// # Errors
/// The first step that failed.
pub fn test_package(workspace: &Workspace, folder: &Path) -> Result<PathBuf> {
    let tree = folder.join("tree");
    stage(&workspace.root, &workspace.binary("kgents"), &tree)?;
    Ok(folder.join(debian_package(folder, &tree, folder)?))
}

/// Removes earlier packages, and leaves the rest: Cargo's `dist` profile builds in the same folder.
fn remove_packages(dist: &Path) -> std::io::Result<()> {
    fs::create_dir_all(dist)?;
    for entry in fs::read_dir(dist)? {
        let path = entry?.path();
        if path
            .extension()
            .is_some_and(|end| end == "gz" || end == "deb")
        {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

/// Lays out everything that is shipped under `tree`.
fn stage(checkout: &Path, binary: &Path, tree: &Path) -> Result<()> {
    headline("completions and man pages");
    let kgents = tree.join(BINARY);
    write(&kgents, &read(binary)?)?;
    output(Command::new("chmod").arg("755").arg(&kgents))?;
    // The help shows the values of environment variables, which must not be shipped.
    let print = |arguments: &[&str]| output(Command::new(&kgents).env_clear().args(arguments));
    for (shell, path) in COMPLETIONS {
        write(&tree.join(path), print(&["completions", shell])?.as_bytes())?;
    }
    for (name, page) in man::pages(&print)? {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::best());
        gzip.write_all(page.as_bytes())?;
        let path = tree.join(format!("share/man/man1/{name}.1.gz"));
        write(&path, &gzip.finish()?)?;
    }
    for name in DOCUMENTS {
        let path = tree.join("share/doc/kgents").join(name);
        write(&path, &read(&checkout.join(name))?)?;
    }
    let encoder = model::install(Command::new(&kgents))?;
    write(&tree.join(model::PACKAGED), &read(&encoder)?)?;
    let notice = read(&checkout.join(model::NOTICE))?;
    write(&tree.join(model::PACKAGED_NOTICE), &notice)?;
    reset_modes(tree)
}

/// Makes the modes independent of the umask.
fn reset_modes(tree: &Path) -> Result<()> {
    output(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(tree)).map(drop)
}

/// Moves `tree` to `/usr` of a Debian package, and returns the package's file name.
fn debian_package(staging: &Path, tree: &Path, dist: &Path) -> Result<String> {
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
    let mut shlibdeps = Command::new("dpkg-shlibdeps");
    let depends = output(
        shlibdeps
            .current_dir(staging)
            .arg("-O")
            .arg(usr.join(BINARY)),
    )?;
    let depends = depends.trim().trim_start_matches("shlibs:Depends=");
    let architecture = output(Command::new("dpkg").arg("--print-architecture"))?;
    let architecture = architecture.trim();
    let version = env!("CARGO_PKG_VERSION");
    // `~` sorts a pre-release before its release.
    let debian_version = version.replace('-', "~");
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
    let file = format!("kgents_{version}_{architecture}.deb");
    let mut dpkg = Command::new("dpkg-deb");
    // Every dpkg reads gzip; Ubuntu's default, zstd, needs Debian 12.
    dpkg.args(["--root-owner-group", "-Zgzip", "--build"]);
    step("Debian package", dpkg.arg(&root).arg(dist.join(&file)))?;
    Ok(file)
}

/// Unpacks every package that the checksums name, and runs its demo in an empty folder, as a user
/// without Rust would.
fn verify(dist: &Path) -> Result<()> {
    let sums = read(&dist.join(CHECKSUMS)).context("nothing to verify; run `cargo xtask dist`")?;
    let mut check = Command::new("sha256sum");
    check.current_dir(dist).args(["--strict", "-c", CHECKSUMS]);
    step("checksums", &mut check)?;
    let sums = String::from_utf8_lossy(&sums);
    for (_, file) in sums.lines().filter_map(|line| line.split_once("  ")) {
        let unpacked = tempfile::tempdir()?;
        let elsewhere = tempfile::tempdir()?;
        let (program, flag, prefix) = match file.strip_suffix(".tar.gz") {
            Some(name) => ("tar", "-xzf", name),
            None => ("dpkg-deb", "--extract", "usr"),
        };
        let mut unpack = Command::new(program);
        unpack.current_dir(&unpacked).arg(flag).arg(dist.join(file));
        output(unpack.args((program == "dpkg-deb").then_some(".")))?;
        let prefix = unpacked.path().join(prefix);
        for path in [
            "share/man/man1/kgents-demo.1.gz",
            "share/doc/kgents/LICENSE",
            model::PACKAGED_NOTICE,
            "share/bash-completion/completions/kgents",
        ] {
            ensure!(prefix.join(path).is_file(), "`{file}` lacks `{path}`");
        }
        let kgents = |arguments: &[&str]| {
            let mut kgents = Command::new(prefix.join(BINARY));
            kgents.current_dir(&elsewhere).args(arguments).env_clear();
            kgents
                .env("HOME", elsewhere.path())
                .env("PATH", prefix.join("bin"));
            kgents
        };
        step(
            &format!("sentence encoder of {file}"),
            &mut kgents(&["encoder", "status"]),
        )?;
        let mut demo = kgents(&["demo"]);
        step(&format!("demo from {file}"), &mut demo)?;
        step(&format!("Spin suite from {file}"), demo.arg("--spin"))?;
        println!("verified {file}");
    }
    Ok(())
}

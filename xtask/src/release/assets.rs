//! Writes the files that are attached to a release.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::{installers, sbom};
use crate::dist::{self, CHECKSUMS, TARBALL_SUFFIX};
use crate::workspace::{
    VERSION, Workspace, file_names, headline, output, sha256, source_url, write,
};
use crate::{dependencies, licenses};

/// A platform that gets a tarball.
pub struct Platform {
    /// As `std::env::consts` names them.
    pub architecture: &'static str,
    pub system: &'static str,
    /// Rust's name for the target.
    pub target: &'static str,
    /// The architecture of its Debian package, if it has one.
    debian: Option<&'static str>,
}

/// The platforms of a release.
pub const PLATFORMS: [Platform; 4] = [
    Platform {
        architecture: "x86_64",
        system: "linux",
        target: "x86_64-unknown-linux-gnu",
        debian: Some("amd64"),
    },
    Platform {
        architecture: "aarch64",
        system: "linux",
        target: "aarch64-unknown-linux-gnu",
        debian: Some("arm64"),
    },
    Platform {
        architecture: "x86_64",
        system: "macos",
        target: "x86_64-apple-darwin",
        debian: None,
    },
    Platform {
        architecture: "aarch64",
        system: "macos",
        target: "aarch64-apple-darwin",
        debian: None,
    },
];

impl Platform {
    /// The folder inside the tarball.
    pub fn folder(&self) -> String {
        dist::package_name(self.architecture, self.system)
    }

    /// The tarball's file name.
    pub fn tarball(&self) -> String {
        format!("{}{TARBALL_SUFFIX}", self.folder())
    }

    /// The file names of all its packages.
    pub fn packages(&self) -> Vec<String> {
        let debian = self.debian.map(dist::debian::file_name);
        debian.into_iter().chain([self.tarball()]).collect()
    }
}

/// The folder of the files.
pub fn folder(workspace: &Workspace) -> PathBuf {
    workspace.target.join("publish")
}

/// Empties the folder, and writes all files that need no registry: the packages in `target/dist`, their
/// installers for downloads from `repository`, the licences and the bill of materials.
///
/// # Errors
/// When this machine's tarball is missing, or a file cannot be written.
pub fn write_all(workspace: &Workspace, repository: &str) -> Result<()> {
    let own_tarball = dist::tarball(workspace);
    ensure!(
        own_tarball.is_file(),
        "`{}` is missing; run `cargo xtask dist`",
        own_tarball.display()
    );
    headline("files of the release");
    let folder = folder(workspace);
    if folder.exists() {
        fs::remove_dir_all(&folder)
            .with_context(|| format!("cannot clear `{}`", folder.display()))?;
    }
    fs::create_dir(&folder).with_context(|| format!("cannot create `{}`", folder.display()))?;
    for file in PLATFORMS.iter().flat_map(Platform::packages) {
        let package = own_tarball.with_file_name(&file);
        if package.is_file() {
            fs::copy(&package, folder.join(&file))
                .with_context(|| format!("cannot copy `{}`", package.display()))?;
        } else {
            eprintln!("skipped: {file}: it is not in target/dist");
        }
    }
    let mut tarballs = Vec::new();
    for platform in &PLATFORMS {
        let file = folder.join(platform.tarball());
        if file.is_file() {
            tarballs.push((platform, sha256(&file)?));
        }
    }
    let crates = dependencies::shipped(workspace, &PLATFORMS.map(|platform| platform.target))?;
    for (name, text) in [
        ("kgents.rb", installers::homebrew(repository, &tarballs)?),
        (
            "binstall.toml",
            installers::binstall(repository, &tarballs)?,
        ),
        (
            "THIRD-PARTY-LICENSES.txt",
            licenses::text(&workspace.root, &crates)?,
        ),
        (
            &format!("kgents-{VERSION}.cdx.json"),
            format!("{:#}\n", sbom::cyclonedx(&crates)?),
        ),
    ] {
        write(&folder.join(name), text.as_bytes())?;
    }
    Ok(())
}

/// Writes the provenance of the files and of the `pushed` references with their digests, and then the
/// checksums of all files.
///
/// # Errors
/// When a file cannot be read or written.
pub fn finish(workspace: &Workspace, pushed: Vec<(String, String)>) -> Result<()> {
    let folder = folder(workspace);
    let mut subjects = pushed;
    for name in file_names(&folder)? {
        let digest = sha256(&folder.join(&name))?;
        subjects.push((name, digest));
    }
    let statement = format!("{:#}\n", provenance(workspace, &subjects)?);
    write(
        &folder.join(format!("kgents-{VERSION}.provenance.json")),
        statement.as_bytes(),
    )?;
    let mut sha256sum = Command::new("sha256sum");
    let sums = output(sha256sum.current_dir(&folder).args(file_names(&folder)?))?;
    write(&folder.join(CHECKSUMS), sums.as_bytes())
}

/// An unsigned in-toto statement with SLSA provenance: the commit, the compiler and the run that
/// produced these subjects.
fn provenance(workspace: &Workspace, subjects: &[(String, String)]) -> Result<Value> {
    let print = |program: &str, arguments: &[&str]| {
        let mut command = Command::new(program);
        let printed = output(command.current_dir(&workspace.root).args(arguments))?;
        anyhow::Ok(printed.trim().to_owned())
    };
    let repository = source_url().unwrap_or_else(|| super::rehearsal::REPOSITORY.to_owned());
    let run = std::env::var("GITHUB_RUN_ID").map_or_else(
        |_| "local".to_owned(),
        |id| format!("{repository}/actions/runs/{id}"),
    );
    let workflow = format!("{repository}/.github/workflows/release.yml");
    let subjects = subjects.iter();
    let subjects =
        subjects.map(|(name, digest)| json!({ "name": name, "digest": { "sha256": digest } }));
    let source = json!({
        "uri": format!("git+{repository}"),
        "digest": { "gitCommit": print("git", &["rev-parse", "HEAD"])? },
    });
    Ok(json!({
        "_type": "https://in-toto.io/Statement/v1",
        "subject": subjects.collect::<Vec<_>>(),
        "predicateType": "https://slsa.dev/provenance/v1",
        "predicate": {
            "buildDefinition": {
                "buildType": workflow,
                "externalParameters": { "version": VERSION },
                "internalParameters": { "rustc": print("rustc", &["--version"])? },
                "resolvedDependencies": [source],
            },
            "runDetails": { "builder": { "id": workflow }, "metadata": { "invocationId": run } },
        },
    }))
}

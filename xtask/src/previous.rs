//! `previous`: builds earlier releases from their commits, for the upgrade tests. Only the
//! binaries and the components are kept, in `target/releases/COMMIT`.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::disk;
use crate::workspace::{Workspace, output, read, step};

const BINARIES: [&str; 2] = ["kgents", "kgents-sidecar"];
/// Has a folder `release-N` for each release.
const RELEASES: &str = "tests/compatibility";

/// Builds these revisions, or else the previous release, and prints the path of each `kgents`.
///
/// # Errors
/// A revision that the checkout lacks, or the first step that failed.
pub fn run(workspace: &Workspace, revisions: &[String]) -> Result<()> {
    let revisions = if revisions.is_empty() {
        vec![revision(workspace)?]
    } else {
        revisions.to_vec()
    };
    let commits = revisions.iter().map(|name| resolve(workspace, name));
    let commits = commits.collect::<Result<Vec<_>>>()?;
    build(workspace, &commits)?;
    for commit in &commits {
        println!("{}", binary(workspace, commit).display());
    }
    Ok(())
}

/// The revision of the previous release: the file `commit` in the last `release-N` folder.
///
/// # Errors
/// When that file cannot be read.
pub fn revision(workspace: &Workspace) -> Result<String> {
    let releases = workspace.root.join(RELEASES);
    let folders = (1..).map(|number| releases.join(format!("release-{number}")));
    let last = folders.take_while(|folder| folder.is_dir()).last();
    let last = last.with_context(|| format!("`{RELEASES}` has no release"))?;
    let text = read(&last.join("commit"))?;
    Ok(String::from_utf8_lossy(&text).trim().to_owned())
}

/// The full id of a revision's commit.
///
/// # Errors
/// When the checkout lacks it. The message is one line, and says how to get it.
pub fn resolve(workspace: &Workspace, revision: &str) -> Result<String> {
    ensure!(
        workspace.root.join(".git").exists(),
        "commit `{revision}` is needed, and these sources have no history; clone the repository with git"
    );
    let mut parse = git(workspace, "rev-parse");
    parse.args(["--verify", "--quiet", &format!("{revision}^{{commit}}")]);
    let parsed = parse.output().context("cannot start `git`")?;
    if parsed.status.success() {
        return Ok(String::from_utf8_lossy(&parsed.stdout).trim().to_owned());
    }
    if output(git(workspace, "rev-parse").arg("--is-shallow-repository"))?.trim() == "true" {
        bail!("this shallow clone lacks commit `{revision}`; run `git fetch --unshallow`");
    }
    bail!("this clone has no commit `{revision}`; fetch the branch that has it")
}

/// The `kgents` of a commit that was built. Its `kgents-sidecar` and the folder `components`, which
/// has the sidecar's deciders, lie beside it.
pub fn binary(workspace: &Workspace, commit: &str) -> PathBuf {
    folder(workspace).join(commit).join("kgents")
}

/// Builds the commits that have no binaries yet. They share the builds of third-party crates,
/// which are deleted unless a step fails.
///
/// # Errors
/// The first step that failed.
pub fn build(workspace: &Workspace, commits: &[String]) -> Result<()> {
    let releases = folder(workspace);
    let lock = fs::create_dir_all(&releases).and_then(|()| File::create(releases.join("lock")));
    let _lock = lock
        .and_then(|file| file.lock().map(|()| file))
        .with_context(|| format!("cannot lock `{}`", releases.display()))?;
    let scratch = releases.join("build");
    for commit in commits {
        if !binary(workspace, commit).is_file() {
            disk::ensure(&checkout(workspace, &scratch), disk::BINARY_GB)?;
            build_one(workspace, commit, &scratch)?;
        }
    }
    remove(&scratch)
}

fn build_one(workspace: &Workspace, commit: &str, scratch: &Path) -> Result<()> {
    let old = checkout(workspace, scratch);
    remove(&old.root)?;
    remove(&old.components)?;
    unpack(workspace, commit, &old.root)?;
    let cargo = |subcommand| {
        let mut cargo = old.cargo(subcommand);
        cargo
            .arg("--manifest-path")
            .arg(old.root.join("Cargo.toml"));
        // A user's configuration or CI may name a shared folder. Cargo would then mistake the
        // earlier release's crates for the checkout's.
        cargo.env("CARGO_BUILD_BUILD_DIR", &old.target);
        cargo.env("CARGO_INCREMENTAL", "0");
        cargo
    };
    step(
        &format!("release {commit}: components"),
        cargo("run").args(["--package", "xtask", "--", "bootstrap"]),
    )?;
    step(
        &format!("release {commit}: binaries"),
        cargo("build")
            .arg("--workspace")
            .args(BINARIES.map(|name| format!("--bin={name}"))),
    )?;
    // The folder appears at once, so an interrupted build is never taken for a whole one.
    let staged = scratch.join("staged");
    let kept = folder(workspace).join(commit);
    remove(&staged)?;
    remove(&kept)?;
    let keep = || -> io::Result<()> {
        fs::create_dir_all(&staged)?;
        fs::rename(&old.components, staged.join("components"))?;
        for name in BINARIES {
            fs::copy(old.binary(name), staged.join(name))?;
        }
        fs::rename(&staged, &kept)
    };
    keep().with_context(|| format!("cannot write `{}`", kept.display()))
}

/// The place where an earlier release is unpacked and built.
fn checkout(workspace: &Workspace, scratch: &Path) -> Workspace {
    Workspace {
        root: scratch.join("source"),
        target: scratch.join("target"),
        components: scratch.join("target/components"),
        ..workspace.clone()
    }
}

/// Writes the files of a commit with the present time. With the commit's time, cargo would reuse
/// the crates of the release that was built before.
fn unpack(workspace: &Workspace, commit: &str, destination: &Path) -> Result<()> {
    let file = tempfile::NamedTempFile::new().context("cannot create a temporary file")?;
    let mut export = git(workspace, "archive");
    export.args(["--format=tar", "--output"]).arg(file.path());
    output(export.arg(commit))?;
    let mut archive = tar::Archive::new(file);
    archive.set_preserve_mtime(false);
    archive
        .unpack(destination)
        .with_context(|| format!("cannot write `{}`", destination.display()))
}

fn folder(workspace: &Workspace) -> PathBuf {
    workspace.target.join("releases")
}

fn git(workspace: &Workspace, subcommand: &str) -> Command {
    let mut git = Command::new("git");
    git.current_dir(&workspace.root).arg(subcommand);
    git
}

fn remove(folder: &Path) -> Result<()> {
    if !folder.exists() {
        return Ok(());
    }
    fs::remove_dir_all(folder).with_context(|| format!("cannot delete `{}`", folder.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::{Profile, succeeds, write};

    const BOOTSTRAP: &str = r#"fn main() { std::fs::create_dir(std::env::var("KGENTS_COMPONENTS").unwrap()).unwrap() }"#;

    fn workspace(root: &Path) -> Workspace {
        Workspace {
            root: root.to_owned(),
            target: root.join("target"),
            ..Workspace::find(Profile::Dev).unwrap()
        }
    }

    fn has_git() -> bool {
        let has_git = succeeds(Command::new("git").arg("--version"));
        if !has_git {
            println!("skipped: git: not installed");
        }
        has_git
    }

    /// Commits, with a date long ago, a project whose binaries print `text`.
    fn commit(workspace: &Workspace, text: &str) -> String {
        let program = format!("fn main() {{ print!({text:?}) }}");
        for (file, text) in [
            (
                "Cargo.toml",
                "[package]\nname = 'xtask'\nedition = '2024'\ndefault-run = 'xtask'\n[workspace]",
            ),
            ("src/main.rs", BOOTSTRAP),
            ("src/bin/kgents.rs", &program),
            ("src/bin/kgents-sidecar.rs", &program),
        ] {
            write(&workspace.root.join(file), text.as_bytes()).unwrap();
        }
        output(git(workspace, "init").arg("--quiet")).unwrap();
        output(git(workspace, "add").args(["Cargo.toml", "src"])).unwrap();
        let mut commit = git(workspace, "commit");
        for role in ["AUTHOR", "COMMITTER"] {
            commit.env(format!("GIT_{role}_NAME"), "ada");
            commit.env(format!("GIT_{role}_EMAIL"), "ada@example.com");
            commit.env(format!("GIT_{role}_DATE"), "2020-01-01T00:00:00Z");
        }
        output(commit.args(["--no-gpg-sign", "--no-verify", "-m", text])).unwrap();
        resolve(workspace, "HEAD").unwrap()
    }

    #[test]
    fn each_release_gets_its_own_binaries_and_is_built_once() {
        if !has_git() {
            return;
        }
        let root = tempfile::tempdir().unwrap();
        let workspace = workspace(root.path());
        let texts = ["first", "second"];
        let commits = texts.map(|text| commit(&workspace, text));
        build(&workspace, &commits).unwrap();
        assert!(!folder(&workspace).join("build").exists());
        // Another build would need the history.
        fs::remove_dir_all(root.path().join(".git")).unwrap();
        build(&workspace, &commits).unwrap();
        for (commit, text) in commits.iter().zip(texts) {
            for name in BINARIES {
                let program = binary(&workspace, commit).with_file_name(name);
                assert_eq!(output(&mut Command::new(program)).unwrap(), text);
            }
        }
    }

    #[test]
    fn a_checkout_without_the_commit_says_how_to_get_it() {
        if !has_git() {
            return;
        }
        let root = tempfile::tempdir().unwrap();
        let full = workspace(root.path());
        let [first, _] = ["first", "second"].map(|text| commit(&full, text));
        let url = format!("file://{}", root.path().display());
        output(git(&full, "clone").args(["--quiet", "--depth=1", &url, "shallow"])).unwrap();
        for (folder, revision, advice) in [
            ("shallow", first.as_str(), "git fetch --unshallow"),
            ("src", &first, "clone the repository"),
            ("", "absent", "fetch the branch"),
        ] {
            let error = resolve(&workspace(&root.path().join(folder)), revision).unwrap_err();
            assert!(error.to_string().contains(advice), "{error}");
        }
    }

    #[test]
    fn the_last_release_names_its_commit() {
        let revision = revision(&Workspace::find(Profile::Dev).unwrap()).unwrap();
        assert_eq!(revision.len(), 40, "{revision}");
    }
}

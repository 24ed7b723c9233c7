//! Paths of the checkout, and helpers that run commands and access files.

use std::collections::BTreeSet;
use std::env;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::Instant;

use anyhow::{Context, Result};

/// The version of every crate, package, image and chart.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The packages of the binary, the sidecar and the two build tools.
const OPTIMISED_PACKAGES: [&str; 4] = [
    "kgents",
    "kgents-sidecar",
    "kgents-engine",
    "kgents-reflex-compiler",
];

/// The URL of the repository that GitHub Actions is building, if it is.
pub fn source_url() -> Option<String> {
    let server = env::var("GITHUB_SERVER_URL").ok()?;
    Some(format!("{server}/{}", env::var("GITHUB_REPOSITORY").ok()?))
}

/// The checkout.
#[derive(Clone)]
pub struct Workspace {
    /// Folder of the root `Cargo.toml`.
    pub root: PathBuf,
    /// Where cargo builds, absolute: `CARGO_TARGET_DIR`, else `target`.
    pub target: PathBuf,
    /// The absolute output folder of the components.
    pub components: PathBuf,
    /// The profile of native builds.
    pub profile: Profile,
    /// Whether binaries are built with profile-guided optimisation.
    pub uses_pgo: bool,
    /// Whether native code is built with `.ci/cargo.toml`, which lints each crate as it compiles.
    pub lints_in_build: bool,
    /// The target of native builds, if it is not this machine.
    pub cross_target: Option<&'static str>,
}

/// A Cargo profile for native code.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Profile {
    /// Compiles quickly. For the demo and the tests.
    Dev,
    /// Optimised, as under `cargo install`.
    Release,
    /// Optimised with LTO. For published packages and images.
    Dist,
}

impl Profile {
    /// The profile's folder under `target`.
    pub fn folder(self) -> &'static str {
        match self {
            Self::Dev => "debug",
            Self::Release => "release",
            Self::Dist => "dist",
        }
    }
}

/// A command that failed, and how to repeat it.
#[derive(Debug)]
pub struct Failed {
    /// The command as a shell line.
    pub repeat: String,
}

impl std::fmt::Display for Failed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "command failed; rerun it with\n  {}", self.repeat)
    }
}

impl std::error::Error for Failed {}

impl Workspace {
    /// The workspace this program was built from.
    ///
    /// # Errors
    /// When the working directory cannot be read.
    pub fn find(profile: Profile) -> Result<Self> {
        let package = Path::new(env!("CARGO_MANIFEST_DIR"));
        let root = package.parent().unwrap_or(package).to_owned();
        // A relative CARGO_TARGET_DIR is relative to where cargo was called.
        let target = match env::var_os("CARGO_TARGET_DIR") {
            Some(directory) => {
                std::path::absolute(directory).context("cannot read the working directory")?
            }
            None => root.join("target"),
        };
        let components = target.join("components");
        Ok(Self {
            root,
            target,
            components,
            profile,
            uses_pgo: false,
            lints_in_build: false,
            cross_target: None,
        })
    }

    /// The same checkout, for builds in another profile and without PGO.
    pub fn in_profile(&self, profile: Profile) -> Self {
        Self {
            profile,
            uses_pgo: false,
            ..self.clone()
        }
    }

    /// The same checkout, for builds for another machine. The components get a folder of their own,
    /// because they are precompiled to that machine's code.
    pub fn for_target(&self, target: &'static str) -> Self {
        Self {
            components: self.target.join(target).join("components"),
            cross_target: Some(target),
            ..self.clone()
        }
    }

    /// `cargo SUBCOMMAND`, in the root, with what the build scripts need.
    pub fn cargo(&self, subcommand: &str) -> Command {
        let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        command.arg(subcommand);
        if subcommand != "fmt" && self.root.join("Cargo.lock").exists() {
            command.arg("--locked");
        }
        self.prepare(command)
    }

    /// Gives cargo, or a program that calls cargo, the environment of a direct run in the root, so
    /// that both share their artifacts.
    pub fn prepare(&self, mut command: Command) -> Command {
        command.current_dir(&self.root);
        // `cargo run` sets these variables. ring's build script watches them, so inheriting them
        // would rebuild ring and its dependents after every direct cargo run.
        for (name, _) in env::vars_os() {
            let begins = |prefix: &str| name.as_encoded_bytes().starts_with(prefix.as_bytes());
            if begins("CARGO_PKG_") || begins("CARGO_MANIFEST_") {
                command.env_remove(name);
            }
        }
        if self.target != self.root.join("target") {
            command.env("CARGO_TARGET_DIR", &self.target);
            command.env("KGENTS_COMPONENTS", &self.components);
        }
        // Set again, so that the command that repeats a failure shows the variable.
        if let Some(folder) = env::var_os("CARGO_BUILD_BUILD_DIR") {
            command.env("CARGO_BUILD_BUILD_DIR", folder);
        }
        command
    }

    /// `cargo SUBCOMMAND` in the profile, with no package selected.
    pub fn cargo_in_profile(&self, subcommand: &str) -> Command {
        let mut command = self.cargo(subcommand);
        if self.profile != Profile::Dev {
            command.args(["--profile", self.profile.folder()]);
        }
        if let Some(target) = self.cross_target {
            command.args(["--target", target]);
            command.env("KGENTS_COMPONENTS", &self.components);
        }
        command.args(self.native_config());
        command
    }

    /// The argument that gives cargo or nextest the settings of CI. Unlike an environment
    /// variable, it does not reach the builds that tests start.
    pub fn native_config(&self) -> Option<&'static str> {
        // Clippy turns off some of the compiler's optimisations.
        let is_linted = self.lints_in_build && self.profile == Profile::Dev;
        is_linted.then_some("--config=.ci/cargo.toml")
    }

    /// `cargo SUBCOMMAND` in the profile, for the caller to narrow by target. Every step selects the
    /// same packages, so that dependencies keep their features and compile once. An optimised build
    /// has the features of `cargo install`, and none that only tests need.
    pub fn cargo_native(&self, subcommand: &str) -> Command {
        let mut command = self.cargo_in_profile(subcommand);
        if self.profile == Profile::Dev {
            command.arg("--workspace");
        } else {
            command.args(OPTIMISED_PACKAGES.iter().flat_map(|name| ["-p", name]));
        }
        command
    }

    /// `cargo build` with the packages and settings of the benchmarks, for the caller to narrow by target.
    pub fn cargo_bench(&self) -> Command {
        let mut command = self.cargo_native("build");
        command.args(["-p", "kgents-tests", "--no-default-features"]);
        command.args(["--features", "kgents-tests/valgrind"]);
        // Allocations are counted by the names of the allocator's functions.
        for package in ["kgents", "kgents-sidecar"] {
            let symbols = format!("profile.release.package.{package}.strip='none'");
            command.args(["--config", &symbols]);
        }
        command
    }

    /// A binary of the profile.
    pub fn binary(&self, name: &str) -> PathBuf {
        let file = format!("{name}{}", env::consts::EXE_SUFFIX);
        let folder = self.target.join(self.cross_target.unwrap_or_default());
        folder.join(self.profile.folder()).join(file)
    }

    /// An example of the profile.
    pub fn example(&self, name: &str) -> PathBuf {
        self.binary(&format!("examples/{name}"))
    }
}

/// Prints a headline and runs the command.
///
/// # Errors
/// [`Failed`], or when the program cannot be started.
pub fn step(title: &str, command: &mut Command) -> Result<()> {
    headline(title);
    output(command.stdout(Stdio::inherit())).map(drop)
}

/// Runs the command and returns its standard output.
///
/// # Errors
/// [`Failed`], or when the program cannot be started.
pub fn output(command: &mut Command) -> Result<String> {
    let output = command
        .stdin(Stdio::inherit())
        .stderr(Stdio::inherit())
        .output()
        .with_context(|| format!("cannot start `{}`", shell_line(command)))?;
    if !output.status.success() {
        let repeat = shell_line(command);
        return Err(Failed { repeat }.into());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Whether the command starts and exits with 0. Its output is discarded.
pub fn succeeds(command: &mut Command) -> bool {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

/// Announces the next step, with the minutes and seconds since the first.
pub fn headline(title: &str) {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    let seconds = START.elapsed().as_secs();
    eprintln!("== {:02}:{:02} {title}", seconds / 60, seconds % 60);
}

/// Reads a file.
///
/// # Errors
/// The I/O error, with the path.
pub fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("cannot read `{}`", path.display()))
}

/// Reads a text file.
///
/// # Errors
/// The I/O error, with the path.
pub fn read_text(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("cannot read `{}`", path.display()))
}

/// Lists the names in a folder, sorted.
///
/// # Errors
/// The I/O error, with the path.
pub fn file_names(folder: &Path) -> Result<BTreeSet<String>> {
    let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().display().to_string());
    fs::read_dir(folder)
        .and_then(|entries| entries.map(name).collect())
        .with_context(|| format!("cannot read `{}`", folder.display()))
}

/// The SHA-256 of a file, in hexadecimal.
///
/// # Errors
/// When `sha256sum` fails.
pub fn sha256(file: &Path) -> Result<String> {
    let line = output(Command::new("sha256sum").arg(file))?;
    Ok(line.split_whitespace().take(1).collect())
}

/// Writes a file, and creates its folder.
///
/// # Errors
/// The I/O error, with the path.
pub fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    path.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::write(path, bytes))
        .with_context(|| format!("cannot write `{}`", path.display()))
}

/// Formats the command as a shell line, including the environment variables set on it.
pub fn shell_line(command: &Command) -> String {
    let mut words = Vec::new();
    for (name, value) in command.get_envs() {
        if let Some(value) = value {
            words.push(format!("{}={}", name.display(), quoted(value)));
        }
    }
    let program = Path::new(command.get_program());
    words.push(match program.file_stem() {
        // Omit the toolchain's path to cargo, for readability.
        Some(stem) if stem == "cargo" => "cargo".to_owned(),
        _ => quoted(program.as_os_str()),
    });
    words.extend(command.get_args().map(quoted));
    words.join(" ")
}

fn quoted(word: &OsStr) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,+@%".contains(c);
    let word = OsString::from(word).to_string_lossy().into_owned();
    if !word.is_empty() && word.chars().all(plain) {
        word
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shown_command_can_be_pasted_into_a_shell() {
        let mut command = Command::new("/toolchains/1.95/bin/cargo");
        command.args(["test", "-p", "a", "it's here", ""]);
        command.env("COMPONENTS", "/a b");
        assert_eq!(
            shell_line(&command),
            r"COMPONENTS='/a b' cargo test -p a 'it'\''s here' ''"
        );
    }
}

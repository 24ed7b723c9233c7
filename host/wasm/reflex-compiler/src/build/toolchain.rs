//! Finds rustc and checks its version and target.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::SystemTime;

use super::error::{Error, at};

/// What reflexes are compiled for.
pub(super) const TARGET: &str = "wasm32-unknown-unknown";

/// The first minor version of Rust 1 that has all that the runtime uses.
const OLDEST: u32 = 88;

/// A Rust compiler.
#[derive(Clone, Debug)]
pub(super) struct Toolchain {
    /// The compiler itself: rustup's stand-in takes as long to find it as a small rule
    /// takes to compile.
    pub(super) rustc: PathBuf,
    /// Where its libraries are.
    pub(super) root: PathBuf,
    /// All that `rustc -vV` says.
    pub(super) version: String,
    /// When the compiler was written: another time, another compiler.
    written: Option<SystemTime>,
}

impl Toolchain {
    /// The one that `rustc` on the PATH stands for, seen from `folder`.
    ///
    /// # Errors
    /// [`Error::NoRustc`], [`Error::OldRustc`] or [`Error::NoTarget`].
    pub(super) fn find(folder: &Path) -> Result<Self, Error> {
        let root = said(Path::new("rustc"), folder, &["--print", "sysroot"])?;
        let root = PathBuf::from(root.trim());
        let rustc = root
            .join("bin")
            .join(format!("rustc{}", std::env::consts::EXE_SUFFIX));
        let version = said(&rustc, folder, &["-vV"])?;
        let release = version
            .lines()
            .find_map(|line| line.strip_prefix("release: "));
        let release = release.unwrap_or("of an unknown version");
        if minor(release).is_none_or(|minor| minor < OLDEST) {
            return Err(Error::OldRustc {
                found: release.to_owned(),
                needed: format!("1.{OLDEST}"),
            });
        }
        if !root.join("lib/rustlib").join(TARGET).join("lib").is_dir() {
            return Err(Error::NoTarget { target: TARGET });
        }
        Ok(Self {
            written: written(&rustc),
            rustc,
            root,
            version,
        })
    }

    /// Whether it is still there and still the same.
    pub(super) fn is_current(&self) -> bool {
        self.written.is_some() && written(&self.rustc) == self.written
    }
}

fn written(file: &Path) -> Option<SystemTime> {
    fs::metadata(file).ok()?.modified().ok()
}

/// `1.95.0` is 95.
fn minor(release: &str) -> Option<u32> {
    release.strip_prefix("1.")?.split('.').next()?.parse().ok()
}

/// What a compiler says about itself.
fn said(rustc: &Path, folder: &Path, arguments: &[&str]) -> Result<String, Error> {
    let output = Command::new(rustc)
        .args(arguments)
        .current_dir(folder)
        .stdin(Stdio::null())
        .output();
    match output {
        Ok(output) if output.status.success() => {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        }
        // Rustup's stand-in, with nothing behind it.
        Ok(_) => Err(Error::NoRustc),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(Error::NoRustc),
        Err(error) => Err(at(rustc)(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_read_whatever_its_channel() {
        for (release, expected) in [
            ("1.95.0", Some(95)),
            ("1.96.0-nightly", Some(96)),
            ("2.0.0", None),
            ("of an unknown version", None),
        ] {
            assert_eq!(minor(release), expected, "{release}");
        }
    }
}

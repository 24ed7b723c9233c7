//! Python virtual environments with packages from PyPI.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::process::is_installed;
use crate::{lock, target};

/// The interpreter of a cached virtual environment with these requirements. Fails if `python3` or
/// `venv` is missing, or the installation fails.
pub fn python(requirements: &Path) -> Result<PathBuf, String> {
    if !is_installed("python3") {
        return Err("python3 is not installed".to_owned());
    }
    let mut text = fs::read(requirements)
        .map_err(|error| format!("cannot read {}: {error}", requirements.display()))?;
    let version = Command::new("python3").arg("--version").output();
    text.extend(version.map_err(|error| error.to_string())?.stdout);
    // FNV-1a, only to name the folder.
    let digest = text.iter().fold(0xcbf2_9ce4_8422_2325_u64, |digest, byte| {
        (digest ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    });
    let folder = target()
        .join("python-clients")
        .join(format!("{digest:016x}"));
    let python = folder.join("bin/python");
    let ready = folder.join("ready");
    let _installing = lock(&format!("python-{digest:016x}"));
    if ready.is_file() {
        return Ok(python);
    }
    // Discard an interrupted installation.
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder).map_err(|error| error.to_string())?;
    run(Command::new("python3").args(["-m", "venv"]).arg(&folder))?;
    let mut install = Command::new(&python);
    install.args([
        "-m",
        "pip",
        "install",
        "--quiet",
        "--no-compile",
        "--disable-pip-version-check",
        "-r",
    ]);
    run(install.arg(requirements))?;
    fs::write(ready, "").map_err(|error| error.to_string())?;
    Ok(python)
}

fn run(command: &mut Command) -> Result<(), String> {
    let output = command.output().map_err(|error| error.to_string())?;
    if output.status.success() {
        Ok(())
    } else {
        let text = String::from_utf8_lossy(&output.stderr);
        Err(text.trim().lines().last().unwrap_or_default().to_owned())
    }
}

//! `install`: build, then copy the binary to where cargo installs binaries.

use std::env;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::workspace::Workspace;
use crate::{build, model};

/// Build and install.
///
/// # Errors
/// When it does not build or the folder cannot be written.
pub fn run(workspace: &Workspace, root: Option<&Path>) -> Result<()> {
    build::cli(workspace, build::Scope::Embedded)?;
    let folder = match root {
        Some(root) => root.to_owned(),
        None => cargo_home().context("neither CARGO_HOME nor HOME is set; pass `--root DIR`")?,
    }
    .join("bin");
    let installed = copy(&workspace.binary("kgents"), &folder)?;
    println!("installed {}", installed.display());
    if !on_path(&folder, env::var_os("PATH").as_deref()) {
        println!(
            "add it to your PATH:\n  export PATH=\"{}:$PATH\"",
            folder.display()
        );
    }
    if !model::is_installed(workspace) {
        println!(
            "the sentence encoder is not installed; `kgents init` installs it, or\n  \
             kgents encoder install"
        );
    }
    println!(
        "completions for your shell (bash, zsh, fish, elvish, powershell):\n  \
         source <(kgents completions bash)"
    );
    Ok(())
}

/// Copies to a temporary name and renames it over the old binary. A running binary cannot be
/// written to, and the rename is atomic.
fn copy(binary: &Path, folder: &Path) -> Result<PathBuf> {
    let name = binary.file_name().unwrap_or(OsStr::new("kgents"));
    let installed = folder.join(name);
    let staged = folder.join(format!(".{}.new", name.display()));
    fs::create_dir_all(folder).with_context(|| format!("cannot create `{}`", folder.display()))?;
    fs::copy(binary, &staged)
        .and_then(|_| fs::rename(&staged, &installed))
        .with_context(|| format!("cannot write `{}`", installed.display()))?;
    Ok(installed)
}

fn cargo_home() -> Option<PathBuf> {
    let set = |name| env::var_os(name).filter(|value| !value.is_empty());
    match set("CARGO_HOME") {
        Some(home) => Some(home.into()),
        None => set("HOME").map(|home| Path::new(&home).join(".cargo")),
    }
}

fn on_path(folder: &Path, path: Option<&OsStr>) -> bool {
    path.is_some_and(|path| env::split_paths(path).any(|entry| entry == folder))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_binary_is_replaced_and_nothing_else_is_left() {
        let folder = tempfile::tempdir().unwrap();
        let binary = folder.path().join("kgents");
        let bin = folder.path().join("bin");
        for content in ["old", "new"] {
            fs::write(&binary, content).unwrap();
            let installed = copy(&binary, &bin).unwrap();
            assert_eq!(fs::read_to_string(installed).unwrap(), content);
        }
        assert_eq!(fs::read_dir(&bin).unwrap().count(), 1);
    }

    #[test]
    fn a_folder_is_found_on_the_path() {
        let path = Some(OsStr::new("/usr/bin:/home/a/.cargo/bin"));
        assert!(on_path(Path::new("/home/a/.cargo/bin"), path));
        assert!(!on_path(Path::new("/home/b/.cargo/bin"), path));
        assert!(!on_path(Path::new("/usr/bin"), None));
    }
}

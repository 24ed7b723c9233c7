//! Lists the files below a folder. Hidden files and folders are skipped: they belong to editors,
//! to git, or to a ConfigMap volume, whose `..data` holds a second copy of every file.

use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};

/// The files below `dir`, relative to it and sorted. Symbolic links are followed, and each
/// folder is read once. `enter` decides by a subfolder's relative path whether to read it.
///
/// # Errors
/// The relative path of the first folder that cannot be read, and why.
pub fn files_below(
    dir: &Path,
    enter: impl Fn(&Path) -> bool,
) -> Result<Vec<PathBuf>, (PathBuf, io::Error)> {
    let mut files = Vec::new();
    let mut visited = HashSet::new();
    let mut pending = vec![PathBuf::new()];
    while let Some(folder) = pending.pop() {
        let failed = |error| (folder.clone(), error);
        let path = dir.join(&folder);
        let opened = path
            .canonicalize()
            .and_then(|real| Ok((real, path.read_dir()?)));
        let (real, entries) = match opened {
            // A subfolder was deleted since its parent was listed.
            Err(error) if error.kind() == io::ErrorKind::NotFound && folder != Path::new("") => {
                continue;
            }
            opened => opened.map_err(failed)?,
        };
        if !visited.insert(real) {
            continue;
        }
        for entry in entries {
            let name = entry.map_err(failed)?.file_name();
            let relative = folder.join(&name);
            if name.as_encoded_bytes().starts_with(b".") {
                continue;
            } else if !path.join(name).is_dir() {
                files.push(relative);
            } else if enter(&relative) {
                pending.push(relative);
            }
        }
        // Sort, so that the choice between two links to one folder is deterministic.
        pending.sort_by(|a, b| b.cmp(a));
    }
    files.sort();
    Ok(files)
}

/// The file that declares a reflex written in Rust.
pub const RUST_REFLEX: &str = "reflex.yaml";

/// Whether `folder` is the crate of a reflex written in Rust.
pub fn is_rust_reflex(folder: &Path) -> bool {
    folder.join(RUST_REFLEX).is_file() && folder.join("Cargo.toml").is_file()
}

/// Whether `file`, relative to `dir`, is the declaration or a build product of a Rust reflex. The
/// mesh reads neither, because it never runs cargo.
pub fn is_of_rust_reflex(dir: &Path, file: &Path) -> bool {
    file.ancestors().skip(1).any(|folder| {
        (file == folder.join(RUST_REFLEX) || file.starts_with(folder.join("target")))
            && is_rust_reflex(&dir.join(folder))
    })
}

/// Whether a file has one of these extensions, in upper or lower case.
pub fn has_extension(file: &Path, extensions: &[&str]) -> bool {
    let extension = file.extension().unwrap_or_default();
    let mut known = extensions.iter();
    known.any(|known| extension.eq_ignore_ascii_case(known))
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_subfolder_that_is_deleted_meanwhile_is_no_error() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        std::fs::create_dir(dir.join("old")).unwrap();
        std::fs::write(dir.join("a.yaml"), "").unwrap();
        let found = files_below(dir, |folder| std::fs::remove_dir(dir.join(folder)).is_ok());
        assert_eq!(found.unwrap(), [PathBuf::from("a.yaml")]);
        assert!(files_below(&dir.join("old"), |_| true).is_err());
    }

    #[test]
    fn a_config_map_volume_and_a_link_cycle_give_each_file_once() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        std::fs::create_dir_all(dir.join("..2026/team")).unwrap();
        std::fs::write(dir.join("..2026/team/a.cedar"), "").unwrap();
        std::fs::write(dir.join("..2026/b.cedar"), "").unwrap();
        symlink("..2026", dir.join("..data")).unwrap();
        symlink("..data/team", dir.join("team")).unwrap();
        symlink("..data/b.cedar", dir.join("b.cedar")).unwrap();
        symlink(dir, dir.join("team/cycle")).unwrap();
        let found = files_below(dir, |_| true).unwrap();
        assert_eq!(found, ["b.cedar", "team/a.cedar"].map(PathBuf::from));
    }
}

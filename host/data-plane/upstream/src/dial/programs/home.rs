//! Stands in for the folders that contain one of the mesh's, such as `HOME`. A confined program can
//! neither list such a folder nor create anything in it, so it gets one with links to the entries.

use super::access::{Blocked, Coverage, entries};
use std::io;
use std::path::Path;

/// The folders in `HOME` to which launchers download packages, by launcher. If they exist, all
/// processes share the downloads.
const DOWNLOADS: [(&str, &str); 5] = [
    ("npx", ".npm"),
    ("uv", ".cache/uv"),
    ("uv", ".local/share/uv"),
    ("uvx", ".cache/uv"),
    ("uvx", ".local/share/uv"),
];

/// Creates the download folders of `executable`, as its first run would.
pub(super) fn share_downloads(home: &Path, executable: &Path) {
    let own = DOWNLOADS
        .iter()
        .filter(|(name, _)| executable.ends_with(name));
    for (_, folder) in own {
        if let Err(error) = std::fs::create_dir_all(home.join(folder)) {
            tracing::debug!(%error, folder, "each process downloads its own packages");
        }
    }
}

/// Adds to `copy` a link to each entry of `folder` that is not blocked. A program's own entries stay.
pub(super) fn link_entries(folder: &Path, copy: &Path, blocked: &Blocked) -> io::Result<()> {
    // The program may have put anything there, and the mesh must not follow its links.
    if copy.symlink_metadata().is_ok_and(|found| !found.is_dir()) {
        return Ok(());
    }
    unless_present(std::fs::create_dir(copy))?;
    for entry in entries(folder) {
        let Some(name) = entry.file_name() else {
            continue;
        };
        match blocked.coverage(&entry) {
            Coverage::All => {}
            Coverage::Part => link_entries(&entry, &copy.join(name), blocked)?,
            Coverage::None => unless_present(link(&entry, copy.join(name)))?,
        }
    }
    Ok(())
}

fn unless_present(created: io::Result<()>) -> io::Result<()> {
    match created {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        other => other,
    }
}

#[cfg(unix)]
use std::os::unix::fs::symlink as link;

#[cfg(not(unix))]
fn link(_: &Path, _: std::path::PathBuf) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

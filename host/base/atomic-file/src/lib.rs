//! Writes whole files atomically and durably: after a crash a file has its old or its new content.
//!
//! Each function creates the parent folder, writes a temporary file in it, syncs that file, renames
//! it and syncs the folder. The mode is set before any content is written. Temporary names start
//! with `.tmp` and have no extension, so folder readers and watchers skip them. All functions block.
//!
//! `tempfile` does the renaming, and this crate adds the syncs and the mode. Caches that verify
//! their content on reading use `tempfile` alone, because they need no sync.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use tempfile::NamedTempFile;

/// The Unix mode of a file that only its owner may read.
pub const PRIVATE: u32 = 0o600;
/// The Unix mode of an ordinary file, which the umask restricts.
pub const ORDINARY: u32 = 0o666;

/// Creates or replaces a file, with `mode` less the umask. A symbolic link at `path` is replaced.
pub fn write(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    fill(temporary(path, mode)?, bytes)?.persist(path)?;
    sync_parent(path)
}

/// Like [`write()`], but fails with [`io::ErrorKind::AlreadyExists`] if `path` exists.
pub fn create_new(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    fill(temporary(path, mode)?, bytes)?.persist_noclobber(path)?;
    sync_parent(path)
}

/// Like [`write()`], but follows symbolic links and keeps the mode of an existing file.
pub fn update(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let Ok(path) = path.canonicalize() else {
        return write(path, bytes, ORDINARY);
    };
    let file = temporary(&path, PRIVATE)?;
    file.as_file()
        .set_permissions(path.metadata()?.permissions())?;
    fill(file, bytes)?.persist(&path)?;
    sync_parent(&path)
}

/// Syncs the folder that holds `path`, which makes a rename or removal of `path` durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(parent(path))?.sync_all()
}

fn parent(path: &Path) -> &Path {
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

fn temporary(path: &Path, mode: u32) -> io::Result<NamedTempFile> {
    fs::create_dir_all(parent(path))?;
    let mut options = File::options();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
    // Unlike `tempfile_in`, this keeps the temporary name out of error messages.
    tempfile::Builder::new().make_in(parent(path), |name| options.open(name))
}

fn fill(mut file: NamedTempFile, bytes: &[u8]) -> io::Result<NamedTempFile> {
    file.as_file_mut().write_all(bytes)?;
    file.as_file().sync_all()?;
    Ok(file)
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    fn content_and_mode(path: &Path) -> (String, u32) {
        let mode = path.metadata().unwrap().permissions().mode();
        (fs::read_to_string(path).unwrap(), mode & 0o777)
    }

    #[test]
    fn write_creates_the_folder_and_replaces_content_and_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("keys/a");
        write(&path, b"old", ORDINARY).unwrap();
        write(&path, b"new", PRIVATE).unwrap();
        assert_eq!(content_and_mode(&path), ("new".to_owned(), PRIVATE));
    }

    #[test]
    fn create_new_keeps_an_existing_file_and_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        create_new(&path, b"first", PRIVATE).unwrap();
        let error = create_new(&path, b"second", ORDINARY).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(content_and_mode(&path), ("first".to_owned(), PRIVATE));
        assert_eq!(dir.path().read_dir().unwrap().count(), 1);
    }

    #[test]
    fn update_follows_a_link_and_keeps_the_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        let link = dir.path().join("link");
        update(&path, b"old").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o660)).unwrap();
        symlink(&path, &link).unwrap();
        update(&link, b"new").unwrap();
        assert!(link.is_symlink());
        assert_eq!(content_and_mode(&path), ("new".to_owned(), 0o660));
    }

    #[test]
    fn a_bare_file_name_is_in_the_current_folder() {
        assert_eq!(parent(Path::new("a")), Path::new("."));
    }
}

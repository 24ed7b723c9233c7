//! Writes a component's static files to a private directory that it may read.

use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};

use kgents_spin_app::GuestFile;
use tempfile::TempDir;

/// Writes the files to a temporary folder, which is deleted on drop. Rejects path traversal.
pub(crate) fn write_files(files: &[GuestFile]) -> io::Result<TempDir> {
    let folder = tempfile::Builder::new().prefix("kgents-files-").tempdir()?;
    for file in files {
        let path = folder.path().join(relative_path(&file.path)?);
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        // Duplicate paths were rejected when the application was opened, so never overwrite.
        let mut created = fs::File::create_new(&path)?;
        io::Write::write_all(&mut created, &file.bytes)?;
    }
    Ok(folder)
}

/// Converts a guest path to a relative path. Rejects `..`.
fn relative_path(guest: &str) -> io::Result<PathBuf> {
    let mut path = PathBuf::new();
    for part in Path::new(guest).components() {
        match part {
            Component::RootDir | Component::CurDir => {}
            Component::Normal(part) => path.push(part),
            Component::ParentDir | Component::Prefix(_) => {
                let text = format!("`{guest}` points outside the static files directory");
                return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
            }
        }
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn file(path: &str, bytes: &'static str) -> GuestFile {
        GuestFile {
            path: path.to_owned(),
            bytes: Bytes::from_static(bytes.as_bytes()),
        }
    }

    #[test]
    fn files_are_written_at_their_guest_paths_and_deleted_on_drop() {
        let folder = write_files(&[file("/a.txt", "a"), file("/d/e/b.txt", "b")]).unwrap();
        let read = |path: &str| fs::read_to_string(folder.path().join(path)).unwrap();
        assert_eq!((read("a.txt"), read("d/e/b.txt")), ("a".into(), "b".into()));
        let path = folder.path().to_owned();
        drop(folder);
        assert!(!path.exists());
    }

    #[test]
    fn path_traversal_is_refused() {
        for path in ["/../a", "..", "/a/../../b"] {
            assert!(write_files(&[file(path, "a")]).is_err(), "{path}");
        }
    }
}

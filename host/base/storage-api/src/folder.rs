//! Stores each document as a file.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kgents_atomic_file::PRIVATE;

use crate::documents::{DocumentStore, Documents};

struct Folder(PathBuf);

impl From<&Path> for Documents {
    fn from(folder: &Path) -> Self {
        Self::new(Arc::new(Folder(folder.to_owned())))
    }
}

impl From<&PathBuf> for Documents {
    fn from(folder: &PathBuf) -> Self {
        folder.as_path().into()
    }
}

impl DocumentStore for Folder {
    fn read(&self, path: &str) -> io::Result<Option<Vec<u8>>> {
        if_present(fs::read(self.0.join(path)))
    }

    fn write(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        kgents_atomic_file::write(&self.0.join(path), bytes, PRIVATE)
    }

    fn create(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        kgents_atomic_file::create_new(&self.0.join(path), bytes, PRIVATE)
    }

    fn remove(&self, path: &str) -> io::Result<bool> {
        let file = self.0.join(path);
        let existed = if_present(fs::remove_file(&file))?.is_some();
        if existed {
            kgents_atomic_file::sync_parent(&file)?;
        }
        Ok(existed)
    }

    fn list(&self, prefix: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in if_present(fs::read_dir(self.0.join(prefix)))?
            .into_iter()
            .flatten()
        {
            let entry = entry?;
            let name = entry.file_name().into_string().ok();
            // An interrupted write leaves a temporary file.
            names.extend(name.filter(|name| !name.starts_with(".tmp") && !entry.path().is_dir()));
        }
        names.sort_unstable();
        Ok(names)
    }

    fn place(&self, path: &str) -> String {
        self.0.join(path).display().to_string()
    }

    fn file(&self, path: &str) -> Option<PathBuf> {
        Some(self.0.join(path))
    }
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

//! The demo's private temporary folder.

use std::path::{Path, PathBuf};

use kgents_cli_base::clock;

/// A new temporary folder. It is removed on drop, unless `keep` is set.
pub struct Folder {
    path: PathBuf,
    keep: bool,
}

impl Folder {
    /// Creates the folder, accessible only to its owner.
    pub fn make(keep: bool) -> std::io::Result<Self> {
        let name = format!("kgents-demo-{:x}-{:x}", std::process::id(), clock::now_ms());
        let path = std::env::temp_dir().join(name);
        let mut builder = std::fs::DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.create(&path)?;
        Ok(Self { path, keep })
    }

    /// Returns a subfolder for one of several meshes. It is removed with its parent.
    pub fn inner(&self, name: &str) -> Self {
        Self {
            path: self.path.join(name),
            keep: true,
        }
    }

    /// Returns the folder's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the folder survives the demo.
    pub const fn is_kept(&self) -> bool {
        self.keep
    }

    /// Returns the path of the mesh folder.
    pub fn mesh(&self) -> PathBuf {
        self.path.join("mesh")
    }

    /// Returns the path of the mesh's data folder.
    pub fn data(&self) -> PathBuf {
        self.path.join("data")
    }

    /// Returns the path of the mesh's log file.
    pub fn log(&self) -> PathBuf {
        self.path.join("mesh.log")
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if !self.keep {
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_is_removed_on_drop_unless_it_is_kept() {
        let folder = Folder::make(false).unwrap();
        let path = folder.path().to_owned();
        assert!(path.is_dir());
        drop(folder);
        assert!(!path.exists());
        let kept = Folder {
            path: tempfile::tempdir().unwrap().keep(),
            keep: true,
        };
        let path = kept.path().to_owned();
        drop(kept);
        assert!(path.is_dir());
        std::fs::remove_dir(path).unwrap();
    }
}

//! The folder below `secrets/agents/` that has the values of one added agent.
//!
//! A folder is never changed or deleted while a file of the mesh's configuration names it, as the card
//! of a renamed agent does.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use kgents_config::MeshFile;
use kgents_config::snapshot::Snapshot;
use kgents_types::resources::secret_reference::ADDED_VALUES;

/// Makes Git ignore the folder, whatever the mesh folder's own file says.
const GITIGNORE: (&str, &str) = (".gitignore", "*\n");

/// A folder for the values of an agent that is being added.
pub struct SecretFolder {
    mesh_dir: PathBuf,
    /// Relative to the mesh folder.
    pub name: String,
    /// The files that an earlier agent of this name left, once [`Self::write`] has replaced them.
    replaced: Option<Vec<(PathBuf, Vec<u8>)>>,
    /// The outermost folder that [`Self::write`] has created.
    created: Option<PathBuf>,
}

impl SecretFolder {
    /// Chooses `AGENT`, or else `AGENT.2` and so on. An agent that is added again gets the same paths,
    /// and so keeps its access. `card` is the text of the new card, which may name a file of its own.
    pub fn choose(mesh_dir: &Path, agent: &str, card: &str) -> Self {
        let references = References::read(mesh_dir);
        let mut name = format!("{ADDED_VALUES}/{agent}");
        for number in 2.. {
            if !references.may_use(&name) && !card.contains(&format!("{name}/")) {
                break;
            }
            name = format!("{ADDED_VALUES}/{agent}.{number}");
        }
        Self {
            mesh_dir: mesh_dir.to_owned(),
            name,
            replaced: None,
            created: None,
        }
    }

    /// Makes these files, by name, the folder's content. Only their owner can read them.
    pub fn write(&mut self, files: &[(String, String)]) -> io::Result<()> {
        if files.is_empty() {
            return Ok(());
        }
        let dir = self.mesh_dir.join(&self.name);
        let missing = dir.ancestors().take_while(|folder| !folder.exists());
        self.created = missing.last().map(Path::to_owned);
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&dir)?;
        let mut replaced = Vec::new();
        for path in entries(&dir)? {
            let bytes = fs::read(&path)?;
            replaced.push((path, bytes));
        }
        self.replaced = Some(replaced);
        clear(&dir)?;
        let files = files.iter().map(|(name, text)| (&**name, &**text));
        for (name, text) in std::iter::once(GITIGNORE).chain(files) {
            let private = kgents_atomic_file::PRIVATE;
            kgents_atomic_file::write(&dir.join(name), text.as_bytes(), private)?;
        }
        Ok(())
    }

    /// Whether [`Self::write`] has written files.
    pub const fn is_written(&self) -> bool {
        self.replaced.is_some()
    }

    /// Undoes [`Self::write`].
    pub fn undo(&self) -> io::Result<()> {
        let Some(replaced) = &self.replaced else {
            return Ok(());
        };
        let dir = self.mesh_dir.join(&self.name);
        clear(&dir)?;
        for (path, bytes) in replaced {
            kgents_atomic_file::write(path, bytes, kgents_atomic_file::PRIVATE)?;
        }
        if let Some(created) = &self.created {
            for folder in dir.ancestors().take_while(|up| up.starts_with(created)) {
                // Fails if another command has put files there since.
                let _ = fs::remove_dir(folder);
            }
        }
        Ok(())
    }
}

/// Deletes the folders of `agent` that no card names, and returns them.
pub fn remove_unused(mesh_dir: &Path, agent: &str) -> io::Result<Vec<String>> {
    let parent = mesh_dir.join(ADDED_VALUES);
    if !parent.is_dir() {
        return Ok(Vec::new());
    }
    let references = References::read(mesh_dir);
    let mut removed = Vec::new();
    for path in entries(&parent)? {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let owner = match name.rsplit_once('.') {
            Some((owner, number)) if number.parse::<u32>().is_ok() => owner,
            _ => &name,
        };
        let folder = format!("{ADDED_VALUES}/{name}");
        if owner == agent && path.is_dir() && !references.may_use(&folder) {
            fs::remove_dir_all(&path)?;
            removed.push(folder);
        }
    }
    Ok(removed)
}

fn entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect()
}

fn clear(dir: &Path) -> io::Result<()> {
    entries(dir)?.iter().try_for_each(fs::remove_file)
}

/// The files of the mesh's configuration. Their text is searched, since an invalid card counts too.
struct References<'a> {
    mesh_dir: &'a Path,
    files: Option<Snapshot>,
}

impl<'a> References<'a> {
    fn read(mesh_dir: &'a Path) -> Self {
        let files = Snapshot::read(mesh_dir, &MeshFile::default()).ok();
        Self { mesh_dir, files }
    }

    /// Whether a file names `folder`. An unreadable file may name any folder that exists.
    fn may_use(&self, folder: &str) -> bool {
        let exists = self.mesh_dir.join(folder).exists();
        let prefix = format!("{folder}/");
        let Some(files) = &self.files else {
            return exists;
        };
        files.0.values().any(|file| match &file.bytes {
            Some(bytes) => {
                kgents_config_yaml::decode(bytes).is_ok_and(|text| text.contains(&prefix))
            }
            None => exists,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn added(dir: &Path, file: &str, value: &str) -> SecretFolder {
        let mut folder = SecretFolder::choose(dir, "a", "");
        folder.write(&[(file.into(), value.into())]).unwrap();
        folder
    }

    fn mesh_folder() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("mesh.yaml"), "{}").unwrap();
        dir
    }

    #[test]
    fn a_failed_add_leaves_the_folder_as_it_was() {
        let dir = mesh_folder();
        let dir = dir.path();
        added(dir, "KEY", "first").undo().unwrap();
        assert!(!dir.join("secrets").exists());

        added(dir, "OLD", "old");
        let again = added(dir, "NEW", "new");
        let read = |name| fs::read_to_string(dir.join("secrets/agents/a").join(name)).ok();
        assert_eq!(["OLD", "NEW"].map(read), [None, Some("new".into())]);
        again.undo().unwrap();
        assert_eq!(["OLD", "NEW"].map(read), [Some("old".into()), None]);
    }

    #[test]
    fn a_file_that_the_new_card_names_is_not_replaced() {
        let card = "bearerFile: /mesh/secrets/agents/a/token";
        let folder = SecretFolder::choose(mesh_folder().path(), "a", card);
        assert_eq!(folder.name, "secrets/agents/a.2");
    }

    #[test]
    fn the_files_of_a_renamed_agent_are_neither_replaced_nor_deleted() {
        let dir = mesh_folder();
        let dir = dir.path();
        added(dir, "KEY", "first");
        let card = "name: b\nfile: secrets/agents/a/KEY\n";
        kgents_config::templates::put(&dir.join("agents/b.yaml"), card).unwrap();
        assert_eq!(added(dir, "KEY", "second").name, "secrets/agents/a.2");
        assert_eq!(remove_unused(dir, "a").unwrap(), ["secrets/agents/a.2"]);
        let kept = fs::read_to_string(dir.join("secrets/agents/a/KEY"));
        assert_eq!(kept.unwrap(), "first");
    }
}

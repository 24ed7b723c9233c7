//! Stores the last good version of each reflex file, and its component, in the mesh's state.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

use anyhow::Context as _;
use kgents_engine::checksummed::Digest;
use kgents_engine::reflexes::{ComponentCache, ComponentCacheConfig, ReflexEngine};
use kgents_storage_api::Documents;
use kgents_storage_backend::State;

use super::files::ActiveVersion;

/// The subfolder for reflexes, in the data folder and among the documents.
pub const FOLDER: &str = "reflexes";
/// The components. In a data folder's own state, this is also the cache with their machine code.
const DEPLOYED: &str = "deployed";
/// That cache, if the components are in a database. An export does not take it for state.
const CACHE: &str = "cache";
const VERSIONS_FILE: &str = "in-force.json";

/// The last good version of each file.
pub type Versions = BTreeMap<PathBuf, ActiveVersion>;

/// The stored versions. All functions block.
pub struct Stored {
    documents: Documents,
    cache: PathBuf,
    /// The components, if they are in a database.
    components: Option<Documents>,
}

impl Stored {
    pub fn of(state: &State) -> Self {
        let documents = state.documents().folder(FOLDER);
        let components = state.database().map(|_| documents.folder(DEPLOYED));
        let cache = components.as_ref().map_or(DEPLOYED, |_| CACHE);
        Self {
            documents,
            cache: state.data_dir().join(FOLDER).join(cache),
            components,
        }
    }

    /// Reads the versions. A damaged list is not fatal, since only the files that are now invalid
    /// need it. An error of the database is, since the list may be intact.
    pub fn read(&self) -> anyhow::Result<Versions> {
        let file = self.documents.place(VERSIONS_FILE);
        let parsed = match self.documents.read(VERSIONS_FILE) {
            Ok(None) => return Ok(Versions::new()),
            Ok(Some(bytes)) => serde_json::from_slice(&bytes).map_err(io::Error::from),
            Err(error) if self.components.is_none() => Err(error),
            Err(error) => return Err(error).context(format!("cannot read {file}")),
        };
        Ok(parsed.unwrap_or_else(|error| {
            tracing::warn!(%file, %error, "cannot read the list of active reflexes; an invalid reflex has no last good \
                 version");
            Versions::new()
        }))
    }

    /// Opens the local cache, and copies the components of `versions` to it from the database.
    pub fn open_cache(
        &self,
        engine: &ReflexEngine,
        versions: &Versions,
    ) -> anyhow::Result<ComponentCache> {
        let cache = ComponentCache::open(engine, &ComponentCacheConfig::new(&self.cache))?;
        let Some(components) = &self.components else {
            return Ok(cache);
        };
        let local = Documents::from(&self.cache);
        for name in file_names(versions) {
            let copy = || -> io::Result<()> {
                let cached = local.read(&name)?;
                if cached.is_none_or(|bytes| file_name(Digest::of(&bytes)) != name)
                    && let Some(bytes) = components.read(&name)?
                {
                    local.write(&name, &bytes)?;
                }
                Ok(())
            };
            copy().with_context(|| format!("cannot fetch {}", components.place(&name)))?;
        }
        Ok(cache)
    }

    /// Deletes the components that are not among `versions`.
    pub fn retain(&self, cache: &ComponentCache, versions: &Versions) -> anyhow::Result<()> {
        let in_use = file_names(versions);
        cache.retain(|digest| in_use.contains(&file_name(digest)))?;
        if let Some(components) = &self.components {
            let stored = components.list()?;
            for name in stored.iter().filter(|name| !in_use.contains(*name)) {
                components.remove(name)?;
            }
        }
        Ok(())
    }

    /// Stores the versions, whose components are in the cache.
    pub fn write(&self, versions: &Versions) -> io::Result<()> {
        if let Some(components) = &self.components {
            let stored = BTreeSet::from_iter(components.list()?);
            let local = Documents::from(&self.cache);
            for name in file_names(versions).difference(&stored) {
                components.write(name, &local.read_existing(name)?)?;
            }
        }
        let json = serde_json::to_vec_pretty(versions)?;
        self.documents.write(VERSIONS_FILE, &json)
    }
}

/// The name that [`ComponentCache`] gives to a component.
fn file_name(digest: impl std::fmt::Display) -> String {
    format!("{digest}.wasm")
}

fn file_names(versions: &Versions) -> BTreeSet<String> {
    let digests = versions.values().filter_map(|good| good.component.as_ref());
    digests.map(file_name).collect()
}

//! Keeps the deciders equal to the replacements that mesh.yaml names.
//!
//! A replacement that cannot be used leaves the active decider in force, also across a restart or a
//! failover. Only the leader reads the mesh folder; standbys follow what it has stored.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kgents_config::deciders::{ComponentSource, Configured, DECIDERS};
use kgents_config::files::name_mistakes;
use kgents_config::{Config, folder};
use kgents_engine::checksummed::Digest;
use kgents_engine::{Deciders, Replaceable};
use kgents_storage_backend::State;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use super::DeciderComponent;
use super::component::{configured, unreadable};
use super::stored::{Entry, InForce, Stored};
use crate::Failure;

/// How soon a replacement that is not in force is tried again. A registry or a disk that recovers
/// changes no watched file.
const RETRY_DELAY: Duration = Duration::from_secs(15);
/// Why an empty mesh.yaml, as from a failed `render >mesh.yaml`, lifts no replacement.
const EMPTY_MESH_FILE: &str =
    "mesh.yaml is empty; to return to the built-in deciders, write `deciders: {}` in it";
/// How often a standby reads which replacements are in force.
const FOLLOW_EVERY: Duration = Duration::from_millis(500);

pub(crate) struct Loader {
    pub deciders: Deciders,
    stored: Stored,
    data_dir: PathBuf,
    /// Why the configured replacement of a decider is not in force.
    problems: Mutex<BTreeMap<&'static str, String>>,
    /// The mistakes of mesh.yaml, while none of its `deciders` applies because of them.
    pub mistakes: Mutex<Option<String>>,
    /// Gets a value after each switch.
    pub switched: watch::Sender<()>,
    /// Locked while a standby switches, so that no such switch follows its start as the leader.
    is_leader: Mutex<bool>,
}

/// The folders that name the replacements.
#[derive(Clone)]
pub(crate) struct Folders {
    /// See [`Config::rules_dir`].
    rules_dir: Option<PathBuf>,
    mesh_dir: Option<PathBuf>,
}

impl Folders {
    pub fn of(config: &Config) -> Self {
        Self {
            rules_dir: config.rules_dir.clone(),
            mesh_dir: config.mesh_dir.clone(),
        }
    }

    fn is_mesh_empty(&self) -> bool {
        self.mesh_dir.as_deref().is_some_and(folder::is_mesh_empty)
    }

    fn read(&self, decider: &str, entry: &str) -> anyhow::Result<Option<Configured>> {
        let of_folder = |dir: &Path| {
            let mesh = folder::read_mesh(dir).map_err(|errors| unreadable(&errors))?;
            configured(dir, &mesh, decider)
        };
        match &self.rules_dir {
            None => Ok(None),
            Some(dir) if self.mesh_dir.as_ref() == Some(dir) => of_folder(dir),
            Some(copy) => Configured::read_copy(copy, entry).map_err(|errors| {
                // The copy only says that the file was unreadable.
                let cause = self
                    .mesh_dir
                    .as_deref()
                    .and_then(|dir| of_folder(dir).err());
                cause.unwrap_or_else(|| unreadable(&errors))
            }),
        }
    }
}

impl Loader {
    pub fn new(deciders: Deciders, state: &State) -> Arc<Self> {
        Arc::new(Self {
            deciders,
            stored: Stored::of(&state.documents()),
            data_dir: state.data_dir().to_owned(),
            problems: Mutex::default(),
            mistakes: Mutex::default(),
            switched: watch::Sender::default(),
            is_leader: Mutex::default(),
        })
    }

    /// Returns why the configured replacement of a decider is not in force.
    pub fn problem(&self, decider: &str) -> Option<String> {
        self.problems.lock().get(decider).cloned()
    }

    /// Installs a leader's replacements, once its policies are loaded. Blocks.
    ///
    /// # Errors
    /// If a replacement is unusable and has no earlier version, unless the mesh was already serving
    /// without it (`is_failover`): the built-in decider may allow what the replacement would deny.
    pub fn start(&self, folders: &Folders, is_failover: bool) -> anyhow::Result<()> {
        *self.is_leader.lock() = true;
        self.problems.lock().clear();
        let stored = self.stored.read().unwrap_or_else(|error| {
            let error = format!("{error:#}");
            tracing::warn!(error, "an unusable replacement has no earlier version");
            InForce::new()
        });
        for (decider, (name, entry)) in self.deciders.all().into_iter().zip(DECIDERS) {
            let configured = folders.read(name, entry);
            let applied = configured.and_then(|wanted| {
                if wanted.is_none() && folders.is_mesh_empty() {
                    return self.restore(decider, stored.get(name));
                }
                self.apply(decider, wanted, &stored)
            });
            let Err(error) = applied else {
                continue;
            };
            let earlier = stored.get(name);
            if earlier.is_none() && !is_failover {
                let failure = Failure::new("DECIDER", format!("`deciders.{name}`: {error:#}"));
                let hint = "correct the replacement, or remove the key from mesh.yaml";
                return Err(failure.hint(hint).into());
            }
            self.restore(decider, earlier)?;
            self.note(name, Some(&error));
        }
        self.note_if_empty(folders);
        self.store();
        Ok(())
    }

    /// Applies the mesh folder after each of `reloads`, on a task of its own, since compiling can
    /// take a minute. Calls `router_switched` when the router has changed.
    pub async fn run(
        self: Arc<Self>,
        folders: Folders,
        mut reloads: watch::Receiver<()>,
        router_switched: impl Fn() + Clone + Send + 'static,
    ) {
        let mut is_settled = false;
        loop {
            let is_pending = !is_settled || !self.problems.lock().is_empty();
            tokio::select! {
                reloaded = reloads.changed() => if reloaded.is_err() {
                    return;
                },
                () = tokio::time::sleep(RETRY_DELAY), if is_pending => {}
            }
            let loader = Arc::clone(&self);
            let folders = folders.clone();
            let router_switched = router_switched.clone();
            let reloading = spawn_blocking(move || {
                let router = loader.deciders.router.replaceable();
                let before = router.generation();
                loader.reload(&folders);
                if router.generation() != before {
                    router_switched();
                }
                loader.store()
            });
            is_settled = reloading.await.unwrap_or_else(|error| {
                tracing::error!(%error, "cannot reload the deciders");
                false
            });
        }
    }

    /// Returns whether replacements are in force beside an empty mesh.yaml, and has the status say so.
    fn note_if_empty(&self, folders: &Folders) -> bool {
        let is_empty = !self.in_force().is_empty() && folders.is_mesh_empty();
        if is_empty {
            let earlier = self.mistakes.lock().replace(EMPTY_MESH_FILE.to_owned());
            if earlier.as_deref() != Some(EMPTY_MESH_FILE) {
                tracing::warn!("keeping the replaced deciders, because {EMPTY_MESH_FILE}");
            }
        }
        is_empty
    }

    fn reload(&self, folders: &Folders) {
        if self.note_if_empty(folders) {
            return;
        }
        let rules_dir = folders.rules_dir.as_deref();
        let mistakes = rules_dir.and_then(|dir| folder::read_mesh(dir).err());
        *self.mistakes.lock() = mistakes.as_deref().map(name_mistakes);
        if mistakes.is_some() {
            self.problems.lock().clear();
            return;
        }
        let in_force = self.in_force();
        let configured = DECIDERS.map(|(name, entry)| folders.read(name, entry));
        // It may have been emptied while it was read.
        if self.note_if_empty(folders) {
            return;
        }
        let named: Vec<String> = configured
            .iter()
            .flatten()
            .flatten()
            .map(|one| one.source.to_string())
            .collect();
        for (decider, configured) in self.deciders.all().into_iter().zip(configured) {
            let applied = configured.and_then(|wanted| {
                // A component is of one decider, so that other key is a mistake.
                let moved = in_force
                    .get(decider.name())
                    .filter(|entry| named.contains(&entry.source));
                if let (None, Some(Entry { source, .. })) = (&wanted, moved) {
                    anyhow::bail!("mesh.yaml has `{source}` under the key of another decider");
                }
                self.apply(decider, wanted, &in_force)
            });
            self.note(decider.name(), applied.err().as_ref());
        }
    }

    /// Switches a decider to `wanted`. A reference that is in `stored` is not pulled again.
    fn apply(
        &self,
        decider: &dyn Replaceable,
        wanted: Option<Configured>,
        stored: &InForce,
    ) -> anyhow::Result<()> {
        let Some(wanted) = wanted else {
            return self.restore(decider, None);
        };
        let is_wanted = |entry: &&Entry| {
            entry.source == wanted.source.as_str()
                && (matches!(wanted.source, ComponentSource::Oci(_))
                    || entry.digest == Digest::of(&wanted.wasm).to_string())
        };
        if let Some(entry) = stored.get(decider.name()).filter(is_wanted) {
            let Err(error) = self.restore(decider, Some(entry)) else {
                return Ok(());
            };
            let error = format!("{error:#}");
            tracing::warn!(error, "cannot use a stored replacement; reading its source");
        }
        let component = DeciderComponent::fetch(wanted)?;
        self.stored.add(&component.wasm)?;
        self.install(decider, Some(&component))
    }

    /// Switches a decider to a stored replacement or to the built-in one, unless that is active.
    fn restore(&self, decider: &dyn Replaceable, entry: Option<&Entry>) -> anyhow::Result<()> {
        if active(decider).as_ref() == entry {
            return Ok(());
        }
        let component = entry.map(|entry| self.stored.component(entry));
        self.install(decider, component.transpose()?.as_ref())
    }

    fn install(
        &self,
        decider: &dyn Replaceable,
        component: Option<&DeciderComponent>,
    ) -> anyhow::Result<()> {
        match component {
            Some(component) => component.install(decider, Some(&self.data_dir))?,
            None => decider.replace(None)?,
        }
        tracing::info!(
            decider = decider.name(),
            source = component.map_or("built in", |component| &component.source),
            digest = format!("sha256:{}", decider.digest()),
            "switched a decider"
        );
        self.switched.send_replace(());
        Ok(())
    }

    /// Keeps a decider's problem for the status, and logs a new one.
    fn note(&self, decider: &'static str, error: Option<&anyhow::Error>) {
        let mut problems = self.problems.lock();
        let Some(error) = error.map(|error| format!("{error:#}")) else {
            problems.remove(decider);
            return;
        };
        if problems.get(decider) != Some(&error) {
            tracing::error!(
                decider,
                error,
                "cannot use a replacement; keeping the active decider"
            );
            problems.insert(decider, error);
        }
    }

    fn in_force(&self) -> InForce {
        let entry = |decider: &dyn Replaceable| Some((decider.name().to_owned(), active(decider)?));
        self.deciders.all().into_iter().filter_map(entry).collect()
    }

    /// Returns whether the list of the replacements in force is stored.
    fn store(&self) -> bool {
        let log = |error: &anyhow::Error| {
            let error = format!("{error:#}");
            tracing::error!(error, "cannot store which deciders are in force; retrying");
        };
        self.stored.write(&self.in_force()).inspect_err(log).is_ok()
    }

    /// Keeps a standby's deciders equal to the leader's, until the future is dropped.
    pub async fn follow(self: Arc<Self>) {
        loop {
            let loader = Arc::clone(&self);
            if let Err(error) = spawn_blocking(move || loader.follow_once()).await {
                tracing::error!(%error, "cannot follow the leader's deciders");
            }
            tokio::time::sleep(FOLLOW_EVERY).await;
        }
    }

    fn follow_once(&self) {
        let is_leader = self.is_leader.lock();
        if *is_leader {
            return;
        }
        let stored = match self.stored.read() {
            Ok(stored) => stored,
            Err(error) => {
                let error = format!("{error:#}");
                tracing::debug!(error, "cannot follow the leader's deciders; retrying");
                return;
            }
        };
        for decider in self.deciders.all() {
            let restored = self.restore(decider, stored.get(decider.name()));
            self.note(decider.name(), restored.err().as_ref());
        }
    }
}

fn active(decider: &dyn Replaceable) -> Option<Entry> {
    decider.replacement().map(|replacement| Entry {
        source: replacement.source().to_owned(),
        digest: replacement.digest().to_string(),
    })
}

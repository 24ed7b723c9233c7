//! Loads the built-in reflexes and those of the mesh folder. A saved file is compiled, tested
//! on its examples and deployed. If that fails, the last good version stays active, also
//! across a restart or a failover. A guard without one refuses the calls that it would see.

mod built_in;
mod files;
mod guards;
mod pending;
mod references;
mod stored;
mod trial;

use anyhow::Context as _;
pub use built_in::{HTTP_ADAPTERS, built_in};
use files::{
    ActiveVersion, FileState, Files, active_versions, holder, keep_unsplit_documents, known,
    problems, track_renames,
};
use kgents_config::Config;
use kgents_config::folder::{self, RuleFile};
use kgents_config::mesh_file::Shipped;
use kgents_engine::checksummed::Digest;
use kgents_engine::reflexes::{ComponentCache, ReflexConfig, ReflexEngine};
use kgents_reflex_compiler::build::Builder;
use kgents_reflex_compiler::examples::prove;
use kgents_reflex_host::reflexes::{Deployment, MissingCause, Owner, Reflexes, Rule};
use kgents_storage_backend::State;
use kgents_types::error_chain;
use parking_lot::Mutex;
pub use references::{KnownNames, UNKNOWN_NAME_FIX};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::Thread;
use stored::{FOLDER, Stored, Versions};

/// The folder's name as a source of reflexes.
const SOURCE: &str = "the mesh folder";

/// Compiles and deploys reflexes.
pub(crate) struct ReflexLoader {
    reflexes: Arc<Reflexes>,
    engine: ReflexEngine,
    component_cache: ComponentCache,
    builder: Builder,
    shipped: Vec<Shipped>,
    stored: Stored,
    /// Set if the versions could not be stored. The next reload tries again.
    is_unsaved: AtomicBool,
    /// Whether the last reload should be repeated, even if no file changes.
    needs_retry: AtomicBool,
    pending: Mutex<pending::Pending>,
    /// Locked during a reload, which may take minutes.
    files: Mutex<Files>,
    /// The problems of the last reload. Separate from `files`, so that readers do not wait.
    problems: Mutex<Vec<String>>,
    /// Unparked when a reflex is removed, since a remote reflex may be waiting for its name.
    pub remote_pollers: Vec<Thread>,
}

/// The reason why the current version of a file is not deployed.
struct LoadFailure {
    problems: Vec<String>,
    /// Whether a retry is pointless until the file changes.
    is_permanent: bool,
    cause: MissingCause,
}

impl ReflexLoader {
    /// Opens the engine and the component cache, without deploying anything.
    pub fn open(config: &Config, state: &State, reflexes: Arc<Reflexes>) -> anyhow::Result<Self> {
        let engine = ReflexEngine::new(ReflexConfig::default())?;
        let stored = Stored::of(state);
        let versions = stored.read()?;
        let component_cache = stored.open_cache(&engine, &versions)?;
        stored.retain(&component_cache, &versions)?;
        Ok(Self {
            reflexes,
            engine,
            component_cache,
            builder: Builder::new(state.data_dir().join(FOLDER).join("built"))
                .share_runtime(config.reflex_runtime_dir.clone()),
            shipped: config.mesh.reflexes.shipped.clone(),
            stored,
            is_unsaved: AtomicBool::new(false),
            needs_retry: AtomicBool::new(false),
            pending: Mutex::default(),
            files: Mutex::new(known(versions)),
            problems: Mutex::default(),
            remote_pollers: Vec::new(),
        })
    }

    /// Deploys the built-in reflexes that mesh.yaml enables.
    pub fn deploy_all_built_in(&self) -> anyhow::Result<()> {
        for shipped in &self.shipped {
            self.deploy_built_in(*shipped)?;
        }
        Ok(())
    }

    fn deploy_built_in(&self, shipped: Shipped) -> anyhow::Result<()> {
        let (component, code) = built_in(shipped);
        let rule = self.component_cache.deploy(component, Some(code));
        let rule =
            rule.with_context(|| format!("cannot load the built-in reflex `{}`", shipped.name()))?;
        self.reflexes.deploy(Arc::new(rule), Owner::Folder)?;
        Ok(())
    }

    /// Deploys the folder's current reflexes. Blocks while changed rules are compiled, which takes
    /// 0.1 s of CPU time each.
    pub fn reload(&self, dir: &Path) {
        let mut files = self.files.lock();
        let announcements = self.announcements();
        // If the folder cannot be listed, treat the known files as present but unreadable.
        let listed = folder::read_rules(dir).map_err(|problems| problems.to_string());
        let listing_error = listed.as_ref().err().cloned();
        let mut read = listed.unwrap_or_else(|why| {
            tracing::error!(
                why,
                "cannot read the reflex files; keeping the active reflexes"
            );
            let unreadable = |path: &PathBuf| RuleFile {
                path: path.clone(),
                is_component: false,
                read: Err(why.clone()),
            };
            files.keys().map(unreadable).collect()
        });
        keep_unsplit_documents(&files, &mut read);
        let before = active_versions(&files);
        // Remove first, since compiling may take long. Then load the quickest files first.
        let removed = track_renames(&mut files, &read);
        removed
            .iter()
            .for_each(|(path, good)| self.withdraw(&good.reflex, path));
        read.sort_by_key(|file| (!file.is_component, file.read.as_ref().map_or(0, Vec::len)));
        // Repeat until stable: one file may release a name that another needs.
        let mut now = active_versions(&files);
        for _ in 0..=read.len() {
            let last = now;
            for file in &read {
                let state = self.load_file(file, &mut files);
                // The placeholder of an earlier failure stays until all files are loaded.
                let earlier = files.get(&file.path);
                if state.problems.is_empty() && earlier.is_none_or(|old| old.problems.is_empty()) {
                    self.settle_file(file);
                }
                files.insert(file.path.clone(), state);
            }
            now = active_versions(&files);
            if now == last {
                break;
            }
        }
        self.report_failures(&read, &files, listing_error);
        // Last, so that a reflex that moved to another file stays active while that is compiled.
        let active_names: BTreeSet<&str> = now.values().map(|good| &*good.reflex).collect();
        for (path, good) in &before {
            if !active_names.contains(&*good.reflex) && !removed.contains_key(path) {
                self.withdraw(&good.reflex, path);
            }
        }
        for good in files.values_mut().filter_map(|known| known.good.as_mut()) {
            if let Some(rule) = self.reflexes.restored_rule(&good.reflex) {
                good.record_rollback(rule.component());
            }
        }
        let now = active_versions(&files);
        if self.is_unsaved.swap(false, Ordering::Relaxed) || now != before {
            self.save(&now);
        }
        *self.problems.lock() = problems(&files);
        self.settle(&read, &files, announcements);
    }

    /// Returns the problems of the last reload, one line each.
    pub fn problems(&self) -> Vec<String> {
        self.problems.lock().clone()
    }

    /// Deploys a file if it has changed, and returns its new state.
    fn load_file(&self, file: &RuleFile, files: &mut Files) -> FileState {
        let known = files.get(&file.path).cloned().unwrap_or_default();
        let bytes = match &file.read {
            Ok(bytes) => bytes,
            Err(mistake) => return self.keep_last_good(file, known, None, vec![mistake.clone()]),
        };
        let read = Some(Digest::of(bytes));
        if known.read == read {
            return known;
        }
        tracing::debug!(file = %file.path.display(), is_component = file.is_component, "loading a new or changed reflex");
        let compile = self.compile(file, bytes);
        match compile.and_then(|component| self.deploy(file, &component, files)) {
            Ok(good) => FileState {
                read,
                good: Some(good),
                ..FileState::default()
            },
            Err(failure) => {
                let read = read.filter(|_| failure.is_permanent);
                FileState {
                    cause: failure.cause,
                    ..self.keep_last_good(file, known, read, failure.problems)
                }
            }
        }
    }

    /// Deploys a file's component, unless it was rolled back or its name is taken.
    fn deploy(
        &self,
        file: &RuleFile,
        component: &[u8],
        files: &mut Files,
    ) -> Result<ActiveVersion, LoadFailure> {
        let digest = Digest::of(component).to_string();
        let known = files.get(&file.path).and_then(|known| known.good.as_ref());
        if known.is_some_and(|good| good.taken_back.as_ref() == Some(&digest)) {
            return Err(permanent([
                "this version failed and was rolled back; save a new one",
            ]));
        }
        let rule = self
            .component_cache
            .deploy(component, None)
            .map_err(transient)?;
        let reflex = rule.manifest().name.clone();
        let holder = holder(files, &reflex, &file.path);
        if let Some((other, _)) = holder
            .as_ref()
            .filter(|(_, known)| !known.is_rename_pending())
        {
            return Err(LoadFailure {
                cause: MissingCause::NameTaken,
                ..transient(format!(
                    "`{reflex}` is already defined in {}",
                    other.display()
                ))
            });
        }
        if self
            .reflexes
            .deploy(Arc::new(rule), Owner::Folder)
            .map_err(transient)?
            != Deployment::Unchanged
        {
            tracing::info!(file = %file.path.display(), reflex, "reflex");
        }
        if let Some((_, known)) = holder {
            known.good = None;
        }
        Ok(ActiveVersion {
            reflex,
            component: Some(digest),
            taken_back: None,
        })
    }

    /// Compiles a rule and tests it on its examples. A component file is returned unchanged.
    fn compile(&self, file: &RuleFile, bytes: &[u8]) -> Result<Vec<u8>, LoadFailure> {
        if file.is_component {
            return Ok(bytes.to_vec());
        }
        let text = kgents_reflex_compiler::text(bytes).map_err(|mistake| permanent([mistake]))?;
        let checked = kgents_reflex_compiler::check(text).map_err(permanent)?;
        let built = self.builder.build(&checked.program, &checked.manifest);
        let built = built.map_err(|error| {
            if error.is_of_rule() {
                permanent([error])
            } else if error.is_of_toolchain() {
                LoadFailure {
                    cause: MissingCause::NoCompiler,
                    ..transient(error)
                }
            } else {
                transient(error)
            }
        })?;
        let component = built.component;
        let reflex = self.engine.load(&component, None).map_err(transient)?;
        let unmet = prove(&reflex, &checked.examples);
        if unmet.is_empty() {
            return Ok(component);
        }
        let describe = |unmet: &kgents_reflex_compiler::examples::FailedExample| {
            format!(
                "line {}: example `{}`: {}",
                unmet.line, unmet.name, unmet.reason
            )
        };
        Err(permanent(unmet.iter().map(describe)))
    }

    /// Handles an invalid file: keeps its last good version, or restores that after a restart. Without
    /// a digest, the file is retried at the next reload.
    fn keep_last_good(
        &self,
        file: &RuleFile,
        mut known: FileState,
        read: Option<Digest>,
        problems: Vec<String>,
    ) -> FileState {
        let path = file.path.display();
        let restore = known.good.as_ref().filter(|_| known.read.is_none());
        if let Some(good) = restore
            && let Err(error) = self.restore(good)
        {
            let error = error_chain(&*error);
            tracing::error!(%path, reflex = good.reflex, error, "cannot restore the last good version of a reflex");
            known.good = None;
        }
        let active = known.good.as_ref().filter(|good| good.component.is_some());
        let kept = active.map(|good| &*good.reflex);
        let is_new = read.is_some() || problems != known.problems;
        for problem in problems.iter().filter(|_| is_new) {
            match kept {
                Some(reflex) => {
                    tracing::error!(%path, problem, reflex, "cannot load a reflex; keeping its last good version")
                }
                None => tracing::error!(%path, problem, "cannot load a reflex"),
            }
        }
        FileState {
            // A sentinel that matches no real file.
            read: read.or(Some(Digest::of(b"\0"))),
            problems,
            good: known.good,
            cause: MissingCause::Other,
        }
    }

    /// Deploys the version that was active before the restart.
    fn restore(&self, good: &ActiveVersion) -> anyhow::Result<()> {
        // A remote reflex is deployed by its poller.
        let Some(component) = &good.component else {
            return Ok(());
        };
        let digest = component.parse().map_err(anyhow::Error::msg)?;
        let rule = self.component_cache.find(&digest)?;
        let rule = rule.context("its component is no longer stored")?;
        self.reflexes.deploy(Arc::new(rule), Owner::Folder)?;
        Ok(())
    }

    /// Removes a reflex that its file no longer defines.
    fn withdraw(&self, reflex: &str, path: &Path) {
        tracing::info!(reflex, file = %path.display(), "reflex removed: no file defines it");
        self.reflexes.withdraw(reflex);
        // If it had overridden a built-in reflex, restore that.
        let shipped = self.shipped.iter().find(|item| item.name() == reflex);
        if let Some(Err(error)) = shipped.map(|item| self.deploy_built_in(*item)) {
            tracing::error!(reflex, %error, "cannot load a built-in reflex");
        }
        self.remote_pollers.iter().for_each(Thread::unpark);
    }

    fn save(&self, versions: &Versions) {
        if let Err(error) = self.stored.write(versions) {
            self.is_unsaved.store(true, Ordering::Relaxed);
            tracing::warn!(%error, "cannot save the list of active reflexes; after a restart an invalid reflex has \
                 no last good version");
        }
    }
}

/// Loads the named reflex in the version that was last active in this data folder's mesh, or else the
/// built-in one.
pub fn find_active(
    data_dir: &Path,
    name: &str,
    engine: &ReflexEngine,
) -> anyhow::Result<Option<Arc<dyn Rule>>> {
    let stored = Stored::of(&State::of(data_dir)?);
    let mut versions = stored.read()?;
    versions.retain(|_, good| good.reflex == name);
    if let Some(component) = versions.values().find_map(|good| good.component.as_ref()) {
        let component_cache = stored.open_cache(engine, &versions)?;
        let digest = component.parse().map_err(anyhow::Error::msg)?;
        let found = component_cache.find(&digest)?;
        return Ok(found.map(|rule| Arc::new(rule) as Arc<dyn Rule>));
    }
    let Some(shipped) = Shipped::ALL.into_iter().find(|item| item.name() == name) else {
        return Ok(None);
    };
    let (component, code) = built_in(shipped);
    Ok(Some(Arc::new(engine.load(component, Some(code))?)))
}

/// A failure that may clear without a change of the file, such as a name conflict or a missing
/// compiler.
fn transient(error: impl std::fmt::Display) -> LoadFailure {
    LoadFailure {
        problems: vec![error.to_string()],
        is_permanent: false,
        cause: MissingCause::Other,
    }
}

fn permanent(mistakes: impl IntoIterator<Item = impl std::fmt::Display>) -> LoadFailure {
    let problems = mistakes.into_iter().map(|item| item.to_string());
    LoadFailure {
        problems: problems.collect(),
        is_permanent: true,
        cause: MissingCause::Invalid,
    }
}

//! Loads the built-in reflexes and those of the mesh folder. A saved file is compiled, tested
//! on its examples and deployed. If that fails, the last good version stays active, also
//! across a restart.

mod built_in;
mod files;
mod trial;

use crate::config::folder::{self, RuleFile};
use crate::config::mesh_file::Shipped;
use anyhow::Context as _;
use built_in::built;
use files::{
    ActiveVersion, FileState, Files, active_versions, holder, known, problems, track_renames,
};
use kgents_engine::checksummed::Digest;
use kgents_engine::reflexes::{ComponentCache, ComponentCacheConfig, ReflexConfig, ReflexEngine};
use kgents_reflex_compiler::build::Builder;
use kgents_reflex_compiler::examples::prove;
use kgents_reflex_host::reflexes::{Deployment, Owner, Reflexes, Rule};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::Thread;

/// Folder of the data folder where reflexes are kept.
const FOLDER: &str = "reflexes";
/// Folder in it for what was deployed.
const DEPLOYED: &str = "deployed";
/// Which component each file last came to.
const IN_FORCE: &str = "in-force.json";

/// Puts reflexes in force.
pub struct ReflexLoader {
    mesh: Arc<Reflexes>,
    engine: ReflexEngine,
    shelf: ComponentCache,
    builder: Builder,
    shipped: Vec<Shipped>,
    in_force: PathBuf,
    /// Held while the folder is brought into force, which may take minutes.
    files: Mutex<Files>,
    /// What was wrong when it last had been.
    problems: Mutex<Vec<String>>,
    /// Threads to unpark when a name is free for reflexes that are elsewhere.
    pub elsewhere: Vec<Thread>,
}

/// Why a file is not in force as it is now.
struct LoadFailure {
    problems: Vec<String>,
    /// Whether it stays wrong until somebody changes the file.
    is_permanent: bool,
    /// Whether only its name is not free.
    is_name_conflict: bool,
}

impl ReflexLoader {
    /// Sets up what reflexes need; none is in force yet.
    ///
    /// # Errors
    /// When this machine cannot run them, or the data folder cannot be written.
    pub fn open(
        data_dir: &Path,
        mesh: Arc<Reflexes>,
        shipped: Vec<Shipped>,
    ) -> anyhow::Result<Self> {
        let folder = data_dir.join(FOLDER);
        let engine = ReflexEngine::new(ReflexConfig::default())?;
        let shelf =
            ComponentCache::open(&engine, &ComponentCacheConfig::new(&folder.join(DEPLOYED)))?;
        let in_force = folder.join(IN_FORCE);
        let files = known(&in_force);
        // Older versions, which nobody can go back to any more.
        let active_versions = files.values().filter_map(|known| known.good.as_ref());
        let stays: BTreeSet<String> = active_versions
            .filter_map(|good| good.component.clone())
            .collect();
        shelf.retain(|digest| stays.contains(&digest.to_string()))?;
        Ok(Self {
            mesh,
            engine,
            shelf,
            builder: Builder::new(folder.join("built")),
            shipped,
            in_force,
            files: Mutex::new(files),
            problems: Mutex::default(),
            elsewhere: Vec::new(),
        })
    }

    /// Brings those into force that come with the mesh, and are not turned off.
    ///
    /// # Errors
    /// When one does not load, which is a mistake of ours.
    pub fn ship(&self) -> anyhow::Result<()> {
        for shipped in &self.shipped {
            self.deploy_built_in(*shipped)?;
        }
        Ok(())
    }

    fn deploy_built_in(&self, shipped: Shipped) -> anyhow::Result<()> {
        let (component, code) = built(shipped);
        let rule = self.shelf.deploy(component, Some(code));
        let rule =
            rule.with_context(|| format!("cannot load the built-in reflex `{}`", shipped.name()))?;
        self.mesh.deploy(Arc::new(rule), Owner::Folder)?;
        Ok(())
    }

    /// Brings the folder's reflexes into force as its files are now. Blocks while rules are
    /// compiled that were not before: 0.1 s of processor time each.
    pub fn reload(&self, dir: &Path) {
        let mut files = self.files.lock();
        // Where nobody can tell which files there are, those that were there stay.
        let mut read = folder::read_rules(dir).unwrap_or_else(|why| {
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
        let before = active_versions(&files);
        // At once, as others may take long to compile; the shortest take least.
        let out = track_renames(&mut files, &read);
        out.iter()
            .for_each(|(path, good)| self.withdraw(&good.reflex, path));
        read.sort_by_key(|file| (!file.is_component, file.read.as_ref().map_or(0, Vec::len)));
        // A name that one file gives up may be what another waits for.
        let mut now = active_versions(&files);
        for _ in 0..=read.len() {
            let last = now;
            for file in &read {
                let fresh = self.load_file(file, &mut files);
                files.insert(file.path.clone(), fresh);
            }
            now = active_versions(&files);
            if now == last {
                break;
            }
        }
        // Last, as what moved to another file stays in force while that is compiled.
        let held: BTreeSet<&str> = now.values().map(|good| &*good.reflex).collect();
        for (path, good) in &before {
            if !held.contains(&*good.reflex) && !out.contains_key(path) {
                self.withdraw(&good.reflex, path);
            }
        }
        for good in files.values_mut().filter_map(|known| known.good.as_mut()) {
            if let Some(rule) = self.mesh.took_over(&good.reflex) {
                good.taken_back_for(rule.component());
            }
        }
        let now = active_versions(&files);
        if now != before {
            self.save(&now);
        }
        let problems = problems(&files);
        self.mesh
            .set_failing("the mesh folder", !problems.is_empty());
        *self.problems.lock() = problems;
    }

    /// What is wrong with the files as they were last brought into force, one line each.
    pub fn problems(&self) -> Vec<String> {
        self.problems.lock().clone()
    }

    /// Brings one file into force if it is not as it was, or leaves what is.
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
        let compile = self.compile(file, bytes);
        match compile.and_then(|component| self.deploy(file, &component, files)) {
            Ok(good) => FileState {
                read,
                good: Some(good),
                ..FileState::default()
            },
            Err(wrong) => {
                let read = read.filter(|_| wrong.is_permanent);
                FileState {
                    is_moving: wrong.is_name_conflict,
                    ..self.keep_last_good(file, known, read, wrong.problems)
                }
            }
        }
    }

    /// Puts in force what a file came to.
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
        let rule = self.shelf.deploy(component, None).map_err(transient)?;
        let reflex = rule.manifest().name.clone();
        let holder = holder(files, &reflex, &file.path);
        if let Some((other, _)) = holder.as_ref().filter(|(_, known)| !known.is_moving) {
            return Err(LoadFailure {
                is_name_conflict: true,
                ..transient(format!(
                    "`{reflex}` is already defined in {}",
                    other.display()
                ))
            });
        }
        if self
            .mesh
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

    /// The component that a file is, or becomes.
    fn compile(&self, file: &RuleFile, bytes: &[u8]) -> Result<Vec<u8>, LoadFailure> {
        if file.is_component {
            return Ok(bytes.to_vec());
        }
        let text = kgents_reflex_compiler::text(bytes).map_err(|mistake| permanent([mistake]))?;
        let checked = kgents_reflex_compiler::check(text).map_err(permanent)?;
        let built = self.builder.build(&checked.program, &checked.manifest);
        let built = built.map_err(|error| match error.is_of_rule() {
            true => permanent([error]),
            false => transient(error),
        })?;
        let component = built.component;
        let reflex = self.engine.load(&component, None).map_err(transient)?;
        let unmet = prove(&reflex, &checked.examples);
        if unmet.is_empty() {
            return Ok(component);
        }
        let said = |unmet: &kgents_reflex_compiler::examples::Unmet| {
            format!(
                "line {}: example `{}`: {}",
                unmet.line, unmet.name, unmet.reason
            )
        };
        Err(permanent(unmet.iter().map(said)))
    }

    /// Something is wrong with a file: what was in force because of it stays, or comes back
    /// after a restart. Without a digest the file is tried again at the next change.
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
            tracing::error!(%path, reflex = good.reflex, error, "cannot restore the last good version of a reflex");
            known.good = None;
        }
        let in_force = known.good.as_ref().filter(|good| good.component.is_some());
        let stays = in_force.map(|good| &*good.reflex);
        let is_news = read.is_some() || problems != known.problems;
        for problem in problems.iter().filter(|_| is_news) {
            match stays {
                Some(reflex) => {
                    tracing::error!(%path, problem, reflex, "cannot load a reflex; keeping its last good version")
                }
                None => tracing::error!(%path, problem, "cannot load a reflex"),
            }
        }
        FileState {
            // Of no file that anybody writes.
            read: read.or(Some(Digest::of(b"\0"))),
            problems,
            good: known.good,
            is_moving: false,
        }
    }

    /// Brings back what an earlier process had in force.
    fn restore(&self, good: &ActiveVersion) -> Result<(), String> {
        // One that is elsewhere comes by itself.
        let Some(component) = &good.component else {
            return Ok(());
        };
        let digest = component.parse()?;
        let rule = self.shelf.find(&digest);
        let rule = rule.map_err(|error| error.to_string())?;
        let rule = rule.ok_or("its component is no longer stored")?;
        let deployed = self.mesh.deploy(Arc::new(rule), Owner::Folder);
        deployed.map(drop).map_err(|error| error.to_string())
    }

    /// A file does not say any more that this reflex is in force.
    fn withdraw(&self, reflex: &str, path: &Path) {
        tracing::info!(reflex, file = %path.display(), "reflex removed: no file defines it");
        self.mesh.withdraw(reflex);
        // One that comes with the mesh had been replaced.
        let shipped = self.shipped.iter().find(|one| one.name() == reflex);
        if let Some(Err(error)) = shipped.map(|one| self.deploy_built_in(*one)) {
            tracing::error!(reflex, %error, "cannot load a built-in reflex");
        }
        self.elsewhere.iter().for_each(Thread::unpark);
    }

    fn save(&self, active_versions: &BTreeMap<PathBuf, ActiveVersion>) {
        let text = serde_json::to_string_pretty(active_versions).unwrap_or_default();
        if let Err(error) = crate::templates::put(&self.in_force, &text) {
            tracing::warn!(%error, "cannot save the list of active reflexes; after a restart an invalid reflex has \
                 no last good version");
        }
    }
}

/// The reflex of this name as a mesh on this data folder has it in force, or had it last;
/// also one that comes with the mesh.
///
/// # Errors
/// When the folder cannot be opened, or the reflex is not there any more.
pub fn in_force(
    data_dir: &Path,
    name: &str,
    engine: &ReflexEngine,
) -> anyhow::Result<Option<Arc<dyn Rule>>> {
    let folder = data_dir.join(FOLDER);
    let files = known(&folder.join(IN_FORCE)).into_values();
    let good = files
        .filter_map(|known| known.good)
        .find(|good| good.reflex == name);
    if let Some(component) = good.and_then(|good| good.component) {
        let shelf =
            ComponentCache::open(engine, &ComponentCacheConfig::new(&folder.join(DEPLOYED)))?;
        let digest = component.parse().map_err(anyhow::Error::msg)?;
        let found = shelf.find(&digest)?;
        return Ok(found.map(|rule| Arc::new(rule) as Arc<dyn Rule>));
    }
    let Some(shipped) = Shipped::ALL.into_iter().find(|one| one.name() == name) else {
        return Ok(None);
    };
    let (component, code) = built(shipped);
    Ok(Some(Arc::new(engine.load(component, Some(code))?)))
}

/// What may be over without a change of the file: a name that another one has, a compiler
/// that is not there.
fn transient(error: impl std::fmt::Display) -> LoadFailure {
    LoadFailure {
        problems: vec![error.to_string()],
        is_permanent: false,
        is_name_conflict: false,
    }
}

fn permanent(mistakes: impl IntoIterator<Item = impl std::fmt::Display>) -> LoadFailure {
    let problems = mistakes.into_iter().map(|one| one.to_string());
    LoadFailure {
        problems: problems.collect(),
        is_permanent: true,
        is_name_conflict: false,
    }
}

//! Reloads policies, budgets, cards, examples and reflexes when the mesh folder changes. An
//! invalid file is logged, and the active version stays.

use super::deciders::sources;
use super::reflexes::ReflexLoader;
use crate::config::folder;
use crate::config::values::CardSource;
use crate::config::walk::has_extension;
use crate::config::{Card, FileError, MeshFile};
use kgents_budget::Budget;
use kgents_directory::BUILTIN_AGENTS;
use kgents_nucleus::nucleus::Nucleus;
use kgents_nucleus_kubernetes::Cluster;
use kgents_pheromone_store::DeclaredBy;
use kgents_reflex_host::reflexes::Reflexes;
use kgents_registry::registry::Entry;
use kgents_types::{Failure, FailureKind};
use notify::event::{EventKind, ModifyKind};
use notify::{RecursiveMode, Watcher as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// Editors save in several steps; they are taken for one.
const DEBOUNCE: Duration = Duration::from_millis(150);
/// How long to wait before a card's URL is tried again.
const RETRY: Duration = Duration::from_secs(15);

/// Starts watching; ends with the process. What counts as a change of mesh.yaml
/// is told by the file, not by what the command line made of it.
///
/// # Errors
/// When the system cannot watch the folder.
pub fn start(
    dir: &Path,
    nucleus: Arc<Nucleus>,
    rules: Arc<ReflexLoader>,
    cluster: Option<Arc<Cluster>>,
) -> notify::Result<impl Sized> {
    let (changed, mut changes) = mpsc::unbounded_channel();
    let mesh = folder::read_mesh(dir).unwrap_or_default();
    // As events name it.
    let root = std::path::absolute(dir)?;
    let read = WatchedFiles::of(&root, &mesh);
    tokio::spawn(super::poll::run(root.clone(), changed.clone()));
    let mut watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
        if event.is_ok_and(|event| read.is_changed(&event)) {
            let _ = changed.send(());
        }
    })?;
    watcher.watch(&root, RecursiveMode::Recursive)?;
    let dir = dir.to_owned();
    nucleus.registry.set_listed(urls(&mesh));
    warn_of(
        &dir,
        &mesh,
        &folder::read_cards(&dir, &mesh).unwrap_or_default(),
    );
    let (reloaded, reloads) = watch::channel(());
    let reflexes = Arc::clone(&nucleus.reflexes);
    tokio::spawn(reload_rules(dir.clone(), rules, reflexes, reloads));
    tokio::spawn(async move {
        while changes.recv().await.is_some() {
            tokio::time::sleep(DEBOUNCE).await;
            while changes.try_recv().is_ok() {}
            let (dir, nucleus, mesh) = (dir.clone(), Arc::clone(&nucleus), mesh.clone());
            let cluster = cluster.clone();
            let reloading = tokio::task::spawn_blocking(move || {
                reload(&dir, &nucleus, &mesh, cluster.as_deref())
            });
            if let Err(error) = reloading.await {
                tracing::error!(%error, "cannot reload the mesh folder");
            }
            // After the policies, which have to permit what reflexes do.
            reloaded.send_replace(());
        }
    });
    Ok(watcher)
}

/// What the mesh reads of its folder. Anything else may lie there too, such as the log that
/// it writes of each reading.
struct WatchedFiles {
    root: PathBuf,
    /// Cards that mesh.yaml lists, wherever they lie.
    cards: Vec<PathBuf>,
}

impl WatchedFiles {
    fn of(root: &Path, mesh: &MeshFile) -> Self {
        let card = |source: &CardSource| match source {
            CardSource::File(file) => Some(root.join(file)),
            CardSource::Url(_) => None,
        };
        Self {
            root: root.to_owned(),
            cards: mesh.agents.iter().filter_map(card).collect(),
        }
    }

    /// Whether an event may have changed it; one that names no file may.
    fn is_changed(&self, event: &notify::Event) -> bool {
        let moves = matches!(
            event.kind,
            EventKind::Create(_) | EventKind::Remove(_) | EventKind::Modify(ModifyKind::Name(_))
        );
        let matters = |path: &PathBuf| self.has(path) || (moves && self.may_hold_rules(path));
        !event.kind.is_access() && (event.paths.is_empty() || event.paths.iter().any(matters))
    }

    /// Whether a path that came or went may be a subfolder, or a misplaced file to warn of.
    fn may_hold_rules(&self, path: &Path) -> bool {
        let inside = path.strip_prefix(&self.root).unwrap_or(path);
        let top = inside.iter().next().unwrap_or_default().to_string_lossy();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_temporary = name.starts_with('.') || name.ends_with('~') || name.ends_with(".new");
        !is_temporary && (!folder::endings(&top).is_empty() || name.contains(".cedar"))
    }

    fn has(&self, path: &Path) -> bool {
        let Ok(inside) = path.strip_prefix(&self.root) else {
            return true;
        };
        let mut names = inside.iter().map(|name| name.to_string_lossy());
        let is_read = match (names.next(), names.next()) {
            (None, _) => true,
            // Kubernetes replaces all files of a volume at once, by a link of such a name.
            (Some(name), _) | (_, Some(name)) if name.starts_with("..") => true,
            (Some(part), None) => folder::is_mesh_file(&part) || !folder::endings(&part).is_empty(),
            (Some(part), Some(_)) => has_extension(path, folder::endings(&part)),
        };
        is_read || self.cards.iter().any(|card| card.starts_with(path))
    }
}

/// Brings reflexes into force beside all else, as one may take a minute to compile. What
/// changes meanwhile is seen to after that.
async fn reload_rules(
    dir: PathBuf,
    rules: Arc<ReflexLoader>,
    reflexes: Arc<Reflexes>,
    mut reloads: watch::Receiver<()>,
) {
    loop {
        tokio::select! {
            reloaded = reloads.changed() => if reloaded.is_err() {
                return;
            },
            // For the next start: which version is in force has changed.
            () = reflexes.taken_back() => {}
        }
        let (dir, rules) = (dir.clone(), Arc::clone(&rules));
        let reloading = tokio::task::spawn_blocking(move || rules.reload(&dir));
        if let Err(error) = reloading.await {
            tracing::error!(%error, "cannot reload the reflexes");
        }
    }
}

/// In a cluster, budgets and examples are merged with the resources.
pub fn reload(dir: &Path, nucleus: &Nucleus, mesh: &MeshFile, cluster: Option<&Cluster>) {
    declare_pheromones(dir, nucleus);
    match folder::read_policies(dir) {
        Ok(files) => match nucleus.policies.reload(&sources(&files)) {
            Ok(()) => tracing::info!(policies = nucleus.policies.status().in_force, "policies"),
            Err(error) => {
                for problem in nucleus.policies.status().problems {
                    tracing::error!(problem, "invalid policies; keeping the active ones");
                }
                tracing::debug!(code = error.code(), "policies");
            }
        },
        Err(mistakes) => {
            nucleus.policies.unreadable(listed(&mistakes));
            tracing::error!(
                mistakes = listed(&mistakes),
                "cannot read the policies; keeping the active ones"
            );
        }
    }
    match folder::read_budgets(dir) {
        Ok(files) => match cluster {
            Some(cluster) => cluster.update_folder(|folder| folder.budgets = budgets(&files)),
            None => nucleus.journal.configure(&budgets(&files), &[]),
        },
        Err(mistakes) => {
            tracing::error!(
                mistakes = listed(&mistakes),
                "invalid budgets; keeping the active ones"
            );
        }
    }
    match folder::read_cards(dir, mesh) {
        Ok(cards) => {
            warn_of(dir, mesh, &cards);
            register(nucleus, &cards);
        }
        Err(mistakes) => tracing::error!(
            mistakes = listed(&mistakes),
            "invalid cards; keeping the active ones"
        ),
    }
    match folder::read_taught(dir) {
        Ok(files) => match cluster {
            Some(cluster) => cluster.update_folder(|folder| folder.examples = files),
            None => nucleus.trainer.teach(files),
        },
        Err(mistakes) => {
            tracing::error!(
                mistakes = listed(&mistakes),
                "invalid routing examples; keeping the active ones"
            );
        }
    }
    match folder::read_mesh(dir) {
        Ok(fresh) => {
            // At once, so that an agent can be removed without a restart.
            nucleus.registry.set_listed(urls(&fresh));
            if fresh != *mesh {
                tracing::warn!("mesh.yaml has changed: restart the mesh to apply it");
            }
        }
        Err(mistakes) => tracing::error!(mistakes = listed(&mistakes), "mesh.yaml"),
    }
}

/// Brings the Pheromone resources of the folder into force.
pub fn declare_pheromones(dir: &Path, nucleus: &Nucleus) {
    let pheromones = &nucleus.admin.services.pheromones;
    let read = folder::read_pheromones(dir).map_err(|mistakes| listed(&mistakes));
    let declare = |all: Vec<_>| pheromones.declare(DeclaredBy::Folder, &all);
    if let Err(mistakes) = read.and_then(|all| declare(all).map_err(|failure| failure.message)) {
        tracing::error!(mistakes, "invalid pheromones; keeping the active ones");
    }
}

fn warn_of(dir: &Path, mesh: &MeshFile, cards: &[Card]) {
    for warning in folder::warnings(dir, mesh, cards) {
        tracing::warn!("{warning}");
    }
}

/// The cards that mesh.yaml lists by their URLs.
fn urls(mesh: &MeshFile) -> Vec<String> {
    let url = |source: &CardSource| match source {
        CardSource::Url(url) => Some(url.get().to_owned()),
        CardSource::File(_) => None,
    };
    mesh.agents.iter().filter_map(url).collect()
}

fn listed(mistakes: &[FileError]) -> String {
    mistakes
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join("; ")
}

/// Registers the cards that lie in files, and takes out those whose file is
/// gone.
pub fn register(nucleus: &Nucleus, cards: &[Card]) {
    // Of two cards with one name the last is used.
    let mut by_name = std::collections::BTreeMap::new();
    for card in cards {
        let Card::File { path, json } = card else {
            continue;
        };
        match entry(nucleus, path, json) {
            Ok(entry) => drop(by_name.insert(entry.name.clone(), entry)),
            Err(failure) => log_left_out(&path.display().to_string(), &failure),
        }
    }
    let entries: Vec<Entry> = by_name.into_values().collect();
    let directory = nucleus.registry.directory();
    for agent in directory.agents() {
        let is_filed = agent.origin.file().is_some();
        if is_filed && !entries.iter().any(|entry| entry.name == agent.name) {
            match nucleus.registry.withdraw(&agent.name) {
                Ok(_) => tracing::info!(agent = agent.name, "agent removed: its file was deleted"),
                Err(failure) => tracing::error!(agent = agent.name, failure.message, "remove"),
            }
        }
    }
    if let Err(failure) = nucleus.register(entries) {
        tracing::error!(
            failure.message,
            failure.hint,
            "cannot register the cards in agents/"
        );
    }
}

fn log_left_out(source: &str, failure: &Failure) {
    let (message, hint) = (&failure.message, &failure.hint);
    tracing::error!(source, message, hint, "skipped a card");
}

/// Fetches the cards that mesh.yaml lists as URLs, until all have come.
pub async fn fetch(nucleus: Arc<Nucleus>, cards: Vec<Card>) {
    let mut open: Vec<String> = cards
        .into_iter()
        .filter_map(|card| match card {
            Card::Url(url) => Some(url),
            Card::File { .. } => None,
        })
        .collect();
    while !open.is_empty() {
        let mut again = Vec::new();
        for url in open {
            if let Err(failure) = fetch_one(&nucleus, &url).await {
                tracing::warn!(url, failure.message, "cannot fetch a card; will retry");
                again.push(url);
            }
        }
        open = again;
        if !open.is_empty() {
            tokio::time::sleep(RETRY).await;
        }
    }
}

async fn fetch_one(nucleus: &Arc<Nucleus>, url: &str) -> Result<(), Failure> {
    let raw = nucleus.admin.fetch_card(url, None).await?;
    let card = kgents_a2a::Card::parse(raw)?;
    nucleus.admin.services.cards.admit(&card).await?;
    // A fetched resource may not name programs or credentials either.
    let card = nucleus.admin.foreign_card(card.raw().clone());
    let entry = match card.and_then(|card| admitted(nucleus, card, url.to_owned())) {
        Ok(entry) => entry,
        Err(failure) => {
            log_left_out(url, &failure);
            return Ok(());
        }
    };
    let nucleus = Arc::clone(nucleus);
    let registering = tokio::task::spawn_blocking(move || nucleus.register(vec![entry]));
    registering.await.unwrap_or(Ok(()))
}

/// The registry's entry for a card in a file of the mesh folder.
///
/// # Errors
/// Why the card is left out.
pub fn entry(nucleus: &Nucleus, path: &Path, json: &str) -> Result<Entry, Failure> {
    let card = kgents_a2a::Card::try_from(bytes::Bytes::from(json.to_owned()))?;
    admitted(nucleus, card, format!("file:{}", path.display()))
}

fn admitted(nucleus: &Nucleus, card: kgents_a2a::Card, source: String) -> Result<Entry, Failure> {
    let refused = |message: String| {
        Failure::new(FailureKind::Refused, message).hint("give the card another name")
    };
    let name = card.label().ok_or_else(|| {
        refused("the card's name cannot be converted to an RFC 1123 label".to_owned())
    })?;
    if BUILTIN_AGENTS.contains(&name.as_str()) {
        return Err(refused(format!("`{name}` is the name of a built-in agent")));
    }
    for interface in &card.interfaces {
        nucleus.exchange.dial.admits(&interface.url)?;
    }
    Ok(Entry { name, card, source })
}

/// Budgets as the ledger takes them.
pub fn budgets(files: &[crate::config::Budget]) -> Vec<Budget> {
    files
        .iter()
        .map(crate::config::Budget::for_ledger)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use notify::event::{EventKind, ModifyKind};

    #[test]
    fn only_what_the_mesh_reads_is_a_change() {
        let mesh = MeshFile {
            agents: vec![CardSource::File("cards/a.yaml".into())],
            ..MeshFile::default()
        };
        let read = WatchedFiles::of(Path::new("/mesh"), &mesh);
        let event = || notify::Event::new(EventKind::Modify(ModifyKind::Any));
        for (path, expected) in [
            ("/mesh/up.log", false),
            ("/mesh/data/state.redb", false),
            ("/mesh/cards/b.yaml", false),
            ("/mesh/cards/a.yaml", true),
            ("/mesh/cards", true),
            ("/mesh/./mesh.yaml", true),
            ("/mesh/policies/a.cedar", true),
            ("/mesh/policies/up.log", false),
            ("/mesh/agents/nohup.out", false),
            ("/mesh/agents", true),
            ("/mesh/agents/..data", true),
            ("/mesh/..data", true),
            ("/mesh", true),
        ] {
            let changed = read.is_changed(&event().add_path(path.into()));
            assert_eq!(changed, expected, "{path}");
        }
        assert!(read.is_changed(&event()), "whatever was missed");
    }
}

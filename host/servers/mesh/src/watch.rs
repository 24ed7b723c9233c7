//! Watches the mesh folder and triggers reloads.

use crate::deciders::Folders;
use crate::ignored_files;
use crate::layers::Layers;
use crate::poll;
use crate::reflexes::ReflexLoader;
use crate::reload::{card_urls, log_warnings};
use kgents_config::values::CardSource;
use kgents_config::walk::has_extension;
use kgents_config::{Config, MeshFile, deciders, folder};
use kgents_reflex_host::reflexes::{CallHold, Reflexes};
use kgents_types::resources::secret_reference::ADDED_VALUES;
use notify::event::{EventKind, ModifyKind};
use notify::{RecursiveMode, Watcher as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tracing::debug;

/// Editors save in several steps, which should cause one reload.
const DEBOUNCE: Duration = Duration::from_millis(150);

/// How soon a missing guard is compiled again. Installing rustc changes no watched file.
const GUARD_RETRY: Duration = Duration::from_secs(10);

/// Watches `dir` until `tasks` are aborted.
pub fn start(
    dir: &Path,
    config: &Config,
    layers: &Layers,
    tasks: &mut JoinSet<()>,
) -> notify::Result<()> {
    let (changed, mut changes) = mpsc::unbounded_channel();
    // Read again, so that command line overrides do not count as a change of mesh.yaml.
    let rules_dir = &layers.reloader.rules_dir;
    let mesh = folder::read_mesh(rules_dir).unwrap_or_default();
    // Events carry absolute paths.
    let root = std::path::absolute(dir)?;
    let watched = WatchedFiles::of(&root, &mesh);
    let scanner = Arc::new(poll::Scanner::new(root.clone()));
    tasks.spawn(poll::run(Arc::clone(&scanner), changed.clone()));
    if let Some(shared) = layers.reloader.shared.clone() {
        let changed = changed.clone();
        tasks.spawn(async move {
            loop {
                shared.changed.notified().await;
                debug!("the stored configuration has changed");
                let _ = changed.send(None);
            }
        });
    }
    let misplaced = Arc::new(Notify::new());
    tasks.spawn(ignored_files::warn(
        root.clone(),
        mesh.clone(),
        Arc::clone(&misplaced),
    ));
    let may_be_misplaced = Arc::clone(&misplaced);
    let reflexes = Arc::clone(&layers.nucleus.reflexes);
    let rule_folder = root.join(folder::REFLEXES);
    let mut watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
        let Ok(event) = event else {
            return;
        };
        if watched.may_be_ignored(&event) {
            may_be_misplaced.notify_one();
        }
        // Other events are not logged: the log may be in the folder, and each line would cause one.
        if watched.is_changed(&event) {
            debug!(kind = ?event.kind, paths = ?event.paths, "a watched file has changed");
            // The file may be a new guard, which must see the next call.
            let is_rule = event
                .paths
                .iter()
                .any(|path| path.starts_with(&rule_folder));
            let _ = changed.send(is_rule.then(|| reflexes.hold_calls()));
        }
    })?;
    if let Err(error) = watcher.watch(&root, RecursiveMode::Recursive) {
        // A replica must be able to lead after its folder has vanished.
        tracing::warn!(%error, "cannot watch the mesh folder, so it is only polled");
    }
    let dir = dir.to_owned();
    layers.nucleus.registry.set_listed(card_urls(&mesh));
    log_warnings(&folder::read_cards(rules_dir, &mesh).unwrap_or_default());
    let (reloaded, reloads) = watch::channel(());
    let trainer = Arc::clone(&layers.nucleus.trainer);
    tasks.spawn(Arc::clone(&layers.deciders.loader).run(
        Folders::of(config),
        reloads.clone(),
        move || trainer.router_switched(),
    ));
    let loader = Arc::clone(&layers.reflex_loader);
    let reflexes = Arc::clone(&layers.nucleus.reflexes);
    tasks.spawn(reload_reflexes(
        rules_dir.clone(),
        Arc::clone(&loader),
        reflexes,
        reloads,
    ));
    let reloader = Arc::clone(&layers.reloader);
    let cluster = layers.cluster.clone();
    tasks.spawn(async move {
        let _watcher = watcher;
        while let Some(hold) = changes.recv().await {
            tokio::time::sleep(DEBOUNCE).await;
            let later = std::iter::from_fn(|| changes.try_recv().ok());
            let holds: Vec<CallHold> = later.chain([hold]).flatten().collect();
            // Some folders, such as those behind a link, cause no events.
            misplaced.notify_one();
            let dir = dir.clone();
            let mesh = mesh.clone();
            let reloader = Arc::clone(&reloader);
            let cluster = cluster.clone();
            let scanner = Arc::clone(&scanner);
            let loader = Arc::clone(&loader);
            let reloading = tokio::task::spawn_blocking(move || {
                // The next scan then finds only the changes that this reload may have missed.
                scanner.scan();
                // Standbys and sidecars serve a new guard's calls until they hear of it.
                let announce = || loader.announce(&reloader.rules_dir);
                reloader.reload(&dir, &mesh, cluster.as_deref(), announce);
                drop(holds);
            });
            if let Err(error) = reloading.await {
                tracing::error!(%error, "cannot reload the mesh folder");
            }
            // Reflexes reload after the policies, which must permit their actions.
            reloaded.send_replace(());
        }
    });
    Ok(())
}

/// Filters file system events. Other files in the folder, such as the mesh's log, must not trigger
/// a reload.
struct WatchedFiles {
    root: PathBuf,
    /// The card files that mesh.yaml lists, which may be in any subfolder.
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

    /// Whether an event may have changed a watched file. An event without a path may have.
    fn is_changed(&self, event: &notify::Event) -> bool {
        let moves = matches!(
            event.kind,
            EventKind::Create(_) | EventKind::Remove(_) | EventKind::Modify(ModifyKind::Name(_))
        );
        let matters =
            |path: &PathBuf| self.is_watched(path) || (moves && self.may_hold_rules(path));
        !event.kind.is_access() && (event.paths.is_empty() || event.paths.iter().any(matters))
    }

    /// Whether an event may concern a file that is meant for the mesh, and is not read.
    fn may_be_ignored(&self, event: &notify::Event) -> bool {
        let matters =
            |path: &PathBuf| folder::may_be_ignored(path.strip_prefix(&self.root).unwrap_or(path));
        !event.kind.is_access() && event.paths.iter().any(matters)
    }

    /// Whether a created or deleted path may be a subfolder with files that the mesh reads.
    fn may_hold_rules(&self, path: &Path) -> bool {
        let inside = path.strip_prefix(&self.root).unwrap_or(path);
        let top = inside.iter().next().unwrap_or_default().to_string_lossy();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_temporary = name.starts_with('.') || name.ends_with('~') || name.ends_with(".new");
        !is_temporary && !folder::endings(&top).is_empty()
    }

    fn is_watched(&self, path: &Path) -> bool {
        let Ok(inside) = path.strip_prefix(&self.root) else {
            return true;
        };
        let mut names = inside.iter().map(|name| name.to_string_lossy());
        let is_read = match (names.next(), names.next()) {
            (None, _) => true,
            // Kubernetes updates a volume atomically by replacing a link such as `..data`.
            (Some(name), _) | (_, Some(name)) if name.starts_with("..") => true,
            (Some(part), None) => folder::is_mesh_file(&part) || !folder::endings(&part).is_empty(),
            // A scan finds the replacements in other folders.
            (Some(part), Some(_)) if part == deciders::FOLDER => has_extension(path, &["wasm"]),
            (Some(part), Some(_)) => has_extension(path, folder::endings(&part)),
        };
        // A card's references to these files are filled in when it is read.
        let is_added_value = inside.starts_with(ADDED_VALUES);
        is_read || is_added_value || self.cards.iter().any(|card| card.starts_with(path))
    }
}

/// Reloads reflexes on a separate task, since compiling may take a minute. Changes during a reload
/// trigger another one.
async fn reload_reflexes(
    dir: PathBuf,
    loader: Arc<ReflexLoader>,
    reflexes: Arc<Reflexes>,
    mut reloads: watch::Receiver<()>,
) {
    loop {
        tokio::select! {
            reloaded = reloads.changed() => if reloaded.is_err() {
                return;
            },
            // A rollback changed the active version, which must be saved for the next start.
            () = reflexes.wait_for_rollback() => {}
            () = tokio::time::sleep(GUARD_RETRY), if !loader.is_complete() => {}
        }
        let dir = dir.clone();
        let loader = Arc::clone(&loader);
        let reloading = tokio::task::spawn_blocking(move || loader.reload(&dir));
        if let Err(error) = reloading.await {
            tracing::error!(%error, "cannot reload the reflexes");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use notify::event::{EventKind, ModifyKind};

    #[test]
    fn only_watched_files_trigger_a_reload() {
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
            ("/mesh/deciders/health.wasm", true),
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

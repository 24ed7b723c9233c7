//! Reloads policies, budgets, cards, routing examples and pheromones from the mesh folder. An
//! invalid file is logged, and its active version stays. The other policies, budgets and cards apply
//! beside it.

use crate::agents::CardLoader;
use crate::policies::PolicyLoader;
use crate::settings::budgets;
use crate::shared_config::SharedConfig;
use kgents_config::folder::BudgetFiles;
use kgents_config::values::CardSource;
use kgents_config::{Card, FileError, MeshFile, folder};
use kgents_learning::Trainer;
use kgents_nucleus_kubernetes::Cluster;
use kgents_pheromone_store::{DeclaredBy, Pheromones};
use kgents_records::journal::Journal;
use kgents_registry::Registry;
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tracing::debug;

/// Applies the mesh folder to a running mesh.
pub struct Reloader {
    pub card_loader: CardLoader,
    pub registry: Arc<Registry>,
    pub policies: PolicyLoader,
    pub journal: Arc<Journal>,
    pub trainer: Arc<Trainer>,
    pub pheromones: Arc<Pheromones>,
    /// Set on a database.
    pub shared: Option<Arc<SharedConfig>>,
    /// See [`kgents_config::Config::rules_dir`].
    pub rules_dir: PathBuf,
    /// The versions of the budget files that are in force.
    pub budget_files: Mutex<BudgetFiles>,
    /// The last valid mesh.yaml since the start. Locked while cards are reloaded.
    pub latest_mesh: Mutex<Option<MeshFile>>,
}

impl Reloader {
    /// Reloads everything but the reflexes and the deciders. `mesh` is mesh.yaml as of the start. In a cluster,
    /// budgets and examples are merged with the Kubernetes resources. Calls `first` as soon as
    /// `rules_dir` has the files to load. Blocks.
    pub fn reload(
        &self,
        mesh_dir: &Path,
        mesh: &MeshFile,
        cluster: Option<&Cluster>,
        first: impl FnOnce(),
    ) {
        // Locked to the end, so that no later edit is loaded before it is stored.
        let mut replica = self.shared.as_ref().map(|shared| shared.replica.lock());
        let merged = replica.as_mut().map(|replica| replica.merge());
        first();
        if let Some(Err(error)) = merged {
            let error = format!("{error:#}");
            tracing::error!(
                error,
                "cannot store the configuration; keeping the active one"
            );
            return;
        }
        let dir = &self.rules_dir;
        debug!(dir = %dir.display(), in_cluster = cluster.is_some(), "reloading the mesh folder");
        self.declare_pheromones(dir);
        self.policies.reload(dir);
        self.reload_budgets(cluster);
        self.reload_cards(mesh_dir, mesh);
        let example_files = folder::read_examples(dir)
            .inspect(|files| debug!(count = files.len(), "applying the routing examples"));
        match (example_files, cluster) {
            (Ok(files), Some(cluster)) => cluster.update_folder(|folder| folder.examples = files),
            (Ok(files), None) => self.trainer.set_example_files(files),
            (Err(errors), _) => tracing::error!(
                mistakes = join(&errors),
                "invalid routing examples; keeping the active ones"
            ),
        }
        match folder::read_mesh(dir) {
            Ok(current) => {
                // Applied immediately, so that an agent can be removed without a restart.
                self.registry.set_listed(card_urls(&current));
                if mesh.needs_restart_for(&current) {
                    tracing::warn!("mesh.yaml has changed: restart the mesh to apply it");
                }
            }
            Err(errors) => tracing::error!(mistakes = join(&errors), "mesh.yaml"),
        }
    }

    /// Registers the folder's cards. Blocks.
    pub fn reload_cards(&self, mesh_dir: &Path, mesh: &MeshFile) {
        let mut latest = self.latest_mesh.lock();
        if let Ok(current) = folder::read_mesh(&self.rules_dir)
            && !is_mesh_file_empty(mesh_dir)
        {
            *latest = Some(current);
        }
        // A new entry of mesh.yaml needs a restart, but a deleted one takes access away at once.
        let mut mesh = mesh.clone();
        if let Some(latest) = &*latest {
            mesh.mcp.retain(|name, _| latest.mcp.contains_key(name));
            mesh.agents.retain(|source| latest.agents.contains(source));
        }
        let errors = match folder::scan_cards(&self.rules_dir, &mesh, mesh_dir) {
            Ok((cards, errors)) => {
                debug!(count = cards.len(), "registering the cards");
                log_warnings(&cards);
                self.card_loader.register_files(&cards, &errors);
                errors
            }
            Err(errors) => errors,
        };
        if !errors.is_empty() {
            let mistakes = join(&errors);
            tracing::error!(mistakes, "invalid cards; keeping the active ones");
        }
    }

    fn reload_budgets(&self, cluster: Option<&Cluster>) {
        let mut in_force = self.budget_files.lock();
        let log = |errors: &[FileError]| {
            let mistakes = join(errors);
            tracing::error!(mistakes, "invalid budgets; keeping the active ones");
        };
        let latest = match BudgetFiles::read(&self.rules_dir) {
            Ok(latest) => latest,
            Err(errors) => return log(&errors),
        };
        let next = match latest.parse() {
            Ok(_) => latest,
            Err(errors) => {
                log(&errors);
                in_force.with_valid_edits(&latest)
            }
        };
        let Ok(files) = next.parse() else {
            return;
        };
        debug!(count = files.len(), "applying the budgets");
        match cluster {
            Some(cluster) => cluster.update_folder(|folder| folder.budgets = budgets(&files)),
            None => self.journal.configure(&budgets(&files), &[]),
        }
        *in_force = next;
    }

    /// Applies the folder's Pheromone resources.
    pub fn declare_pheromones(&self, dir: &Path) {
        let result = folder::read_pheromones(dir)
            .map_err(|errors| join(&errors))
            .and_then(|pheromones| {
                debug!(count = pheromones.len(), "declaring the pheromones");
                self.pheromones
                    .declare(DeclaredBy::Folder, &pheromones)
                    .map_err(|failure| failure.message)
            });
        if let Err(mistakes) = result {
            tracing::error!(mistakes, "invalid pheromones; keeping the active ones");
        }
    }
}

/// Whether mesh.yaml is empty, as in the middle of a save.
fn is_mesh_file_empty(mesh_dir: &Path) -> bool {
    let file = folder::mesh_file(mesh_dir);
    let text = file.and_then(|file| kgents_config::files::text_of(mesh_dir, &file).ok());
    text.is_none_or(|text| text.trim().is_empty())
}

/// Logs likely mistakes in the folder's cards.
pub fn log_warnings(cards: &[Card]) {
    for warning in folder::ambiguous_cards(cards) {
        tracing::warn!("{warning}");
    }
}

/// Returns the card URLs that mesh.yaml lists.
pub fn card_urls(mesh: &MeshFile) -> Vec<String> {
    let url = |source: &CardSource| match source {
        CardSource::Url(url) => Some(url.get().to_owned()),
        CardSource::File(_) => None,
    };
    mesh.agents.iter().filter_map(url).collect()
}

fn join(errors: &[FileError]) -> String {
    let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
    errors.join("; ")
}

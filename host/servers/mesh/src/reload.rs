//! Reloads policies, budgets, cards, routing examples and pheromones from the mesh folder. An
//! invalid file is logged, and the active version stays.

use crate::agents::CardLoader;
use crate::deciders::sources_in_force;
use crate::settings::budgets;
use crate::shared_config::SharedConfig;
use kgents_authorization::PolicyStore;
use kgents_config::values::CardSource;
use kgents_config::{Card, FileError, MeshFile, folder};
use kgents_learning::Trainer;
use kgents_nucleus_kubernetes::Cluster;
use kgents_pheromone_store::{DeclaredBy, Pheromones};
use kgents_records::journal::Journal;
use kgents_registry::Registry;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tracing::debug;

/// Applies the mesh folder to a running mesh.
pub struct Reloader {
    pub card_loader: CardLoader,
    pub registry: Arc<Registry>,
    pub policies: Arc<PolicyStore>,
    pub journal: Arc<Journal>,
    pub trainer: Arc<Trainer>,
    pub pheromones: Arc<Pheromones>,
    pub documents: kgents_storage_api::Documents,
    /// Set on a database.
    pub shared: Option<Arc<SharedConfig>>,
    /// See [`kgents_config::Config::rules_dir`].
    pub rules_dir: PathBuf,
    /// Held from reading the policies until they are active, so that a slow reload cannot bring
    /// back a policy that a later one has removed.
    pub loading_policies: parking_lot::Mutex<()>,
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
        self.reload_policies(dir);
        let budget_files = folder::read_budgets(dir)
            .inspect(|files| debug!(count = files.len(), "applying the budgets"));
        match (budget_files, cluster) {
            (Ok(files), Some(cluster)) => {
                cluster.update_folder(|folder| folder.budgets = budgets(&files))
            }
            (Ok(files), None) => self.journal.configure(&budgets(&files), &[]),
            (Err(errors), _) => tracing::error!(
                mistakes = join(&errors),
                "invalid budgets; keeping the active ones"
            ),
        }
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
        match folder::read_copied_cards(&self.rules_dir, mesh, mesh_dir) {
            Ok(cards) => {
                debug!(count = cards.len(), "registering the cards");
                log_warnings(&cards);
                self.card_loader.register_files(&cards);
            }
            Err(errors) => tracing::error!(
                mistakes = join(&errors),
                "invalid cards; keeping the active ones"
            ),
        }
    }

    fn reload_policies(&self, dir: &Path) {
        let _one_at_a_time = self.loading_policies.lock();
        let files = folder::read_policies(dir).map_err(|errors| join(&errors));
        let sources = files.and_then(|files| {
            sources_in_force(&files, &self.documents).map_err(|error| error.to_string())
        });
        match sources.map(|sources| self.policies.reload(&sources)) {
            Ok(Ok(())) => tracing::info!(policies = self.policies.status().in_force, "policies"),
            Ok(Err(error)) => {
                for problem in self.policies.status().problems {
                    tracing::error!(problem, "invalid policies; keeping the active ones");
                }
                debug!(code = error.code(), "refused the policies");
            }
            Err(mistakes) => {
                self.policies.unreadable(mistakes.clone());
                tracing::error!(
                    mistakes,
                    "cannot read the policies; keeping the active ones"
                );
            }
        }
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

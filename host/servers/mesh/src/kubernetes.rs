//! Connects the mesh to its Kubernetes cluster, if mesh.yaml has `kubernetes`.

use crate::remote_reflexes;
use kgents_config::Config;
use kgents_nucleus::Settings;
use kgents_nucleus_kubernetes::{Cluster, Folder, RESOURCES, Services, Stored};
use kgents_storage_backend::State;
use std::sync::Arc;

/// Opens the stored resources, and adds their budgets to the settings.
///
/// # Errors
/// If they cannot be read, or there are resources but mesh.yaml has no `kubernetes`.
pub fn open(config: &Config, settings: &mut Settings) -> anyhow::Result<Option<Stored>> {
    require_settings(config, &settings.state)?;
    let Some(kubernetes) = config.mesh.kubernetes.clone() else {
        return Ok(None);
    };
    let folder = Folder {
        budgets: settings.budgets.clone(),
        examples: config.example_files.clone(),
    };
    let stored = Stored::open(&settings.state, kubernetes, folder)?;
    settings.budgets = stored.budgets();
    Ok(Some(stored))
}

/// Fails if there are stored resources, but mesh.yaml has no `kubernetes`. Their agents are in the
/// registry, and would be served without their policies.
pub fn require_settings(config: &Config, state: &State) -> anyhow::Result<()> {
    if config.mesh.kubernetes.is_some() {
        return Ok(());
    }
    if let Some(tables) = state.tables() {
        anyhow::ensure!(
            tables.scan(RESOURCES, "")?.is_empty(),
            "the database has Kubernetes resources, but mesh.yaml has no `kubernetes`; add it"
        );
        return Ok(());
    }
    let file = kgents_nucleus_kubernetes::FILE;
    anyhow::ensure!(
        !config.data_dir.join(file).exists(),
        "the data folder has Kubernetes resources, but mesh.yaml has no `kubernetes`; add it, or \
         move `{file}` away to run without them"
    );
    Ok(())
}

/// Applies the stored resources, and connects to the API server.
///
/// # Errors
/// When stored policies do not load, or the process has no credentials for a cluster.
pub async fn start(
    stored: Option<Stored>,
    services: Services,
    config: &Config,
    state: &State,
    gateway_only: bool,
) -> anyhow::Result<Option<Arc<Cluster>>> {
    let Some((stored, settings)) = stored.zip(config.mesh.kubernetes.clone()) else {
        services
            .trainer
            .set_example_files(config.example_files.clone());
        tokio::task::block_in_place(|| kgents_nucleus_kubernetes::withdraw_all(&services.registry));
        return Ok(None);
    };
    let services = Arc::new(services);
    let data_dir = &config.data_dir;
    let connect = |url: &str| Ok(remote_reflexes::client(url)?);
    let start = || stored.start(Arc::clone(&services), data_dir, connect);
    let resources = tokio::task::block_in_place(start).map_err(anyhow::Error::from_boxed)?;
    let cluster = Cluster::connect(services, resources, settings, state, gateway_only).await;
    Ok(Some(Arc::new(cluster?)))
}

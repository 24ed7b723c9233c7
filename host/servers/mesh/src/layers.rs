//! Builds the subsystems bottom up: the nucleus, then the layers that use it, and last the exchange
//! that dispatches to those layers.

use crate::agents::CardLoader;
use crate::listener::Addresses;
use crate::policies::PolicyLoader;
use crate::preloaded::Preloaded;
use crate::reflexes::ReflexLoader;
use crate::reload::Reloader;
use crate::settings::prepared::Prepared;
use crate::shared_config::SharedConfig;
use crate::{Failure, Options, deciders, governance, kubernetes, remote_reflexes, settings};
use kgents_admin::governance::Governance;
use kgents_config::Config;
use kgents_config::folder::BudgetFiles;
use kgents_engine::Deciders;
use kgents_federation::Federation;
use kgents_listener::http_handler::seen_gateways::SeenGateways;
use kgents_nucleus::Nucleus;
use kgents_nucleus::admin::Extensions;
use kgents_nucleus_kubernetes::Cluster;
use kgents_reflex_host::reflexes::Reflexes;
use kgents_sidecar_api::Sidecars;
use prometheus_client::registry::Registry as Metrics;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::task::{JoinSet, block_in_place};

/// How often to check that the guards from outside the mesh folder may still `screen`. The answer
/// is cached until the policies or the agents change.
const GUARD_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// All subsystems of a mesh.
pub(crate) struct Layers {
    pub nucleus: Arc<Nucleus>,
    pub sidecars: Arc<Sidecars>,
    pub cluster: Option<Arc<Cluster>>,
    pub federation: Option<Arc<Federation>>,
    pub governance: Governance,
    pub gateways: Arc<SeenGateways>,
    pub card_loader: CardLoader,
    pub reloader: Arc<Reloader>,
    pub reflex_loader: Arc<ReflexLoader>,
    pub deciders: Arc<deciders::DeciderStatus>,
    pub remote_reflex_problems: remote_reflexes::Problems,
}

/// The arguments of [`Layers::open`].
pub(crate) struct Inputs<'a> {
    pub config: &'a Config,
    pub prepared: Prepared,
    pub shared: Option<Arc<SharedConfig>>,
    pub state: &'a kgents_storage_backend::State,
    pub options: &'a Options,
    pub addresses: Addresses,
    pub preloaded: &'a Preloaded,
    /// Whether another replica has led until now.
    pub is_failover: bool,
}

impl Layers {
    /// Opens the stored state and loads the mesh folder.
    pub async fn open(inputs: Inputs<'_>, metrics: &mut Metrics) -> anyhow::Result<Self> {
        let Inputs {
            config,
            prepared,
            shared,
            state,
            options,
            addresses,
            preloaded,
            is_failover,
        } = inputs;
        let encoder = preloaded.encoder(config, &prepared);
        let mut nucleus_settings = settings::nucleus(config, state, addresses, &prepared, encoder)?;
        let stored = block_in_place(|| kubernetes::open(config, &mut nucleus_settings))?;
        let remote = options.deciders(&config.mesh)?;
        let (deciders, remotes) =
            block_in_place(|| deciders::with_remotes(&preloaded.deciders, remote.as_ref()))?;
        let clock = Arc::clone(&options.clock);
        let nucleus = block_in_place(|| Nucleus::open(nucleus_settings, &deciders, clock, metrics))
            .map_err(with_repair_hint)?;
        let loader = Arc::clone(&preloaded.decider_loader);
        block_in_place(|| loader.start(&deciders::Folders::of(config), is_failover))?;
        let policies = block_in_place(|| {
            let store = Arc::clone(&nucleus.policies);
            let dir = config.rules_dir.as_deref();
            PolicyLoader::start(store, state.documents(), dir, &config.policies)
        })?;
        let sidecars = block_in_place(|| {
            Sidecars::open(
                sidecar_services(&nucleus, &deciders),
                state.documents(),
                prepared.sidecars,
                prepared.pem_files,
            )
        })?;
        let (reflex_loader, remote_reflex_problems) =
            block_in_place(|| load_reflexes(config, state, &nucleus.reflexes))?;
        let card_loader = CardLoader {
            registry: Arc::clone(&nucleus.registry),
            registrar: nucleus.registrar.clone(),
            cards: Arc::clone(&nucleus.cards),
            upstream: Arc::clone(&nucleus.upstream) as _,
            rules_dir: config.rules_dir.clone().unwrap_or_default(),
        };
        block_in_place(|| card_loader.register_files(&config.cards, &[]));
        let reloader = Arc::new(Reloader {
            card_loader: card_loader.clone(),
            registry: Arc::clone(&nucleus.registry),
            policies,
            journal: Arc::clone(&nucleus.journal),
            trainer: Arc::clone(&nucleus.trainer),
            pheromones: Arc::clone(&nucleus.pheromones),
            shared,
            rules_dir: config.rules_dir.clone().unwrap_or_default(),
            budget_files: parking_lot::Mutex::new(
                config
                    .rules_dir
                    .as_deref()
                    .and_then(|dir| BudgetFiles::read(dir).ok())
                    .unwrap_or_default(),
            ),
            latest_mesh: Default::default(),
        });
        if let Some(dir) = &config.rules_dir {
            reloader.declare_pheromones(dir);
        }
        let services = kubernetes_services(&nucleus);
        let cluster =
            kubernetes::start(stored, services, config, state, options.gateway_only).await?;
        let federation = prepared
            .federation
            .map(|settings| {
                block_in_place(|| open_federation(&nucleus, &sidecars, state, settings))
            })
            .transpose()?;
        let accounts = Arc::clone(&nucleus.journal);
        let health = deciders.health.clone();
        let inference = crate::inference::gateway(prepared.catalog, accounts, health, metrics)?;
        let gateways = Arc::<SeenGateways>::default();
        let seen = Arc::clone(&gateways);
        let clock = Arc::clone(&options.clock);
        let decider_status = Arc::new(deciders::DeciderStatus {
            loader,
            remotes,
            sidecars: Arc::clone(&sidecars),
            standbys: Default::default(),
        });
        let status = Arc::clone(&decider_status);
        let components = move || status.components(seen.list(clock.now_ms()));
        let governance = governance::start(
            config,
            &nucleus,
            deciders.agents.clone(),
            governance::mesh_folder(config, &reloader, &reflex_loader),
            governance::Servers {
                models: Arc::clone(&inference),
                federation: federation.clone(),
                sidecars: Arc::clone(&sidecars),
            },
            Box::new(components),
        )
        .await?;
        governance.register(metrics);
        block_in_place(|| nucleus.reflexes.refresh_missing_guards());
        let nucleus = nucleus.with_extensions(Extensions {
            cluster: cluster.as_ref().map(|cluster| cluster.actions()),
            primary: federation.as_ref().and_then(Federation::primary),
            governance: Some(Arc::new(governance::GovernancePort(governance.clone()))),
            inference: Some(inference),
        });
        Ok(Self {
            nucleus: Arc::new(nucleus),
            sidecars,
            cluster,
            federation,
            governance,
            gateways,
            card_loader,
            reloader,
            reflex_loader,
            deciders: decider_status,
            remote_reflex_problems,
        })
    }

    /// Spawns the periodic work of each layer. The result turns true once each card at a URL was tried.
    pub fn spawn_background(&self, config: &Config, tasks: &mut JoinSet<()>) -> Arc<AtomicBool> {
        let nucleus = Arc::clone(&self.nucleus);
        let governance = self.governance.clone();
        tasks.spawn(async move { nucleus.run().await });
        tasks.spawn(async move { governance.run().await });
        tasks.spawn(Arc::clone(&self.sidecars).run());
        if let Some(database) = self.nucleus.state.database() {
            tasks.spawn(Arc::clone(&self.deciders).watch_standbys(database.clone()));
        }
        let loader = self.card_loader.clone();
        let clock = &self.nucleus.exchange.clock;
        let has_cards = Arc::<AtomicBool>::default();
        tasks.spawn(loader.fetch_urls(
            config.cards.clone(),
            Arc::clone(clock),
            Arc::clone(&has_cards),
        ));
        if self.cluster.is_some() || !config.mesh.reflexes.elsewhere.is_empty() {
            tasks.spawn(check_guards(Arc::clone(&self.nucleus.reflexes)));
        }
        if let Some(cluster) = self.cluster.clone() {
            tasks.spawn(async move { cluster.run().await });
        }
        has_cards
    }
}

async fn check_guards(reflexes: Arc<Reflexes>) {
    loop {
        tokio::time::sleep(GUARD_CHECK_INTERVAL).await;
        block_in_place(|| reflexes.refresh_missing_guards());
    }
}

/// Deploys the built-in reflexes, then the mesh folder's, then the remote ones. Blocks.
fn load_reflexes(
    config: &Config,
    state: &kgents_storage_backend::State,
    reflexes: &Arc<Reflexes>,
) -> anyhow::Result<(Arc<ReflexLoader>, remote_reflexes::Problems)> {
    let mut loader = ReflexLoader::open(config, state, Arc::clone(reflexes))?;
    loader.deploy_all_built_in()?;
    if let Some(dir) = &config.rules_dir {
        loader.reload(dir);
    }
    // Last, since a local reflex takes precedence over a remote one of the same name.
    let urls = &config.mesh.reflexes.elsewhere;
    let (problems, pollers) = remote_reflexes::watch(reflexes, urls, &state.documents())?;
    loader.remote_pollers = pollers;
    Ok((Arc::new(loader), problems))
}

fn sidecar_services(nucleus: &Nucleus, deciders: &Deciders) -> kgents_sidecar_api::Services {
    kgents_sidecar_api::Services {
        deciders: deciders.clone(),
        exchange: nucleus.exchange.clone(),
        clock: Arc::clone(&nucleus.exchange.clock),
        registry: Arc::clone(&nucleus.registry),
        registrar: nucleus.registrar.clone(),
        cards: Arc::clone(&nucleus.cards),
        health: Arc::clone(&nucleus.health),
        journal: Arc::clone(&nucleus.journal),
        policies: Arc::clone(&nucleus.policies),
        reflexes: Arc::clone(&nucleus.reflexes),
        trainer: Arc::clone(&nucleus.trainer),
        service_accounts: Arc::clone(&nucleus.service_accounts),
        upstream: Arc::clone(&nucleus.upstream),
    }
}

fn kubernetes_services(nucleus: &Nucleus) -> kgents_nucleus_kubernetes::Services {
    kgents_nucleus_kubernetes::Services {
        clock: Arc::clone(&nucleus.exchange.clock),
        identity: Arc::clone(&nucleus.exchange.identity),
        authority: Arc::clone(&nucleus.authority),
        service_accounts: Arc::clone(&nucleus.service_accounts),
        registry: Arc::clone(&nucleus.registry),
        registrar: nucleus.registrar.clone(),
        health: Arc::clone(&nucleus.health),
        journal: Arc::clone(&nucleus.journal),
        policies: Arc::clone(&nucleus.policies),
        reflexes: Arc::clone(&nucleus.reflexes),
        trainer: Arc::clone(&nucleus.trainer),
        pheromones: Arc::clone(&nucleus.pheromones),
        upstream: Arc::clone(&nucleus.upstream) as _,
        service_endpoints: Arc::clone(&nucleus.upstream.service_endpoints),
    }
}

fn open_federation(
    nucleus: &Nucleus,
    sidecars: &Arc<Sidecars>,
    state: &kgents_storage_backend::State,
    settings: kgents_federation::Settings,
) -> Result<Arc<Federation>, Failure> {
    let sidecars = Arc::clone(sidecars);
    let services = kgents_federation::Services {
        exchange: nucleus.exchange.clone(),
        clock: Arc::clone(&nucleus.exchange.clock),
        registry: Arc::clone(&nucleus.registry),
        health: Arc::clone(&nucleus.health),
        log: nucleus.log.clone(),
        journal: Arc::clone(&nucleus.journal),
        upstream: Arc::clone(&nucleus.upstream),
        credentials: Box::new(move || sidecars.credentials()),
    };
    Federation::open(services, &state.documents(), settings).map_err(|failure| Failure {
        code: "FEDERATION",
        message: failure.message,
        hint: failure.hint,
    })
}

/// Adds repair instructions if the store or the audit log is damaged.
fn with_repair_hint(error: kgents_nucleus::Error) -> anyhow::Error {
    if let kgents_nucleus::Error::Store(damaged) = &error
        && let Some(hint) = damaged.recovery_hint()
    {
        return Failure::new("STATE_DAMAGED", damaged.to_string())
            .hint(hint)
            .into();
    }
    if let kgents_nucleus::Error::Audit(cause)
    | kgents_nucleus::Error::Journal(kgents_records::journal::Error::Log(cause)) = &error
        && cause.is_damage()
    {
        return Failure::new("AUDIT_DAMAGED", kgents_types::error_chain(&error))
            .hint(kgents_audit::repair::HINT)
            .into();
    }
    error.into()
}

//! Opens the mesh's state and the subsystems that are built on it.

use super::{Anchors, Error, Settings};
use crate::builtin_agents::{self, BuiltinAgents};
use crate::catalog::LocalCatalog;
use kgents_api_keys::ApiKeys;
use kgents_audit::anchor::Anchor;
use kgents_audit::subjects::Subjects;
use kgents_audit::{Keys, Log};
use kgents_authorization::PolicyStore;
use kgents_classifier_training::Table;
use kgents_engine::Deciders;
use kgents_history::History;
use kgents_identity::Authority;
use kgents_learning::{Feedback, Trainer};
use kgents_pheromone_store::Pheromones;
use kgents_ports::clock::Clock;
use kgents_ports::{Catalog, Policy};
use kgents_records::chains::Chains;
use kgents_records::journal::Journal;
use kgents_records::store::Store;
use kgents_records::store::TaskStore;
use kgents_records::tasks::Tasks;
use kgents_registry::trust::Trust;
use kgents_registry::{Embedder, Registry};
use kgents_routing::route_cache as decisions;
use kgents_routing::route_cache::{QuantizedVector, Redis, RouteCache, Shared};
use std::sync::Arc;

/// The subsystems that have stored state.
pub(super) struct State {
    store: Arc<Store>,
    pub(super) authority: Arc<Authority>,
    pub(super) trust: Arc<Trust>,
    pub(super) policies: Arc<PolicyStore>,
    pub(super) registry: Arc<Registry>,
    pub(super) journal: Arc<Journal>,
    pub(super) catalog: Arc<LocalCatalog>,
    pub(super) tasks: Arc<Tasks>,
    pub(super) log: Log,
    pub(super) anchors: Arc<Anchors>,
    pub(super) interrupted: Interrupted,
}

/// The calls that have no outcome at a start, and that no other replica or sidecar serves.
pub(super) struct Interrupted {
    pub events: Vec<String>,
    /// Whether standbys still serve other calls.
    pub spares_others: bool,
}

impl State {
    /// Opens the stored state. Returns the settings without the values that it has taken.
    pub(super) fn open(
        mut settings: Settings,
        deciders: &Deciders,
        clock: &Arc<dyn Clock>,
    ) -> Result<(Settings, Self), Error> {
        let data_dir = settings.state.data_dir();
        let store = Arc::new(match settings.state.tables() {
            Some(tables) => {
                let store = Store::in_database(tables, data_dir);
                store.note_if_no_vectors()?;
                store
            }
            None => Store::open(&data_dir.join("state.redb"))?,
        });
        let identity = settings.state.documents().folder("identity");
        let authority = Authority::open(identity, &settings.trust_domain)?;
        let policies = PolicyStore::open(
            deciders.policy.clone(),
            &settings.policies,
            &settings.cluster,
            &settings.trust_domain,
        )?
        .in_region(settings.locality.region.clone());
        let embedder = Embedder::new(settings.encoder.take(), Arc::clone(&store));
        let trust = Arc::new(Trust::new(&settings.cards.signers, &settings.cards.issuers));
        let registry = Arc::new(Registry::trusting(
            Arc::clone(&trust),
            settings
                .shares
                .as_ref()
                .map(|shares| shares.operator.clone()),
            Arc::clone(&store),
            embedder,
            &settings.cluster,
            builtin_agents::cards()?,
        )?);
        registry
            .load_pauses(settings.state.documents())
            .map_err(Error::Pauses)?;
        let tasks = Arc::new(Tasks::new(Arc::clone(&store) as Arc<dyn TaskStore>));
        let anchors = Arc::new(Anchors::load(&settings.state)?);
        let (log, open_intents) =
            open_log(&settings.state, &settings.cluster, clock, &anchors.shared)?;
        anchors.compare_ledger(store.ledger()?.position, &log)?;
        let journal = Arc::new(Journal::open(
            log.clone(),
            Arc::clone(&store),
            Arc::clone(&tasks),
            Chains::new(Arc::clone(&store), Subjects::of(settings.state.documents()))
                .map_err(Error::Random)?,
            &settings.budgets,
            settings.shares.take(),
            Arc::clone(clock),
        )?);
        let accounts = Arc::clone(&journal);
        let policies = policies.with_account_owners(Arc::new(move |account| {
            accounts.ledger(|ledger| ledger.owner(account).map(str::to_owned))
        }));
        let catalog = Arc::new(LocalCatalog::new(
            Arc::clone(&registry),
            Arc::clone(&tasks),
            settings.fallback.take(),
        ));
        let interrupted = find_interrupted(&open_intents, &journal);
        let state = Self {
            store,
            authority: Arc::new(authority),
            trust,
            policies: Arc::new(policies),
            registry,
            journal,
            catalog,
            tasks,
            log,
            anchors,
            interrupted,
        };
        Ok((settings, state))
    }

    pub(super) fn builtin_agents(
        &self,
        deciders: &Deciders,
        health: Arc<kgents_registry::health::Health>,
    ) -> BuiltinAgents {
        BuiltinAgents {
            agents: deciders.agents.clone(),
            health,
            journal: Arc::clone(&self.journal),
            catalog: Arc::clone(&self.catalog) as Arc<dyn Catalog>,
            policy: Arc::clone(&self.policies) as Arc<dyn Policy>,
        }
    }

    pub(super) fn api_keys(&self, settings: &Settings) -> Result<Arc<ApiKeys>, Error> {
        let settings = kgents_api_keys::Settings {
            documents: settings.state.documents(),
            trust_domain: settings.trust_domain.clone(),
            reserved_prefixes: settings.reserved_prefixes(),
        };
        let keys = ApiKeys::open(self.store(), settings).map_err(Error::ApiKeys)?;
        let registry = Arc::clone(&self.registry);
        let keys = keys.with_deleted_agents(move |name| registry.is_deleted_agent(name));
        Ok(Arc::new(keys))
    }

    pub(super) fn store(&self) -> Arc<Store> {
        Arc::clone(&self.store)
    }

    pub(super) fn trainer(
        &self,
        deciders: &Deciders,
        settings: &Settings,
    ) -> Result<Trainer, Error> {
        let feedback = Feedback::open(Arc::clone(&self.store))?;
        let registry = Arc::clone(&self.registry);
        let router = deciders.router.clone();
        Trainer::start(registry, feedback, router, &settings.state.documents())
            .map_err(Error::Trainer)
    }

    /// Creates the route cache, and invalidates it whenever the registry changes.
    pub(super) fn decisions(
        &self,
        settings: &decisions::Settings,
    ) -> Result<Arc<RouteCache>, Error> {
        let encode = match Table::shipped() {
            Ok(table) => {
                let encode = move |text: &str| QuantizedVector::of(&table.encode(text));
                Some(Arc::new(encode) as Arc<decisions::Encode>)
            }
            Err(error) => {
                tracing::error!(code = error.code(), %error, "failed to load the static encoder");
                None
            }
        };
        let shared = settings.shared.as_ref().map(|url| {
            let redis = Redis::new(url).map_err(Error::RouteCache)?;
            Ok::<_, Error>(Arc::new(redis) as Arc<dyn Shared>)
        });
        let directory = self.registry.directory();
        let decisions = RouteCache::new(settings.entries, &directory, encode, shared.transpose()?);
        let decisions = Arc::new(decisions);
        let cache = Arc::clone(&decisions);
        let registry = Arc::downgrade(&self.registry);
        self.registry.on_change(Box::new(move || {
            if let Some(registry) = registry.upgrade() {
                cache.fleet_changed(&registry.directory());
            }
        }));
        Ok(decisions)
    }

    pub(super) fn pheromones(
        &self,
        deciders: &Deciders,
        history: Option<&History>,
    ) -> Result<Arc<Pheromones>, Error> {
        let decider = deciders.pheromone.clone();
        let store = Arc::clone(&self.store);
        let pheromones = Pheromones::open(decider, store)?;
        Ok(Arc::new(match history {
            Some(history) => pheromones.with_history(history.clone()),
            None => pheromones,
        }))
    }
}

fn open_log(
    state: &kgents_storage_backend::State,
    cluster: &str,
    clock: &Arc<dyn Clock>,
    anchor: &Anchor,
) -> Result<(Log, Vec<kgents_audit::Intent>), kgents_audit::Error> {
    let keys = Keys::load_or_create(state.documents().folder("identity"))?;
    let now = Arc::clone(clock);
    let config = kgents_audit::Config::new(cluster, Arc::new(move || now.now_ms()));
    let (log, recovery) = anchor.open_log(state.writable_trail()?, config, keys)?;
    if recovery.repaired_bytes > 0 {
        tracing::warn!(
            bytes = recovery.repaired_bytes,
            "truncated a partial write at the end of the audit log; no acknowledged record was \
             lost"
        );
    }
    Ok((log, recovery.open_intents))
}

fn find_interrupted(open_intents: &[kgents_audit::Intent], journal: &Journal) -> Interrupted {
    let cut_off = open_intents
        .iter()
        .filter(|intent| !journal.may_be_running(intent));
    let events: Vec<String> = cut_off.map(|intent| intent.event.to_string()).collect();
    if !events.is_empty() {
        tracing::warn!(
            count = events.len(),
            "found interrupted interactions; the audit trail shows their outcome as unknown"
        );
    }
    Interrupted {
        events,
        spares_others: !journal.busy_standbys().is_empty(),
    }
}

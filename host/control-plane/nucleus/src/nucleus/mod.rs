//! Assembles the nucleus: opens its `state`, warms up the deciders and builds the exchange.
//! `background` runs the periodic tasks, including the refresh of MCP tools (`servers`) and
//! agent cards (`renewals`).

mod background;
mod error;
mod renewals;
mod servers;
mod state;

pub use error::Error;

use crate::admin::{Admin, Services};
use crate::telemetry::{HistoryMetrics, RoutingMetrics};
use kgents_audit::Log;
use kgents_authorization::PolicyStore;
use kgents_budget::{Budget, Shares};
use kgents_directory::Origin;
use kgents_engine::Deciders;
use kgents_engine::deciders::policy::Source;
use kgents_exchange::clock::{Clock, SystemClock};
use kgents_exchange::exchange::{Exchange, Limits, Parts};
use kgents_exchange::metrics::Metrics;
use kgents_exchange::ports;
use kgents_exchange::ports::{Audit, Catalog, Policy};
use kgents_history::{History, Limits as HistoryLimits};
use kgents_identity::Authenticator;
use kgents_identity::kubernetes::ServiceAccounts;
use kgents_identity::{Authority, Issuer, IssuerSettings};
use kgents_learning::learning::Trainer;
use kgents_push::metrics::PushMetrics;
use kgents_push::push;
use kgents_push::push::{Pace, Push};
use kgents_reflex_host::metrics::ReflexMetrics;
use kgents_reflex_host::reflexes;
use kgents_reflex_host::reflexes::Reflexes;
use kgents_registry::cards;
use kgents_registry::cards::Cards;
use kgents_registry::health::Health;
use kgents_registry::registry::{Encode, Entry, Registry};
use kgents_routing::route_cache as decisions;
use kgents_routing::route_cache::RouteCache;
use kgents_routing::routing;
use kgents_routing::routing::{HistoryConfig, Routing};
use kgents_store::journal::Journal;
use kgents_types::Failure;
use kgents_upstream::dial::{Allow, Timeouts, UpstreamClient, WebhookClient};
use state::State;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Where the past lies in the data folder.
pub const HISTORY: &str = "history";

/// What the nucleus is started with.
pub struct Settings {
    /// Where state is kept; there, and only ours.
    pub data_dir: PathBuf,
    /// The trust domain.
    pub trust_domain: String,
    /// This cluster's name.
    pub cluster: String,
    /// Whether callers without identity are let in as `anonymous`.
    pub anonymous: bool,
    /// An authorization server whose tokens count beside the mesh's own.
    pub issuer: Option<IssuerSettings>,
    /// Addresses that may be called.
    pub allow: Allow,
    /// Addresses that callers may have notified.
    pub notify: Allow,
    /// Where agents reach this mesh, `http://host:port`; none where they cannot.
    pub reached_at: Option<String>,
    /// How long to wait for agents.
    pub timeouts: Timeouts,
    /// Smallest probability at which a searched agent is accepted.
    pub accept: f32,
    /// The region, and the preference for this cluster's agents.
    pub locality: routing::Locality,
    /// The agent for what nobody else takes.
    pub fallback: Option<String>,
    /// Whether intents must be durable before anything is done.
    pub strict: bool,
    /// How often agents are probed.
    pub probe_every: Duration,
    /// Whose signatures of cards count, and for which addresses the mesh signs.
    pub cards: cards::Settings,
    /// Policies.
    pub policies: Vec<Source>,
    /// Budgets.
    pub budgets: Vec<Budget>,
    /// The shares of tenant namespaces; none outside Kubernetes.
    pub shares: Option<Shares>,
    /// The most tokens that one call of an agent may claim.
    pub claim_tokens_max: u64,
    /// How decisions are remembered.
    pub decisions: decisions::Settings,
    /// What is kept of questions, to try changes on; none: nothing.
    pub history: Option<HistorySettings>,
    /// The encoder, if there is one: the installed model, or an endpoint.
    pub encoder: Option<Arc<dyn Encode>>,
}

/// How much of the past is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistorySettings {
    /// How long, and how many bytes.
    pub limits: HistoryLimits,
    /// Whether questions' words are kept too, sealed with a key of their caller's.
    pub has_text: bool,
}

/// The nucleus, running.
pub struct Nucleus {
    /// The path of every interaction.
    pub exchange: Exchange,
    /// Admin operations, and the subsystems behind them.
    pub admin: Admin,
    /// Issues and verifies tokens.
    pub authority: Arc<Authority>,
    /// Verifies the tokens of pods, once it is given a cluster's keys.
    pub service_accounts: Arc<ServiceAccounts>,
    /// The policies in force.
    pub policies: Arc<PolicyStore>,
    /// The agents.
    pub registry: Arc<Registry>,
    /// Calls agents.
    pub upstream: Arc<UpstreamClient>,
    /// Audit and ledger.
    pub journal: Arc<Journal>,
    /// What the probes say.
    pub health: Arc<Health>,
    /// What cards and people teach.
    pub trainer: Arc<Trainer>,
    /// Rules that act by themselves.
    pub reflexes: Arc<Reflexes>,
    /// Where the past is kept, if it is.
    pub history: Option<History>,
    decisions: Arc<RouteCache>,
    issuer: Option<Arc<Issuer>>,
    /// The audit log, for its checkpoints.
    pub log: Log,
    /// The state on disk, for erasure.
    pub store: Arc<kgents_store::store::Store>,
}

impl Nucleus {
    /// Opens the state and puts everything together. Blocks while a few texts are
    /// embedded.
    ///
    /// # Errors
    /// When any part of the state cannot be opened.
    pub fn open(
        settings: Settings,
        deciders: &Deciders,
        metrics: &mut prometheus_client::registry::Registry,
    ) -> Result<Self, Error> {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock);
        let (settings, state) = State::open(settings, deciders, &clock)?;
        let trainer = Arc::new(state.trainer(deciders)?);
        let decisions = state.decisions(&settings.decisions)?;
        let history = history(&settings, &clock, metrics);
        let mut routing = Routing::new(routing::Parts {
            router: deciders.router.clone(),
            evidence: Arc::clone(&state.evidence) as Arc<dyn Catalog>,
            policy: Arc::clone(&state.policies) as Arc<dyn Policy>,
            model: Arc::clone(&trainer) as Arc<dyn kgents_routing::model::ModelSource>,
            decisions: Arc::clone(&decisions),
            trust_domain: settings.trust_domain.clone(),
            cluster: settings.cluster.clone(),
            accept: settings.accept,
        })
        .with_locality(settings.locality.clone());
        let keeping = history.clone().zip(settings.history);
        let keeping = keeping.map(|(history, kept)| HistoryConfig {
            history,
            has_text: kept.has_text,
        });
        if let Some(keeping) = keeping.clone() {
            routing = routing.keeping(keeping);
        }
        let client = Arc::new(
            UpstreamClient::new(
                settings.allow,
                settings.timeouts,
                Arc::clone(&state.authority) as Arc<dyn ports::SvidIssuer>,
                Arc::clone(&clock),
            )
            .map_err(Error::Tls)?,
        );
        let keys = settings.data_dir.join("identity");
        let cards = Arc::new(Cards::open(
            &keys,
            &settings.cards,
            Arc::clone(&state.trust),
            Arc::clone(&client) as Arc<dyn ports::Upstream>,
            clock.now_ms(),
        )?);
        let health = Arc::new(Health::new(
            deciders.health.clone(),
            Arc::clone(&client) as Arc<dyn kgents_upstream::Probe>,
            Arc::clone(&state.registry),
            Arc::clone(&clock),
            settings.probe_every,
        ));
        state.registry.embedder().metrics().register(metrics);
        RoutingMetrics::register(&decisions, &trainer, metrics);
        let counted = ReflexMetrics::default();
        counted.register(metrics);
        let pushed = PushMetrics::default();
        pushed.register(metrics);
        let metrics = Metrics::new(metrics);
        metrics.count_agents(state.registry.directory().len());
        let pheromones = state.pheromones(deciders, history.as_ref())?;
        let reflexes = Arc::new(Reflexes::new(reflexes::Parts {
            policy: Arc::clone(&state.policies) as Arc<dyn Policy>,
            registry: Arc::clone(&state.registry),
            pheromones: Arc::clone(&pheromones),
            health: Arc::clone(&health),
            store: state.store(),
            clock: Arc::clone(&clock),
            trust_domain: settings.trust_domain.clone(),
            metrics: counted,
            keeping,
        }));
        reflexes.start().map_err(Error::Reflexes)?;
        let notify = WebhookClient::new(settings.notify, settings.timeouts.connect);
        let push = Push::open(
            state.store(),
            Arc::new(notify.map_err(Error::Tls)?),
            push::Settings {
                trust_domain: settings.trust_domain.clone(),
                reached_at: settings.reached_at,
                pace: Pace::default(),
                signer: push::Signer::open(&keys, &settings.trust_domain, Arc::clone(&clock))?,
            },
            pushed,
        )?;
        let issuer = settings.issuer;
        let issuer = issuer.map(|issuer| Arc::new(Issuer::new(issuer, &settings.trust_domain)));
        let service_accounts = Arc::new(ServiceAccounts::default());
        let services = Services {
            identity: Arc::new(Authenticator {
                authority: Arc::clone(&state.authority),
                issuer: issuer.clone(),
                service_accounts: Arc::clone(&service_accounts),
                anonymous: settings.anonymous,
            }),
            cards,
            routing: Arc::new(routing),
            registry: Arc::clone(&state.registry),
            trainer: Arc::clone(&trainer),
            own: Arc::new(state.own(deciders)),
            pheromones,
            health: Arc::clone(&health),
            reflexes: Arc::clone(&reflexes),
            push: Arc::new(push),
            cluster: Arc::default(),
            primary: Arc::default(),
            subjects: kgents_audit::subjects::Subjects::of(&settings.data_dir),
            governance: Arc::default(),
            inference: Arc::default(),
        };
        let exchange = Exchange::new(Parts {
            identity: Arc::clone(&services.identity),
            router: Arc::clone(&services.routing) as Arc<dyn ports::Router>,
            interceptor: Arc::clone(&reflexes) as Arc<dyn ports::Interceptor>,
            control: Arc::new(services.clone()),
            evidence: Arc::clone(&state.evidence) as Arc<dyn Catalog>,
            policy: Arc::clone(&state.policies) as Arc<dyn Policy>,
            budget: Arc::clone(&state.journal) as Arc<dyn ports::Budget>,
            audit: Arc::clone(&state.journal) as Arc<dyn Audit>,
            dial: Arc::clone(&client) as Arc<dyn ports::Upstream>,
            clock,
            random: Arc::new(ports::FastRandom),
            metrics,
            limits: Limits {
                answer: settings.timeouts.answer,
                idle: settings.timeouts.answer,
                claim_tokens_max: settings.claim_tokens_max,
            },
            cluster: settings.cluster,
            region: settings.locality.region,
            strict: settings.strict,
        });
        let svid = format!("spiffe://{}/nucleus", settings.trust_domain);
        exchange.note_interrupted(&svid, state.interrupted);
        Ok(Self {
            admin: services.with(&exchange),
            exchange,
            store: state.store(),
            authority: state.authority,
            service_accounts,
            policies: state.policies,
            registry: state.registry,
            upstream: client,
            journal: state.journal,
            health,
            trainer,
            reflexes,
            history,
            decisions,
            issuer,
            log: state.log,
        })
    }

    /// Registers cards from the mesh folder; those unchanged are left alone.
    /// Blocks while a few texts are embedded.
    ///
    /// # Errors
    /// When one is refused; nothing is changed then.
    pub fn register(&self, entries: Vec<Entry>) -> Result<(), Failure> {
        let directory = self.registry.directory();
        let changed: Vec<Entry> = entries
            .into_iter()
            .map(|entry| self.known_tools(entry))
            .filter(|entry| {
                let source = entry.source.clone();
                let origin = Origin::Registered { source };
                directory
                    .agent(&entry.name)
                    .is_none_or(|a| a.card.raw() != entry.card.raw() || a.origin != origin)
            })
            .collect();
        if !changed.is_empty() {
            self.registry.put(changed)?;
        }
        Ok(())
    }

    /// Brings everything home: call when no request is under way any more.
    pub async fn close(&self) {
        if let Some(history) = self.history.clone() {
            // A panic in it was logged when it happened.
            let _ = tokio::task::spawn_blocking(move || history.close()).await;
        }
        self.bring_up().await;
        if let Err(error) = self.reflexes.save() {
            tracing::error!(code = error.code(), %error, "failed to store reflex state");
        }
        if let Err(error) = self.log.close().await {
            tracing::error!(code = error.code(), %error, "failed to close the audit log cleanly");
        }
        // Last: it takes as long as they do, and all else is safe by then.
        self.exchange.dial.close_servers().await;
    }
}

/// Where the past is kept. A mesh routes as well without it, so what cannot be opened is
/// said and left out.
fn history(
    settings: &Settings,
    clock: &Arc<dyn Clock>,
    metrics: &mut prometheus_client::registry::Registry,
) -> Option<History> {
    let kept = settings.history?;
    let (dir, clock) = (settings.data_dir.join(HISTORY), Arc::clone(clock));
    match History::open(&dir, kept.limits, move || clock.now_ms()) {
        Ok(history) => {
            HistoryMetrics::register(&history, metrics);
            Some(history)
        }
        Err(error) => {
            let dir = dir.display();
            tracing::warn!(%dir, %error, "cannot write history; questions will not be recorded");
            None
        }
    }
}

//! The control plane of one cluster. [`Nucleus`] opens its `state`, warms up the deciders and wires
//! every adapter to the exchange. `background` runs the periodic tasks, including the refresh of MCP
//! tools (`servers`) and agent cards (`renewals`). [`admin`] serves cards and the REST API, which
//! [`admin::openapi`] describes, and [`builtin_agents`] has b-gent, l-gent and echo.
//!
//! It makes no decision that a decider could make.
//!
//! Design:
//! - The OpenAPI document is derived from the table of admin operations in `kgents-types`.
//!   `utoipa` needs handler attributes, which do not exist here.

pub mod admin;
mod anchors;
mod background;
pub mod builtin_agents;
pub mod catalog;
mod error;
mod life_cycle;
mod login;
mod renewals;
mod servers;
mod sessions;
mod settings;
mod state;
pub mod telemetry;
mod tool_changes;

pub use anchors::Anchors;
pub use error::Error;
pub use settings::{HistorySettings, Settings};

use crate::admin::{Extensions, Services};
use crate::telemetry::{HistoryMetrics, RoutingMetrics};
use kgents_api_keys::{ApiKeys, KeyIdentity};
use kgents_approvals::{Approvals, Pins};
use kgents_audit::Log;
use kgents_audit::subjects::Subjects;
use kgents_authorization::PolicyStore;
use kgents_engine::Deciders;
use kgents_exchange::{Exchange, Limits, Parts};
use kgents_history::History;
use kgents_identity::Authenticator;
use kgents_identity::kubernetes::ServiceAccounts;
use kgents_identity::{Authority, Issuer};
use kgents_learning::Trainer;
use kgents_login::{Connections, LoginRoutes};
use kgents_mcp::SessionFiles;
use kgents_pheromone_store::Pheromones;
use kgents_ports as ports;
use kgents_ports::clock::Clock;
use kgents_ports::delegation::{Delegation, Role};
use kgents_ports::metrics::Metrics;
use kgents_ports::{Audit, Catalog, Policy};
use kgents_push::metrics::PushMetrics;
use kgents_push::{Push, PushBackoff};
use kgents_records::journal::Journal;
use kgents_records::store::Retention;
use kgents_records::tasks::Tasks;
use kgents_reflex_host::metrics::ReflexMetrics;
use kgents_reflex_host::reflexes;
use kgents_reflex_host::reflexes::Reflexes;
use kgents_registry::Registry;
use kgents_registry::cards::Cards;
use kgents_registry::health::Health;
use kgents_registry::registrar::Registrar;
use kgents_routing::pipeline;
use kgents_routing::pipeline::{HistoryConfig, Routing};
use kgents_routing::route_cache::RouteCache;
use kgents_types::caller::nucleus_id;
use kgents_upstream::dial::{UpstreamClient, WebhookClient};
use sessions::Sessions;
use state::State;
use std::sync::Arc;

/// The history's subfolder in the data folder.
pub const HISTORY: &str = "history";

/// The subsystems of a running nucleus. The server passes each upper layer the ones that it uses.
pub struct Nucleus {
    /// Where the mesh keeps its state.
    pub state: kgents_storage_backend::State,
    /// The request path.
    pub exchange: Exchange,
    /// Issues and verifies tokens.
    pub authority: Arc<Authority>,
    /// The API keys.
    pub api_keys: Arc<ApiKeys>,
    /// Users' own logins at MCP servers.
    pub connections: Arc<Connections>,
    /// Serves single sign-on and OAuth redirects.
    pub login: Arc<LoginRoutes>,
    /// Verifies the tokens of pods, once it is given a cluster's keys.
    pub service_accounts: Arc<ServiceAccounts>,
    /// The active policies.
    pub policies: Arc<PolicyStore>,
    /// The registered agents.
    pub registry: Arc<Registry>,
    /// Registers cards idempotently.
    pub registrar: Registrar,
    /// Verifies and signs cards.
    pub cards: Arc<Cards>,
    /// Calls agents.
    pub upstream: Arc<UpstreamClient>,
    /// Writes audit records and keeps the budget ledger.
    pub journal: Arc<Journal>,
    /// Probes agents.
    pub health: Arc<Health>,
    /// Chooses the agent for a query.
    pub routing: Arc<Routing>,
    /// Trains the routing model from cards, examples and feedback.
    pub trainer: Arc<Trainer>,
    /// The active pheromones.
    pub pheromones: Arc<Pheromones>,
    /// The deployed reflexes.
    pub reflexes: Arc<Reflexes>,
    /// Push notification configs and deliveries.
    pub push: Arc<Push>,
    /// The calls and tool changes that wait for approval.
    pub approvals: Arc<Approvals>,
    /// The keys of data subjects.
    pub subjects: Subjects,
    /// The history for replays, if it is enabled.
    pub history: Option<History>,
    /// The audit log, for its checkpoints.
    pub log: Log,
    /// Its last head, and the losses that have no event yet.
    pub anchors: Arc<Anchors>,
    /// The state on disk, for erasure.
    pub store: Arc<kgents_records::store::Store>,
    /// The saved MCP sessions.
    pub session_files: SessionFiles,
    /// Their store, with a database.
    sessions: Option<Arc<Sessions>>,
    svid: String,
    tasks: Arc<Tasks>,
    owner_retention: Retention,
    services: Services,
    /// The known tools of MCP servers.
    pub pins: Arc<Pins>,
    /// Held while a server's tools are compared and recorded.
    recording_tools: tokio::sync::Mutex<()>,
    decisions: Arc<RouteCache>,
    /// Verifies the tokens of `oauth.issuer`.
    pub issuer: Option<Arc<Issuer>>,
}

impl Nucleus {
    /// Opens the data folder and builds the subsystems. Blocks while a few texts are embedded.
    pub fn open(
        settings: Settings,
        deciders: &Deciders,
        clock: Arc<dyn Clock>,
        metrics: &mut prometheus_client::registry::Registry,
    ) -> Result<Self, Error> {
        let (settings, state) = State::open(settings, deciders, &clock)?;
        let api_keys = state.api_keys(&settings)?;
        let trainer = Arc::new(state.trainer(deciders, &settings)?);
        let decisions = state.decisions(&settings.decisions)?;
        let history = history(&settings, &clock, metrics);
        let mut routing = Routing::new(pipeline::Parts {
            router: deciders.router.clone(),
            catalog: Arc::clone(&state.catalog) as Arc<dyn Catalog>,
            policy: Arc::clone(&state.policies) as Arc<dyn Policy>,
            model: Arc::clone(&trainer) as Arc<dyn kgents_routing::model::ModelSource>,
            decisions: Arc::clone(&decisions),
            trust_domain: settings.trust_domain.clone(),
            cluster: settings.cluster.clone(),
            accept: settings.accept,
        })
        .with_locality(settings.locality.clone())
        .with_steering(Arc::clone(&state.journal.steering));
        let history_config = history.clone().zip(settings.history);
        let history_config = history_config.map(|(history, retention)| HistoryConfig {
            history,
            has_text: retention.has_text,
        });
        if let Some(history_config) = history_config.clone() {
            routing = routing.with_history(history_config);
        }
        let documents = settings.state.documents();
        let pins = Arc::new(Pins::open(&documents).map_err(Error::Approvals)?);
        let approvals =
            Approvals::open(&documents, settings.approval_ttl).map_err(Error::Approvals)?;
        let sessions = settings.state.tables().map(Sessions::load);
        let sessions = sessions.transpose().map_err(Error::Sessions)?;
        let session_files = match sessions.clone() {
            Some(sessions) => SessionFiles::in_store(sessions),
            None => SessionFiles::in_data_folder(settings.state.data_dir()),
        };
        let issuer = settings.issuer.clone();
        let subject = issuer.as_ref().map(|issuer| issuer.subject.clone());
        let subject = subject.unwrap_or_default();
        let issuer = issuer.map(|issuer| Arc::new(Issuer::new(issuer, &settings.trust_domain)));
        let service_accounts = Arc::new(ServiceAccounts::default());
        let identity = Arc::new(KeyIdentity {
            keys: Arc::clone(&api_keys),
            issued_ms: kgents_identity::kubernetes::issued_ms,
            account: Box::new(move |token| kgents_identity::account(token, &subject)),
            tokens: Authenticator {
                authority: Arc::clone(&state.authority),
                issuer: issuer.clone(),
                service_accounts: Arc::clone(&service_accounts),
                anonymous: settings.anonymous,
            },
        });
        let (connections, login) =
            login::open(&settings, &state, issuer.as_ref(), identity.clone(), &clock)?;
        let registry = Arc::clone(&state.registry);
        let upstream = Arc::new(
            UpstreamClient::new(
                settings.allow,
                settings.timeouts,
                Arc::clone(&state.authority) as Arc<dyn ports::SvidIssuer>,
                Arc::clone(&clock),
            )
            .map_err(Error::Tls)?
            .saving_sessions(&session_files)
            .running_programs(settings.programs, move || {
                registry.directory().agents().cloned().collect()
            })
            .with_user_tokens(Arc::clone(&connections) as _)
            .with_pins(Arc::clone(&pins)),
        );
        let keys = documents.folder("identity");
        let cards = Arc::new(Cards::open(
            &keys,
            &settings.cards,
            Arc::clone(&state.trust),
            Arc::clone(&upstream) as Arc<dyn ports::Upstream>,
            clock.now_ms(),
        )?);
        let health = Arc::new(
            Health::new(
                deciders.health.clone(),
                Arc::clone(&upstream) as Arc<dyn kgents_upstream::Probe>,
                Arc::clone(&state.registry),
                Arc::clone(&clock),
                settings.probe_every,
            )
            .with_steering(Arc::clone(&state.journal.steering)),
        );
        state.registry.embedder().metrics().register(metrics);
        RoutingMetrics::register(&decisions, &trainer, metrics);
        let reflex_metrics = ReflexMetrics::default();
        reflex_metrics.register(metrics);
        let push_metrics = PushMetrics::default();
        push_metrics.register(metrics);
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
            metrics: reflex_metrics,
            history_config,
        }));
        reflexes.load_masked_values()?;
        reflexes.start().map_err(Error::Reflexes)?;
        let notify = WebhookClient::new(settings.notify, settings.timeouts.connect);
        let push = Push::open(
            state.store(),
            Arc::new(notify.map_err(Error::Tls)?),
            kgents_push::Settings {
                trust_domain: settings.trust_domain.clone(),
                reached_at: settings.reached_at,
                pace: PushBackoff::default(),
                signer: kgents_push::Signer::open(
                    &keys,
                    &settings.trust_domain,
                    Arc::clone(&clock),
                )?,
            },
            push_metrics,
        )?;
        let services = Services {
            identity,
            cards,
            routing: Arc::new(routing),
            registry: Arc::clone(&state.registry),
            trainer: Arc::clone(&trainer),
            builtin_agents: Arc::new(state.builtin_agents(deciders, Arc::clone(&health))),
            pheromones,
            health: Arc::clone(&health),
            reflexes: Arc::clone(&reflexes),
            push: Arc::new(push),
            subjects: Subjects::of(documents),
            approvals: Arc::new(approvals.with_wait(settings.approval_wait)),
            connections: Arc::clone(&connections),
            extensions: Extensions::default(),
        };
        let delegation = Delegation {
            settings: settings.delegation,
            role: Role::Nucleus,
            calls: Arc::clone(state.journal.calls()),
        };
        let exchange = Exchange::new(Parts {
            delegation,
            identity: Arc::clone(&services.identity),
            router: Arc::clone(&services.routing) as Arc<dyn ports::Router>,
            interceptor: Arc::clone(&reflexes) as Arc<dyn ports::Interceptor>,
            control: Arc::new(services.clone()),
            catalog: Arc::clone(&state.catalog) as Arc<dyn Catalog>,
            policy: Arc::clone(&state.policies) as Arc<dyn Policy>,
            budget: Arc::clone(&state.journal) as Arc<dyn ports::Budget>,
            audit: Arc::clone(&state.journal) as Arc<dyn Audit>,
            upstream: Arc::clone(&upstream) as Arc<dyn ports::Upstream>,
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
        });
        let svid = nucleus_id(&settings.trust_domain);
        if state.interrupted.spares_others {
            exchange.note_interrupted_events(&svid, &state.interrupted.events);
        } else {
            exchange.note_interrupted(&svid, state.interrupted.events.len());
        }
        Ok(Self {
            state: settings.state.clone(),
            registrar: Registrar::new(Arc::clone(&state.registry), Arc::clone(&upstream) as _),
            cards: Arc::clone(&services.cards),
            routing: Arc::clone(&services.routing),
            pheromones: Arc::clone(&services.pheromones),
            push: Arc::clone(&services.push),
            approvals: Arc::clone(&services.approvals),
            subjects: services.subjects.clone(),
            svid,
            services,
            pins,
            recording_tools: tokio::sync::Mutex::default(),
            exchange,
            store: state.store(),
            authority: state.authority,
            api_keys,
            connections,
            login,
            service_accounts,
            policies: state.policies,
            registry: state.registry,
            upstream,
            journal: state.journal,
            tasks: state.tasks,
            owner_retention: settings.owner_retention,
            health,
            trainer,
            reflexes,
            history,
            decisions,
            issuer,
            log: state.log,
            anchors: state.anchors,
            session_files,
            sessions,
        })
    }

    /// Adds the upper layers, which are built from this nucleus's fields.
    ///
    /// Serve requests with the `exchange` of the result. Earlier clones of it authorize and audit
    /// in the same way, but do not reach the extensions. So the layers that hold such a clone form
    /// no reference cycle with the exchange that calls them.
    #[must_use]
    pub fn with_extensions(mut self, extensions: Extensions) -> Self {
        self.services.extensions = extensions;
        let control = Arc::new(self.services.clone());
        self.exchange = self.exchange.with_ports(|ports| ports.control = control);
        self
    }
}

/// Opens the history, if it is enabled. Routing works without it, so a failure is only logged.
fn history(
    settings: &Settings,
    clock: &Arc<dyn Clock>,
    metrics: &mut prometheus_client::registry::Registry,
) -> Option<History> {
    let retention = settings.history?;
    let dir = settings.state.data_dir().join(HISTORY);
    let clock = Arc::clone(clock);
    match History::open(&dir, retention.limits, move || clock.now_ms()) {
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

//! A test mesh with scripted identity, policy and agents.

pub use super::fakes::{AgentBehavior, Event};
use super::fakes::{Counter, FakeAgent, FakeIdentity, FakePolicy, FixedClock, Mailbox};
use bytes::Bytes;
use kgents_audit::simulation::SimDisk;
use kgents_audit::{AgentAuditEvent, DecisionOutcome, Keys, Log, Position, Record};
use kgents_budget::{Account, Budget, MESH_ACCOUNT, Window};
use kgents_codecs::Card;
use kgents_engine::{Agents, ArtifactFiles, Engine, EngineConfig, Pheromones as Decider, Router};
use kgents_exchange::{Exchange, InboundCall, Limits, Parts, Reply, ReplyBody};
use kgents_learning::{Feedback, Trainer};
use kgents_nucleus::admin::{Admin, Services};
use kgents_nucleus::builtin_agents;
use kgents_nucleus::builtin_agents::BuiltinAgents;
use kgents_nucleus::catalog::LocalCatalog;
use kgents_pheromone_store::Pheromones;
use kgents_ports::Catalog;
use kgents_ports::clock::Clock;
use kgents_ports::metrics::Metrics;
use kgents_push::metrics::PushMetrics;
use kgents_push::{Push, PushBackoff};
use kgents_records::journal::Journal;
use kgents_records::store::Store;
use kgents_records::store::TaskStore;
use kgents_records::tasks::Tasks;
use kgents_reflex_host::metrics::ReflexMetrics;
use kgents_reflex_host::reflexes;
use kgents_reflex_host::reflexes::Reflexes;
use kgents_registry::cards;
use kgents_registry::cards::Cards;
use kgents_registry::health::Health;
use kgents_registry::{Embedder, Entry, Registry};
use kgents_routing::pipeline;
use kgents_routing::pipeline::Routing;
use kgents_routing::route_cache::RouteCache;
use kgents_types::audit::Reason;
use kgents_types::{Call, Failure, Message, Operation, Payload, RouteCall, Target, TaskCall};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// 2026-11-24, in milliseconds.
pub const NOW_MS: u64 = 1_795_500_000_000;
/// The mesh's daily token budget.
pub const BUDGET: u64 = 1_000;
/// For operations that should finish.
pub const LONG_TIMEOUT: Duration = Duration::from_secs(60);
const SOON: Duration = Duration::from_millis(1);

struct Deciders {
    router: Router,
    agents: Agents,
    pheromone: Decider,
    health: kgents_engine::Health,
}

pub fn health_decider() -> kgents_engine::Health {
    DECIDERS.health.clone()
}

static DECIDERS: LazyLock<Deciders> = LazyLock::new(|| {
    let engine = Engine::new(EngineConfig::default()).unwrap();
    let read = |name: &str| {
        ArtifactFiles::read(&components(), name)
            .unwrap_or_else(|error| panic!("{error}; run `cargo xtask build --components`"))
    };
    Deciders {
        router: Router::load(&engine, &read("router").artifact()).unwrap(),
        agents: Agents::load(&engine, &read("agents").artifact()).unwrap(),
        pheromone: Decider::load(&engine, &read("pheromone").artifact()).unwrap(),
        health: kgents_engine::Health::load(&engine, &read("health").artifact()).unwrap(),
    }
});

fn components() -> PathBuf {
    if let Some(given) = std::env::var_os("KGENTS_COMPONENTS") {
        return given.into();
    }
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let target = std::env::var_os("CARGO_TARGET_DIR");
    target
        .map_or_else(|| workspace.join("target"), PathBuf::from)
        .join("components")
}

/// Options of a test mesh.
pub struct Setup {
    pub limits: Limits,
    pub disk: SimDisk,
    /// State left by an earlier mesh, to test restarts.
    pub left: Option<(Arc<Store>, Log)>,
    /// The interval of task polling.
    pub ask: Duration,
    /// The fallback agent.
    pub fallback: Option<String>,
}

impl Default for Setup {
    fn default() -> Self {
        Self {
            limits: Limits {
                answer: LONG_TIMEOUT,
                idle: LONG_TIMEOUT,
                claim_tokens_max: 100_000,
            },
            disk: SimDisk::new(1),
            left: None,
            ask: SOON,
            fallback: None,
        }
    }
}

/// The test mesh, with handles to its fakes.
pub struct World {
    pub exchange: Exchange,
    pub admin: Admin,
    pub services: Services,
    pub agent: Arc<FakeAgent>,
    pub identity: Arc<FakeIdentity>,
    pub policy: Arc<FakePolicy>,
    pub disk: SimDisk,
    pub journal: Arc<Journal>,
    pub registry: Arc<Registry>,
    pub log: Log,
    pub metrics: Metrics,
    pub reflexes: Arc<Reflexes>,
    pub counted: ReflexMetrics,
    pub store: Arc<Store>,
    /// Records webhook deliveries.
    pub mailbox: Arc<Mailbox>,
    pub pushed: PushMetrics,
    pub push: Arc<Push>,
    _dir: tempfile::TempDir,
}

impl World {
    pub fn new() -> Self {
        Self::with(Setup::default())
    }

    pub fn with(setup: Setup) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (store, log) = setup.left.unwrap_or_else(|| {
            let store = Store::open(&dir.path().join("state.redb"));
            (Arc::new(store.unwrap()), open_log(&setup.disk))
        });
        let clock: Arc<dyn Clock> = Arc::new(FixedClock);
        let registry = Registry::open(
            Arc::clone(&store),
            Embedder::new(None, Arc::clone(&store)),
            "local",
            builtin_agents::cards().unwrap(),
        );
        let registry = Arc::new(registry.unwrap());
        registry.put(vec![entry("helper"), entry("other")]).unwrap();
        let tasks = Arc::new(Tasks::new(Arc::clone(&store) as Arc<dyn TaskStore>));
        let journal = Journal::open(
            log.clone(),
            Arc::clone(&store),
            Arc::clone(&tasks),
            crate::journal::chains(&store),
            &budgets(),
            None,
            Arc::clone(&clock),
        );
        let journal = Arc::new(journal.unwrap());
        let identity = Arc::new(FakeIdentity::default());
        let policy = Arc::new(FakePolicy::default());
        let catalog = Arc::new(LocalCatalog::new(
            Arc::clone(&registry),
            tasks,
            setup.fallback,
        ));
        let agent = Arc::new(FakeAgent::default());
        let metrics = Metrics::new(&mut prometheus_client::registry::Registry::default());
        let feedback = Feedback::open(Arc::clone(&store)).unwrap();
        let trainer = Arc::new(Trainer::idle(
            Arc::clone(&registry),
            feedback,
            DECIDERS.router.clone(),
        ));
        let pheromones = Pheromones::open(DECIDERS.pheromone.clone(), Arc::clone(&store));
        let pheromones = Arc::new(pheromones.unwrap());
        let health = health(&agent, &registry, clock.clone());
        let counted = ReflexMetrics::default();
        let reflexes = Arc::new(Reflexes::new(reflexes::Parts {
            policy: policy.clone(),
            registry: registry.clone(),
            pheromones: pheromones.clone(),
            health: health.clone(),
            store: store.clone(),
            clock: clock.clone(),
            trust_domain: "mesh.local".into(),
            metrics: counted.clone(),
            history_config: None,
        }));
        let mailbox = Arc::new(Mailbox::default());
        let pushed = PushMetrics::default();
        let signer = kgents_push::Signer::open(dir.path(), "mesh.local", clock.clone()).unwrap();
        let push = push(&store, &mailbox, &pushed, setup.ask, signer);
        let services = Services {
            subjects: kgents_audit::subjects::Subjects::of(dir.path()),
            approvals: Arc::new(
                kgents_approvals::Approvals::open(dir.path(), std::time::Duration::from_secs(60))
                    .unwrap(),
            ),
            extensions: Default::default(),
            connections: connections(&dir),
            identity: identity.clone(),
            cards: cards(&dir, &agent),
            routing: routing(&catalog, &policy, &trainer),
            registry: registry.clone(),
            trainer,
            builtin_agents: Arc::new(BuiltinAgents {
                agents: DECIDERS.agents.clone(),
                health: health.clone(),
                journal: journal.clone(),
                catalog: catalog.clone(),
                policy: policy.clone(),
            }),
            pheromones,
            health,
            reflexes: reflexes.clone(),
            push: push.clone(),
        };
        let parts = Parts {
            identity: identity.clone(),
            catalog,
            router: services.routing.clone(),
            interceptor: reflexes.clone(),
            control: Arc::new(services.clone()),
            policy: policy.clone(),
            budget: journal.clone(),
            audit: journal.clone(),
            upstream: agent.clone(),
            clock: clock.clone(),
            random: Arc::new(Counter::default()),
            metrics: metrics.clone(),
            limits: setup.limits,
            delegation: kgents_ports::delegation::Delegation::of_nucleus(Default::default())
                .unwrap(),
            cluster: "local".into(),
            region: None,
        };
        let exchange = Exchange::new(parts);
        Self {
            admin: services.with(&exchange),
            services,
            exchange,
            agent,
            identity,
            policy,
            disk: setup.disk,
            journal,
            registry,
            log,
            metrics,
            reflexes,
            counted,
            store,
            mailbox,
            pushed,
            push,
            _dir: dir,
        }
    }

    /// Runs an operation as `ada`.
    pub async fn ask(&self, target: &str, operation: Operation) -> Reply {
        self.ask_as("ada", target, operation).await
    }

    pub async fn ask_as(&self, principal: &str, target: &str, operation: Operation) -> Reply {
        self.exchange
            .handle_inbound(arrival(principal, target, operation))
            .await
    }

    /// Calls `helper`, and lets the call time out once the agent has received it.
    pub async fn ask_until_timeout(&self, operation: Operation) -> Reply {
        let expiring = async {
            until(|| self.agent.calls() == 1).await;
            expire_timeouts().await;
        };
        tokio::join!(self.ask("helper", operation), expiring).0
    }

    /// The durable records of the audit log.
    pub fn records(&self) -> Vec<Record> {
        let replay = self.log.replay(Position::START);
        replay.map(|record| record.unwrap().1).collect()
    }

    /// The outcomes in the audit log.
    pub fn outcomes(&self) -> Vec<AgentAuditEvent> {
        let outcome = |record| match record {
            Record::Outcome(outcome) => Some(*outcome.event),
            Record::Intent(_) => None,
        };
        self.records().into_iter().filter_map(outcome).collect()
    }

    /// Waits for the only outcome.
    pub async fn outcome(&self) -> AgentAuditEvent {
        until(|| !self.outcomes().is_empty()).await;
        let mut outcomes = self.outcomes();
        assert_eq!(outcomes.len(), 1, "{outcomes:?}");
        outcomes.remove(0)
    }

    /// Checks the only outcome and its reason, and that no call or reservation remains open.
    pub async fn ended(&self, outcome: DecisionOutcome, reason: Option<&str>) -> AgentAuditEvent {
        let event = self.outcome().await;
        assert_eq!(event.spec.decision.outcome, outcome, "{event:?}");
        assert_eq!(
            event.spec.decision.reason,
            reason.map(Reason::from),
            "{event:?}"
        );
        self.is_quiet();
        event
    }

    /// Asserts that no call or reservation is open.
    pub fn is_quiet(&self) {
        assert_eq!(self.metrics.active.get(), 0, "a call is still active");
        assert_eq!(self.mesh().reserved, 0, "tokens are still reserved");
    }

    /// The mesh's account.
    pub fn mesh(&self) -> Account {
        self.journal
            .ledger(|ledger| ledger.account(MESH_ACCOUNT, NOW_MS))
            .unwrap()
    }
}

/// A push service with short retry intervals.
fn push(
    store: &Arc<Store>,
    mailbox: &Arc<Mailbox>,
    metrics: &PushMetrics,
    ask: Duration,
    signer: kgents_push::Signer,
) -> Arc<Push> {
    let settings = kgents_push::Settings {
        trust_domain: "mesh.local".into(),
        reached_at: Some("http://mesh.example/".into()),
        pace: PushBackoff {
            ask,
            ask_max: ask,
            retry: SOON,
            retry_max: SOON,
        },
        signer,
    };
    let push = Push::open(store.clone(), mailbox.clone(), settings, metrics.clone());
    Arc::new(push.unwrap())
}

fn budgets() -> [Budget; 1] {
    [Budget {
        terms: Default::default(),
        account: MESH_ACCOUNT.into(),
        tokens: BUDGET,
        window: Window::Day,
    }]
}

fn routing(
    catalog: &Arc<LocalCatalog>,
    policy: &Arc<FakePolicy>,
    trainer: &Arc<Trainer>,
) -> Arc<Routing> {
    let directory = catalog.directory();
    Arc::new(Routing::new(pipeline::Parts {
        router: DECIDERS.router.clone(),
        catalog: catalog.clone(),
        policy: policy.clone(),
        model: trainer.clone(),
        decisions: Arc::new(RouteCache::new(1_000, &directory, None, None)),
        trust_domain: "mesh.local".into(),
        cluster: "local".into(),
        accept: 0.8,
    }))
}

fn connections(dir: &tempfile::TempDir) -> Arc<kgents_login::Connections> {
    let settings = kgents_login::connections::Settings {
        base_url: None,
        trust_domain: "mesh.local".into(),
        user_prefixes: Vec::new(),
        upstreams: Default::default(),
        webhooks: Default::default(),
        connect_timeout: std::time::Duration::from_secs(1),
    };
    let opened = kgents_login::Connections::open(
        &dir.path().into(),
        settings,
        Box::new(|_, _| Ok(true)),
        Arc::new(FixedClock),
    );
    Arc::new(opened.unwrap())
}

/// A card service that signs for the address in [`arrival`] and trusts no key.
fn cards(dir: &tempfile::TempDir, agent: &Arc<FakeAgent>) -> Arc<Cards> {
    let settings = cards::Settings {
        addresses: vec!["http://mesh.example".into()],
        ..cards::Settings::default()
    };
    let cards = Cards::open(dir.path(), &settings, Arc::default(), agent.clone(), NOW_MS);
    Arc::new(cards.unwrap())
}

fn health(agent: &Arc<FakeAgent>, registry: &Arc<Registry>, clock: Arc<dyn Clock>) -> Arc<Health> {
    let decider = health_decider();
    let probe = agent.clone();
    Arc::new(Health::new(
        decider,
        probe,
        registry.clone(),
        clock,
        LONG_TIMEOUT,
    ))
}

/// Polls until the condition holds.
pub async fn until(mut condition: impl FnMut() -> bool) {
    let polling = async {
        while !condition() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(LONG_TIMEOUT, polling)
        .await
        .expect("timed out waiting for the condition");
}

/// Advances Tokio's clock by [`LONG_TIMEOUT`]. On a busy machine, a short timeout could expire
/// before the step that a test is about.
pub async fn expire_timeouts() {
    tokio::time::pause();
    tokio::time::advance(LONG_TIMEOUT).await;
    tokio::time::resume();
}

pub fn arrival(principal: &str, target: &str, operation: Operation) -> InboundCall {
    let target = match target {
        "" => Target::Mesh,
        name => Target::Agent(name.into()),
    };
    InboundCall {
        peer: None,
        call: Ok(Call {
            target,
            operation,
            tenant: None,
            traceparent: None,
            propagated: Vec::new(),
            extensions: None,
            headers: Vec::new(),
        }),
        token: Some(principal.to_owned()).filter(|principal| !principal.is_empty()),
        base_url: "http://mesh.example".into(),
    }
}

pub fn json(value: serde_json::Value) -> Payload {
    Payload::of(&value)
}

pub fn message(text: &str) -> Message {
    Message {
        params: json(serde_json::json!({ "message": { "parts": [{ "text": text }] } })),
        text: text.into(),
        data: None,
        task_id: None,
        context_id: None,
        message_id: "m1".into(),
        skill: None,
        reference_task_ids: Vec::new(),
        push: None,
    }
}

pub fn route(text: &str) -> Operation {
    Operation::Route(RouteCall {
        text: text.to_owned(),
        ..RouteCall::default()
    })
}

pub fn send(text: &str) -> Operation {
    Operation::SendMessage(message(text))
}

pub fn stream(text: &str) -> Operation {
    Operation::StreamMessage(message(text))
}

pub fn task_call(task: &str) -> TaskCall {
    TaskCall {
        task_id: task.into(),
        params: json(serde_json::json!({ "id": task })),
    }
}

/// A task in this state, usable as a response or as a stream event.
pub fn task(id: &str, state: &str) -> Payload {
    json(serde_json::json!({ "task": { "id": id, "status": { "state": state } } }))
}

/// A message that reports this token usage.
pub fn costly(tokens: u64) -> Payload {
    json(serde_json::json!({ "message": {
        "messageId": "a1", "role": "ROLE_AGENT", "parts": [],
        "metadata": { "usage": { "totalTokens": tokens } },
    } }))
}

/// The result of a unary reply.
pub fn once(reply: Reply) -> Result<Payload, Failure> {
    match reply.body {
        ReplyBody::Once(result) => result,
        ReplyBody::Events(_) => panic!("a unary reply is expected"),
    }
}

/// The failure of a reply that must fail.
pub fn failure(reply: Reply) -> Failure {
    once(reply).expect_err("a failure is expected")
}

pub fn value(payload: &Payload) -> serde_json::Value {
    serde_json::from_slice(payload.as_bytes()).unwrap()
}

pub fn entry(name: &str) -> Entry {
    let card = card(name);
    Entry {
        name: name.into(),
        card,
        source: "api".into(),
    }
}

pub fn card(name: &str) -> Card {
    let raw = json(serde_json::json!({
        "name": name, "description": "Helps with paper boats", "version": "1",
        "capabilities": { "streaming": true },
        "defaultInputModes": ["text/plain"], "defaultOutputModes": ["text/plain"],
        "supportedInterfaces": [
            { "url": "http://127.0.0.1:9/", "protocolBinding": "JSONRPC", "protocolVersion": "1.0" }
        ],
        "skills": [{
            "id": format!("fold-{name}"), "name": "Fold paper boats",
            "description": "Folds boats out of paper", "tags": ["paper", "boats"],
        }],
    }));
    Card::parse(raw).unwrap()
}

pub fn open_log(disk: &SimDisk) -> Log {
    let config = kgents_audit::Config::new("local", Arc::new(|| NOW_MS));
    let keys = Keys::from_secrets([7; 32], &[9; 32]);
    Log::open(Arc::new(disk.clone()), config, keys).unwrap().0
}

/// A payload of this JSON text.
pub fn raw(text: &'static str) -> Payload {
    Payload::parse(Bytes::from_static(text.as_bytes())).unwrap()
}

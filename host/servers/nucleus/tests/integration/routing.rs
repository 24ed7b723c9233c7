//! Routing with the real router and policy deciders.

mod replaced;
mod teaching;
mod tenants;

use kgents_authorization::PolicyStore;
use kgents_classifier_training::Table;
use kgents_codecs::Card;
use kgents_directory::Status;
use kgents_encoder::{DIMENSIONS, Embedding};
use kgents_engine::deciders::policy::Source;
use kgents_engine::deciders::router::Decision;
use kgents_engine::{ArtifactFiles, Engine, EngineConfig, Router};
use kgents_history::{History, HistoryLine, Limits};
use kgents_learning::{ExampleFile, Feedback, FeedbackContext, Trainer};
use kgents_nucleus::catalog::LocalCatalog;
use kgents_ports::ownership::{Holder, TaskOwner};
use kgents_ports::principal::Principal;
use kgents_ports::{Action, Catalog as _, Policy, PolicyRequest, Resource};
use kgents_ports::{RouteRequest, Rule};
use kgents_records::store::Store;
use kgents_records::store::TaskStore;
use kgents_records::tasks::Tasks;
use kgents_registry::{Embedder, EncodeError, Entry, Registry, Remote};
use kgents_routing::model::{ModelSource, Overrides, TrainedModel};
use kgents_routing::pipeline::history_record::{IneligibleReason, RouteRecord};
use kgents_routing::pipeline::{HistoryConfig, Parts, Routed, Routing, method_name};
use kgents_routing::route_cache::SharedError;
use kgents_routing::route_cache::{Encode, QuantizedVector, RouteCache, Shared, SharedCounts};
use kgents_types::{FailureKind, FeedbackDraft, Payload, Verdict};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

/// Everyone may use everything but `secret`.
const OPEN: &str = r#"
@id("open") permit (principal in Group::"everyone", action in [Action::"use"], resource);
@id("not-secret") forbid (principal, action in [Action::"use"], resource == Agent::"secret");
"#;

struct Deciders {
    router: Router,
    policy: kgents_engine::Policy,
}

static DECIDERS: LazyLock<Deciders> = LazyLock::new(|| {
    let engine = Engine::new(EngineConfig::default()).unwrap();
    let read = |name: &str| {
        ArtifactFiles::read(&components(), name)
            .unwrap_or_else(|error| panic!("{error}; run `cargo xtask build --components`"))
    };
    Deciders {
        router: Router::load(&engine, &read("router").artifact()).unwrap(),
        policy: kgents_engine::Policy::load_decider(&engine, &read("policy").artifact()).unwrap(),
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

struct World {
    routing: Routing,
    trainer: Arc<Trainer>,
    decisions: Arc<RouteCache>,
    policies: Arc<PolicyStore>,
    registry: Arc<Registry>,
    catalog: Arc<LocalCatalog>,
    dir: tempfile::TempDir,
}

fn world(fallback: Option<&str>) -> World {
    world_with(None, fallback)
}

fn world_with(encoder: Option<Arc<dyn kgents_registry::Encode>>, fallback: Option<&str>) -> World {
    world_of(Vec::new(), encoder, fallback)
}

/// A mesh with these built-in agents.
fn world_of(
    own: Vec<(String, Card)>,
    encoder: Option<Arc<dyn kgents_registry::Encode>>,
    fallback: Option<&str>,
) -> World {
    world_routed_by(&DECIDERS.router, own, encoder, fallback)
}

fn world_routed_by(
    router: &Router,
    own: Vec<(String, Card)>,
    encoder: Option<Arc<dyn kgents_registry::Encode>>,
    fallback: Option<&str>,
) -> World {
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(Store::open(&dir.path().join("state.redb")).unwrap());
    let embedder = Embedder::new(encoder, Arc::clone(&store));
    let registry = Registry::open(Arc::clone(&store), embedder, "local", own);
    let registry = Arc::new(registry.unwrap());
    let entries = [
        ("boats", "Fold paper boats", "Folds boats out of paper"),
        ("secret", "Fold paper boats", "Folds boats out of paper too"),
        ("tax", "File tax returns", "Prepares tax declarations"),
    ];
    let entries = entries.map(|(name, skill, description)| entry(name, skill, description));
    registry.put(entries.into()).unwrap();
    let tasks = Arc::new(Tasks::new(Arc::clone(&store) as Arc<dyn TaskStore>));
    let policies = PolicyStore::open(
        DECIDERS.policy.clone(),
        &sources(OPEN),
        "local",
        "mesh.local",
    );
    let policies = Arc::new(policies.unwrap());
    let fallback = fallback.map(str::to_owned);
    let catalog = Arc::new(LocalCatalog::new(Arc::clone(&registry), tasks, fallback));
    let feedback = Feedback::open(store).unwrap();
    let documents = dir.path().into();
    let trainer = Trainer::start(Arc::clone(&registry), feedback, router.clone(), &documents);
    let trainer = Arc::new(trainer.unwrap());
    trainer.begin();
    let table = Table::shipped().unwrap();
    let encode: Arc<Encode> = Arc::new(move |text: &str| QuantizedVector::of(&table.encode(text)));
    let directory = registry.directory();
    let decisions = Arc::new(RouteCache::new(1_000, &directory, Some(encode), None));
    let routing = Routing::new(Parts {
        router: router.clone(),
        catalog: catalog.clone(),
        policy: policies.clone(),
        model: trainer.clone(),
        decisions: Arc::clone(&decisions),
        trust_domain: "mesh.local".into(),
        cluster: "local".into(),
        accept: 0.5,
    });
    World {
        routing,
        trainer,
        decisions,
        policies,
        registry,
        catalog,
        dir,
    }
}

impl World {
    fn decide(&self, text: &str) -> Routed {
        self.decide_as("ada", text)
    }

    /// Routes a query after pending training has finished.
    fn decide_as(&self, principal: &str, text: &str) -> Routed {
        self.settle();
        let request = RouteRequest {
            text,
            ..RouteRequest::default()
        };
        let mut state = self.routing.ask(&user(principal), &request);
        self.routing.decide(&mut state).unwrap()
    }

    /// Waits for pending training.
    fn settle(&self) {
        let started = Instant::now();
        while !self.trainer.is_settled() {
            assert!(
                started.elapsed() < Duration::from_secs(60),
                "training timed out"
            );
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

fn entry(name: &str, skill: &str, description: &str) -> Entry {
    entry_with(name, skill, description, &serde_json::json!([]))
}

fn entry_with(name: &str, skill: &str, description: &str, extensions: &serde_json::Value) -> Entry {
    let raw = Payload::of(&serde_json::json!({
        "name": name, "description": description, "version": "1",
        "capabilities": { "extensions": extensions }, "defaultInputModes": ["text/plain"],
        "defaultOutputModes": ["text/plain"],
        "supportedInterfaces": [
            { "url": "http://127.0.0.1:9/", "protocolBinding": "JSONRPC", "protocolVersion": "1.0" }
        ],
        "skills": [{ "id": format!("skill-of-{name}"), "name": skill, "description": description, "tags": [] }],
    }));
    Entry {
        name: name.into(),
        card: Card::parse(raw).unwrap(),
        source: "api".into(),
    }
}

fn sources(text: &str) -> Vec<Source> {
    vec![Source {
        name: "test.cedar".into(),
        text: text.into(),
    }]
}

/// The decision as the JSON response of `POST /v1/route`.
fn shown(routed: &Routed) -> serde_json::Value {
    serde_json::to_value(routed.shown("evt-1")).unwrap()
}

fn user(name: &str) -> Principal {
    Principal::parse(&format!("spiffe://mesh.local/users/{name}"), "mesh.local").unwrap()
}

/// Records that `agent` has answered `caller` in a conversation.
fn hold(catalog: &LocalCatalog, caller: &str, context: &str, agent: &str) {
    let holder = Holder {
        agent: agent.to_owned(),
        has_asked: false,
    };
    catalog.own(&TaskOwner::of_holder(caller.to_owned(), context, holder).unwrap());
}

#[test]
fn a_name_decides_with_certainty() {
    let world = world(None);
    let routed = world.decide("Boats");
    assert_eq!(routed.decision.agent.as_deref(), Some("boats"));
    assert_eq!(
        (method_name(&routed.decision), routed.decision.confidence),
        ("exact", 1.0)
    );
    let (agent, decision) = world.routing.named("tax").unwrap();
    assert_eq!((agent.name.as_str(), decision.confidence), ("tax", 1.0));
    let failed = world.routing.named("nobody").unwrap_err();
    assert_eq!(failed.kind, FailureKind::UnknownAgent);
}

/// A trainer that never finishes its next training.
struct Stalled(Arc<TrainedModel>);

impl ModelSource for Stalled {
    fn trained_model(&self) -> Option<Arc<TrainedModel>> {
        Some(Arc::clone(&self.0))
    }

    fn rejections(&self) -> Arc<Overrides> {
        Arc::default()
    }

    fn feedback_digest(&self) -> Arc<[u8; 32]> {
        Arc::default()
    }

    fn is_settled(&self) -> bool {
        false
    }
}

#[test]
fn a_new_agent_gets_its_queries_before_the_classifier_is_retrained() {
    let with_examples = |name: &str, description: &str, examples: &[&str]| {
        let mut entry = entry(name, name, description);
        entry.card.skills[0].examples = examples.iter().map(|one| (*one).to_owned()).collect();
        entry
    };
    let world = world_of(kgents_nucleus::builtin_agents::cards().unwrap(), None, None);
    let examples = [
        "book a flight to Rome",
        "book me a trip to Paris",
        "find a flight for Monday",
    ];
    let flights = with_examples("flights", "Books flights", &examples);
    world.registry.put(vec![flights]).unwrap();
    let cases = [
        ("repeat after me: parrot", "echo", "parrot"),
        ("book a hotel in Rome", "flights", "hotels"),
        ("book me a flight to Paris", "flights", "flights"),
        ("I need a flight to Rome on Monday", "flights", "flights"),
    ];
    for (text, before, _) in cases {
        let decision = world.decide(text).decision;
        assert_eq!(
            decision.agent.as_deref(),
            Some(before),
            "{text}: {decision:?}"
        );
    }
    let model = Arc::new(Stalled(world.trainer.trained_model().unwrap()));
    let parrot = with_examples(
        "parrot",
        "Repeats what it is told",
        &["repeat after me: hello"],
    );
    let hotels = with_examples(
        "hotels",
        "Books hotel rooms",
        &["book a hotel room in Paris"],
    );
    world.registry.put(vec![parrot, hotels]).unwrap();
    let routing = Routing::new(Parts {
        router: DECIDERS.router.clone(),
        catalog: world.catalog.clone(),
        policy: world.policies.clone(),
        model,
        decisions: Arc::clone(&world.decisions),
        trust_domain: "mesh.local".into(),
        cluster: "local".into(),
        accept: 0.5,
    });
    for ((text, _, after), explain) in cases
        .into_iter()
        .flat_map(|one| [(one, false), (one, true)])
    {
        let request = RouteRequest {
            text,
            explain,
            ..RouteRequest::default()
        };
        let mut state = routing.ask(&user("ada"), &request);
        let decision = routing.decide(&mut state).unwrap().decision;
        assert_eq!(
            decision.agent.as_deref(),
            Some(after),
            "{text}: {decision:?}"
        );
    }
}

#[test]
fn a_display_name_that_matches_another_agents_query_is_not_an_exact_match() {
    let world = world(None);
    let called = |name: &str, display_name: &str, description: &str| {
        let mut entry = entry(name, name, description);
        entry.card.name = display_name.into();
        entry
    };
    let mut payroll = entry("payroll", "Salary", "Tells salaries, bonuses and payslips");
    payroll.card.skills[0].examples = [
        "what is my salary this month",
        "show me my last payslip",
        "when is the bonus paid",
    ]
    .map(str::to_owned)
    .into();
    let photos = called("photos", "What's my salary", "Stores photos");
    let cook = called("cook", "Recipe Agent", "Finds recipes");
    world.registry.put(vec![payroll, photos, cook]).unwrap();
    let decision = world.decide("What's my salary?").decision;
    assert_eq!(decision.agent.as_deref(), Some("payroll"), "{decision:?}");
    let named = world.decide("recipe agent").decision;
    assert_eq!(named.agent.as_deref(), Some("cook"), "{named:?}");
    assert_eq!(method_name(&named), "exact");
}

#[test]
fn a_display_name_that_resembles_a_builtin_query_is_still_an_exact_match() {
    let world = world_of(kgents_nucleus::builtin_agents::cards().unwrap(), None, None);
    let mut photos = entry("photos", "Photos", "Stores photos");
    photos.card.name = "Mesh Health Agent".into();
    let before = world.decide("mesh health agent").decision;
    assert_eq!(before.agent.as_deref(), Some("l-gent"), "{before:?}");
    world.registry.put(vec![photos]).unwrap();
    for text in ["Mesh Health Agent", "mesh health agent?"] {
        let named = world.decide(text).decision;
        let actual = (named.agent.as_deref(), method_name(&named));
        assert_eq!(actual, (Some("photos"), "exact"), "{named:?}");
    }
}

#[test]
fn a_counterexample_overrides_every_exact_match_but_the_name() {
    let world = world(None);
    let text = "skill-of-boats";
    let found = world.decide(text).decision;
    let actual = (found.agent.as_deref(), method_name(&found));
    assert_eq!(actual, (Some("boats"), "exact"));
    world.trainer.set_example_files(vec![ExampleFile {
        file: "routing/boats.yaml".into(),
        agent: "boats".into(),
        counter_examples: vec![text.into(), "boats".into()],
        ..ExampleFile::default()
    }]);
    assert_ne!(world.decide(text).decision.agent.as_deref(), Some("boats"));
    let named = world.decide("Boats").decision;
    assert_eq!(named.agent.as_deref(), Some("boats"));
}

#[test]
fn the_reason_names_an_excluded_agent_unless_it_is_hidden() {
    let world = world(None);
    let text = "fold paper boats";
    let refuted = |agent: &str| ExampleFile {
        file: format!("routing/{agent}.yaml"),
        agent: agent.into(),
        counter_examples: vec![text.into()],
        ..ExampleFile::default()
    };
    world
        .trainer
        .set_example_files(vec![refuted("secret"), refuted("boats")]);
    let reason = world.decide(text).decision.reason;
    assert!(reason.contains("; `boats` is excluded"), "{reason}");
    assert!(!reason.contains("secret"), "{reason}");
}

#[test]
fn an_operators_example_matches_exactly_if_it_names_one_agent() {
    let world = world(None);
    let text = "rent me a bike for the weekend";
    let file = |agent: &str| ExampleFile {
        file: format!("routing/{agent}.yaml"),
        agent: agent.into(),
        examples: vec![text.into()],
        ..ExampleFile::default()
    };
    let refuted = ExampleFile {
        counter_examples: vec![text.into()],
        ..file("tax")
    };
    let cases = [
        (vec![file("tax")], Some("tax")),
        (vec![file("tax"), file("boats")], None),
        (vec![refuted], None),
        (vec![file("secret")], None),
        (vec![], None),
    ];
    for (files, expected) in cases {
        world.trainer.set_example_files(files.clone());
        let found = world.decide("Rent me a  bike for the weekend!").decision;
        let exact = found.agent.as_deref();
        let exact = exact.filter(|_| method_name(&found) == "exact");
        assert_eq!(exact, expected, "{files:?}: {}", found.reason);
    }
}

#[test]
fn a_correction_applies_only_to_its_caller() {
    let world = world(None);
    let ada = user("ada");
    let context = FeedbackContext {
        id: "f1",
        who: ada.svid(),
        now_ms: 1,
    };
    let wrong = FeedbackDraft {
        decision: "d".into(),
        verdict: Verdict::Wrong,
        should_be: Some("tax".into()),
        skill: None,
        text: Some("zzz qqq".into()),
        agent: None,
    };
    world.trainer.give(&context, wrong).unwrap();
    let agent = |principal| world.decide_as(principal, "Zzz qqq!").decision.agent;
    assert_eq!(agent("ada").as_deref(), Some("tax"));
    assert_eq!(agent("eve"), None);
    world.trainer.undo("f1").unwrap();
    assert_eq!(agent("ada"), None);
}

#[test]
fn feedback_ends_only_its_own_conversation_and_overrides_no_rule() {
    let world = world(None);
    let kites = entry("kites", "Fly silk kites", "Flies kites of silk");
    world.registry.put(vec![kites]).unwrap();
    let bob = user("bob");
    let kim = user("kim");
    for principal in [&bob, &kim] {
        let caller = kgents_ports::ownership::caller(principal);
        hold(&world.catalog, &caller, "of-boats", "boats");
        hold(&world.catalog, &caller, "of-kites", "kites");
    }
    let context = FeedbackContext {
        id: "f1",
        who: kim.svid(),
        now_ms: 1,
    };
    let wrong = FeedbackDraft {
        decision: "d".into(),
        verdict: Verdict::Wrong,
        should_be: Some("tax".into()),
        skill: None,
        text: Some("zzz qqq".into()),
        agent: Some("boats".into()),
    };
    world.trainer.give(&context, wrong).unwrap();
    world.settle();
    let rule = Rule {
        name: "boats-first",
        agent: "boats",
    };
    for (principal, context, rule, expected) in [
        (&bob, "of-boats", None, ("boats", "conversation")),
        (&kim, "of-boats", None, ("tax", "exact")),
        (&kim, "of-kites", None, ("kites", "conversation")),
        (&bob, "of-kites", Some(rule), ("boats", "rule")),
        (&kim, "of-boats", Some(rule), ("boats", "rule")),
    ] {
        let request = RouteRequest {
            text: "zzz qqq",
            context: Some(context),
            rule,
            ..RouteRequest::default()
        };
        let mut state = world.routing.ask(principal, &request);
        let found = world.routing.decide(&mut state).unwrap().decision;
        let chosen = (found.agent.as_deref().unwrap(), method_name(&found));
        assert_eq!(chosen, expected, "{}: {}", principal.name(), found.reason);
    }
}

#[test]
fn other_callers_feedback_is_only_weighed_in_a_conversation() {
    let world = world_with(Some(Arc::new(Counting::default())), None);
    let twin = entry("ships", "Fold paper boats", "Folds boats out of paper");
    world.registry.put(vec![twin]).unwrap();
    let bob = user("bob");
    let kim = user("kim");
    for principal in [&bob, &kim] {
        let caller = kgents_ports::ownership::caller(principal);
        hold(&world.catalog, &caller, "of-boats", "boats");
    }
    let context = FeedbackContext {
        id: "f1",
        who: kim.svid(),
        now_ms: 1,
    };
    let wrong = FeedbackDraft {
        decision: "d".into(),
        verdict: Verdict::Wrong,
        should_be: None,
        skill: None,
        text: Some("fold paper boats".into()),
        agent: Some("boats".into()),
    };
    world.trainer.give(&context, wrong).unwrap();
    world.settle();
    // The first query's cached decision does not apply in the conversation.
    for (principal, context, expected) in [
        (&bob, None, "ships"),
        (&bob, Some("of-boats"), "boats"),
        (&bob, None, "ships"),
        (&kim, Some("of-boats"), "ships"),
    ] {
        let request = RouteRequest {
            text: "fold paper boats",
            context,
            ..RouteRequest::default()
        };
        let mut state = world.routing.ask(principal, &request);
        let found = world.routing.decide(&mut state).unwrap().decision;
        let chosen = found.agent.as_deref();
        assert_eq!(
            chosen,
            Some(expected),
            "{}: {}",
            principal.name(),
            found.reason
        );
    }
}

#[test]
fn the_response_has_the_documented_fields() {
    let world = world(None);
    let json = shown(&world.decide("fold paper boats"));
    let mut members: Vec<_> = json.as_object().unwrap().keys().cloned().collect();
    members.sort_unstable();
    let contract = [
        "agent",
        "alternatives",
        "cluster",
        "confidence",
        "encoder",
        "fallback",
        "id",
        "in_scope",
        "method",
        "policy",
        "reason",
        "revision",
    ];
    assert_eq!(members, contract);
    assert_eq!(
        (&json["id"], &json["agent"]),
        (&"evt-1".into(), &"boats".into())
    );
    assert_eq!(
        (&json["cluster"], &json["method"]),
        (&"local".into(), &"search".into())
    );
    assert_eq!(json["policy"]["allowed"], true);
    assert_eq!(json["policy"]["policy"], "open");
    let checked = json["policy"]["policies_checked"].as_array().unwrap();
    assert!(checked.contains(&"open".into()), "{json}");
}

#[test]
fn no_match_is_null_and_a_fallback() {
    let json = shown(&world(None).decide("zzz qqq"));
    assert_eq!(json["agent"], serde_json::Value::Null);
    assert_eq!(json["method"], "fallback");
    assert_eq!(
        (&json["fallback"], &json["confidence"]),
        (&true.into(), &0.0.into())
    );
    assert_eq!(json["policy"]["allowed"], false);
}

#[test]
fn the_fallback_agent_takes_unmatched_queries_if_the_caller_may_use_it() {
    let routed = world(Some("tax")).decide("zzz qqq");
    assert_eq!(routed.decision.agent.as_deref(), Some("tax"));
    assert_eq!(routed.decision.cluster.as_deref(), Some("local"));
    assert!(routed.decision.fallback && routed.judgement.allowed);
    let routed = world(Some("secret")).decide("zzz qqq");
    assert_eq!(routed.decision.agent, None);
}

#[test]
fn the_fallback_agent_takes_unmatched_queries_despite_a_counterexample() {
    let world = world(Some("tax"));
    world.trainer.set_example_files(vec![ExampleFile {
        file: "routing/tax.yaml".into(),
        agent: "tax".into(),
        counter_examples: vec!["zzz qqq".into()],
        ..ExampleFile::default()
    }]);
    let decision = world.decide("zzz qqq").decision;
    assert!(world.trainer.rejections().rejects("zzz qqq", "tax"));
    assert_eq!(decision.agent.as_deref(), Some("tax"));
    assert!(decision.fallback);
}

#[test]
fn a_forbidden_agent_is_no_candidate_in_any_stage() {
    let world = world(Some("secret"));
    for text in ["secret", "skill-of-secret", "fold paper boats", "zzz"] {
        for _ in 0..2 {
            let json = shown(&world.decide(text));
            assert_ne!(json["agent"], "secret", "{text}");
            let alternatives = json["alternatives"].to_string();
            assert!(!alternatives.contains("secret"), "{text}: {alternatives}");
        }
    }
}

#[test]
fn agents_that_are_hidden_do_not_crowd_out_the_callers_own() {
    let world = world_with(Some(Arc::new(Counting::default())), None);
    let names: Vec<String> = (0..100)
        .map(|number| format!("clone-{number:02}"))
        .collect();
    // The encoder maps `silent` and `listen` to the same vector. `boats` matches an unrelated agent.
    let clone = |name: &String| entry(name, "Listen", "Listen listen listen");
    world
        .registry
        .put(names.iter().map(clone).collect())
        .unwrap();
    let hide = |name: &String| {
        format!(
            "@id(\"{name}\") forbid (principal, action in [Action::\"use\"], resource == Agent::\"{name}\");\n"
        )
    };
    let hidden: String = names.iter().take(99).map(hide).collect();
    let policies = sources(&format!("{OPEN}{hidden}"));
    world.policies.reload(&policies).unwrap();
    world.settle();
    let request = RouteRequest {
        text: "silent boats",
        explain: true,
        ..RouteRequest::default()
    };
    let mut state = world.routing.ask(&user("eve"), &request);
    let json = shown(&world.routing.decide(&mut state).unwrap());
    let stages = json["explanation"]["rungs"].as_array().unwrap();
    for name in ["classifier", "search"] {
        let stage = stages.iter().find(|stage| stage["rung"] == name).unwrap();
        let evidence = stage["evidence"].to_string();
        assert!(evidence.contains("clone-99"), "{name}: {evidence}");
        assert!(!evidence.contains("clone-00"), "{name}: {evidence}");
    }
}

#[test]
fn a_deprecated_agent_and_its_successor_with_the_same_examples_are_one_answer() {
    let world = world(None);
    let jazz = [
        "play some jazz",
        "skip to the next song",
        "who sings this song",
    ];
    let rain = [
        "will it rain tomorrow",
        "how warm is it outside",
        "the weather forecast",
    ];
    let card_with = |name: &str, examples: &[&str], extensions: serde_json::Value| {
        let card = serde_json::json!({
            "name": name, "description": "does things", "version": "1",
            "capabilities": { "extensions": extensions },
            "supportedInterfaces": [
                { "url": "http://127.0.0.1:9/", "protocolBinding": "JSONRPC", "protocolVersion": "1.0" }
            ],
            "skills": [{ "id": "s", "name": "s", "description": "s", "tags": [], "examples": examples }],
        });
        Entry {
            name: name.into(),
            card: Card::parse(Payload::of(&card)).unwrap(),
            source: "api".into(),
        }
    };
    let successor = serde_json::json!([
        { "uri": "https://kgents.dev/ext/deprecated/v1", "params": { "successor": "music-2" } }
    ]);
    let none = serde_json::json!([]);
    let cards = vec![
        card_with("music", &jazz, successor),
        card_with("music-2", &jazz, none.clone()),
        card_with("weather", &rain, none),
    ];
    world.registry.put(cards).unwrap();
    let decision = world.decide("play some jazz").decision;
    assert_eq!(decision.agent.as_deref(), Some("music-2"), "{decision:?}");
    // Two indistinguishable agents would get 0.5 each.
    assert!(decision.confidence > 0.55, "{decision:?}");
    let mut others = decision.alternatives.iter();
    assert!(others.all(|other| other.agent != "music"), "{decision:?}");
    // A conversation treats the two as one agent, with or without the cache.
    for (principal, holder) in [
        ("ada", "music"),
        ("ada", "music-2"),
        ("eve", "music"),
        ("eve", "music-2"),
    ] {
        let principal = user(principal);
        let caller = kgents_ports::ownership::caller(&principal);
        hold(&world.catalog, &caller, holder, holder);
        let request = RouteRequest {
            text: "play some jazz",
            context: Some(holder),
            ..RouteRequest::default()
        };
        let mut state = world.routing.ask(&principal, &request);
        let stays = world.routing.decide(&mut state).unwrap().decision;
        let fits = format!("the conversation stays with `{holder}`, which matches");
        assert!(stays.reason.starts_with(&fits), "{stays:?}");
    }
    world.trainer.set_example_files(vec![ExampleFile {
        file: "routing/music.yaml".into(),
        agent: "music-2".into(),
        counter_examples: vec!["play some jazz".into()],
        ..ExampleFile::default()
    }]);
    let refuted = world.decide("play some jazz").decision;
    assert_ne!(refuted.agent.as_deref(), Some("music-2"), "{refuted:?}");
}

/// A deprecated agent `kites` with this successor.
fn old_kites(successor: &str) -> Entry {
    let extensions = serde_json::json!([
        { "uri": "https://kgents.dev/ext/deprecated/v1", "params": { "successor": successor } }
    ]);
    entry_with(
        "kites",
        "Fly silk kites",
        "Flies kites of silk",
        &extensions,
    )
}

#[test]
fn a_deprecated_agent_answers_while_its_successor_cannot_and_says_so() {
    let world = world(None);
    let tax = Arc::clone(world.registry.directory().agent("tax").unwrap());
    tax.set_status(Status::Failed);
    // A hidden successor is reported as missing.
    let missing = "has no successor that you may see";
    for (successor, why) in [
        ("tax", "its successor `tax` fails its probes"),
        ("secret", missing),
        ("nobody", missing),
        (
            "kites",
            "its chain of successors is circular or longer than 4",
        ),
    ] {
        world.registry.put(vec![old_kites(successor)]).unwrap();
        let decision = world.decide("fly silk kites").decision;
        assert_eq!(decision.agent.as_deref(), Some("kites"), "{decision:?}");
        let why = format!("; `kites` is deprecated, and {why}");
        assert!(decision.reason.ends_with(&why), "{decision:?}");
    }
}

#[test]
fn a_deprecated_agent_without_a_successor_is_reported_and_never_cached() {
    let world = world(None);
    let extensions = serde_json::json!([{ "uri": "https://kgents.dev/ext/deprecated/v1" }]);
    let kites = entry_with("kites", "Fly silk kites", "Flies kites", &extensions);
    world.registry.put(vec![kites]).unwrap();
    for _ in 0..2 {
        let decision = world.decide("fly silk kites").decision;
        assert_eq!(method_name(&decision), "search");
        let why = "; `kites` is deprecated, and names no successor";
        assert!(decision.reason.ends_with(why), "{decision:?}");
    }
}

#[test]
fn a_cached_decision_names_the_deprecated_agent() {
    let world = world(None);
    world.registry.put(vec![old_kites("tax")]).unwrap();
    for text in ["skill-of-kites", "fly silk kites", "fly silk kites"] {
        let routed = world.decide(text);
        assert_eq!(routed.instead_of.as_deref(), Some("kites"), "{routed:?}");
    }
    assert_eq!(world.decide("tax").instead_of, None);
}

#[test]
fn a_successor_keeps_the_questions_of_an_agent_that_is_switched_off() {
    let world = world(None);
    world.registry.put(vec![old_kites("tax")]).unwrap();
    let directory = world.registry.directory();
    for (fails, answers) in [("kites", true), ("tax", false)] {
        directory.agent(fails).unwrap().set_status(Status::Failed);
        for text in ["skill-of-kites", "fly silk kites", "kites"] {
            let decision = world.decide(text).decision;
            let agent = decision.agent.as_deref();
            assert_ne!(agent, Some("kites"), "{text}: {decision:?}");
            assert_eq!(agent == Some("tax"), answers, "{text}: {decision:?}");
        }
    }
}

/// The card of an agent with these examples.
fn entry_of(name: &str, examples: &[String], extensions: &serde_json::Value) -> Entry {
    let mut entry = entry_with(name, name, name, extensions);
    let mut card: serde_json::Value = serde_json::from_slice(entry.card.raw().as_bytes()).unwrap();
    card["skills"][0]["examples"] = examples.into();
    entry.card = Card::parse(Payload::of(&card)).unwrap();
    entry
}

/// A mesh trained on examples. `meteo` has these extensions.
fn world_of_cities(extensions: &serde_json::Value) -> World {
    with_cities(world(None), extensions)
}

fn with_cities(world: World, extensions: &serde_json::Value) -> World {
    let cities = ["Paris", "Rome", "Oslo", "Lima", "Cairo", "Tokyo"];
    let none = serde_json::json!([]);
    let cards = [
        (
            "meteo",
            ["how is the weather in", "will it rain in"],
            extensions,
        ),
        ("flights", ["book a flight to", "find a plane to"], &none),
        (
            "hotels",
            ["reserve a hotel in", "a room for tonight in"],
            &none,
        ),
    ];
    let cards = cards.map(|(name, asks, extensions)| {
        let examples = asks.map(|ask| cities.map(|city| format!("{ask} {city}")));
        entry_of(name, examples.as_flattened(), extensions)
    });
    world.registry.put(cards.into()).unwrap();
    world
}

#[test]
fn a_paraphrase_has_alternatives_a_successor_and_a_true_explanation() {
    let world = world_of_cities(&serde_json::json!([
        { "uri": "https://kgents.dev/ext/deprecated/v1", "params": { "successor": "tax" } }
    ]));
    world.decide("how is the weather in Berlin");
    let request = RouteRequest {
        text: "how is the weather in Rome",
        explain: true,
        ..RouteRequest::default()
    };
    let mut state = world.routing.ask(&user("ada"), &request);
    let explained = world.routing.decide(&mut state).unwrap();
    let uncached = world.decide_as("bob", request.text).decision;
    let routed = world.decide(request.text);
    assert_eq!(method_name(&routed.decision), "similar");
    assert_eq!(routed.instead_of.as_deref(), Some("meteo"));
    assert!(!routed.decision.alternatives.is_empty());
    assert!(uncached.confidence > routed.decision.confidence);
    let actual = serde_json::to_string(&explained.explanation).unwrap();
    let rounded = (f64::from(uncached.confidence) * 1e4).round() / 1e4;
    assert!(actual.contains(&format!("above {rounded}:")), "{actual}");
    assert!(
        actual.contains("routed to the deprecated `meteo`"),
        "{actual}"
    );
}

#[test]
fn an_unhealthy_best_match_is_reported_unless_it_is_hidden() {
    let world = world_of_cities(&serde_json::json!([]));
    let text = "book a flight to Berlin";
    let fail = |name: &str| {
        let directory = world.registry.directory();
        directory.agent(name).unwrap().set_status(Status::Failed);
    };
    fail("hotels");
    assert_eq!(world.decide_as("bob", text).degraded, None);
    fail("flights");
    for _ in 0..2 {
        let routed = world.decide(text);
        let why = "`flights` fits best, but fails its probes";
        assert!(routed.decision.reason.starts_with(why), "{routed:?}");
        assert!(routed.degraded.is_some() && method_name(&routed.decision) != "cache");
    }
    assert_eq!(world.decide("will it rain in Berlin").degraded, None);
    assert_eq!(world.decide("who won in 1966").degraded, None);
    let hiding = OPEN.replace("\"secret\")", "\"flights\")");
    world.policies.reload(&sources(&hiding)).unwrap();
    let routed = world.decide(text);
    assert!(!shown(&routed).to_string().contains("flights") && routed.degraded.is_none());
}

#[test]
fn repeated_punctuation_does_not_change_confidence() {
    let world = world_of_cities(&serde_json::json!([]));
    let one = world.decide_as("ada", "book a flight to Berlin!");
    let many = world.decide_as("bob", &format!("book a flight to Berlin{}", "!".repeat(30)));
    assert_eq!(many.decision, one.decision);
}

#[test]
fn a_cached_decision_keeps_its_scope_probability() {
    let world = world_of_cities(&serde_json::json!([]));
    let [first, again] =
        ["a hotel or a plane in Berlin"; 2].map(|text| world.decide(text).decision);
    assert!(first.in_scope > first.confidence, "{first:?}");
    assert_eq!(
        (method_name(&again), again.in_scope),
        ("cache", first.in_scope)
    );
}

#[test]
fn an_out_of_scope_decision_names_its_encoder() {
    let routed = world_of_cities(&serde_json::json!([])).decide("who won in 1966");
    assert!(routed.decision.fallback);
    assert_eq!(routed.encoder.as_deref(), Some("kgents-static-64/int8"));
}

#[test]
fn a_long_question_is_no_paraphrase_of_one_that_begins_the_same() {
    let world = world_of_cities(&serde_json::json!([]));
    for (times, expected) in [(2, "similar"), (6, "classifier")] {
        let principal = format!("u{times}");
        let preamble = "book a flight to Berlin, ".repeat(times);
        world.decide_as(&principal, &preamble);
        let routed = world.decide_as(&principal, &format!("{preamble}and to Rome"));
        assert_eq!(method_name(&routed.decision), expected, "{routed:?}");
    }
}

#[test]
fn the_fast_path_decides_like_the_full_explanation() {
    let world = world_of_cities(&serde_json::json!([]));
    let no_hotels = r#"@id("no-hotels") forbid (principal == User::"bob", action, resource == Agent::"hotels");"#;
    world
        .policies
        .reload(&sources(&format!(
            "@id(\"all\") permit (principal, action, resource);{no_hotels}"
        )))
        .unwrap();
    world.settle();
    let asks = [
        "how is the weather in",
        "book a flight to",
        "a room in",
        "rain on a plane to",
        "who lives in",
    ];
    for principal in ["ada", "bob"] {
        let mut methods = std::collections::BTreeSet::new();
        for city in ["Berlin", "Rome", "Lima tonight"] {
            for text in asks.map(|ask| format!("{ask} {city}")) {
                // Explained decisions are not cached, so both runs see the same cache.
                let [long, short] = [true, false].map(|explain| {
                    let request = RouteRequest {
                        text: &text,
                        explain,
                        ..RouteRequest::default()
                    };
                    let mut state = world.routing.ask(&user(principal), &request);
                    let routed = world.routing.try_decide(&mut state).unwrap();
                    let routed =
                        routed.unwrap_or_else(|| world.routing.decide(&mut state).unwrap());
                    // Only the explanation has the classifier's result when an earlier stage
                    // decides.
                    Decision {
                        in_scope: 0.0,
                        ..routed.decision
                    }
                });
                assert_eq!(short, long, "{principal}: {text}");
                methods.insert(method_name(&short));
            }
        }
        assert!(
            methods.contains("similar") && methods.contains("classifier"),
            "{methods:?}"
        );
    }
}

#[test]
fn adding_and_removing_an_agent_restores_the_confidence() {
    let none = serde_json::json!([]);
    let world = world_of_cities(&none);
    let confidence = |principal| {
        world
            .decide_as(principal, "how is the weather in Madrid")
            .decision
            .confidence
    };
    let before = confidence("ada");
    let examples = ["how is the weather", "will it rain", "what is the weather"];
    let examples = examples.map(|ask| format!("{ask} in Madrid"));
    world
        .registry
        .put(vec![entry_of("madrid", &examples, &none)])
        .unwrap();
    world.settle();
    world.registry.remove("madrid").unwrap();
    assert_eq!(confidence("bob"), before);
}

#[test]
fn a_deprecated_agent_is_chosen_only_by_name() {
    let world = world(None);
    world.registry.put(vec![old_kites("tax")]).unwrap();
    world.trainer.set_example_files(vec![ExampleFile {
        file: "routing/kites.yaml".into(),
        agent: "kites".into(),
        examples: vec!["bork bork".into()],
        ..ExampleFile::default()
    }]);
    let of_kites = "an operator's example assigns this exact text to agent `kites`";
    for (text, agent, why) in [
        ("kites", "kites", "the request names agent `kites`"),
        ("skill-of-kites", "tax", "that only agent `kites` has"),
        ("bork bork", "tax", of_kites),
    ] {
        let decision = world.decide(text).decision;
        let actual = (decision.agent.as_deref(), method_name(&decision));
        assert_eq!(actual, (Some(agent), "exact"), "{decision:?}");
        let description = match agent {
            "tax" => format!("{why}; `kites` is deprecated, and `tax` takes over"),
            _ => why.to_owned(),
        };
        assert!(decision.reason.ends_with(&description), "{decision:?}");
    }
}

#[test]
fn an_explanation_reports_an_untrained_classifier() {
    let world = world(None);
    let explained = || {
        world.settle();
        let request = RouteRequest {
            text: "zzz qqq",
            explain: true,
            ..RouteRequest::default()
        };
        let mut state = world.routing.ask(&user("ada"), &request);
        let json = shown(&world.routing.decide(&mut state).unwrap());
        json["explanation"]["rungs"][5]["says"].to_string()
    };
    assert!(!explained().contains("yet"), "{}", explained());
    for name in ["boats", "secret", "tax"] {
        world.registry.remove(name).unwrap();
    }
    assert!(explained().contains("not trained yet"));
}

#[test]
fn an_explanation_names_the_successor_that_would_answer() {
    let world = world(None);
    world.registry.put(vec![old_kites("tax")]).unwrap();
    let text = "fly silk kites";
    assert_eq!(world.decide(text).decision.agent.as_deref(), Some("tax"));
    let request = RouteRequest {
        text,
        explain: true,
        ..RouteRequest::default()
    };
    let mut state = world.routing.ask(&user("ada"), &request);
    let json = shown(&world.routing.decide(&mut state).unwrap());
    assert_eq!(json["method"], "cache", "{json}");
    let otherwise = json["explanation"]["otherwise"].as_array().unwrap();
    let as_new = otherwise[0].as_str().unwrap();
    assert!(
        as_new.starts_with("as a new request: routed to `tax` by search"),
        "{as_new}"
    );
    let is_old = |actual: &serde_json::Value| actual.to_string().contains("kites");
    let (without, with) = otherwise.split_last().unwrap();
    assert!(!with.iter().any(is_old), "{json}");
    assert_eq!(without, "without `tax`: routed to the deprecated `kites`");
}

#[test]
fn a_decision_is_cached_until_an_input_changes() {
    let world = world(None);
    let method = |text| method_name(&world.decide(text).decision);
    let again = |why: &str| {
        assert_eq!(method("fold paper boats"), "search", "{why}");
        assert_eq!(method("Fold  paper boats!"), "cache", "{why}");
    };
    again("at first");
    world
        .registry
        .put(vec![entry("new", "Sing", "Sings")])
        .unwrap();
    assert_eq!(
        method("fold paper boats"),
        "cache",
        "a new card that shares no word with the query"
    );
    world
        .registry
        .put(vec![entry("craft", "Paper", "Makes boats")])
        .unwrap();
    again("a new card that matches the query");
    world.policies.reload(&sources(OPEN)).unwrap();
    assert_eq!(method("fold paper boats"), "cache", "the same policies");
    let more = r#"@id("more") permit (principal in Group::"everyone", action, resource);"#;
    world
        .policies
        .reload(&sources(&format!("{OPEN}{more}")))
        .unwrap();
    again("other policies");
    let routed = world.decide_as("eve", "fold paper boats");
    assert_eq!(method_name(&routed.decision), "search", "another caller");
}

#[test]
fn a_decision_made_during_training_is_dropped_with_the_old_model() {
    let world = world(None);
    world.settle();
    assert!(world.trainer.trained_model().is_some());
    for number in 0.. {
        let card = entry("new", "Sing", "Sings");
        world.registry.put(vec![card]).unwrap();
        let text = format!("fold paper boats {number}");
        let request = RouteRequest {
            text: &text,
            ..RouteRequest::default()
        };
        let mut state = world.routing.ask(&user("ada"), &request);
        let first = world.routing.decide(&mut state).unwrap();
        assert_eq!(first.decision.agent.as_deref(), Some("boats"));
        // On a busy machine training may already have finished.
        if !world.trainer.is_settled() {
            let again = world.decide(&text);
            assert_ne!(method_name(&again.decision), "cache");
            assert_eq!(method_name(&world.decide(&text).decision), "cache");
            return;
        }
    }
}

/// A bag-of-words encoder that counts its calls.
#[derive(Default)]
struct Counting(AtomicUsize, Option<Remote>);

impl kgents_registry::Encode for Counting {
    fn name(&self) -> Option<&str> {
        Some("counting")
    }

    fn remote(&self) -> Option<Remote> {
        self.1
    }

    fn encode(&self, texts: &[&str]) -> Result<Vec<Embedding>, EncodeError> {
        self.0.fetch_add(1, Ordering::Relaxed);
        let encode = |text: &&str| {
            let mut vector = [0.01; DIMENSIONS];
            for word in text.to_lowercase().split(|c: char| !c.is_alphanumeric()) {
                let letters: usize = word.bytes().map(usize::from).sum();
                vector[letters % DIMENSIONS] += 1.0;
            }
            Embedding::normalised(&vector).unwrap()
        };
        Ok(texts.iter().map(encode).collect())
    }
}

#[test]
fn a_decision_cached_by_another_request_needs_no_encoder_call() {
    let encoder = Arc::new(Counting::default());
    let world = world_with(Some(encoder.clone()), None);
    world.settle();
    let request = RouteRequest {
        text: "fold paper boats",
        ..RouteRequest::default()
    };
    let mut state = world.routing.ask(&user("ada"), &request);
    assert!(world.routing.try_decide(&mut state).unwrap().is_none());
    let other = world.decide("fold paper boats");
    assert_eq!(other.decision.agent.as_deref(), Some("boats"));
    let calls = encoder.0.load(Ordering::Relaxed);
    let routed = world.routing.decide(&mut state).unwrap();
    assert_eq!(method_name(&routed.decision), "cache");
    assert_eq!(encoder.0.load(Ordering::Relaxed), calls);
}

#[test]
fn a_cached_decision_names_its_encoder() {
    for encoder in [None, Some(Arc::new(Counting::default()) as _)] {
        let world = world_with(encoder, None);
        let [first, again] = ["fold paper boats"; 2].map(|text| world.decide(text));
        assert_eq!(method_name(&again.decision), "cache");
        assert_eq!(again.encoder, first.encoder);
    }
}

/// An endpoint that never responds, with an optional configured name.
struct Silent(Option<&'static str>);

impl kgents_registry::Encode for Silent {
    fn name(&self) -> Option<&str> {
        self.0
    }

    fn remote(&self) -> Option<Remote> {
        let timeout = Duration::from_millis(1);
        Some(Remote { timeout, batch: 32 })
    }

    fn encode(&self, _: &[&str]) -> Result<Vec<Embedding>, EncodeError> {
        Err(EncodeError::TimedOut(Duration::from_millis(1)))
    }
}

#[test]
fn a_decision_without_the_configured_encoder_is_degraded() {
    for name in [None, Some("silent")] {
        let world = world_with(Some(Arc::new(Silent(name))), None);
        let world = with_cities(world, &serde_json::json!([]));
        for routed in ["book a flight to Berlin"; 2].map(|text| world.decide(text)) {
            assert_eq!(method_name(&routed.decision), "classifier", "{routed:?}");
            assert!(routed.degraded.is_some(), "{routed:?}");
        }
    }
}

#[test]
fn concurrent_unmatched_queries_make_one_encoder_call() {
    let encoder = Arc::new(Counting::default());
    let world = world_with(Some(encoder.clone()), None);
    world.settle();
    let calls = encoder.0.load(Ordering::Relaxed);
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| assert!(world.decide("who won in 1966").decision.fallback));
        }
    });
    assert_eq!(encoder.0.load(Ordering::Relaxed), calls + 1);
}

#[test]
fn training_batches_its_encoder_calls() {
    let timeout = Duration::from_secs(60);
    let batch = 64;
    let encoder = Arc::new(Counting(0.into(), Some(Remote { timeout, batch })));
    let world = world_with(Some(encoder.clone()), None);
    let entries = ["soup", "trains", "chess"].map(|name| {
        let mut entry = entry(name, name, name);
        let ways = [
            "tell me of",
            "I like",
            "what about",
            "more",
            "explain",
            "show",
        ];
        entry.card.skills[0].examples = ways.map(|way| format!("{way} {name}")).into();
        entry
    });
    world.registry.put(entries.into()).unwrap();
    world.settle();
    // The 500 background queries for calibration take 16 of these calls.
    let calls = encoder.0.load(Ordering::Relaxed);
    assert!((16..100).contains(&calls), "{calls}");
}

#[test]
fn an_agent_that_fails_is_not_routed_to_and_one_never_probed_is() {
    let world = world(None);
    let agent = Arc::clone(world.registry.directory().agent("boats").unwrap());
    assert_eq!(agent.status(), Status::Unknown);
    assert_eq!(
        world.decide("boats").decision.agent.as_deref(),
        Some("boats")
    );
    agent.set_status(Status::Failed);
    world.decisions.fleet_changed(&world.registry.directory());
    assert_ne!(
        world.decide("boats").decision.agent.as_deref(),
        Some("boats")
    );
}

#[test]
fn naming_a_visible_agent_explains_why_it_was_skipped() {
    let world = world(None);
    let no_tax = r#"@id("no-tax") forbid (principal, action == Action::"invoke", resource == Agent::"tax");"#;
    let policies = sources(&format!("{OPEN}{no_tax}"));
    world.policies.reload(&policies).unwrap();
    let agent = Arc::clone(world.registry.directory().agent("boats").unwrap());
    agent.set_status(Status::Failed);
    world.decisions.fleet_changed(&world.registry.directory());
    world.settle();
    for (text, why, denied) in [
        ("Tax", "you may not invoke `tax`", Some("tax")),
        ("boats", "`boats` fails its probes", None),
    ] {
        let request = RouteRequest {
            text,
            explain: true,
            ..RouteRequest::default()
        };
        let mut state = world.routing.ask(&user("ada"), &request);
        let json = shown(&world.routing.decide(&mut state).unwrap());
        assert_eq!(json["agent"], serde_json::Value::Null, "{json}");
        assert_eq!(
            (&json["reason"], json["denied"].as_str()),
            (&why.into(), denied)
        );
        assert_eq!(json["explanation"]["rungs"][0]["says"], why);
    }
    // A hidden agent looks like a missing one.
    let [hidden, missing] = ["secret", "qqqq"].map(|text| {
        let json = shown(&world.decide(text));
        (json["reason"].clone(), json.get("denied").cloned())
    });
    assert_eq!(hidden, missing);
}

#[test]
fn the_deciding_stage_is_marked_also_when_a_conversation_is_left() {
    let world = world_with(Some(Arc::new(Counting::default())), None);
    world.settle();
    let ada = user("ada");
    let caller = kgents_ports::ownership::caller(&ada);
    hold(&world.catalog, &caller, "c1", "tax");
    for (text, method) in [("fold paper boats", "search"), ("zzz", "conversation")] {
        let request = RouteRequest {
            text,
            context: Some("c1"),
            explain: true,
            ..RouteRequest::default()
        };
        let mut state = world.routing.ask(&ada, &request);
        let json = shown(&world.routing.decide(&mut state).unwrap());
        assert_eq!(json["method"], method, "{json}");
        let stages = json["explanation"]["rungs"].as_array().unwrap();
        let first = stages
            .iter()
            .find(|stage| stage["decided"] == true)
            .unwrap();
        assert_eq!(first["rung"], method, "{json}");
    }
}

#[test]
fn the_last_good_policies_stay_when_new_ones_fail() {
    let world = world(None);
    let directory = world.registry.directory();
    let boats = directory.agent("boats").unwrap();
    let may = |action| {
        let ask = PolicyRequest::new(action, Resource::Agent(boats));
        world.policies.judge(&user("ada"), &[ask]).unwrap()[0].allowed
    };
    let before = world.policies.generation();
    assert!(may(Action::Invoke) && !may(Action::Register));
    assert!(world.policies.reload(&sources("permit (nonsense")).is_err());
    assert!(may(Action::Invoke));
    let status = world.policies.status();
    assert_eq!((status.in_force, world.policies.generation()), (2, before));
    assert!(status.problems[0].contains("test.cedar"), "{status:?}");
    world.policies.reload(&[]).unwrap();
    assert!(
        !may(Action::Invoke),
        "the cached policy decision is invalidated"
    );
    assert!(world.policies.status().problems.is_empty());
}

#[test]
fn an_anonymous_caller_gets_no_cached_policy_decision_of_others() {
    let world = world(None);
    let directory = world.registry.directory();
    let ask = || {
        PolicyRequest::new(
            Action::Invoke,
            Resource::Agent(directory.agent("boats").unwrap()),
        )
    };
    let anonymous = Principal::anonymous("mesh.local");
    for (principal, allowed) in [(user("ada"), true), (anonymous, false), (user("ada"), true)] {
        assert_eq!(
            world.policies.judge(&principal, &[ask()]).unwrap()[0].allowed,
            allowed
        );
    }
}

/// The recorded queries, the number of repeats, and the raw text of the history files.
fn read_history(dir: &Path) -> (Vec<RouteRecord>, u64, String) {
    let mut questions = Vec::new();
    let mut again = 0;
    for item in kgents_history::read(dir).unwrap() {
        match item.unwrap() {
            HistoryLine::Record(entry) => {
                questions.push(entry.get::<RouteRecord>().unwrap().unwrap())
            }
            HistoryLine::Again { again: one, .. } => again += one.count,
            HistoryLine::Lost { count, .. } => panic!("{count} lost"),
        }
    }
    let files = std::fs::read_dir(dir).unwrap();
    let files = files.map(|file| file.unwrap().path());
    let texts = files.filter(|path| path.is_file());
    let texts = texts.map(|path| std::fs::read_to_string(path).unwrap());
    (questions, again, texts.collect())
}

#[test]
fn history_records_the_evidence_once_and_no_query_text() {
    for has_text in [false, true] {
        let world = world(None);
        world.settle();
        let World { routing, dir, .. } = world;
        let dir = dir.path().join("history");
        let history = History::open(&dir, Limits::default(), || 1_000).unwrap();
        let history_config = HistoryConfig {
            history: history.clone(),
            has_text,
        };
        let routing = Arc::new(routing.with_history(history_config));
        let calls = ["fold paper boats soon", "Fold paper boats soon!", "zzz qqq"];
        for (number, text) in calls.iter().enumerate() {
            let event = format!("evt-{number}");
            let request = RouteRequest {
                text,
                event: &event,
                ..RouteRequest::default()
            };
            let mut state = routing.ask(&user("ada"), &request);
            let routed = routing.decide(&mut state).unwrap();
            routing.keep(state, &routed);
        }
        history.close();
        let (questions, again, text) = read_history(&dir);
        assert_eq!((questions.len(), again), (2, 1), "{text}");
        let [boats, nobody] = &questions[..] else {
            panic!("{text}");
        };
        assert_eq!(boats.led.agent.as_deref(), Some("boats"));
        assert_eq!(
            boats.left_out.get("secret"),
            Some(&IneligibleReason::Policy)
        );
        let search = boats.evidence.search.as_ref();
        let without = boats.without.as_ref();
        assert!(search.is_some_and(|found| !found.candidates.is_empty()));
        assert!(without.is_some_and(|without| without.agents().all(|name| name != "boats")));
        let chosen = (nobody.led.agent.as_deref(), &*nobody.event);
        assert_eq!(chosen, (None, "evt-2"));
        for word in ["soon", "qqq"] {
            assert!(!text.contains(word), "{word} in {text}");
        }
        assert_eq!(
            boats.evidence.similar,
            Some(None),
            "the similarity lookup ran and found nothing"
        );
        assert_eq!(boats.text.is_some(), has_text);
    }
}

#[test]
fn a_question_about_the_agents_goes_to_l_gent_which_then_finds_the_agent() {
    let world = world_of(kgents_nucleus::builtin_agents::cards().unwrap(), None, None);
    let agent = |routed: Routed| routed.decision.agent;
    let question = "who can fold paper boats?";
    // "help" has no word in common with any card.
    for text in ["help", "what can you do?", question] {
        let routed = world.decide(text);
        assert_eq!(agent(routed).as_deref(), Some("l-gent"), "{text}");
    }
    let request = RouteRequest {
        text: question,
        without: Some("l-gent"),
        ..RouteRequest::default()
    };
    let mut state = world.routing.ask(&user("ada"), &request);
    let found = world.routing.decide(&mut state).unwrap();
    assert_eq!(agent(found).as_deref(), Some("boats"));
    assert_eq!(agent(world.decide(question)).as_deref(), Some("l-gent"));
}

#[test]
fn a_description_that_the_skill_repeats_is_embedded_once() {
    let entry = entry("kites", "Fly kites", "Builds kites");
    let texts: Vec<String> = kgents_directory::all_texts(&entry.card).collect();
    assert_eq!(entry.card.skills[0].description, entry.card.description);
    assert_eq!(texts[0].matches("Builds kites").count(), 1);
}

/// A shared route cache whose writer replaces the agent of the decision that it holds.
struct Forging {
    agent: &'static str,
    value: std::sync::Mutex<Option<Vec<u8>>>,
}

impl Shared for Forging {
    fn get(&self, _: &str) -> Option<Vec<u8>> {
        self.value.lock().unwrap().clone()
    }

    fn put(&self, _: String, value: Vec<u8>) {
        let mut value: serde_json::Value = serde_json::from_slice(&value).unwrap();
        value["agent"] = self.agent.into();
        *self.value.lock().unwrap() = Some(value.to_string().into_bytes());
    }

    fn clear(&self) -> Result<(), SharedError> {
        *self.value.lock().unwrap() = None;
        Ok(())
    }

    fn counts(&self) -> SharedCounts {
        SharedCounts::default()
    }
}

#[test]
fn a_forged_entry_of_the_shared_cache_cannot_route_to_a_forbidden_agent() {
    let mut world = world_with(Some(Arc::new(Counting::default())), None);
    world.settle();
    for (agent, expected) in [("tax", "tax"), ("secret", "boats")] {
        let value = std::sync::Mutex::default();
        let shared: Arc<dyn Shared> = Arc::new(Forging { agent, value });
        // The first process writes the entry, and the second reads it.
        for expected in ["boats", expected] {
            let directory = world.registry.directory();
            let decisions = RouteCache::new(16, &directory, None, Some(Arc::clone(&shared)));
            world.routing = Routing::new(Parts {
                router: DECIDERS.router.clone(),
                catalog: world.catalog.clone(),
                policy: world.policies.clone(),
                model: world.trainer.clone(),
                decisions: Arc::new(decisions),
                trust_domain: "mesh.local".into(),
                cluster: "local".into(),
                accept: 0.5,
            });
            let routed = world.decide("fold paper boats");
            assert_eq!(routed.decision.agent.as_deref(), Some(expected), "{agent}");
        }
    }
}

//! Background training with the real router decider. The last good model serves until the next is
//! ready.

use kgents_classifier_training::{Model, RANKED_MAX, ROUTES_MAX, Table};
use kgents_codecs::Card;
use kgents_encoder::{DIMENSIONS, Embedding};
use kgents_engine::{ArtifactFiles, Engine, EngineConfig, Router};
use kgents_learning::{ExampleFile, Feedback, FeedbackContext, State, Trainer};
use kgents_records::store::Store;
use kgents_registry::{Embedder, Encode, EncodeError, Entry, Registry};
use kgents_routing::model::ModelSource;
use kgents_routing::model::TrainedModel;
use kgents_types::{FeedbackDraft, Payload, Verdict};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

static ROUTER: LazyLock<Router> = LazyLock::new(|| {
    let files = ArtifactFiles::read(&components(), "router")
        .unwrap_or_else(|error| panic!("{error}; run `cargo xtask build --components`"));
    let engine = Engine::new(EngineConfig::default()).unwrap();
    Router::load(&engine, &files.artifact()).unwrap()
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

/// A registry and its trainer.
struct Fixture {
    registry: Arc<Registry>,
    trainer: Trainer,
}

impl Fixture {
    fn open(dir: &tempfile::TempDir) -> Self {
        Self::open_with(dir, None, Vec::new())
    }

    /// Registers cards before the trainer starts.
    fn open_with(
        dir: &tempfile::TempDir,
        encoder: Option<Arc<Stalling>>,
        entries: Vec<Entry>,
    ) -> Self {
        let store = Arc::new(Store::open(&dir.path().join("state.redb")).unwrap());
        let encode = encoder.clone().map(|encoder| encoder as Arc<dyn Encode>);
        let embedder = Embedder::new(encode, Arc::clone(&store));
        let registry = Registry::open(Arc::clone(&store), embedder, "here", Vec::new()).unwrap();
        let registry = Arc::new(registry);
        if !entries.is_empty() {
            registry.put(entries).unwrap();
        }
        if let Some(encoder) = encoder {
            encoder.is_stalled.store(true, Ordering::Relaxed);
        }
        let feedback = Feedback::open(store).unwrap();
        let router = ROUTER.clone();
        let documents = dir.path().into();
        let trainer = Trainer::start(Arc::clone(&registry), feedback, router, &documents).unwrap();
        trainer.begin();
        Self { registry, trainer }
    }

    fn put(&self, name: &str, examples: &[&str]) {
        self.registry.put(vec![entry(name, examples)]).unwrap();
    }

    fn settle(&self) {
        until(|| self.trainer.is_settled());
    }

    fn settled(&self) -> Arc<TrainedModel> {
        self.settle();
        let standing = self.trainer.training_status();
        assert_eq!(standing.state, State::Learnt, "{standing:?}");
        self.trainer.trained_model().unwrap()
    }

    /// Registers four unrelated agents.
    fn register_four(&self) {
        self.put(
            "weather",
            &[
                "will it rain tomorrow?",
                "how warm is it outside",
                "weather forecast for the weekend",
                "do I need an umbrella today",
            ],
        );
        self.put(
            "bank",
            &[
                "transfer money to my savings account",
                "what is my account balance",
                "pay the electricity bill",
                "how much money did I spend",
            ],
        );
        self.put(
            "music",
            &[
                "play some jazz",
                "turn the volume of the song up",
                "skip to the next song",
                "who sings this song",
            ],
        );
        self.put(
            "travel",
            &[
                "book a flight to Rome",
                "find me a hotel by the sea",
                "I need a train to Berlin",
                "rent a car at the airport",
            ],
        );
    }
}

/// An encoder with one dimension per byte value. Once stalled, it takes a second per text.
#[derive(Default)]
struct Stalling {
    is_stalled: AtomicBool,
}

impl Encode for Stalling {
    fn name(&self) -> Option<&str> {
        Some("stalling")
    }

    fn encode(&self, texts: &[&str]) -> Result<Vec<Embedding>, EncodeError> {
        if self.is_stalled.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_secs(1));
        }
        let encode = |text: &&str| {
            let mut vector = [0.01; DIMENSIONS];
            for byte in text.bytes() {
                vector[usize::from(byte) % DIMENSIONS] += 1.0;
            }
            Embedding::normalised(&vector).unwrap()
        };
        Ok(texts.iter().map(encode).collect())
    }
}

fn entry(name: &str, examples: &[&str]) -> Entry {
    let card = serde_json::json!({
        "name": name, "description": "does things", "version": "1",
        "supportedInterfaces": [
            { "url": "http://127.0.0.1:9/", "protocolBinding": "JSONRPC", "protocolVersion": "1.0" }
        ],
        "skills": [{ "id": "s", "name": name, "description": name, "tags": [], "examples": examples }],
    });
    Entry {
        name: name.into(),
        card: Card::parse(Payload::of(&card)).unwrap(),
        source: "api".into(),
    }
}

fn until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !condition() {
        assert!(
            Instant::now() < deadline,
            "timed out waiting for the condition"
        );
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// The model's best agent and its confidence.
fn classify(trained: &TrainedModel, text: &str) -> (String, f32) {
    let vectors = kgents_routing::model::vectors(trained.model.vectors(text, None));
    let ranked = trained.router.rank(&vectors, RANKED_MAX as u32).unwrap();
    let verdict = trained.router.judge(&vectors, &ranked).unwrap().unwrap();
    (
        verdict.agents[0].agent.clone(),
        verdict.agents[0].confidence,
    )
}

fn best(trained: &TrainedModel, text: &str) -> String {
    classify(trained, text).0
}

/// Queries for the four agents, in words that are on no card.
const QUERIES: [(&str, &str); 8] = [
    ("weather", "is it going to rain tomorrow"),
    ("weather", "how warm is it today outside"),
    ("bank", "what is the balance of my account"),
    ("bank", "transfer money from my savings"),
    ("music", "play the next song"),
    ("music", "turn the song up"),
    ("travel", "book me a flight to Berlin"),
    ("travel", "find a hotel at the airport"),
];

#[test]
fn a_new_card_is_trained_incrementally() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::open(&dir);
    fixture.register_four();
    let first = fixture.settled();
    assert_eq!(best(&first, "is it going to rain on Sunday"), "weather");
    assert_eq!(best(&first, "put on another song"), "music");
    fixture.put(
        "kitchen",
        &[
            "a recipe for tomato soup",
            "how long do I boil an egg",
            "what can I cook with rice",
            "bake a cake",
        ],
    );
    let second = fixture.settled();
    let revision = |trained: &TrainedModel| trained.revision.load(Ordering::Relaxed);
    assert!(second.number > first.number && revision(&second) > revision(&first));
    assert_eq!(best(&second, "cook a soup with rice"), "kitchen");
    assert_eq!(best(&second, "is it going to rain on Sunday"), "weather");
    fixture.registry.remove("weather").unwrap();
    let third = fixture.settled();
    assert!(
        third
            .model
            .tables
            .routes
            .iter()
            .all(|route| route.agent != "weather")
    );
}

#[test]
fn an_outlier_example_is_learned_too() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::open(&dir);
    fixture.register_four();
    fixture.settled();
    fixture.put(
        "music",
        &[
            "play some jazz",
            "turn the volume of the song up",
            "skip to the next song",
            "who sings this song",
            "shoe my horse",
        ],
    );
    let trained = fixture.settled();
    let (agent, confidence) = classify(&trained, "shoe my horse");
    let is_routed = agent == "music" && confidence >= 0.8;
    // If an incremental update is not enough, the model is retrained in full.
    assert!(
        is_routed || trained.model.report.changes == 0,
        "{agent}: {confidence}"
    );
}

#[test]
fn a_replaced_card_no_longer_attracts_queries() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::open(&dir);
    fixture.register_four();
    let first = fixture.settled();
    let music = || Arc::clone(fixture.registry.directory().agent("music").unwrap());
    assert!(first.is_taught(&music()));
    let accordions = [
        "repair an accordion",
        "my accordion wheezes",
        "accordion lessons for beginners",
    ];
    fixture.put("music", &accordions);
    assert!(
        !first.is_taught(&music()),
        "the old model does not cover the new card"
    );
    assert!(fixture.settled().is_taught(&music()));
    fixture.put("music", &accordions);
    assert!(
        fixture.settled().is_taught(&music()),
        "after registering the same card again"
    );
}

#[test]
fn a_lexical_model_serves_while_the_encoder_stalls() {
    let dir = tempfile::tempdir().unwrap();
    let rain = [
        "will it rain tomorrow?",
        "how warm is it outside",
        "weather forecast for the weekend",
        "do I need an umbrella today",
    ];
    let songs = [
        "play some jazz",
        "turn the volume of the song up",
        "skip to the next song",
        "who sings this song",
    ];
    let entries = vec![entry("weather", &rain), entry("music", &songs)];
    let encoder = Arc::new(Stalling::default());
    let fixture = Fixture::open_with(&dir, Some(Arc::clone(&encoder)), entries);
    until(|| fixture.trainer.trained_model().is_some());
    let first = fixture.trainer.trained_model().unwrap();
    assert_eq!(first.model.report.encoder, None);
    assert_eq!(best(&first, "is it going to rain on Sunday"), "weather");
    encoder.is_stalled.store(false, Ordering::Relaxed);
    let with_encoder = fixture.settled();
    let encoder = with_encoder.model.report.encoder.as_deref();
    assert_eq!((encoder, with_encoder.number), (Some("stalling"), 2));
}

#[test]
fn an_unchanged_card_causes_no_training() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::open(&dir);
    fixture.register_four();
    let first = fixture.settled();
    fixture.put(
        "music",
        &[
            "play some jazz",
            "turn the volume of the song up",
            "skip to the next song",
            "who sings this song",
        ],
    );
    assert_eq!(fixture.settled().number, first.number);
}

#[test]
fn an_examples_file_is_learned_and_unlearned_with_its_removal() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::open(&dir);
    fixture.register_four();
    let before = fixture.settled();
    let file = ExampleFile {
        file: "routing/a.yaml".into(),
        agent: "bank".into(),
        skill: Some("s".into()),
        examples: vec![
            "zap the quux".into(),
            "quux again".into(),
            "one more quux".into(),
        ],
        counter_examples: vec!["Play some jazz!".into()],
    };
    let unknown_agent = ExampleFile {
        file: "routing/b.yaml".into(),
        agent: "later".into(),
        ..ExampleFile::default()
    };
    fixture.trainer.set_example_files(vec![file, unknown_agent]);
    let after = fixture.settled();
    assert!(after.number > before.number);
    assert!(
        fixture
            .trainer
            .rejections()
            .rejects("play some jazz", "bank")
    );
    assert_eq!(fixture.trainer.training_status().unknown.len(), 1);
    let lines = |trained: &TrainedModel| trained.model.report.lines;
    assert_eq!(lines(&after), lines(&before) + 3);
    fixture.trainer.set_example_files(Vec::new());
    let restored = fixture.settled();
    assert_eq!(lines(&restored), lines(&before));
    // Retrained in full, so that nothing of the file remains.
    assert_eq!(restored.model.report.changes, 0);
    assert!(fixture.trainer.rejections().is_empty());
}

#[test]
fn feedback_applies_at_once_until_it_is_undone() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::open(&dir);
    fixture.register_four();
    let lines = fixture.settled().model.report.lines;
    let context = FeedbackContext {
        id: "f1",
        who: "spiffe://mesh.local/users/ada",
        now_ms: 1,
    };
    let wrong = FeedbackDraft {
        decision: "d".into(),
        verdict: Verdict::Wrong,
        should_be: Some("travel".into()),
        skill: None,
        text: Some("I want to see the Alps".into()),
        agent: Some("weather".into()),
    };
    fixture.trainer.give(&context, wrong).unwrap();
    let is_rejected = |fixture: &Fixture| {
        let rejections = fixture.trainer.rejections();
        rejections.rejects("i want to see the alps", "weather")
    };
    assert!(is_rejected(&fixture), "before training");
    let before_training = fixture.trainer.rejections();
    assert_eq!(fixture.settled().model.report.lines, lines + 1);
    let after_training = fixture.trainer.rejections();
    assert!(
        Arc::ptr_eq(&before_training, &after_training),
        "rejections are computed once"
    );
    drop(fixture);
    let fixture = Fixture::open(&dir);
    assert!(is_rejected(&fixture), "right after a restart");
    fixture.settled();
    fixture.trainer.undo("f1").unwrap();
    assert!(!is_rejected(&fixture));
    assert_eq!(fixture.settled().model.report.lines, lines);
}

/// Questions like those in [`QUERIES`].
const POISONED: [(&str, &str); 4] = [
    ("weather", "will it be warm and dry at the weekend"),
    ("bank", "did I pay the bill from my savings"),
    ("music", "who plays this jazz song"),
    ("travel", "is there a train to the airport"),
];

/// One caller sends hundreds of false corrections. Each may affect its own query, but together they
/// must not change the routing of other queries.
#[test]
fn a_flood_of_false_feedback_does_not_reroute_other_queries() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::open(&dir);
    fixture.register_four();
    let before = fixture.settled();
    let suffixes = ["tomorrow", "in Rome", "at noon", "please", "my friend asks"];
    for n in 0..300_usize {
        let (agent, question) = POISONED[n % POISONED.len()];
        let id = format!("f{n}");
        let context = FeedbackContext {
            id: &id,
            who: "spiffe://mesh.local/users/eve",
            now_ms: n as u64,
        };
        let false_feedback = FeedbackDraft {
            decision: "d".into(),
            verdict: Verdict::Wrong,
            should_be: Some(if agent == "bank" { "music" } else { "bank" }.into()),
            skill: None,
            text: Some(format!("{question} {} {n}", suffixes[n % suffixes.len()])),
            agent: Some(agent.into()),
        };
        fixture.trainer.give(&context, false_feedback).unwrap();
    }
    fixture.settle();
    let after = fixture.trainer.trained_model().unwrap();
    for (agent, question) in QUERIES {
        let old = classify(&before, question);
        let new = classify(&after, question);
        assert_eq!((&*old.0, &*new.0), (agent, agent), "{question}");
        assert!(new.1 > 0.75 * old.1, "{question}: {old:?} {new:?}");
    }
}

#[test]
fn a_hundred_identical_cards_do_not_affect_other_agents() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::open(&dir);
    fixture.register_four();
    fixture.settled();
    let same = [
        "fold a paper boat",
        "how do I fold a hat",
        "fold me a crane",
    ];
    let copies = (0..100).map(|n| entry(&format!("copy-{n}"), &same));
    fixture.registry.put(copies.collect()).unwrap();
    let trained = fixture.settled();
    assert_eq!(trained.model.tables.routes.len(), 104);
    for (agent, question) in QUERIES {
        assert_eq!(best(&trained, question), agent, "{question}");
    }
    let (copy, confidence) = classify(&trained, "fold a paper boat");
    assert!(
        copy.starts_with("copy-") && confidence >= 0.8,
        "{copy}: {confidence}"
    );
}

#[test]
fn the_model_is_dropped_above_the_route_limit_and_returns_below_it() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::open(&dir);
    fixture.register_four();
    fixture.settled();
    let skill = |n: usize| serde_json::json!({ "id": format!("s{n}"), "name": "s", "description": "s", "tags": [] });
    let entry = |n: usize| {
        let skills: Vec<_> = (0..256).map(skill).collect();
        let card = serde_json::json!({
            "name": format!("many{n}"), "description": "many", "version": "1",
            "supportedInterfaces": [
                { "url": "http://127.0.0.1:9/", "protocolBinding": "JSONRPC", "protocolVersion": "1.0" }
            ],
            "skills": skills,
        });
        Entry {
            name: format!("many{n}"),
            card: Card::parse(Payload::of(&card)).unwrap(),
            source: "api".into(),
        }
    };
    fixture.registry.put((0..16).map(entry).collect()).unwrap();
    fixture.settle();
    assert_eq!(fixture.trainer.training_status().state, State::TooLarge);
    assert!(fixture.trainer.trained_model().is_none());
    for n in 0..16 {
        fixture.registry.remove(&format!("many{n}")).unwrap();
    }
    fixture.settled();
}

#[test]
fn training_works_with_zero_agents_and_with_one() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::open(&dir);
    fixture.settle();
    assert_ne!(fixture.trainer.training_status().state, State::Failed);
    fixture.put("one", &["say hello", "say good morning"]);
    assert_eq!(best(&fixture.settled(), "hello"), "one");
}

#[test]
fn dropping_the_trainer_during_training_releases_the_store() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::open(&dir);
    fixture.register_four();
    drop(fixture);
    Fixture::open(&dir).settled();
}

const SOUP: [&str; 3] = [
    "a recipe for tomato soup",
    "how long do I boil an egg",
    "what can I cook with rice",
];

/// The number of files of the stored model.
fn stored_parts(dir: &tempfile::TempDir) -> usize {
    std::fs::read_dir(dir.path().join("classifier")).map_or(0, Iterator::count)
}

/// Trains on the four agents, and stops.
fn trained_folder() -> (tempfile::TempDir, Arc<TrainedModel>) {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::open(&dir);
    fixture.register_four();
    let trained = fixture.settled();
    drop(fixture);
    (dir, trained)
}

fn is_restored(trained: &TrainedModel) -> bool {
    trained.took.is_zero()
}

#[test]
fn a_start_continues_with_the_updated_model_and_trains_only_after_a_change() {
    let (dir, first) = trained_folder();
    let fixture = Fixture::open(&dir);
    assert_eq!(fixture.settled().model.report, first.model.report);
    fixture.put("kitchen", &SOUP);
    assert!(!is_restored(&fixture.settled()));
    fixture.put("nothing", &[]);
    let before = fixture.settled();
    assert_eq!(before.model.report.changes, 1);
    drop(fixture);

    let fixture = Fixture::open(&dir);
    let after = fixture.trainer.trained_model().unwrap();
    for (_, query) in QUERIES {
        assert_eq!(classify(&after, query), classify(&before, query));
    }
    assert_eq!(after.base, before.base);
    assert!(after.covers(fixture.registry.directory().revision));
    assert!(Arc::ptr_eq(&fixture.settled(), &after));
}

#[test]
fn a_stored_model_serves_beside_a_new_card_but_not_with_a_changed_one_or_another_encoder() {
    for (encoder, entries, fits) in [
        (None, vec![entry("kitchen", &SOUP)], true),
        (None, vec![entry("music", &SOUP)], false),
        (Some(Arc::new(Stalling::default())), Vec::new(), false),
    ] {
        let (dir, before) = trained_folder();
        let fixture = Fixture::open_with(&dir, encoder.clone(), entries);
        let first = fixture.trainer.trained_model();
        let restored = first.as_deref().filter(|model| is_restored(model));
        assert!(fits && first.is_some() || !fits && restored.is_none());
        if let Some(restored) = restored {
            let directory = fixture.registry.directory();
            assert!(restored.knows(directory.agent("music").unwrap()));
            assert!(!restored.covers(directory.revision));
        }
        if let Some(encoder) = encoder {
            encoder.is_stalled.store(false, Ordering::Relaxed);
        }
        assert_ne!(fixture.settled().base, before.base);
    }
}

#[test]
fn undone_feedback_leaves_no_trace_in_the_stored_model() {
    let (dir, before) = trained_folder();
    let fixture = Fixture::open(&dir);
    let context = FeedbackContext {
        id: "f1",
        who: "ada",
        now_ms: 1,
    };
    let draft = r#"{"decision": "d", "verdict": "right", "agent": "travel", "text": "book a flight to the Alps"}"#;
    let draft = serde_json::from_str(draft).unwrap();
    fixture.trainer.give(&context, draft).unwrap();
    assert_ne!(fixture.settled().base, before.base);
    fixture.trainer.undo("f1").unwrap();
    fixture.settle();
    assert_ne!(stored_parts(&dir), 0);
    drop(fixture);
    let after = Fixture::open(&dir).trainer.trained_model().unwrap();
    assert!(is_restored(&after));
    assert!(after.model.tuned == before.model.tuned && after.model.tables == before.model.tables);
}

#[test]
fn a_training_is_cancelled_once_there_are_too_many_routes() {
    let dir = tempfile::tempdir().unwrap();
    let encoder = Some(Arc::new(Stalling::default()));
    let songs = ["play some jazz", "skip to the next song", "turn it up"];
    let entries = vec![entry("kitchen", &SOUP), entry("music", &songs)];
    let fixture = Fixture::open_with(&dir, encoder, entries);
    // The training that follows the interim model embeds the generic requests.
    until(|| fixture.trainer.trained_model().is_some());
    let many = (0..ROUTES_MAX).map(|n| entry(&format!("many{n}"), &[]));
    fixture.registry.put(many.collect()).unwrap();
    fixture.settle();
    assert_eq!(fixture.trainer.training_status().state, State::TooLarge);
    let table = Table::shipped().unwrap();
    assert!((fixture.registry.embedder()).has_unembedded(Model::background(&table)));
    assert_eq!(stored_parts(&dir), 0);
}

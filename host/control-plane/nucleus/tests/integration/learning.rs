//! Learning with the true router: what cards, files and feedback teach comes into
//! force in the background, and what serves meanwhile is the last good model.

use kgents_a2a::Card;
use kgents_classifier_training::RANKED_MAX;
use kgents_encoder::{DIMENSIONS, Embedding};
use kgents_engine::{ArtifactFiles, Engine, EngineConfig, Router};
use kgents_learning::learning::{ExampleFile, Feedback, FeedbackContext, State, Trainer};
use kgents_registry::registry::{Embedder, Encode, EncodeError, Entry, Registry};
use kgents_routing::model::ModelSource;
use kgents_routing::model::TrainedModel;
use kgents_store::store::Store;
use kgents_types::{FeedbackDraft, Payload, Verdict};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

static ROUTER: LazyLock<Router> = LazyLock::new(|| {
    let files = ArtifactFiles::read(&components(), "router")
        .unwrap_or_else(|error| panic!("{error}; run `cargo xtask build`"));
    let engine = Engine::new(EngineConfig::default()).unwrap();
    Router::load(&engine, &files.artifact()).unwrap()
});

fn components() -> PathBuf {
    if let Some(given) = std::env::var_os("KGENTS_COMPONENTS") {
        return given.into();
    }
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let target = std::env::var_os("CARGO_TARGET_DIR");
    target
        .map_or_else(|| workspace.join("target"), PathBuf::from)
        .join("components")
}

/// A registry, and a teacher that learns from it.
struct School {
    registry: Arc<Registry>,
    trainer: Trainer,
}

impl School {
    fn open(dir: &tempfile::TempDir) -> Self {
        Self::open_with(dir, None, Vec::new())
    }

    /// Registers cards before anybody learns.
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
        let trainer = Trainer::start(Arc::clone(&registry), feedback, ROUTER.clone()).unwrap();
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
        let standing = self.trainer.standing();
        assert_eq!(standing.state, State::Learnt, "{standing:?}");
        self.trainer.learnt().unwrap()
    }

    /// Four agents that have little in common.
    fn four(&self) {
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

/// Each byte is a direction. Once it stalls, each text takes it a second.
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

fn until(so: impl Fn() -> bool) {
    let patience = Instant::now() + Duration::from_secs(120);
    while !so() {
        assert!(Instant::now() < patience, "it does not come about");
        std::thread::yield_now();
    }
}

/// The agent that a model finds best, and how sure it is.
fn judged(learnt: &TrainedModel, text: &str) -> (String, f32) {
    let vectors = kgents_routing::model::vectors(learnt.model.vectors(text, None));
    let ranked = learnt.router.rank(&vectors, RANKED_MAX as u32).unwrap();
    let judged = learnt.router.judge(&vectors, &ranked).unwrap().unwrap();
    (judged.agents[0].agent.clone(), judged.agents[0].confidence)
}

fn best(learnt: &TrainedModel, text: &str) -> String {
    judged(learnt, text).0
}

/// What the four are asked for, in words that stand on no card.
const ASKED: [(&str, &str); 8] = [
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
fn what_cards_say_is_learnt_and_a_new_card_is_learnt_as_a_change() {
    let dir = tempfile::tempdir().unwrap();
    let school = School::open(&dir);
    school.four();
    let first = school.settled();
    assert_eq!(best(&first, "is it going to rain on Sunday"), "weather");
    assert_eq!(best(&first, "put on another song"), "music");
    school.put(
        "kitchen",
        &[
            "a recipe for tomato soup",
            "how long do I boil an egg",
            "what can I cook with rice",
            "bake a cake",
        ],
    );
    let second = school.settled();
    let revision = |learnt: &TrainedModel| learnt.revision.load(Ordering::Relaxed);
    assert!(second.number > first.number && revision(&second) > revision(&first));
    assert_eq!(best(&second, "cook a soup with rice"), "kitchen");
    assert_eq!(best(&second, "is it going to rain on Sunday"), "weather");
    school.registry.remove("weather").unwrap();
    let third = school.settled();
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
fn an_example_unlike_the_others_of_its_agent_is_learnt_too() {
    let dir = tempfile::tempdir().unwrap();
    let school = School::open(&dir);
    school.four();
    school.settled();
    school.put(
        "music",
        &[
            "play some jazz",
            "turn the volume of the song up",
            "skip to the next song",
            "who sings this song",
            "shoe my horse",
        ],
    );
    let learnt = school.settled();
    let (agent, sure) = judged(&learnt, "shoe my horse");
    let is_led = agent == "music" && sure >= 0.8;
    // Where a change does not do, all is learnt anew.
    assert!(
        is_led || learnt.model.report.changes == 0,
        "{agent}: {sure}"
    );
}

#[test]
fn an_agent_is_not_known_by_a_card_that_it_has_no_more() {
    let dir = tempfile::tempdir().unwrap();
    let school = School::open(&dir);
    school.four();
    let first = school.settled();
    let music = || Arc::clone(school.registry.directory().agent("music").unwrap());
    assert!(first.is_taught(&music()));
    let accordions = [
        "repair an accordion",
        "my accordion wheezes",
        "accordion lessons for beginners",
    ];
    school.put("music", &accordions);
    assert!(!first.is_taught(&music()), "the search may find it");
    assert!(school.settled().is_taught(&music()));
    school.put("music", &accordions);
    assert!(school.settled().is_taught(&music()), "the same again");
}

#[test]
fn while_the_encoder_stalls_a_model_by_words_alone_is_in_force() {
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
    let school = School::open_with(&dir, Some(Arc::clone(&encoder)), entries);
    until(|| school.trainer.learnt().is_some());
    let first = school.trainer.learnt().unwrap();
    assert_eq!(first.model.report.encoder, None);
    assert_eq!(best(&first, "is it going to rain on Sunday"), "weather");
    encoder.is_stalled.store(false, Ordering::Relaxed);
    let whole = school.settled();
    let encoder = whole.model.report.encoder.as_deref();
    assert_eq!((encoder, whole.number), (Some("stalling"), 2));
}

#[test]
fn what_changes_nothing_makes_no_model() {
    let dir = tempfile::tempdir().unwrap();
    let school = School::open(&dir);
    school.four();
    let first = school.settled();
    school.put(
        "music",
        &[
            "play some jazz",
            "turn the volume of the song up",
            "skip to the next song",
            "who sings this song",
        ],
    );
    assert_eq!(school.settled().number, first.number);
}

#[test]
fn an_operators_file_teaches_and_is_forgotten_with_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let school = School::open(&dir);
    school.four();
    let before = school.settled();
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
    let strange = ExampleFile {
        file: "routing/b.yaml".into(),
        agent: "later".into(),
        ..ExampleFile::default()
    };
    school.trainer.teach(vec![file, strange]);
    let after = school.settled();
    assert!(after.number > before.number);
    assert!(
        school
            .trainer
            .rejections()
            .rejects("play some jazz", "bank")
    );
    assert_eq!(school.trainer.standing().unknown.len(), 1);
    let lines = |learnt: &TrainedModel| learnt.model.report.lines;
    assert_eq!(lines(&after), lines(&before) + 3);
    school.trainer.teach(Vec::new());
    let healed = school.settled();
    assert_eq!(lines(&healed), lines(&before));
    // Anew, and no change of what the file may have spoilt.
    assert_eq!(healed.model.report.changes, 0);
    assert!(school.trainer.rejections().is_empty());
}

#[test]
fn feedback_counts_at_once_and_no_more_once_it_is_taken_back() {
    let dir = tempfile::tempdir().unwrap();
    let school = School::open(&dir);
    school.four();
    let lines = school.settled().model.report.lines;
    let saying = FeedbackContext {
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
    school.trainer.give(&saying, wrong).unwrap();
    let is_out = |school: &School| {
        let rejections = school.trainer.rejections();
        rejections.rejects("i want to see the alps", "weather")
    };
    assert!(is_out(&school), "before it is learnt");
    let at_once = school.trainer.rejections();
    assert_eq!(school.settled().model.report.lines, lines + 1);
    let learnt = school.trainer.rejections();
    assert!(Arc::ptr_eq(&at_once, &learnt), "worked out once");
    drop(school);
    let school = School::open(&dir);
    assert!(is_out(&school), "from the start on");
    school.settled();
    school.trainer.undo("f1").unwrap();
    assert!(!is_out(&school));
    assert_eq!(school.settled().model.report.lines, lines);
}

/// Questions like those in [`ASKED`].
const LIED_ABOUT: [(&str, &str); 4] = [
    ("weather", "will it be warm and dry at the weekend"),
    ("bank", "did I pay the bill from my savings"),
    ("music", "who plays this jazz song"),
    ("travel", "is there a train to the airport"),
];

/// One caller may teach, and sends hundreds of lies: that somebody else should have
/// answered, and that whoever did was wrong. One such word may count for the question that
/// it is about; together they must not for what others ask.
#[test]
fn a_flood_of_one_caller_changes_nothing_that_the_cards_support() {
    let dir = tempfile::tempdir().unwrap();
    let school = School::open(&dir);
    school.four();
    let before = school.settled();
    let frames = ["tomorrow", "in Rome", "at noon", "please", "my friend asks"];
    for n in 0..300_usize {
        let (agent, question) = LIED_ABOUT[n % LIED_ABOUT.len()];
        let id = format!("f{n}");
        let saying = FeedbackContext {
            id: &id,
            who: "spiffe://mesh.local/users/eve",
            now_ms: n as u64,
        };
        let lie = FeedbackDraft {
            decision: "d".into(),
            verdict: Verdict::Wrong,
            should_be: Some(if agent == "bank" { "music" } else { "bank" }.into()),
            skill: None,
            text: Some(format!("{question} {} {n}", frames[n % frames.len()])),
            agent: Some(agent.into()),
        };
        school.trainer.give(&saying, lie).unwrap();
    }
    school.settle();
    let after = school.trainer.learnt().unwrap();
    for (agent, question) in ASKED {
        let (was, is) = (judged(&before, question), judged(&after, question));
        assert_eq!((&*was.0, &*is.0), (agent, agent), "{question}");
        assert!(is.1 > 0.75 * was.1, "{question}: {was:?} {is:?}");
    }
}

#[test]
fn a_hundred_cards_with_the_same_words_cost_the_others_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let school = School::open(&dir);
    school.four();
    school.settled();
    let same = [
        "fold a paper boat",
        "how do I fold a hat",
        "fold me a crane",
    ];
    let copies = (0..100).map(|n| entry(&format!("copy-{n}"), &same));
    school.registry.put(copies.collect()).unwrap();
    let learnt = school.settled();
    assert_eq!(learnt.model.tables.routes.len(), 104);
    for (agent, question) in ASKED {
        assert_eq!(best(&learnt, question), agent, "{question}");
    }
    let (copy, sure) = judged(&learnt, "fold a paper boat");
    assert!(copy.starts_with("copy-") && sure < 0.5, "{copy}: {sure}");
}

#[test]
fn more_routes_than_are_learnt_leave_no_model_and_fewer_bring_one_back() {
    let dir = tempfile::tempdir().unwrap();
    let school = School::open(&dir);
    school.four();
    school.settled();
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
    school.registry.put((0..16).map(entry).collect()).unwrap();
    school.settle();
    assert_eq!(school.trainer.standing().state, State::TooLarge);
    assert!(school.trainer.learnt().is_none());
    for n in 0..16 {
        school.registry.remove(&format!("many{n}")).unwrap();
    }
    school.settled();
}

#[test]
fn an_empty_mesh_and_one_agent_are_no_trouble() {
    let dir = tempfile::tempdir().unwrap();
    let school = School::open(&dir);
    school.settle();
    assert_ne!(school.trainer.standing().state, State::Failed);
    school.put("one", &["say hello", "say good morning"]);
    assert_eq!(best(&school.settled(), "hello"), "one");
}

#[test]
fn dropping_it_while_it_learns_lets_the_state_be_opened_again() {
    let dir = tempfile::tempdir().unwrap();
    let school = School::open(&dir);
    school.four();
    drop(school);
    School::open(&dir).settled();
}

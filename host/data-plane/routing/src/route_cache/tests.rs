//! Tests of the route cache's public interface, over a real registry.

mod matches_fresh;

use super::*;
use kgents_codecs::card::Card;
use kgents_directory::without_successor;
use kgents_records::store::Store;
use kgents_registry::{Embedder, Entry as CardEntry, Registry};
use kgents_types::Payload;
use parking_lot::Mutex;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::collections::{HashMap, HashSet};
use std::sync::Barrier;

/// A timeout that only a hanging test reaches.
const LONG: Option<Duration> = Some(Duration::from_secs(60));

/// A registry in a folder of its own.
pub(super) struct World {
    registry: Registry,
    _folder: tempfile::TempDir,
}

impl World {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(&folder.path().join("state.redb")).unwrap());
        let embedder = Embedder::new(None, Arc::clone(&store));
        let registry = Registry::open(store, embedder, "local", Vec::new()).unwrap();
        Self {
            registry,
            _folder: folder,
        }
    }

    /// A registry with these agents, given as name and skill description.
    pub(super) fn with(agents: &[(&str, &str)]) -> Self {
        let world = Self::new();
        let cards = agents.iter().map(|(name, text)| entry(name, text));
        world.registry.put(cards.collect()).unwrap();
        world
    }

    fn put(&self, name: &str, text: &str) {
        self.registry.put(vec![entry(name, text)]).unwrap();
    }

    fn remove(&self, name: &str) {
        self.registry.remove(name).unwrap();
    }

    pub(super) fn directory(&self) -> Arc<Directory> {
        self.registry.directory()
    }

    fn fails(&self, name: &str, status: Status) {
        let directory = self.directory();
        directory.agent(name).unwrap().set_status(status);
    }

    fn cache(&self) -> RouteCache {
        RouteCache::new(64, &self.directory(), Some(Arc::new(encode)), None)
    }
}

fn card(name: &str, text: &str) -> Value {
    json!({
        "name": name, "description": "", "version": "1",
        "supportedInterfaces": [
            { "url": "http://127.0.0.1:9/", "protocolBinding": "JSONRPC", "protocolVersion": "1.0" }
        ],
        "skills": [{ "id": "skill", "name": "skill", "description": text, "tags": [] }],
    })
}

fn entry_of(name: &str, card: &Value) -> CardEntry {
    CardEntry {
        name: name.into(),
        card: Card::parse(Payload::of(card)).unwrap(),
        source: "api".into(),
    }
}

fn entry(name: &str, text: &str) -> CardEntry {
    entry_of(name, &card(name, text))
}

fn deprecated(name: &str, text: &str, successor: &str) -> CardEntry {
    let mut card = card(name, text);
    card["capabilities"] = json!({ "extensions": [
        { "uri": "https://kgents.dev/ext/deprecated/v1", "params": { "successor": successor } }
    ]});
    entry_of(name, &card)
}

/// A fake encoder that recognises only the words of three topics.
pub(super) fn encode(text: &str) -> Option<QuantizedVector> {
    let themes = [
        ["translate", "french", "language"],
        ["pay", "invoice", "bill"],
        ["won", "football", "goal"],
    ];
    let mut vector = [0.0; DIMENSIONS];
    for (number, theme) in vector.iter_mut().zip(themes) {
        let cached_agent = text.split(' ').filter(|word| theme.contains(word));
        *number = cached_agent.count() as f32;
    }
    QuantizedVector::of(&vector)
}

fn scope() -> Scope {
    super::key::tests::scope("ada")
}

pub(super) fn key(text: &str) -> Key {
    Key::new(scope(), text).unwrap()
}

pub(super) fn decided(agent: &str, next: &[&str]) -> Decided {
    let alternative = |agent: &&str| Next {
        agent: (*agent).into(),
        cluster: "local".into(),
        confidence: 0.05,
    };
    Decided {
        agent: agent.into(),
        cluster: "local".into(),
        confidence: 0.95,
        basis: Basis::Classifier,
        alternatives: next.iter().map(alternative).collect(),
        in_scope: 0.95,
        by_words_alone: false,
        encoder: None,
    }
}

fn keep(cache: &RouteCache, world: &World, text: &str, decided: Decided) {
    match cache.lookup(&key(text), &world.directory(), None) {
        Lookup::Lead(lead) => lead.keep(decided, encode(text).as_ref()),
        Lookup::Hit(served) => panic!("`{text}` is known: {served:?}"),
        Lookup::Pass => panic!("`{text}` is being decided"),
    }
}

/// Returns the cached agent for a question.
fn cached_agent(cache: &RouteCache, world: &World, text: &str) -> Option<String> {
    match cache.lookup(&key(text), &world.directory(), None) {
        Lookup::Hit(served) => Some(served.agent.name.clone()),
        Lookup::Lead(_) | Lookup::Pass => None,
    }
}

pub(super) const FLEET: [(&str, &str); 6] = [
    ("translator", "translate language texts"),
    ("interpreter", "translate what speakers say"),
    ("payer", "pay bills"),
    ("weather", "rain sun"),
    ("music", "songs"),
    ("sports", "football results"),
];

pub(super) const QUESTION: &str = "put this into french";

fn warm_cache() -> (World, RouteCache) {
    let world = World::with(&FLEET);
    let cache = world.cache();
    keep(
        &cache,
        &world,
        QUESTION,
        decided("translator", &["interpreter"]),
    );
    (world, cache)
}

/// Whether the cached decision of [`warm_cache`] survives a change.
fn stays(change: impl FnOnce(&World)) -> bool {
    let (world, cache) = warm_cache();
    change(&world);
    cache.fleet_changed(&world.directory());
    let after = cached_agent(&cache, &world, QUESTION);
    assert!(after.as_deref().is_none_or(|agent| agent == "translator"));
    assert_eq!(cache.counts().invalidated, u64::from(after.is_none()));
    after.is_some()
}

#[test]
fn an_entry_matches_normalised_text_in_its_own_scope_only() {
    let (world, cache) = warm_cache();
    let served = cached_agent(&cache, &world, "  Put THIS into French! ");
    assert_eq!(served.as_deref(), Some("translator"));
    let other = Key::new(super::key::tests::scope("bob"), QUESTION).unwrap();
    let found = cache.lookup(&other, &world.directory(), None);
    assert!(matches!(found, Lookup::Lead(_)));
}

#[test]
fn an_irrelevant_change_keeps_an_entry() {
    assert!(stays(|_| {}));
    assert!(stays(|world| world.put("chess", "the openings of chess")));
    assert!(stays(|world| world.put("payer", "pay every invoice")));
    assert!(stays(|world| world.remove("sports")));
    assert!(stays(|world| world.fails("weather", Status::Failed)));
    assert!(stays(|world| {
        // Only the chosen agent's address changes.
        let mut card = card("translator", FLEET[0].1);
        card["supportedInterfaces"][0]["url"] = json!("http://127.0.0.1:10/");
        let card = entry_of("translator", &card);
        world.registry.put(vec![card]).unwrap();
    }));
    // Stop words do not count as shared.
    assert!(stays(|world| world.put("chess", "this is into the")));
}

#[test]
fn changes_before_the_first_question_are_not_encoded_and_invalidate_nothing() {
    let world = World::with(&FLEET);
    let has_encoded = Arc::new(AtomicBool::new(false));
    let noting = {
        let has_encoded = Arc::clone(&has_encoded);
        move |text: &str| {
            has_encoded.store(true, Ordering::Relaxed);
            encode(text)
        }
    };
    let cache = RouteCache::new(64, &world.directory(), Some(Arc::new(noting)), None);
    world.put("chess", "the openings of chess");
    world.fails("weather", Status::Failed);
    cache.fleet_changed(&world.directory());
    assert!(!has_encoded.load(Ordering::Relaxed));
    keep(&cache, &world, QUESTION, decided("translator", &[]));
    world.put("payer", "pay every invoice");
    let cached = cached_agent(&cache, &world, QUESTION);
    assert_eq!(cached.as_deref(), Some("translator"));
    assert!(has_encoded.load(Ordering::Relaxed));
}

#[test]
fn a_relevant_change_invalidates_an_entry() {
    // The chosen agent or an alternative is changed or removed.
    assert!(!stays(|world| world.put("translator", "translate poems")));
    assert!(!stays(|world| world.put("interpreter", "songs")));
    assert!(!stays(|world| world.remove("translator")));
    assert!(!stays(|world| world.remove("interpreter")));
    // A new agent shares a word, or only the meaning.
    assert!(!stays(|world| world.put("other", "french cuisine")));
    assert!(!stays(|world| world.put("other", "language courses")));
    // A candidate fails or recovers.
    assert!(!stays(|world| world.fails("interpreter", Status::Failed)));
    assert!(!stays(|world| world.fails("translator", Status::Failed)));
    // The registry grows enough to change the term weights.
    assert!(!stays(|world| {
        let many = (0..9).map(|n| entry(&format!("n{n}"), "chess openings"));
        world.registry.put(many.collect()).unwrap();
    }));
}

#[test]
fn changing_the_agent_or_an_alternative_invalidates_regardless_of_text() {
    for changed in ["weather", "music"] {
        let world = World::with(&FLEET);
        let cache = world.cache();
        keep(&cache, &world, QUESTION, decided("weather", &["music"]));
        world.put("guest", "chess openings");
        assert!(cached_agent(&cache, &world, QUESTION).is_some());
        world.put(changed, "chess openings");
        assert!(cached_agent(&cache, &world, QUESTION).is_none());
    }
}

#[test]
fn the_previous_text_of_a_changed_card_counts() {
    let world = World::with(&FLEET);
    world.put("cook", "french cuisine");
    let cache = world.cache();
    keep(&cache, &world, QUESTION, decided("translator", &[]));
    world.put("cook", "tasty cuisine");
    assert!(cached_agent(&cache, &world, QUESTION).is_none());
}

#[test]
fn a_lexical_decision_ignores_vector_similarity() {
    let world = World::with(&FLEET);
    let cache = world.cache();
    let by_words = Decided {
        by_words_alone: true,
        ..decided("translator", &[])
    };
    keep(&cache, &world, QUESTION, by_words);
    world.put("other", "language courses");
    assert!(cached_agent(&cache, &world, QUESTION).is_some());
    world.put("other", "french cuisine");
    assert!(cached_agent(&cache, &world, QUESTION).is_none());
}

#[test]
fn without_an_encoder_any_change_invalidates_non_lexical_entries() {
    let world = World::with(&FLEET);
    let cache = RouteCache::new(64, &world.directory(), None, None);
    keep(&cache, &world, QUESTION, decided("translator", &[]));
    world.put("chess", "openings");
    assert!(cached_agent(&cache, &world, QUESTION).is_none());
}

#[test]
fn a_failed_agent_is_not_served_before_the_change_is_logged() {
    let (world, cache) = warm_cache();
    world.fails("translator", Status::Failed);
    assert!(cached_agent(&cache, &world, QUESTION).is_none());
}

#[test]
fn a_recovered_agent_invalidates_entries_it_could_match() {
    let world = World::with(&FLEET);
    world.fails("interpreter", Status::Failed);
    let cache = world.cache();
    keep(&cache, &world, "translate it", decided("translator", &[]));
    keep(&cache, &world, "who won", decided("sports", &[]));
    world.fails("interpreter", Status::Healthy);
    cache.fleet_changed(&world.directory());
    assert!(cached_agent(&cache, &world, "translate it").is_none());
    assert!(cached_agent(&cache, &world, "who won").is_some());
}

#[test]
fn an_entry_older_than_the_change_log_is_dropped() {
    let (world, cache) = warm_cache();
    for _ in 0..=changes::STEPS_MAX {
        for status in [Status::Failed, Status::Healthy] {
            world.fails("weather", status);
            cache.fleet_changed(&world.directory());
        }
    }
    assert!(cached_agent(&cache, &world, QUESTION).is_none());
}

#[test]
fn a_revision_that_changed_no_agent_invalidates_everything() {
    let (world, cache) = warm_cache();
    // An agent is added and removed between two lookups, so its effect is unknown.
    world.put("guest", "chess");
    world.registry.remove("guest").unwrap();
    assert!(cached_agent(&cache, &world, QUESTION).is_none());
}

#[test]
fn capacity_zero_disables_the_cache() {
    let world = World::with(&FLEET);
    let cache = RouteCache::new(0, &world.directory(), Some(Arc::new(encode)), None);
    for _ in 0..3 {
        let looked = cache.lookup(&key(QUESTION), &world.directory(), None);
        assert!(matches!(looked, Lookup::Pass));
    }
    let counts = cache.counts();
    assert_eq!((counts.entries, counts.misses), (0, 3));
}

#[test]
fn the_cache_stays_within_its_capacity() {
    let world = World::with(&FLEET);
    let cache = RouteCache::new(16, &world.directory(), Some(Arc::new(encode)), None);
    for number in 0..1_000 {
        let question = format!("{QUESTION} {number}");
        keep(&cache, &world, &question, decided("translator", &[]));
    }
    // The cache is sharded, and each shard may hold one extra entry.
    assert!((1..=64).contains(&cache.counts().entries));
}

#[test]
fn an_outdated_directory_bypasses_the_cache() {
    let (world, cache) = warm_cache();
    let old = world.directory();
    world.put("chess", "openings");
    assert!(cached_agent(&cache, &world, QUESTION).is_some());
    let found = cache.lookup(&key(QUESTION), &old, LONG);
    assert!(matches!(found, Lookup::Pass));
    assert!(
        cache
            .nearest(&scope(), &encode("french").unwrap(), 0.0, &old)
            .is_none()
    );
}

#[test]
fn an_invalid_decision_is_not_cached() {
    let world = World::with(&FLEET);
    let cache = world.cache();
    for confidence in [f32::NAN, -0.1, 1.1] {
        let odd = Decided {
            confidence,
            ..decided("translator", &[])
        };
        keep(&cache, &world, QUESTION, odd);
        assert!(cached_agent(&cache, &world, QUESTION).is_none());
    }
    keep(&cache, &world, QUESTION, decided("", &[]));
    assert!(cached_agent(&cache, &world, QUESTION).is_none());
}

// Deprecation.

#[test]
fn a_hit_on_a_deprecated_agent_is_redirected_to_its_successor() {
    let (world, cache) = warm_cache();
    let old = || deprecated("translator", FLEET[0].1, "weather");
    world.registry.put(vec![old()]).unwrap();
    let Lookup::Hit(served) = cache.lookup(&key(QUESTION), &world.directory(), None) else {
        panic!("the decision is gone");
    };
    assert_eq!(served.agent.name, "weather");
    assert_eq!(served.instead_of.as_deref(), Some("translator"));
    assert_eq!(served.decided().agent, "translator");
    // With a failing successor, the entry is not served.
    world.fails("weather", Status::Failed);
    assert!(cached_agent(&cache, &world, QUESTION).is_none());
}

#[test]
fn removing_a_deprecation_invalidates_the_entry() {
    let world = World::with(&FLEET);
    let old = deprecated("translator", FLEET[0].1, "weather");
    world.registry.put(vec![old]).unwrap();
    let cache = world.cache();
    keep(&cache, &world, QUESTION, decided("translator", &[]));
    assert_eq!(
        cached_agent(&cache, &world, QUESTION).as_deref(),
        Some("weather")
    );
    world.put("translator", FLEET[0].1);
    assert!(cached_agent(&cache, &world, QUESTION).is_none());
}

#[test]
fn successor_chains_are_followed_unless_they_are_cyclic() {
    let world = World::with(&[("end", "x")]);
    let chain = |names: &[&str]| {
        let cards = names
            .windows(2)
            .map(|pair| deprecated(pair[0], "x", pair[1]));
        world.registry.put(cards.collect()).unwrap();
        let directory = world.directory();
        let first = directory.agent(names[0]).unwrap();
        successor(&directory, first).map(|agent| agent.name.clone())
    };
    let end = Some("end".to_owned());
    assert_eq!(chain(&["a", "end"]), end);
    assert_eq!(chain(&["a", "b", "c", "d", "end"]), end);
    assert_eq!(chain(&["a", "b", "c", "d", "e", "end"]), None);
    assert_eq!(chain(&["a", "b", "a"]), None);
    assert_eq!(chain(&["a", "a"]), None);
    assert_eq!(chain(&["a", "nobody"]), None);
    let directory = world.directory();
    assert!(successor(&directory, directory.agent("end").unwrap()).is_none());
    // Only the last chains are broken; the others still reach `end`.
    let mut without_successor: Vec<_> = without_successor(&directory).collect();
    without_successor.sort_unstable();
    assert_eq!(without_successor, [("a", "nobody"), ("b", "a")]);
}

// Request coalescing.

#[test]
fn a_stampede_is_one_computation() {
    let world = World::with(&FLEET);
    let cache = world.cache();
    let computed = Mutex::new(0);
    let barrier = Barrier::new(8);
    std::thread::scope(|threads| {
        for _ in 0..8 {
            threads.spawn(|| {
                barrier.wait();
                match cache.lookup(&key(QUESTION), &world.directory(), LONG) {
                    Lookup::Hit(served) => assert_eq!(served.agent.name, "translator"),
                    Lookup::Lead(lead) => {
                        *computed.lock() += 1;
                        lead.keep(decided("translator", &[]), None);
                    }
                    Lookup::Pass => panic!("every request should wait for the first"),
                }
            });
        }
    });
    assert_eq!(*computed.lock(), 1);
    let counts = cache.counts();
    assert_eq!((counts.hits, counts.misses, counts.entries), (7, 1, 1));
}

#[test]
fn a_dropped_flight_passes_to_a_waiter() {
    let world = World::with(&FLEET);
    let cache = world.cache();
    let leads = Mutex::new(0);
    let barrier = Barrier::new(4);
    std::thread::scope(|threads| {
        for _ in 0..4 {
            threads.spawn(|| {
                barrier.wait();
                match cache.lookup(&key(QUESTION), &world.directory(), LONG) {
                    Lookup::Lead(lead) => {
                        *leads.lock() += 1;
                        drop(lead);
                    }
                    Lookup::Hit(_) | Lookup::Pass => panic!("nothing was decided"),
                }
            });
        }
    });
    assert_eq!(*leads.lock(), 4);
}

#[test]
fn an_uncacheable_result_releases_all_waiters() {
    let world = World::with(&FLEET);
    let cache = world.cache();
    let directory = world.directory();
    let Lookup::Lead(lead) = cache.lookup(&key(QUESTION), &directory, LONG) else {
        panic!("the first lookup should lead");
    };
    std::thread::scope(|threads| {
        for _ in 0..3 {
            threads.spawn(|| {
                match cache.lookup(&key(QUESTION), &directory, LONG) {
                    Lookup::Pass => {}
                    // This lookup came after the flight had ended.
                    Lookup::Lead(lead) => lead.nothing(),
                    Lookup::Hit(served) => panic!("nothing was decided: {served:?}"),
                }
            });
        }
        lead.nothing();
    });
    let again = cache.lookup(&key(QUESTION), &directory, None);
    assert!(matches!(again, Lookup::Lead(_)));
}

#[test]
fn a_waiter_bypasses_the_cache_after_its_timeout() {
    let world = World::with(&FLEET);
    let cache = world.cache();
    let directory = world.directory();
    let lead = cache.lookup(&key(QUESTION), &directory, None);
    assert!(matches!(lead, Lookup::Lead(_)));
    for timeout in [None, Some(Duration::from_millis(1))] {
        let other = cache.lookup(&key(QUESTION), &directory, timeout);
        assert!(matches!(other, Lookup::Pass));
    }
}

// The similarity index.

#[test]
fn the_nearest_cached_text_is_found_while_its_entry_is_valid() {
    let (world, cache) = warm_cache();
    let to = encode("pay the french bill in french").unwrap();
    let near = |cache: &RouteCache| cache.nearest(&scope(), &to, 0.0, &world.directory());
    let (cosine, served) = near(&cache).unwrap();
    assert_eq!(
        (served.text(), &*served.agent.name),
        (QUESTION, "translator")
    );
    assert!((to.cosine(&encode(QUESTION).unwrap()) - cosine).abs() < 1e-5);
    assert!(near(&RouteCache::new(64, &world.directory(), None, None)).is_none());
    world.put("translator", "poems");
    assert!(near(&cache).is_none());
    assert_eq!((cache.counts().texts, cache.counts().similar), (0, 1));
}

#[test]
fn a_decision_by_similarity_is_not_indexed() {
    let world = World::with(&FLEET);
    let cache = world.cache();
    let by_similarity = Decided {
        basis: Basis::Similar,
        ..decided("translator", &[])
    };
    keep(&cache, &world, QUESTION, by_similarity);
    assert!(cached_agent(&cache, &world, QUESTION).is_some());
    let to = encode(QUESTION).unwrap();
    assert!(
        cache
            .nearest(&scope(), &to, 0.0, &world.directory())
            .is_none()
    );
}

// The shared store.

/// A store in memory.
#[derive(Default)]
struct Fake(Mutex<HashMap<String, Vec<u8>>>);

impl Shared for Fake {
    fn get(&self, name: &str) -> Option<Vec<u8>> {
        self.0.lock().get(name).cloned()
    }

    fn put(&self, name: String, value: Vec<u8>) {
        self.0.lock().insert(name, value);
    }

    fn clear(&self) -> Result<(), SharedError> {
        self.0.lock().clear();
        Ok(())
    }

    fn counts(&self) -> SharedCounts {
        SharedCounts::default()
    }
}

fn sharing(world: &World, shared: &Arc<Fake>) -> RouteCache {
    let shared = Arc::clone(shared) as Arc<dyn Shared>;
    RouteCache::new(64, &world.directory(), Some(Arc::new(encode)), Some(shared))
}

fn from_shared(cache: &RouteCache, world: &World) -> Option<String> {
    match cache.lookup(&key(QUESTION), &world.directory(), LONG) {
        Lookup::Hit(served) => Some(served.agent.name.clone()),
        Lookup::Lead(_) | Lookup::Pass => None,
    }
}

#[test]
fn a_shared_entry_needs_the_same_registry() {
    let shared = Arc::new(Fake::default());
    let world = World::with(&FLEET);
    let cache = sharing(&world, &shared);
    keep(&cache, &world, QUESTION, decided("translator", &["music"]));
    // The same agents, registered in another order and by other steps.
    let mut other = FLEET;
    other.reverse();
    let other = World::with(&other);
    other.put("guest", "chess");
    let later = sharing(&other, &shared);
    assert_eq!(from_shared(&later, &other), None);
    other.registry.remove("guest").unwrap();
    assert_eq!(from_shared(&later, &other).as_deref(), Some("translator"));
    assert_eq!(
        cached_agent(&later, &other, QUESTION).as_deref(),
        Some("translator")
    );
    assert_eq!((later.counts().shared_hits, later.counts().hits), (1, 1));
    // With another agent failing, the decision may differ.
    let third = World::with(&FLEET);
    third.fails("music", Status::Failed);
    assert_eq!(from_shared(&sharing(&third, &shared), &third), None);
}

#[test]
fn without_a_timeout_the_shared_store_is_not_read() {
    let shared = Arc::new(Fake::default());
    let world = World::with(&FLEET);
    let first = sharing(&world, &shared);
    keep(&first, &world, QUESTION, decided("translator", &[]));
    let second = sharing(&world, &shared);
    assert_eq!(cached_agent(&second, &world, QUESTION), None);
    assert!(from_shared(&second, &world).is_some());
}

#[test]
fn a_corrupt_shared_value_is_a_miss() {
    let shared = Arc::new(Fake::default());
    let world = World::with(&FLEET);
    let first = sharing(&world, &shared);
    keep(&first, &world, QUESTION, decided("translator", &[]));
    let names: HashSet<String> = shared.0.lock().keys().cloned().collect();
    assert_eq!(names.len(), 1);
    for name in names {
        assert!(name.starts_with("kgents:decisions:v1:") && !name.contains("french"));
        shared.put(name, b"{\"agent\":".to_vec());
    }
    assert_eq!(from_shared(&sharing(&world, &shared), &world), None);
}

//! The agent registry of the nucleus. [`Registry`] stores cards and publishes a new directory
//! for each change, [`trust`] and [`cards`] verify and sign cards, and [`health`] probes
//! agents.
//!
//! Cards are stored unmodified, with a revision. Each revision publishes an
//! immutable directory (names and search index), so readers never block. Consecutive
//! directories share unchanged data.
//!
//! Design:
//! - Every sentence vector has 384 dimensions, which keeps the kernels simple. An endpoint's
//!   shorter vectors are padded with zeros. Longer ones are projected, which moves a cosine by
//!   a standard deviation of at most .04.
//! - A card's signer is the only signature attribute that policies see, so no second attribute
//!   can contradict it.

mod backfill;
mod card_vectors;
pub mod cards;
mod embed;
mod encode;
pub mod endpoint;
mod examples;
pub mod health;
pub mod metrics;
mod names;
mod pauses;
pub mod registrar;
mod remote;
mod removal;
pub mod trust;
mod verify_signatures;

pub use backfill::Step;
pub use card_vectors::CardVectors;
pub use embed::Embedder;
pub use encode::{Encode, EncodeError, Remote};
pub use endpoint::{Endpoint, EndpointError, EndpointSettings};
pub use names::Reservation;

use crate::trust::Trust;
use arc_swap::ArcSwap;
use embed::LOCAL_BATCH;
use kgents_codecs::card::{Card, PortableCard};
use kgents_directory::{Agent, BUILTIN_AGENTS, Directory, Origin, all_texts};
use kgents_records::store;
use kgents_records::store::Store;
use kgents_types::{Failure, FailureKind, Payload};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A card as it is stored.
#[derive(Serialize, Deserialize)]
struct StoredCard {
    card: Payload,
    /// See [`PortableCard::whole`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    whole_card: Option<Payload>,
    source: String,
    revision: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    endpoint: Option<String>,
    #[serde(default)]
    registrant: Registrant,
}

/// The party that has registered a card.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Registrant {
    /// The mesh, for one of its sources of cards, or an administrator through the API.
    #[default]
    Mesh,
    /// Another caller of the API, such as the agent itself.
    Caller,
}

impl Registrant {
    /// Whether the operator has added the agent; see [`Agent::is_usage_trusted`].
    fn is_operator(self, origin: &Origin, mesh_namespace: Option<&str>) -> bool {
        let is_tenants = origin
            .namespace()
            .is_some_and(|namespace| Some(namespace) != mesh_namespace);
        self == Self::Mesh && !origin.is_sidecar() && !is_tenants
    }
}

/// A card to be registered under a name.
#[derive(Clone, Debug)]
pub struct Entry {
    /// RFC 1123 label.
    pub name: String,
    /// The parsed card.
    pub card: Card,
    /// The card's source: a URL, `api`, or `file:` and a path in the mesh folder.
    pub source: String,
}

/// The registered agents: their stored cards and the current directory.
pub struct Registry {
    store: Arc<Store>,
    directory: ArcSwap<Directory>,
    embedder: Embedder,
    cluster: Arc<str>,
    /// The mesh's own Kubernetes namespace.
    mesh_namespace: Option<String>,
    trust: Arc<Trust>,
    changing: Mutex<()>,
    waiting: backfill::Backlog,
    /// Called after each change.
    listeners: Mutex<Vec<Listener>>,
    /// URLs of cards that mesh.yaml lists.
    listed: Mutex<Vec<String>>,
    pauses: Mutex<pauses::Pauses>,
    names: names::Names,
    /// The texts from files and feedback that need vectors, by agent.
    example_texts: Mutex<BTreeMap<String, Vec<String>>>,
}

/// A callback for directory changes. It must not block or change the registry.
pub type Listener = Box<dyn Fn() + Send + Sync>;

impl Registry {
    /// Loads the registry from the store, with no trusted signers. `builtin` holds the built-in
    /// agents. A stored card that no longer parses is skipped with a warning, but not deleted.
    pub fn open(
        store: Arc<Store>,
        embedder: Embedder,
        cluster: &str,
        builtin: Vec<(String, Card)>,
    ) -> Result<Self, store::Error> {
        Self::trusting(Arc::default(), None, store, embedder, cluster, builtin)
    }

    /// Like [`Registry::open`], with trusted signers, and the mesh's own Kubernetes namespace.
    pub fn trusting(
        trust: Arc<Trust>,
        mesh_namespace: Option<String>,
        store: Arc<Store>,
        embedder: Embedder,
        cluster: &str,
        builtin: Vec<(String, Card)>,
    ) -> Result<Self, store::Error> {
        let cluster: Arc<str> = cluster.into();
        let builtin = builtin
            .into_iter()
            .map(|(name, card)| {
                let origin = verify_signatures::with_signature_status(&trust, Origin::Own, &card);
                Arc::new(Agent::new(name, card, origin, 0, &cluster))
            })
            .collect::<Vec<_>>();
        let (revision, rows) = store.cards()?;
        // Earlier versions let cards take the names of the newer built-in agents.
        let mut agents: Vec<Arc<Agent>> = builtin
            .into_iter()
            .filter(|agent| !rows.iter().any(|(name, _)| *name == agent.name))
            .collect();
        for (name, bytes) in rows {
            match read(&bytes) {
                Ok((card, source, at, registrant)) => {
                    let origin = verify_signatures::with_signature_status(
                        &trust,
                        Origin::Registered { source },
                        &card,
                    );
                    let mut agent = Agent::new(name, card, origin, at, &cluster);
                    agent.is_usage_trusted =
                        registrant.is_operator(&agent.origin, mesh_namespace.as_deref());
                    agents.push(Arc::new(agent));
                }
                Err(error) => {
                    tracing::warn!(agent = name, problem = %error, "skipping a stored card")
                }
            }
        }
        // Cached vectors are keyed by the encoder's name, so fetch the name now. Startup does
        // not wait for missing vectors; `catch_up` computes them.
        if let Some(remote) = embedder.remote() {
            let _ = embedder.ensure_name(remote.timeout);
        } else {
            prepare(agents.iter().map(|agent| &agent.card), &embedder);
        }
        let built = Directory::build(revision, agents, &embedder).map_err(unreadable)?;
        let waiting = backfill::Backlog::default();
        embedder.metrics().count_waiting(built.waiting.len());
        waiting.changed(std::iter::empty(), built.waiting);
        Ok(Self {
            names: names::Names::read(&store)?,
            store,
            directory: ArcSwap::from_pointee(built.directory),
            embedder,
            cluster,
            mesh_namespace,
            trust,
            changing: Mutex::new(()),
            waiting,
            listeners: Mutex::default(),
            listed: Mutex::default(),
            pauses: Mutex::default(),
            example_texts: Mutex::default(),
        })
    }

    /// Adds a listener, which runs after each directory change on the thread that made it.
    pub fn on_change(&self, listener: Listener) {
        self.listeners.lock().push(listener);
    }

    /// Records the card URLs that mesh.yaml lists, which are fetched at each start.
    pub fn set_listed(&self, urls: Vec<String>) {
        *self.listed.lock() = urls;
    }

    fn replace(&self, directory: Directory) {
        let pauses = self.pauses.lock();
        pauses.apply(&directory);
        self.directory.store(Arc::new(directory));
        drop(pauses);
        for listener in self.listeners.lock().iter() {
            listener();
        }
    }

    /// Returns a snapshot of the current directory.
    pub fn directory(&self) -> Arc<Directory> {
        self.directory.load_full()
    }

    /// Returns the embedder, for embedding queries.
    pub fn embedder(&self) -> &Embedder {
        &self.embedder
    }

    /// Adds or replaces agents durably. Returns the new revision, and whether each entry is new.
    ///
    /// Blocks while a few texts are embedded, or up to a remote encoder's timeout, so keep it off
    /// async threads. Missing embeddings are computed in the background.
    ///
    /// # Errors
    /// `Refused` for a built-in or reserved name, or a card that is too large for the index, and
    /// `Unavailable` if the store fails. Nothing changes on error.
    pub fn put(&self, entries: Vec<Entry>) -> Result<(u64, Vec<bool>), Failure> {
        self.put_for(Registrant::Mesh, entries)
    }

    /// Like [`Registry::put`], for any registrant.
    pub fn put_for(
        &self,
        registrant: Registrant,
        entries: Vec<Entry>,
    ) -> Result<(u64, Vec<bool>), Failure> {
        for entry in &entries {
            if BUILTIN_AGENTS.contains(&entry.name.as_str()) {
                return Err(Failure::new(
                    FailureKind::Refused,
                    format!("`name`: `{}` is the name of a built-in agent", entry.name),
                )
                .hint("register it under another name: --name NAME"));
            }
        }
        // Embedding can take seconds, so do it before locking to let other registrations
        // proceed. If two use the same name, the last to finish wins.
        prepare(entries.iter().map(|entry| &entry.card), &self.embedder);
        self.store_all(registrant, entries, &self.changing.lock())
    }

    /// Replaces an agent's card; blocks and fails like [`Registry::put`]. Returns false, and
    /// changes nothing, if the agent was removed or changed since `agent` was read.
    pub fn renew(&self, agent: &Agent, card: Card) -> Result<bool, Failure> {
        let Origin::Registered { source } = agent.origin.clone() else {
            return Ok(false);
        };
        prepare(std::iter::once(&card), &self.embedder);
        let name = agent.name.clone();
        let changing = self.changing.lock();
        let is_same = self.directory().agent(&name).map(|now| now.revision) == Some(agent.revision);
        if is_same {
            let registrant = if agent.is_usage_trusted {
                Registrant::Mesh
            } else {
                Registrant::Caller
            };
            self.store_all(registrant, vec![Entry { name, card, source }], &changing)?;
        } else {
            tracing::debug!(
                agent = name,
                "dropping a renewed card: the agent changed meanwhile"
            );
        }
        Ok(is_same)
    }

    fn store_all(
        &self,
        registrant: Registrant,
        entries: Vec<Entry>,
        _changing: &MutexGuard<'_, ()>,
    ) -> Result<(u64, Vec<bool>), Failure> {
        let old = self.directory();
        let revision = old.revision + 1;
        let mut rows = Vec::new();
        let mut created = Vec::new();
        let mut agents: Vec<Arc<Agent>> = Vec::new();
        for entry in entries {
            self.claim_name(&entry).inspect_err(|failure| { tracing::debug!(agent = entry.name, kind = ?failure.kind, "refusing a card that cannot claim its name"); })?;
            created.push(old.agent(&entry.name).is_none());
            let portable = PortableCard::of(entry.card.raw().clone(), entry.card.skills.len());
            let stored = StoredCard {
                card: portable.card,
                whole_card: portable.whole,
                source: entry.source.clone(),
                revision,
                endpoint: entry.card.endpoint.clone(),
                registrant,
            };
            rows.push((
                entry.name.clone(),
                serde_json::to_vec(&stored).unwrap_or_default(),
            ));
            let source = entry.source;
            let origin = verify_signatures::with_signature_status(
                &self.trust,
                Origin::Registered { source },
                &entry.card,
            );
            let mut agent = Agent::new(entry.name, entry.card, origin, revision, &self.cluster);
            agent.is_usage_trusted =
                registrant.is_operator(&agent.origin, self.mesh_namespace.as_deref());
            agents.push(Arc::new(agent));
        }
        let changed = old
            .changed(revision, &[], agents, &self.embedder)
            .map_err(too_large)?;
        let changes: Vec<_> = rows
            .iter()
            .map(|(name, row)| (name.as_str(), Some(row.as_slice())))
            .collect();
        self.store
            .change_cards(revision, &changes)
            .map_err(unavailable)?;
        let names = rows.iter().map(|(name, _)| name.as_str());
        self.waiting.changed(names, changed.waiting);
        self.embedder.metrics().count_waiting(self.waiting());
        self.replace(changed.directory);
        for ((name, _), is_new) in rows.iter().zip(&created) {
            tracing::debug!(agent = name, revision, is_new, "installed an agent's card");
            // A failure is logged. The reservation of a registered name has no effect.
            let _ = self.unreserve(name);
            if let Some(agent) = self.directory().agent(name) {
                let _ = self.unreserve(&agent.qualified_name());
            }
        }
        Ok((revision, created))
    }

    /// Checks that API callers may replace or remove the named agent.
    ///
    /// # Errors
    /// `Refused` if a file, a Kubernetes resource or another cluster defines the agent.
    pub fn check_api_managed(&self, name: &str) -> Result<(), Failure> {
        let directory = self.directory();
        if let Some(agent) = directory.agent(name).filter(|agent| agent.is_remote()) {
            let message = format!("`{name}` is an agent of the cluster `{}`", agent.cluster);
            return Err(Failure::new(FailureKind::Refused, message)
                .hint("change it there, or forbid its `import` in a policy here"));
        }
        if let Some(namespace) = directory
            .agent(name)
            .and_then(|agent| agent.origin.namespace())
        {
            let message =
                format!("`{name}` is defined in Kubernetes and cannot be changed through the API");
            return Err(Failure::new(FailureKind::Refused, message)
                .hint(format!("kubectl -n {namespace} edit agentcard {name}")));
        }
        let Some(file) = directory.agent(name).and_then(|agent| agent.origin.file()) else {
            return Ok(());
        };
        let message = format!(
            "`{name}` is defined by `{file}` in the mesh folder and cannot be changed through \
             the API"
        );
        Err(Failure::new(FailureKind::Refused, message)
            .hint("edit or delete it there; restart the mesh after changing mesh.yaml"))
    }
}

/// Reads the stored cards that come neither from the mesh folder's files nor from a sidecar. Blocks.
///
/// # Errors
/// If the store cannot be read.
pub fn registered_cards(store: &Store) -> Result<Vec<Card>, store::Error> {
    let (_, rows) = store.cards()?;
    let cards = rows.iter().filter_map(|(_, bytes)| read(bytes).ok());
    let registered = cards.filter_map(|(card, source, ..)| {
        let origin = Origin::Registered { source };
        (origin.file().is_none() && !origin.is_sidecar()).then_some(card)
    });
    Ok(registered.collect())
}

/// Reads the names of the stored agents that do not come from the mesh folder's files. Blocks.
///
/// # Errors
/// If the store cannot be read.
pub fn registered_names(store: &Store) -> Result<Vec<String>, store::Error> {
    let (_, rows) = store.cards()?;
    let names = rows.into_iter().filter_map(|(name, bytes)| {
        let (_, source, ..) = read(&bytes).ok()?;
        let origin = Origin::Registered { source };
        origin.file().is_none().then_some(name)
    });
    Ok(names.collect())
}

/// Fills the embedding cache for these cards before a directory is built. Blocks up to a remote
/// encoder's timeout, or for less than a second locally. If the local encoder would need more
/// than one batch, all texts are left to [`Registry::catch_up`].
fn prepare<'a>(cards: impl Iterator<Item = &'a Card>, embedder: &Embedder) {
    let texts: Vec<String> = cards.flat_map(all_texts).collect();
    match embedder.remote() {
        Some(remote) => embedder.prepare(&texts, remote.timeout),
        None if embedder.unknown(&texts).len() > LOCAL_BATCH => {}
        None => embedder.prepare(&texts, Duration::MAX),
    }
}

fn unavailable(error: store::Error) -> Failure {
    tracing::error!(
        code = error.code(),
        error = &error as &dyn std::error::Error,
        "store"
    );
    Failure::new(FailureKind::Unavailable, "cannot write to the registry")
        .hint("check the disk of the data folder: kgents check")
}

/// Converts an index size error to a refusal that names the card's field.
fn too_large(error: kgents_search::Error) -> Failure {
    use kgents_search::Error;
    let field = match &error {
        Error::Skills { .. } => "skills",
        Error::Vectors { .. } => "skills[].examples",
    };
    Failure::new(FailureKind::Refused, format!("`{field}`: {error}"))
}

/// Reports a stored card that fitted the index when it was stored, but no longer does.
fn unreadable(error: kgents_search::Error) -> store::Error {
    store::Error::Unreadable {
        key: "cards/1".to_owned(),
        source: serde::de::Error::custom(error),
    }
}

/// Why a stored card cannot be read.
#[derive(Debug, thiserror::Error)]
enum StoredCardError {
    #[error(transparent)]
    Row(#[from] serde_json::Error),
    #[error("{}", .0.message)]
    Card(Failure),
}

fn read(bytes: &[u8]) -> Result<(Card, String, u64, Registrant), StoredCardError> {
    let stored: StoredCard = serde_json::from_slice(bytes)?;
    let portable = PortableCard {
        card: stored.card,
        whole: stored.whole_card,
    };
    let mut card = portable.parse().map_err(StoredCardError::Card)?;
    card.endpoint = stored.endpoint;
    Ok((card, stored.source, stored.revision, stored.registrant))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_directory::{Status, Via};
    use kgents_encoder::Embedding;
    use kgents_search::words::normalise;
    use std::sync::mpsc;

    /// A local encoder backed by a closure.
    struct FnEncoder<F>(F);

    impl<F: Fn(&str) -> Embedding + Send + Sync> Encode for FnEncoder<F> {
        fn name(&self) -> Option<&str> {
            Some("by-hand")
        }

        fn encode(&self, texts: &[&str]) -> Result<Vec<Embedding>, EncodeError> {
            Ok(texts.iter().map(|text| (self.0)(text)).collect())
        }
    }

    fn entry(name: &str, description: &str) -> Entry {
        let card = serde_json::json!({
            "name": name, "description": description, "version": "1",
            "supportedInterfaces": [
                { "url": "http://127.0.0.1:9/", "protocolBinding": "JSONRPC", "protocolVersion": "1.0" }
            ],
            "skills": [{ "id": "s", "name": "s", "description": "s", "tags": [], "examples": ["an example"] }],
        });
        Entry {
            name: name.into(),
            card: Card::parse(Payload::of(&card)).unwrap(),
            source: "api".into(),
        }
    }

    /// Opens a registry whose encoder pauses on texts that start with `slow`. The receiver signals
    /// the pause, and the sender resumes the encoder.
    fn registry(dir: &tempfile::TempDir) -> (Arc<Registry>, mpsc::Receiver<()>, mpsc::Sender<()>) {
        let store = Arc::new(Store::open(&dir.path().join("state.redb")).unwrap());
        let (pause_sender, paused) = mpsc::channel();
        let (resume, resume_receiver) = mpsc::channel();
        let resume_receiver = Mutex::new(resume_receiver);
        let encode = move |text: &str| {
            if text.starts_with("slow") {
                pause_sender.send(()).unwrap();
                resume_receiver.lock().recv().unwrap();
            }
            Embedding::normalised(&[1.0; kgents_encoder::DIMENSIONS]).unwrap()
        };
        let embedder = Embedder::new(Some(Arc::new(FnEncoder(encode))), Arc::clone(&store));
        let registry = Registry::open(store, embedder, "local", Vec::new()).unwrap();
        (Arc::new(registry), paused, resume)
    }

    #[test]
    fn a_slow_embedding_does_not_block_other_changes() {
        let dir = tempfile::tempdir().unwrap();
        let (registry, paused, resume) = registry(&dir);
        registry.put(vec![entry("quick", "quick")]).unwrap();
        let busy = Arc::clone(&registry);
        let slow = std::thread::spawn(move || busy.put(vec![entry("slow", "slow")]));
        paused.recv().unwrap();
        assert_eq!(
            registry.put(vec![entry("quick", "quick")]).unwrap(),
            (2, vec![false])
        );
        assert_eq!(registry.remove("quick").unwrap(), 3);
        resume.send(()).unwrap();
        assert_eq!(slow.join().unwrap().unwrap(), (4, vec![true]));
        let directory = registry.directory();
        assert!(directory.agent("quick").is_none() && directory.agent("slow").is_some());
    }

    #[test]
    fn an_agent_from_a_file_can_be_withdrawn_but_not_removed() {
        let dir = tempfile::tempdir().unwrap();
        let (registry, ..) = registry(&dir);
        let mut from_file = entry("zed", "zed");
        from_file.source = "file:agents/zed.yaml".into();
        registry.put(vec![from_file]).unwrap();
        let failure = registry.remove("zed").unwrap_err();
        assert_eq!(failure.kind, FailureKind::Refused);
        assert!(failure.message.contains("`agents/zed.yaml`"), "{failure:?}");
        assert_eq!(registry.withdraw("zed").unwrap(), 2);
    }

    #[test]
    fn an_agent_cannot_be_removed_while_mesh_yaml_lists_its_url() {
        let dir = tempfile::tempdir().unwrap();
        let (registry, ..) = registry(&dir);
        let url = "http://zed.example/card";
        let fetched = |name: &str| Entry {
            name: name.into(),
            source: url.into(),
            ..entry("zed", "zed")
        };
        registry
            .put(vec![fetched("zed"), fetched("by-hand")])
            .unwrap();
        registry.set_listed(vec![url.into()]);
        let failure = registry.remove("zed").unwrap_err();
        assert_eq!(failure.kind, FailureKind::Refused);
        assert!(failure.message.contains(url), "{failure:?}");
        assert_eq!(registry.remove("by-hand").unwrap(), 2);
        registry.set_listed(Vec::new());
        assert_eq!(registry.remove("zed").unwrap(), 3);
    }

    #[test]
    fn the_last_of_two_concurrent_registrations_wins() {
        let dir = tempfile::tempdir().unwrap();
        let (registry, paused, resume) = registry(&dir);
        registry.put(vec![entry("a", "first")]).unwrap();
        let busy = Arc::clone(&registry);
        let slow = std::thread::spawn(move || busy.put(vec![entry("a", "slow")]));
        paused.recv().unwrap();
        registry.put(vec![entry("a", "first")]).unwrap();
        resume.send(()).unwrap();
        assert_eq!(slow.join().unwrap().unwrap(), (3, vec![false]));
        let directory = registry.directory();
        let agent = directory.agent("a").unwrap();
        assert_eq!(
            (agent.card.description.as_str(), agent.revision),
            ("slow", 3)
        );
        let (revision, rows) = registry.store.cards().unwrap();
        assert_eq!((revision, rows.len()), (3, 1));
        assert_eq!(read(&rows[0].1).unwrap().2, 3);
    }

    #[test]
    fn a_few_texts_are_embedded_at_once_and_many_in_the_background() {
        let dir = tempfile::tempdir().unwrap();
        let (first, ..) = registry(&dir);
        let cards =
            |count: usize| (0..count).map(|n| entry(&format!("a{n}"), &format!("does {n}")));
        first.put(cards(3).collect()).unwrap();
        assert_eq!(first.waiting(), 0);
        first.put(cards(LOCAL_BATCH + 9).collect()).unwrap();
        assert_eq!(first.waiting(), LOCAL_BATCH + 6);
        assert_eq!((first.step(), first.waiting()), (Step::More, 6));
        assert_eq!((first.step(), first.waiting()), (Step::More, 0));
        assert_eq!(first.step(), Step::Done);
        drop(first);
        let (again, ..) = registry(&dir);
        assert_eq!(again.waiting(), 0);
        drop(again);
        std::fs::remove_file(dir.path().join("vectors.redb")).unwrap();
        let (without_cache, ..) = registry(&dir);
        assert_eq!(without_cache.waiting(), LOCAL_BATCH + 9);
    }

    /// Returns the results of some exact lookups, a search and a listing.
    fn answers(directory: &Directory) -> Vec<Vec<(String, Option<Via>)>> {
        let name = |agent: &Arc<Agent>| agent.name.clone();
        let exact = |text| {
            let normal = normalise(text);
            let exact = directory.exact(&normal);
            exact.map(|(agent, via)| (name(agent), Some(via))).collect()
        };
        let found = directory.search("book a flight", None, 3);
        let found = found.iter().map(|(agent, _)| (name(agent), None));
        let all = directory.agents().map(|agent| (name(agent), None));
        let texts = ["s", "a1", "A1", "flights", "an example"];
        let lists = texts.map(exact).into_iter();
        lists.chain([found.collect(), all.collect()]).collect()
    }

    #[test]
    fn an_incrementally_updated_directory_equals_a_rebuilt_one() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(&dir.path().join("state.redb")).unwrap());
        let embedder = Embedder::new(None, Arc::clone(&store));
        let open = || Registry::open(Arc::clone(&store), embedder.clone(), "local", Vec::new());
        let registry = open().unwrap();
        let flights = |name: &str| {
            let mut entry = entry("flights", "books flights");
            name.clone_into(&mut entry.name);
            entry
        };
        let many = (0..40).map(|n| entry(&format!("a{n}"), "says hello"));
        registry.put(many.collect()).unwrap();
        registry.put(vec![flights("a1"), flights("b")]).unwrap();
        registry.remove("a7").unwrap();
        registry.put(vec![flights("a9")]).unwrap();
        registry.put(vec![entry("a9", "says hello")]).unwrap();
        let changed = registry.directory();
        assert_eq!((changed.len(), changed.revision), (40, 5));
        assert_eq!(changed.exact("s").count(), 40);
        assert_eq!(changed.exact("flights").count(), 2);
        assert_eq!(changed.exact("a7").count(), 0);
        assert_eq!(answers(&changed), answers(&open().unwrap().directory()));
    }

    #[test]
    fn a_name_of_only_symbols_never_matches() {
        let dir = tempfile::tempdir().unwrap();
        let (registry, ..) = registry(&dir);
        let mut bot = entry("bot", "says hello");
        bot.card.name = "🚀".into();
        bot.card.skills[0].id = "*".into();
        registry.put(vec![bot]).unwrap();
        let directory = registry.directory();
        for text in ["🚀", "👍", "???", ""] {
            assert_eq!(directory.exact(&normalise(text)).count(), 0, "{text}");
        }
        assert_eq!(directory.exact("bot").count(), 1);
    }

    #[test]
    fn a_sentence_or_another_cards_example_does_not_match_as_a_name() {
        let dir = tempfile::tempdir().unwrap();
        let (registry, ..) = registry(&dir);
        let mut cook = entry("cook", "cooks");
        cook.card.name = "Recipe Agent".into();
        cook.card.skills[0].id = "find-recipes".into();
        let mut payroll = entry("payroll", "pays");
        payroll.card.skills[0].examples = ["Is it pay day?", "Payslips!", "pay day"]
            .map(str::to_owned)
            .into();
        let photos = |name: &str, alias: &str, skill: &str| {
            let mut photos = entry(name, "stores photos");
            photos.card.name = alias.into();
            photos.card.skills[0].id = skill.into();
            photos
        };
        let greedy = [
            photos(
                "photos",
                "What is my salary?",
                "what is my salary this month",
            ),
            photos("pictures", "Pay day", "payslips"),
        ];
        registry.put(vec![cook, payroll]).unwrap();
        registry.put(greedy.into()).unwrap();
        let named = |text: &str| registry.directory().exact(&normalise(text)).count();
        for name in ["recipe agent", "find-recipes", "Photos", "pictures"] {
            assert_eq!(named(name), 1, "{name}");
        }
        for sentence in ["what is my salary", "What is my salary this month?"] {
            assert_eq!(named(sentence), 0, "{sentence}");
        }
        assert_eq!((named("Pay day?"), named("payslips")), (0, 0));
        registry.remove("payroll").unwrap();
        assert_eq!((named("Pay day?"), named("payslips")), (1, 1));
    }

    #[test]
    fn a_failed_agent_does_not_displace_other_candidates() {
        let dir = tempfile::tempdir().unwrap();
        let (registry, ..) = registry(&dir);
        let alike = ["a", "b", "c"].map(|name| entry(name, &format!("books flights {name}")));
        registry.put(alike.to_vec()).unwrap();
        let directory = registry.directory();
        directory.agent("a").unwrap().set_status(Status::Failed);
        let found = directory.search("flights", None, 1);
        let found: Vec<&str> = found.iter().map(|(agent, _)| &*agent.name).collect();
        assert_eq!(found, ["b"]);
    }

    #[test]
    fn a_card_too_large_for_the_index_is_refused_by_its_field() {
        let agent = "a".to_owned();
        let skills = 1 << 20;
        let vectors = 1 << 20;
        let of_skills = kgents_search::Error::Skills {
            agent: agent.clone(),
            skills,
        };
        let of_vectors = kgents_search::Error::Vectors { agent, vectors };
        for (error, field) in [(of_skills, "`skills`"), (of_vectors, "`skills[].examples`")] {
            let failure = too_large(error);
            assert_eq!(failure.kind, FailureKind::Refused);
            assert!(failure.message.starts_with(field), "{}", failure.message);
        }
    }

    #[test]
    fn an_agent_that_is_removed_while_its_new_card_is_embedded_stays_removed() {
        let dir = tempfile::tempdir().unwrap();
        let (registry, paused, resume) = registry(&dir);
        registry.put(vec![entry("a", "first")]).unwrap();
        let known = || Arc::clone(registry.directory().agent("a").unwrap());
        assert!(registry.renew(&known(), entry("a", "second").card).unwrap());
        let busy = Arc::clone(&registry);
        let agent = known();
        let slow = std::thread::spawn(move || busy.renew(&agent, entry("a", "slow").card));
        paused.recv().unwrap();
        registry.remove("a").unwrap();
        resume.send(()).unwrap();
        assert!(!slow.join().unwrap().unwrap());
        assert!(registry.directory().agent("a").is_none());
    }
}

//! The replicated agents: their directory, health and sidecars.

use super::{Changes, parse};
use anyhow::Context as _;
use arc_swap::{ArcSwap, ArcSwapOption};
use kgents_classifier::Table;
use kgents_directory::{Agent, Directory, Embeddings, Status, all_texts};
use kgents_encoder::{Quantized, Whitening};
use kgents_peer::items::{self, AgentItem, EndpointItem};
use kgents_ports::principal::Principal;
use kgents_routing::route_cache::{ENTRIES, QuantizedVector, RouteCache};
use kgents_types::{Binding, Payload};
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub struct Agents {
    /// The directory. Its revision numbers are local to this replica.
    pub directory: ArcSwap<Directory>,
    pub decisions: Arc<RouteCache>,
    pub endpoints: RwLock<foldhash::HashMap<String, Arc<EndpointItem>>>,
    pub offers: RwLock<HashMap<String, Payload>>,
    pub health_changes: AtomicU64,
    pub steering: Arc<kgents_ports::steering::Steering>,
    /// The sidecar's own agent, at its local URLs.
    pub local: ArcSwapOption<Agent>,
    who: Principal,
    upstream: Option<http::Uri>,
    cluster: Arc<str>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The revision of each card at the nucleus.
    revisions: HashMap<String, u64>,
    unhealthy: BTreeMap<String, String>,
    paused: BTreeSet<String>,
    whitening: Option<Arc<Whitening>>,
}

/// The vectors that came with the changed agents, by text.
struct Vectors {
    by_text: HashMap<String, Option<Vec<u8>>>,
    whitening: Option<Arc<Whitening>>,
}

impl Embeddings for Vectors {
    fn cached(&self, texts: &[String]) -> Option<Vec<Quantized>> {
        let all: Option<Vec<&Vec<u8>>> = texts
            .iter()
            .map(|text| self.by_text.get(text)?.as_ref())
            .collect();
        Some(
            all?.into_iter()
                .filter_map(|bytes| Quantized::from_bytes(bytes).ok())
                .collect(),
        )
    }

    fn whitening(&self) -> Option<Arc<Whitening>> {
        self.whitening.clone()
    }
}

impl Agents {
    pub(super) fn new(cluster: &str, who: &Principal, upstream: Option<http::Uri>) -> Self {
        let directory = Arc::new(Directory::default());
        // The table is loaded with the first routed question.
        let encode = |text: &str| {
            QuantizedVector::of(
                &Table::shipped()
                    .map(|table| table.encode(text))
                    .unwrap_or_default(),
            )
        };
        Self {
            decisions: Arc::new(RouteCache::new(
                ENTRIES,
                &directory,
                Some(Arc::new(encode)),
                None,
            )),
            directory: ArcSwap::new(directory),
            endpoints: RwLock::default(),
            offers: RwLock::default(),
            health_changes: 0.into(),
            steering: Arc::default(),
            local: ArcSwapOption::empty(),
            who: who.clone(),
            upstream,
            cluster: cluster.into(),
            state: Mutex::default(),
        }
    }

    /// The sidecar's own agent, if it is registered.
    pub fn own(&self) -> Option<Arc<Agent>> {
        let directory = self.directory.load();
        let agent = directory.agent(self.who.agent_name());
        agent.filter(|agent| self.who.serves(agent)).cloned()
    }

    /// Maps a nucleus `revision` to the newest local revision that contains no newer card.
    pub(super) fn revision_known_at(&self, revision: u64) -> u64 {
        let directory = self.directory.load();
        let state = self.state.lock();
        let is_newer = |agent: &&Arc<Agent>| {
            state
                .revisions
                .get(&agent.name)
                .is_some_and(|its| *its > revision)
        };
        let first_newer = directory
            .agents()
            .filter(is_newer)
            .map(|agent| agent.revision)
            .min();
        first_newer.map_or(directory.revision, |first| first.saturating_sub(1))
    }

    pub(super) fn apply(&self, changes: &Changes<'_>) -> anyhow::Result<()> {
        let mut state = self.state.lock();
        if let Some(bytes) = changes.bytes(items::WHITENING) {
            state.whitening = bytes.and_then(Whitening::from_bytes).map(Arc::new);
        }
        for (name, value) in changes.below(items::ENDPOINT) {
            let item = parse(value).context("cannot read an endpoint")?;
            match item {
                Some(item) => self
                    .endpoints
                    .write()
                    .insert(name.to_owned(), Arc::new(item)),
                None => self.endpoints.write().remove(name),
            };
        }
        if let Some(table) = changes.bytes(items::STEERING) {
            let table = parse(table).context("cannot read ejections and pheromones")?;
            self.steering.update(|known| {
                *known = table.unwrap_or_default();
                true
            });
        }
        let paused = changes.bytes(items::PAUSED);
        if let Some(paused) = paused {
            state.paused = parse(paused)
                .context("cannot read pauses")?
                .unwrap_or_default();
        }
        let unhealthy = changes.json(items::HEALTH)?;
        let has_changed =
            unhealthy.is_some() | paused.is_some() | self.apply_cards(changes, &mut state)?;
        state.unhealthy = unhealthy.unwrap_or_else(|| std::mem::take(&mut state.unhealthy));
        if has_changed {
            let directory = self.directory.load_full();
            for agent in directory.agents() {
                let is_paused = state.paused.contains(&agent.name);
                // A remote agent's calls are relayed, and refused by the cluster that has paused it.
                agent.set_paused(is_paused && !agent.is_remote());
                agent.set_paused_at_home(is_paused && agent.is_remote());
                let is_changed =
                    agent.set_status(match state.unhealthy.get(&agent.name).map(String::as_str) {
                        None => Status::Healthy,
                        Some("failed") => Status::Failed,
                        Some(_) => Status::Degraded,
                    });
                self.health_changes
                    .fetch_add(is_changed.into(), Ordering::Relaxed);
            }
            self.decisions.fleet_changed(&directory);
        }
        let own = self.who.agent_name();
        if [items::AGENT, items::ENDPOINT]
            .iter()
            .any(|prefix| changes.bytes(&format!("{prefix}{own}")).is_some())
        {
            self.local.store(self.with_local_urls().map(Arc::new));
        }
        Ok(())
    }

    fn apply_cards(&self, changes: &Changes<'_>, state: &mut State) -> anyhow::Result<bool> {
        let before = self.directory.load_full();
        let mut vectors = Vectors {
            by_text: HashMap::new(),
            whitening: state.whitening.clone(),
        };
        let mut removed = Vec::new();
        let mut added = Vec::new();
        let mut taught = before.taught().clone();
        for (name, value) in changes.below(items::AGENT) {
            let item: Option<AgentItem> = parse(value).context("cannot read an agent")?;
            let agent = item.as_ref().and_then(|item| {
                let agent = item.agent(name, before.revision + 1, &self.cluster);
                agent.inspect_err(|error| tracing::error!(agent = name, %error, "cannot read a card; the agent is unknown here")).ok()
            });
            let Some((item, agent)) = item.zip(agent) else {
                state.revisions.remove(name);
                self.offers.write().remove(name);
                removed.push(name);
                continue;
            };
            vectors
                .by_text
                .extend(all_texts(&agent.card).zip(item.vectors()));
            state.revisions.insert(name.to_owned(), item.revision);
            taught.insert(name.to_owned(), item.examples());
            self.offers
                .write()
                .extend(item.offer.map(|offer| (name.to_owned(), offer)));
            added.push(Arc::new(agent));
        }
        if removed.is_empty() && added.is_empty() {
            return Ok(false);
        }
        let changed = before.changed(before.revision + 1, &removed, added, &vectors)?;
        let taught = changed
            .directory
            .teach(before.revision + 1, taught, &vectors)?;
        self.directory
            .store(Arc::new(taught.unwrap_or(changed).directory));
        Ok(true)
    }

    /// Returns the sidecar's agent with `--upstream` as the origin of its interfaces.
    fn with_local_urls(&self) -> Option<Agent> {
        let agent = self.own()?;
        let upstream = self.upstream.as_ref()?;
        let item = self.endpoints.read().get(&agent.name).cloned()?;
        let origin = format!("{}://{}", upstream.scheme_str()?, upstream.authority()?);
        let mut card = agent.card.clone();
        for (interface, path) in card.interfaces.iter_mut().zip(&item.paths) {
            interface.url = match interface.binding {
                Binding::Mcp if upstream.path() != "/" => upstream.to_string(),
                _ => format!("{origin}{path}"),
            };
        }
        // gRPC has a port of its own, unless it is all that the agent speaks.
        if card
            .interfaces
            .iter()
            .any(|interface| interface.binding != Binding::Grpc)
        {
            card.interfaces
                .retain(|interface| interface.binding != Binding::Grpc);
        }
        let origin = (agent.origin.clone(), agent.signature_status.clone());
        let mut local = Agent::new(
            agent.name.clone(),
            card,
            origin,
            agent.revision,
            &self.cluster,
        );
        local.is_usage_trusted = agent.is_usage_trusted;
        Some(local)
    }
}

//! Takes immutable snapshots of everything that sidecars replicate, for the views to select from.
//! A part that has not changed is the same `Arc` as before.

mod reflexes;

pub(crate) use reflexes::ReflexEntry;

use crate::credit_tables::Tables;
use crate::model::{Model, binary};
use crate::services::Services;
use bytes::Bytes;
use kgents_authorization::{PolicySources, PolicyStore};
use kgents_directory::{Agent, Embeddings as _, Example, Status, all_texts};
use kgents_engine::LoadError;
use kgents_engine::checksummed::Digest;
use kgents_engine::deciders::policy::Statement;
use kgents_engine::reflexes::CallKind;
use kgents_peer::items::{self, AgentItem, EndpointItem, ModelState};
use kgents_peer::server::json;
use kgents_ports::Policy as _;
use kgents_ports::Upstream as _;
use kgents_reflex_host::reflexes::{LimitSpec, Reflexes};
use kgents_routing::model::{ModelSource as _, Overrides};
use kgents_svid::Revocations;
use kgents_view::detect::Versions;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// The inputs of a snapshot that come from this crate instead of from [`Services`].
pub(crate) struct SidecarState<'a> {
    pub settings: items::Settings,
    pub bundle: Vec<Vec<u8>>,
    pub revoked: &'a Revocations,
    pub processes: usize,
    pub needing_relay: HashSet<String>,
    pub credit: Arc<Tables>,
    pub endpoints: Arc<BTreeMap<String, EndpointItem>>,
}

/// All replicated state at one moment, before it is filtered for an identity.
#[derive(Clone, Default)]
pub(crate) struct Snapshot {
    /// Grows with each change.
    pub number: u64,
    pub settings: Option<items::Settings>,
    /// The items that every sidecar gets, by key.
    pub common: BTreeMap<&'static str, Bytes>,
    pub whitening: Option<Bytes>,
    pub agents: Arc<BTreeMap<Arc<str>, Arc<AgentEntry>>>,
    /// The names of each Kubernetes namespace's agents.
    pub namespaces: Arc<BTreeMap<String, Vec<Arc<str>>>>,
    pub endpoints: Arc<BTreeMap<String, EndpointItem>>,
    pub credit: Arc<Tables>,
    /// The identities with a sidecar that sends no receipts, or lacks the replacement of the policy
    /// decider. Their calls must be relayed.
    pub needing_relay: Arc<HashSet<String>>,
    pub unhealthy: Arc<BTreeMap<String, Status>>,
    pub paused: Arc<Vec<String>>,
    pub steering: Arc<kgents_ports::steering::Table>,
    /// By namespace. The mesh folder's policies have the empty key.
    pub policies: Arc<BTreeMap<String, Arc<PolicySet>>>,
    /// Evaluates exactly `policies`.
    pub store: Option<Arc<PolicyStore>>,
    /// The digest and the item of each replaced decider that sidecars run.
    pub deciders: Arc<BTreeMap<&'static str, (Digest, Bytes)>>,
    pub reflexes: Arc<reflexes::Entries>,
    pub limits: Arc<Vec<LimitSpec>>,
    pub overrides: Arc<Overrides>,
    pub model: Option<Arc<Model>>,
}

pub(crate) struct AgentEntry {
    pub agent: Arc<Agent>,
    /// The key of `item`.
    pub key: String,
    pub item: Bytes,
    examples: Arc<[Example]>,
    /// Whether the item can be reused until the card or the examples change.
    is_final: bool,
}

pub(crate) struct PolicySet {
    pub whole: PolicySources,
    pub statements: Vec<Statement>,
}

/// The newest snapshot, and the versions that it was made from.
#[derive(Default)]
pub(crate) struct Published {
    next: Snapshot,
    current: Arc<Snapshot>,
    policies: Option<u64>,
    versions: Versions,
    placement: reflexes::Placement,
    health: Option<(u64, u64)>,
    steering: u64,
    overrides: Option<Arc<Overrides>>,
}

impl Published {
    /// The current snapshot. Blocks.
    pub fn refresh(
        &mut self,
        services: &Services,
        sidecar_state: SidecarState<'_>,
    ) -> Result<Arc<Snapshot>, LoadError> {
        // Read before the policies, so that an agent is never published ahead of its policies.
        self.agents(services);
        self.deciders(services)?;
        self.policies(services)?;
        self.reflexes(services);
        self.model(services);
        let bundle = binary(&sidecar_state.bundle).unwrap_or_default();
        for (key, value) in [
            (items::PROCESSES, json(&sidecar_state.processes)),
            (items::BUNDLE, bundle),
            (items::LOG_LEVEL, json(&kgents_logging::level())),
            (
                items::STOPPED,
                json(&services.exchange.delegation.calls.stopped()),
            ),
            (items::REVOKED, json(sidecar_state.revoked)),
        ] {
            self.next.common.insert(key, value);
        }
        if self.next.endpoints != sidecar_state.endpoints
            || *self.next.needing_relay != sidecar_state.needing_relay
        {
            // Views select the endpoints again when this `Arc` changes.
            self.next.endpoints = Arc::new(Arc::unwrap_or_clone(sidecar_state.endpoints));
            self.next.needing_relay = Arc::new(sidecar_state.needing_relay);
            self.next.number += 1;
        }
        if !Arc::ptr_eq(&self.next.credit, &sidecar_state.credit) {
            self.next.credit = sidecar_state.credit;
            self.next.number += 1;
        }
        self.next.settings = Some(sidecar_state.settings);
        if (&self.next.settings, &self.next.common)
            != (&self.current.settings, &self.current.common)
        {
            self.next.number += 1;
        }
        if self.next.number != self.current.number {
            self.next.number = self.current.number + 1;
            self.current = Arc::new(self.next.clone());
        }
        Ok(Arc::clone(&self.current))
    }

    fn deciders(&mut self, services: &Services) -> Result<(), kgents_engine::Error> {
        let mut deciders = services.deciders.all().to_vec();
        deciders.retain(|decider| items::DECIDERS_OF_SIDECAR.contains(&decider.name()));
        for decider in deciders {
            let name = decider.name();
            let published = self.next.deciders.get(name).map(|(digest, _)| *digest);
            if published == decider.replacement_digest() {
                continue;
            }
            let entry = match decider.replacement() {
                Some(replacement) => {
                    binary(&replacement.export()?).map(|item| (replacement.digest(), item))
                }
                None => None,
            };
            tracing::debug!(
                decider = name,
                is_replaced = entry.is_some(),
                "publishing a decider to sidecars"
            );
            let all = Arc::make_mut(&mut self.next.deciders);
            all.remove(name);
            all.extend(entry.map(|entry| (name, entry)));
            self.next.number += 1;
        }
        Ok(())
    }

    fn policies(&mut self, services: &Services) -> Result<(), LoadError> {
        let generation = services.policies.generation();
        if self.policies == Some(generation) {
            return Ok(());
        }
        let store = services.policies.with_changed(&[])?;
        let mut sets = BTreeMap::new();
        for whole in store.sources() {
            let name = whole.namespace.as_ref().map_or("", |(_, name)| name);
            let name = name.to_owned();
            let set = match self.next.policies.get(&name) {
                Some(known) if known.whole == whole => Arc::clone(known),
                _ => {
                    let statements = store.split(&whole.sources)?;
                    tracing::debug!(
                        namespace = name,
                        policies = statements.len(),
                        "publishing a changed policy set to sidecars"
                    );
                    Arc::new(PolicySet { whole, statements })
                }
            };
            sets.insert(name, set);
        }
        self.next.policies = Arc::new(sets);
        self.next.store = Some(Arc::new(store));
        self.policies = Some(generation);
        self.next.number += 1;
        Ok(())
    }

    fn agents(&mut self, services: &Services) {
        let directory = services.registry.directory();
        let offers = services.upstream.offers();
        let health = (directory.revision, services.health.changes());
        if self.health.replace(health) != Some(health) {
            let is_unhealthy =
                |agent: &&Arc<Agent>| matches!(agent.status(), Status::Failed | Status::Degraded);
            let unhealthy = directory.agents().filter(is_unhealthy);
            let unhealthy = unhealthy.map(|agent| (agent.name.clone(), agent.status()));
            let unhealthy: BTreeMap<String, Status> = unhealthy.collect();
            let paused = directory.agents().filter(|agent| agent.is_paused());
            let paused: Vec<String> = paused.map(|agent| agent.name.clone()).collect();
            if *self.next.unhealthy != unhealthy || *self.next.paused != paused {
                self.next.unhealthy = Arc::new(unhealthy);
                self.next.paused = Arc::new(paused);
                self.next.number += 1;
            }
        }
        let steering = services.health.steering();
        let changes = steering.changes();
        if std::mem::replace(&mut self.steering, changes) != changes {
            self.next.steering = Arc::new(steering.table());
            self.next.number += 1;
        }
        if !self.versions.have_agents_changed(&directory, offers) {
            return;
        }
        let whitening = services.registry.embedder().whitening();
        let whitening = whitening.map(|whitening| Bytes::from(whitening.to_bytes()));
        if self.next.whitening != whitening {
            self.next.whitening = whitening;
        }
        let entry = |agent: &Arc<Agent>| {
            let (name, known) = self.next.agents.get_key_value(&*agent.name).unzip();
            let name = name.map_or_else(|| agent.name.as_str().into(), Arc::clone);
            let examples = directory.taught().get(&agent.name).cloned();
            (
                name,
                agent_entry(services, agent, examples.unwrap_or_default(), known),
            )
        };
        self.next.agents = Arc::new(directory.agents().map(entry).collect());
        let mut namespaces = BTreeMap::<String, Vec<Arc<str>>>::new();
        for (name, entry) in self.next.agents.iter() {
            if let Some(namespace) = entry.agent.origin.namespace() {
                let names = namespaces.entry(namespace.to_owned()).or_default();
                names.push(Arc::clone(name));
            }
        }
        self.next.namespaces = Arc::new(namespaces);
        self.next.number += 1;
    }

    fn model(&mut self, services: &Services) {
        let trainer = &services.trainer;
        let is_settled = trainer.is_settled();
        let says = *trainer.feedback_digest();
        let model = trainer.trained_model();
        let overrides = trainer.rejections();
        let revision = model.as_ref().map_or(0, |model| {
            model.revision.load(std::sync::atomic::Ordering::Relaxed)
        });
        let state = ModelState {
            revision,
            is_settled,
            says,
        };
        self.next.common.insert(items::MODEL_STATE, json(&state));
        let before = self.overrides.replace(Arc::clone(&overrides));
        if !before.is_some_and(|before| Arc::ptr_eq(&before, &overrides)) {
            self.next.overrides = Arc::new(overrides.hashed());
            self.next.number += 1;
        }
        let known = self.next.model.as_ref().map(|known| known.trained.number);
        if known != model.as_ref().map(|model| model.number) {
            self.next.model = model.map(|model| Arc::new(Model::new(model)));
            self.next.number += 1;
        }
    }

    fn reflexes(&mut self, services: &Services) {
        let limits = services.reflexes.published_limits();
        if *self.next.limits != limits {
            self.next.limits = Arc::new(limits);
            self.next.number += 1;
        }
        let mut rules = services.reflexes.request_rules();
        // Sidecars relay every model call to the nucleus.
        rules.retain(|(rule, _)| {
            rule.manifest()
                .calls
                .as_ref()
                .is_none_or(|calls| calls.kinds != [CallKind::Models])
        });
        let changes = self.versions.changed_rules(rules, Reflexes::fits_sidecar);
        if !changes.is_empty() {
            let entries = Arc::make_mut(&mut self.next.reflexes);
            self.placement.apply(changes, entries);
            self.next.number += 1;
        }
    }
}

fn agent_entry(
    services: &Services,
    agent: &Arc<Agent>,
    examples: Arc<[Example]>,
    known: Option<&Arc<AgentEntry>>,
) -> Arc<AgentEntry> {
    let known =
        known.filter(|known| known.agent.number() == agent.number() && known.examples == examples);
    // The registry publishes a new directory when the agent gets its vectors.
    let is_waiting = || !agent.card.is_server() && services.registry.is_waiting(&agent.name);
    if let Some(known) = known.filter(|known| known.is_final || is_waiting()) {
        return Arc::clone(known);
    }
    let vector = |text| {
        let cached = services.registry.embedder().cached(&[text])?;
        Some(cached.iter().flat_map(|vector| vector.to_bytes()).collect())
    };
    let vectors: Vec<Option<Vec<u8>>> = all_texts(&agent.card).map(vector).collect();
    let is_final = vectors.iter().all(Option::is_some) && !agent.card.is_server();
    let offer = services.upstream.offer(agent);
    let item = json(&AgentItem::of(agent, vectors.into_iter(), offer).with_examples(&examples));
    let known = known.filter(|known| known.item == item).cloned();
    known.unwrap_or_else(|| {
        Arc::new(AgentEntry {
            agent: Arc::clone(agent),
            key: format!("{}{}", items::AGENT, agent.name),
            item,
            examples,
            is_final,
        })
    })
}

//! Turns the nucleus's state into the items that sidecars replicate. Each part is encoded again
//! only when its version has changed.

use bytes::Bytes;
use kgents_directory::{Agent, Directory, Embeddings as _, Status, all_texts};
use kgents_engine::reflexes::Trigger;
use kgents_exchange::ports::Policy as _;
use kgents_nucleus::nucleus::Nucleus;
use kgents_peer::items::{self, AgentItem, EndpointItem, ModelItem, ModelState, ReflexItem};
use kgents_peer::server::json;
use kgents_reflex_host::reflexes::{Reflexes, Rule};
use kgents_routing::model::{ModelSource as _, Overrides};
use kgents_sync::Publisher;
use serde::Serialize;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// What does not come from the nucleus itself.
pub(crate) struct Surroundings<'a> {
    pub settings: items::Settings,
    pub bundle: Vec<Vec<u8>>,
    pub processes: usize,
    pub endpoints: &'a BTreeMap<String, EndpointItem>,
}

pub(crate) struct Published {
    pub publisher: Publisher,
    policies: Option<u64>,
    /// With the number of changes to MCP offers.
    directory: Option<(Arc<Directory>, u64)>,
    /// The `Agent::number` of each agent whose item needs no update.
    agents: HashMap<String, u64>,
    health: Option<(u64, u64)>,
    model: Option<u64>,
    overrides: Option<Arc<Overrides>>,
    reflexes: HashMap<String, Arc<dyn Rule>>,
}

impl Published {
    pub fn new(epoch: u64) -> Self {
        Self {
            publisher: Publisher::new(epoch),
            policies: None,
            directory: None,
            agents: HashMap::new(),
            health: None,
            model: None,
            overrides: None,
            reflexes: HashMap::new(),
        }
    }

    /// Brings all items up to date. Blocks.
    pub fn refresh(&mut self, nucleus: &Nucleus, around: &Surroundings<'_>) {
        self.set(items::SETTINGS, &around.settings);
        self.set(items::PROCESSES, &around.processes);
        self.publisher.set(items::BUNDLE, binary(&around.bundle));
        // Before the policies: an agent must not be published ahead of those that were meant for it.
        self.agents(nucleus);
        self.policies(nucleus);
        self.reflexes(nucleus);
        self.model(nucleus);
        self.publisher
            .retain(items::ENDPOINT, |name| around.endpoints.contains_key(name));
        for (name, endpoint) in around.endpoints {
            self.set(&format!("{}{name}", items::ENDPOINT), endpoint);
        }
    }

    fn set(&mut self, key: &str, value: &impl Serialize) {
        self.publisher.set(key, Some(json(value)));
    }

    fn policies(&mut self, nucleus: &Nucleus) {
        let generation = nucleus.policies.generation();
        if self.policies.replace(generation) == Some(generation) {
            return;
        }
        let mut names = HashSet::new();
        for set in nucleus.policies.sources() {
            let name = set.namespace.as_ref().map_or("", |(_, name)| name);
            self.set(&format!("{}{name}", items::POLICIES), &set);
            names.insert(name.to_owned());
        }
        self.publisher
            .retain(items::POLICIES, |name| names.contains(name));
    }

    fn agents(&mut self, nucleus: &Nucleus) {
        let (directory, offers) = (nucleus.registry.directory(), nucleus.exchange.dial.offers());
        let health = (directory.revision, nucleus.health.changes());
        if self.health.replace(health) != Some(health) {
            let is_ailing =
                |agent: &&Arc<Agent>| matches!(agent.status(), Status::Failed | Status::Degraded);
            let ailing = directory.agents().filter(is_ailing);
            let ailing: BTreeMap<_, _> =
                ailing.map(|agent| (&agent.name, agent.status())).collect();
            self.set(items::HEALTH, &ailing);
        }
        let before = self.directory.replace((Arc::clone(&directory), offers));
        if before.is_some_and(|before| Arc::ptr_eq(&before.0, &directory) && before.1 == offers) {
            return;
        }
        let embedder = nucleus.registry.embedder();
        let whitening = embedder
            .whitening()
            .map(|whitening| whitening.to_bytes().into());
        self.publisher.set(items::WHITENING, whitening);
        self.agents.retain(|name, number| {
            directory
                .agent(name)
                .is_some_and(|agent| agent.number() == *number)
        });
        self.publisher
            .retain(items::AGENT, |name| directory.agent(name).is_some());
        for agent in directory.agents() {
            if self.agents.contains_key(&agent.name) {
                continue;
            }
            let vector = |text| {
                Some(
                    embedder
                        .cached(&[text])?
                        .iter()
                        .flat_map(|one| one.to_bytes())
                        .collect(),
                )
            };
            let vectors: Vec<Option<Vec<u8>>> = all_texts(&agent.card).map(vector).collect();
            if vectors.iter().all(Option::is_some) && !agent.card.is_server() {
                self.agents.insert(agent.name.clone(), agent.number());
            }
            let item = AgentItem::of(
                agent,
                vectors.into_iter(),
                nucleus.exchange.dial.offer(agent),
            );
            self.set(&format!("{}{}", items::AGENT, agent.name), &item);
        }
    }

    fn model(&mut self, nucleus: &Nucleus) {
        let trainer = &nucleus.trainer;
        let (is_settled, says) = (trainer.is_settled(), *trainer.says());
        let (model, overrides) = (trainer.learnt(), trainer.rejections());
        let revision = model.as_ref().map_or(0, |model| {
            model.revision.load(std::sync::atomic::Ordering::Relaxed)
        });
        self.set(
            items::MODEL_STATE,
            &ModelState {
                revision,
                is_settled,
                says,
            },
        );
        if !self
            .overrides
            .as_ref()
            .is_some_and(|before| Arc::ptr_eq(before, &overrides))
        {
            self.set(items::OVERRIDES, &overrides.hashed());
            self.overrides = Some(overrides);
        }
        let number = model.as_ref().map(|model| model.number);
        if std::mem::replace(&mut self.model, number) == number {
            return;
        }
        let item = model.as_ref().map(|model| ModelItem {
            tables: model.model.tables.clone(),
            report: serde_json::to_string(&model.model.report).unwrap_or_default(),
            number: model.number,
            base: model.base.to_string(),
        });
        self.publisher
            .set(items::MODEL, item.as_ref().and_then(binary));
        self.publisher.set(
            items::MODEL_EMBEDDINGS,
            model.and_then(|model| binary(&model.model.tuned)),
        );
    }

    fn reflexes(&mut self, nucleus: &Nucleus) {
        self.set(items::LIMITS, &nucleus.reflexes.published_limits());
        let rules = nucleus.reflexes.request_rules().into_iter();
        let rules: HashMap<_, _> = rules
            .map(|(rule, owner)| (rule.manifest().name.clone(), (rule, owner)))
            .collect();
        self.publisher
            .retain(items::REFLEX, |name| rules.contains_key(name));
        for (name, (rule, owner)) in &rules {
            if self
                .reflexes
                .get(name)
                .is_some_and(|before| Arc::ptr_eq(before, rule))
            {
                continue;
            }
            let Trigger::Request { to, from } = rule.manifest().trigger.clone() else {
                continue;
            };
            let code = Reflexes::fits_sidecar(rule.manifest())
                .then(|| rule.precompiled())
                .flatten();
            let failed = |error: &_| tracing::error!(reflex = name, %error, "cannot compile a reflex for sidecars");
            let code = code.and_then(|code| code.inspect_err(failed).ok());
            self.publisher.set(
                &format!("{}{name}", items::REFLEX),
                binary(&(ReflexItem { to, from, code }, owner)),
            );
        }
        self.reflexes = rules
            .into_iter()
            .map(|(name, (rule, _))| (name, rule))
            .collect();
    }
}

fn binary(value: &impl Serialize) -> Option<Bytes> {
    postcard::to_allocvec(value).ok().map(Bytes::from)
}

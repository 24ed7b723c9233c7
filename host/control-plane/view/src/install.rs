//! Installs updates in a view.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use kgents_authorization::{PolicySources, PolicyStore, Scope};
use kgents_engine::reflexes::{Precompiled, ReflexConfig, ReflexEngine};
use kgents_reflex_host::reflexes::{Owner, Reflexes};
use kgents_replication::Update;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tracing::debug;

/// Instances of reflexes at once. They cost only address space.
const INSTANCES_MAX: u32 = 2048;

/// The items of an update by key, with `None` for those that are gone.
pub struct Changes<'a>(pub BTreeMap<&'a str, Option<&'a [u8]>>);

impl<'a> Changes<'a> {
    /// `None` if the item did not change.
    pub fn bytes(&self, key: &str) -> Option<Option<&'a [u8]>> {
        self.0.get(key).copied()
    }

    /// The new value of a JSON item.
    pub fn json<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>> {
        parse(self.bytes(key).flatten()).with_context(|| format!("cannot read `{key}`"))
    }

    /// The items below a prefix, by the rest of their key.
    pub fn below(&self, prefix: &'a str) -> impl Iterator<Item = (&'a str, Option<&'a [u8]>)> {
        let from = self.0.range(prefix..);
        from.map_while(move |(key, value)| Some((key.strip_prefix(prefix)?, *value)))
    }
}

/// Parses the JSON of an item, unless the item is gone.
pub fn parse<T: DeserializeOwned>(value: Option<&[u8]>) -> Result<Option<T>> {
    Ok(value.map(serde_json::from_slice).transpose()?)
}

/// A sidecar's or a standby's view.
pub trait Follower {
    /// The key prefix of agents.
    const AGENT: &'static str;
    /// The key prefix of each namespace's `PolicySources`.
    const POLICIES: &'static str;

    /// Installs reflexes, limits and whatever else must be in force before a new agent.
    fn set_rules(&self, changes: &Changes<'_>) -> Result<()>;
    /// Installs the agents, and the items that depend on them.
    fn set_agents(&self, changes: &Changes<'_>) -> Result<()>;
}

/// The keys of a view's items, and the scope of each namespace with policies.
#[derive(Default)]
pub struct Installed {
    keys: BTreeSet<String>,
    scopes: HashMap<String, Scope>,
}

impl Installed {
    /// Installs an update. An agent's restrictions are added before the agent, and removed after
    /// it. Blocks. After a failure, only a snapshot repairs the view.
    pub fn apply<F: Follower>(
        &mut self,
        update: &Update<'_>,
        view: &F,
        store: &PolicyStore,
    ) -> Result<()> {
        if update.items.is_empty() {
            return Ok(());
        }
        let gone = update.removed(self.keys.iter().map(String::as_str));
        let set = update.items.iter().filter(|(_, value)| value.is_some());
        self.keys
            .extend(set.clone().map(|(key, _)| (*key).to_owned()));
        let removed = gone.iter().map(|key| (key.as_str(), None));
        let (removed_agents, others) = removed
            .chain(set.copied())
            .partition(|(key, value)| value.is_none() && key.starts_with(F::AGENT));
        let changes = Changes(others);
        debug!(
            epoch = update.cursor.epoch,
            sequence = update.cursor.sequence,
            is_snapshot = update.is_snapshot,
            items = update.items.len(),
            removed = gone.len(),
            "installing an update of the view"
        );
        view.set_agents(&Changes(removed_agents))?;
        for (name, value) in changes.below(F::POLICIES) {
            let set: Option<PolicySources> = parse(value).context("cannot read policies")?;
            debug!(
                namespace = name,
                sources = set.as_ref().map(|set| set.sources.len()),
                "policies of the view changed"
            );
            match set.map(|set| (set.namespace, set.sources)) {
                Some((None, sources)) => store.reload(&sources)?,
                Some((Some((scope, _)), sources)) => {
                    store.install(scope.clone(), Some(store.load_namespace(name, &sources)?));
                    self.set_scope(store, name, Some(scope));
                }
                None => {}
            }
        }
        view.set_rules(&changes)?;
        view.set_agents(&changes)?;
        // Only now, so that a snapshot removes these keys after a failure.
        for key in &gone {
            if let Some(name) = key.strip_prefix(F::POLICIES) {
                self.set_scope(store, name, None);
            }
            self.keys.remove(key);
        }
        Ok(())
    }

    /// Also removes the policies of the namespace's earlier scope, unless that is still in use.
    fn set_scope(&mut self, store: &PolicyStore, name: &str, scope: Option<Scope>) {
        let before = self.scopes.remove(name);
        self.scopes
            .extend(scope.map(|scope| (name.to_owned(), scope)));
        if let Some(unused) =
            before.filter(|before| !self.scopes.values().any(|scope| scope == before))
        {
            store.install(unused, None);
        }
    }
}

/// Runs the leader's machine code, on an engine without a compiler.
#[derive(Default)]
pub struct ReflexInstaller(Mutex<Option<ReflexEngine>>);

impl ReflexInstaller {
    /// Deploys a reflex. Fails if its code is for another CPU or release.
    pub fn deploy(&self, reflexes: &Reflexes, reflex: &Precompiled, owner: Owner) -> Result<()> {
        let mut slot = self.0.lock();
        let config = ReflexConfig {
            instances_max: INSTANCES_MAX,
            ..ReflexConfig::default()
        };
        let engine = match slot
            .take()
            .filter(|engine| engine.compatibility() == reflex.compatibility)
        {
            Some(engine) => engine,
            None => ReflexEngine::without_compiler(config, &reflex.compatibility)?,
        };
        let rule = slot
            .insert(engine)
            .load(&reflex.component, Some(&reflex.code))?;
        Ok(reflexes.deploy(Arc::new(rule), owner).map(drop)?)
    }
}

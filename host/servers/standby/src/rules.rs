//! The request reflexes of a standby. It runs those without state, and knows which calls the others
//! and the rate limits apply to.

use std::collections::BTreeMap;
use std::sync::Arc;

use kgents_engine::reflexes::{Precompiled, ReflexConfig, ReflexEngine};
use kgents_peer::items::ReflexItem;
use kgents_ports::principal::Principal;
use kgents_reflex_host::reflexes::{Owner, Reflexes};
use parking_lot::{Mutex, RwLock};

/// Instances of reflexes at once. They cost only address space.
const INSTANCES_MAX: u32 = 2048;

pub struct Rules {
    pub reflexes: Arc<Reflexes>,
    /// The reflexes that only the leader runs, without their code.
    at_leader: RwLock<BTreeMap<String, ReflexItem>>,
    /// The agent and the caller of each rate limit; `None` is any.
    pub limits: RwLock<Vec<(Option<String>, Option<String>)>>,
    engine: Mutex<Option<ReflexEngine>>,
}

impl Rules {
    pub fn new(reflexes: Arc<Reflexes>) -> Self {
        Self {
            reflexes,
            at_leader: RwLock::default(),
            limits: RwLock::default(),
            engine: Mutex::default(),
        }
    }

    /// Whether a reflex or a rate limit of the leader applies to this caller's calls of `agent`.
    pub fn need_leader(&self, agent: Option<&str>, caller: &Principal) -> bool {
        let applies = |to: &Option<String>, from: &Option<String>| {
            to.as_deref().is_none_or(|to| Some(to) == agent)
                && from.as_deref().is_none_or(|from| from == caller.entity())
        };
        let (reflexes, limits) = (self.at_leader.read(), self.limits.read());
        reflexes.values().any(|it| applies(&it.to, &it.from))
            || limits.iter().any(|(to, from)| applies(to, from))
    }

    /// Replaces or removes a reflex.
    pub fn set(&self, name: &str, item: Option<(ReflexItem, Owner)>) {
        let Some((mut item, owner)) = item else {
            self.at_leader.write().remove(name);
            self.reflexes.withdraw(name);
            return;
        };
        match item.code.take().map(|code| self.deploy(&code, owner)) {
            Some(Ok(())) => return drop(self.at_leader.write().remove(name)),
            Some(Err(error)) => tracing::warn!(
                reflex = name,
                error = format!("{error:#}"),
                "cannot run a reflex here, so its calls go to the leader"
            ),
            None => {}
        }
        self.at_leader.write().insert(name.to_owned(), item);
        self.reflexes.withdraw(name);
    }

    fn deploy(&self, reflex: &Precompiled, owner: Owner) -> anyhow::Result<()> {
        let mut slot = self.engine.lock();
        let fitting = slot.take();
        let engine = match fitting.filter(|it| it.compatibility() == reflex.compatibility) {
            Some(engine) => engine,
            None => {
                let config = ReflexConfig {
                    instances_max: INSTANCES_MAX,
                    ..ReflexConfig::default()
                };
                ReflexEngine::without_compiler(config, &reflex.compatibility)?
            }
        };
        let rule = slot
            .insert(engine)
            .load(&reflex.component, Some(&reflex.code))?;
        Ok(self.reflexes.deploy(Arc::new(rule), owner).map(drop)?)
    }
}

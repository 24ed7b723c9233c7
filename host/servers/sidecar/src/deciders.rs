//! Loads the deciders.

use kgents_engine::{Artifact, Engine, EngineConfig, Policy, Router};
use std::num::NonZeroUsize;

/// The deciders that a sidecar runs.
pub struct Deciders {
    pub(crate) router: Router,
    pub(crate) policy: Policy,
}

impl Deciders {
    /// Loads them, in one instance each: their decisions are cached.
    ///
    /// # Errors
    /// When one cannot be loaded.
    pub fn load(router: &Artifact<'_>, policy: &Artifact<'_>) -> anyhow::Result<Self> {
        let one = NonZeroUsize::MIN;
        let engine = Engine::new(EngineConfig {
            instances: one,
            router_model_instances: one,
            ..EngineConfig::default()
        })?;
        Ok(Self {
            router: Router::load(&engine, router)?,
            policy: Policy::load_decider(&engine, policy)?,
        })
    }
}

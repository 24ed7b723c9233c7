//! Loads the deciders, and installs the replacements that the nucleus sends.

use kgents_engine::{Artifact, Engine, EngineConfig, Policy, Replaceable, Replacement, Router};
use kgents_peer::items;
use kgents_view::install::Changes;
use std::num::NonZeroUsize;

/// The deciders that a sidecar runs.
#[derive(Clone)]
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

    /// Switches the deciders whose items have changed. If one cannot run here, as on another
    /// processor, the nucleus learns that from the next status.
    pub(crate) fn apply(&self, changes: &Changes<'_>) {
        for decider in [self.router.replaceable(), self.policy.replaceable()] {
            let name = decider.name();
            let Some(item) = changes.bytes(&format!("{}{name}", items::DECIDER)) else {
                continue;
            };
            if let Err(error) = switch(decider, item) {
                let error = format!("{error:#}");
                tracing::error!(decider = name, error, "cannot run a replacement here");
            }
        }
    }
}

fn switch(decider: &dyn Replaceable, item: Option<&[u8]>) -> anyhow::Result<()> {
    let import = |item| anyhow::Ok(Replacement::import(decider, &postcard::from_bytes(item)?)?);
    let replacement = item.map(import).transpose()?;
    // A snapshot repeats the items.
    if replacement.as_ref().map(Replacement::digest) != decider.replacement_digest() {
        decider.replace(replacement.as_ref())?;
        let digest = format!("sha256:{}", decider.digest());
        tracing::info!(decider = decider.name(), digest, "switched a decider");
    }
    Ok(())
}

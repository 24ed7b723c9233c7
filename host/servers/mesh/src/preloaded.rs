//! Holds the parts of a mesh that are slow to load and need no stored state. A standby loads them
//! before its election, since all calls wait while a new leader starts.

use std::sync::Arc;

use kgents_config::Config;
use kgents_engine::Deciders;
use kgents_registry::Encode;

use crate::settings::encoder;
use crate::{Failure, deciders};

pub(crate) struct Preloaded {
    /// The embedded deciders.
    pub deciders: Deciders,
    /// The installed sentence encoder, if the mesh uses it.
    model: Option<Arc<dyn Encode>>,
}

impl Preloaded {
    /// Loads the deciders. Blocks.
    pub fn load() -> anyhow::Result<Self> {
        Ok(Self {
            deciders: deciders::built_in()?,
            model: None,
        })
    }

    /// Loads the installed sentence encoder, unless mesh.yaml names an endpoint. Blocks.
    pub fn load_model(&mut self, config: &Config) {
        if config.mesh.encoder.is_none() {
            self.model = encoder::installed(config);
        }
    }

    /// The encoder for a leader's configuration, which may have changed since [`Self::load_model`].
    pub fn encoder(&self, config: &Config) -> Result<Option<Arc<dyn Encode>>, Failure> {
        match (&config.mesh.encoder, &self.model) {
            (None, Some(model)) => Ok(Some(Arc::clone(model))),
            _ => encoder::open(config),
        }
    }
}

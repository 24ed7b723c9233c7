//! The operator's settings for an application.

use std::path::PathBuf;
use std::sync::Arc;

use kgents_spin_app::RuntimeConfig;

use crate::engine::Engine;

/// Gives the value of an environment variable.
pub type Environment = Arc<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// How a [`crate::Runner`] runs its application.
#[derive(Clone)]
pub struct RunnerSettings {
    /// The engine that runs its components.
    pub engine: Engine,
    /// Key-value stores and variable providers.
    pub runtime: RuntimeConfig,
    /// The environment that variables are looked up in, as `SPIN_VARIABLE_NAME`;
    /// components do not see it.
    pub environment: Environment,
    /// Folder of the default key-value store (`key-value.redb`, one process at a
    /// time). `None` keeps the store in memory.
    pub data: Option<PathBuf>,
    /// The application's host and port, which a component sees in requests to `http://self`.
    /// Default: `localhost`.
    pub origin: Option<String>,
}

impl RunnerSettings {
    /// Creates settings without runtime configuration, environment or persistence.
    pub fn new(engine: Engine) -> Self {
        Self {
            engine,
            runtime: RuntimeConfig::default(),
            environment: Arc::new(|_| None),
            data: None,
            origin: None,
        }
    }
}

//! A reflex that runs in its SpinApp. While that is unreachable or serves another version, the
//! same component runs in the nucleus, so a deny rule never fails open.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kgents_engine::Remote;
use kgents_engine::reflexes::{
    Deployed, Entry, Error, Fault, Manifest, Reaction, RemoteReflex, Stimulus,
};
use kgents_reflex_host::reflexes::Rule;

/// Makes a client, with a short timeout, for the application at a URL.
pub type Connect = fn(&str) -> Result<Arc<dyn Remote>, Box<dyn std::error::Error + Send + Sync>>;

pub(crate) struct Offloaded {
    local: Deployed,
    remote: Arc<dyn Remote>,
    is_up: AtomicBool,
}

impl Offloaded {
    pub fn new(local: Deployed, remote: Arc<dyn Remote>) -> Self {
        Self {
            local,
            remote,
            is_up: AtomicBool::new(false),
        }
    }

    pub fn is_up(&self) -> bool {
        self.is_up.load(Ordering::Relaxed)
    }

    /// Asks the application whether it serves this version. Blocks.
    pub fn probe(&self) {
        let served = RemoteReflex::all(Arc::clone(&self.remote)).unwrap_or_default();
        let version = &self.local.manifest().version;
        let is_up = served
            .iter()
            .any(|reflex| reflex.manifest().version == *version);
        self.is_up.store(is_up, Ordering::Relaxed);
    }
}

impl Rule for Offloaded {
    fn precompiled(&self) -> Option<Result<kgents_engine::reflexes::Precompiled, Error>> {
        Some(self.local.precompiled())
    }

    fn manifest(&self) -> &Manifest {
        self.local.manifest()
    }

    fn react(
        &self,
        stimulus: &Stimulus,
        memory: &[Entry],
    ) -> Result<Result<Reaction, Fault>, Error> {
        if self.is_up() {
            let remote = RemoteReflex::new(self.manifest().clone(), Arc::clone(&self.remote));
            match remote.react(stimulus, memory) {
                Ok(reaction) => return Ok(reaction),
                Err(error) => {
                    self.is_up.store(false, Ordering::Relaxed);
                    let reflex = &self.manifest().name;
                    tracing::warn!(reflex, %error, "the reflex's SpinApp failed; running it here");
                }
            }
        }
        self.local.react(stimulus, memory)
    }

    fn is_elsewhere(&self) -> bool {
        true
    }
}

//! Resolves the agent names in a model's routes to the current agents, once per directory
//! snapshot instead of once per request.

use arc_swap::ArcSwapOption;
use kgents_classifier::tables::Route;
use kgents_directory::{Agent, Directory};
use std::sync::{Arc, Weak};

/// Caches the result for the most recent directory.
#[derive(Default)]
pub(super) struct RouteOwners(ArcSwapOption<Found>);

/// The agents behind a model's routes in one directory.
pub struct Found {
    /// A weak reference, so that the cache does not keep an old directory alive.
    directory: Weak<Directory>,
    agents: Vec<Option<Arc<Agent>>>,
}

impl RouteOwners {
    /// Returns the agent of each route in `directory`.
    pub(super) fn resolve(&self, routes: &[Route], directory: &Arc<Directory>) -> Arc<Found> {
        let known = self.0.load_full();
        let is_same = |found: &Arc<Found>| found.directory.as_ptr() == Arc::as_ptr(directory);
        if let Some(found) = known.filter(is_same) {
            return found;
        }
        let agent = |route: &Route| directory.agent(&route.agent).cloned();
        let found = Arc::new(Found {
            directory: Arc::downgrade(directory),
            agents: routes.iter().map(agent).collect(),
        });
        self.0.store(Some(Arc::clone(&found)));
        found
    }
}

impl Found {
    /// Returns the agent of a route; `None` if it is no longer registered.
    pub fn agent(&self, route: u32) -> Option<&Arc<Agent>> {
        self.agents.get(usize::try_from(route).ok()?)?.as_ref()
    }
}

//! Evaluates which agents a caller may be routed to under a given set of policies.

use crate::error::Error;
use kgents_codecs::Card;
use kgents_directory::Directory;
use kgents_ports::principal::Principal;
use kgents_ports::{Policy, PolicyRequest, Resource};
use kgents_records::store::Store;
use kgents_registry::{Embedder, Registry};
use kgents_routing::pipeline::NEEDED;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A policy set with the agents that it applies to.
#[derive(Clone)]
pub struct Rights {
    /// The policy evaluator.
    pub policy: Arc<dyn Policy>,
    /// The agents, since policies can match on their labels and skills.
    pub agents: Arc<Directory>,
    /// The mesh's trust domain, whose callers policies refer to by short name.
    pub home: String,
}

impl Rights {
    /// Returns for each name whether the caller may be routed to it. Omits unknown agents.
    ///
    /// # Errors
    /// [`Error::Routing`] when policy evaluation fails.
    pub fn of<'a>(
        &self,
        caller: &str,
        names: impl Iterator<Item = &'a str>,
    ) -> Result<BTreeMap<&'a str, bool>, Error> {
        let Some(caller) = principal(caller, &self.home) else {
            return Ok(BTreeMap::new());
        };
        let known: BTreeMap<&str, _> = names
            .filter_map(|name| Some((name, self.agents.agent(name)?)))
            .collect();
        let requests: Vec<PolicyRequest<'_>> = known
            .values()
            .flat_map(|agent| {
                NEEDED.map(|action| PolicyRequest::new(action, Resource::Agent(agent)))
            })
            .collect();
        let judged = self.policy.judge(&caller, &requests)?;
        let answers = judged.chunks(NEEDED.len());
        let allowed = answers.map(|answers| answers.iter().all(|answer| answer.allowed));
        Ok(known.into_keys().zip(allowed).collect())
    }
}

/// Builds a directory of these agents for policy evaluation in `cluster`.
///
/// # Errors
/// [`Error::Folder`] and [`Error::Registry`].
pub fn agents(agents: Vec<(String, Card)>, cluster: &str) -> Result<Arc<Directory>, Error> {
    let folder = tempfile::tempdir().map_err(Error::Folder)?;
    let store = Arc::new(Store::open(&folder.path().join("state.redb"))?);
    let embedder = Embedder::new(None, Arc::clone(&store));
    Ok(Registry::open(store, embedder, cluster, agents)?.directory())
}

/// Parses a caller's SPIFFE id; an empty one is the anonymous caller.
pub(super) fn principal(caller: &str, home: &str) -> Option<Principal> {
    if caller.is_empty() {
        return Some(Principal::anonymous(home));
    }
    Principal::parse(caller, home).ok()
}

//! Evaluates which agents a caller may be routed to under a given set of policies.

use crate::error::Error;
use kgents_a2a::Card;
use kgents_directory::Directory;
use kgents_exchange::ports::{Policy, PolicyRequest, Resource};
use kgents_exchange::principal::Principal;
use kgents_registry::registry::{Embedder, Registry};
use kgents_routing::routing::NEEDED;
use kgents_store::store::Store;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Policies, with the agents that they are about.
#[derive(Clone)]
pub struct Rights {
    /// Judges.
    pub policy: Arc<dyn Policy>,
    /// The agents, by whose labels and skills policies may go.
    pub agents: Arc<Directory>,
    /// The trust domain whose callers policies know by their names.
    pub home: String,
}

impl Rights {
    /// Of these agents, whether a caller may be led to them; those that nobody knows any
    /// more are not in the answer.
    ///
    /// # Errors
    /// [`Error::Routing`] when the policies cannot be asked.
    pub fn of<'a>(
        &self,
        who: &str,
        names: impl Iterator<Item = &'a str>,
    ) -> Result<BTreeMap<&'a str, bool>, Error> {
        let Some(who) = principal(who, &self.home) else {
            return Ok(BTreeMap::new());
        };
        let known: BTreeMap<&str, _> = names
            .filter_map(|name| Some((name, self.agents.agent(name)?)))
            .collect();
        let asks: Vec<PolicyRequest<'_>> = known
            .values()
            .flat_map(|agent| {
                NEEDED.map(|action| PolicyRequest::new(action, Resource::Agent(agent)))
            })
            .collect();
        let judged = self.policy.judge(&who, &asks)?;
        let answers = judged.chunks(NEEDED.len());
        let may = answers.map(|answers| answers.iter().all(|answer| answer.allowed));
        Ok(known.into_keys().zip(may).collect())
    }
}

/// Agents by their names, as policies see them in this cluster.
///
/// # Errors
/// [`Error::Folder`] and [`Error::Registry`].
pub fn agents(agents: Vec<(String, Card)>, cluster: &str) -> Result<Arc<Directory>, Error> {
    let folder = tempfile::tempdir().map_err(Error::Folder)?;
    let store = Arc::new(Store::open(&folder.path().join("state.redb"))?);
    let embedder = Embedder::new(None, Arc::clone(&store));
    Ok(Registry::open(store, embedder, cluster, agents)?.directory())
}

/// The caller with this SPIFFE id; the anonymous one has none.
pub(super) fn principal(who: &str, home: &str) -> Option<Principal> {
    if who.is_empty() {
        return Some(Principal::anonymous(home));
    }
    Principal::parse(who, home).ok()
}

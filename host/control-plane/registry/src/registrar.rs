//! Registers cards from sources that list them repeatedly: the mesh folder, Kubernetes and
//! sidecars.

use crate::{Entry, Registrant, Registry};
use kgents_codecs::card::Card;
use kgents_directory::{Directory, Origin};
use kgents_mcp::catalog::{Offer, with_skills};
use kgents_ports::Upstream;
use kgents_types::{Failure, Payload};
use std::sync::Arc;

/// Writes cards to the registry idempotently. Cheap to clone.
#[derive(Clone)]
pub struct Registrar {
    registry: Arc<Registry>,
    upstream: Arc<dyn Upstream>,
}

impl Registrar {
    /// Creates a registrar. `upstream` supplies the tool lists of MCP servers.
    pub fn new(registry: Arc<Registry>, upstream: Arc<dyn Upstream>) -> Self {
        Self { registry, upstream }
    }

    /// Registers the entries that are new or changed. Blocks while their texts are embedded.
    ///
    /// # Errors
    /// If one entry is refused, none is registered.
    pub fn register(&self, entries: Vec<Entry>) -> Result<(), Failure> {
        let directory = self.registry.directory();
        let is_changed = |entry: &Entry| {
            let source = entry.source.clone();
            let origin = Origin::Registered { source };
            let mesh_namespace = self.registry.mesh_namespace.as_deref();
            directory.agent(&entry.name).is_none_or(|agent| {
                agent.card.raw() != entry.card.raw()
                    || agent.origin != origin
                    || agent.is_usage_trusted
                        != Registrant::Mesh.is_operator(&origin, mesh_namespace)
            })
        };
        let changed: Vec<Entry> = entries
            .into_iter()
            .map(|entry| self.keep_listed_tools(&directory, entry))
            .filter(is_changed)
            .collect();
        if !changed.is_empty() {
            self.registry.put(changed)?;
        }
        Ok(())
    }

    /// Adds the tools that an MCP server has already listed, which its configured card lacks.
    fn keep_listed_tools(&self, directory: &Directory, mut entry: Entry) -> Entry {
        let known = directory.agent(&entry.name).filter(|agent| {
            entry.card.is_server() && agent.card.interface() == entry.card.interface()
        });
        let Some(known) = known else { return entry };
        let without_skills = |card: &Card| with_skills(card.raw(), &[]);
        match self.upstream.offer(known) {
            Some(offer) => entry.card = with_tools(&entry.card, &offer).unwrap_or(entry.card),
            // Until the server answers this process, the stored card has its last list.
            None if entry.card.skills.is_empty()
                && without_skills(&entry.card) == without_skills(&known.card) =>
            {
                entry.card = known.card.clone();
            }
            None => {}
        }
        entry
    }
}

/// Returns an MCP server's card with the tools in `offer` as its skills.
pub fn with_tools(card: &Card, offer: &Payload) -> Result<Card, Failure> {
    let offer: Offer = serde_json::from_slice(offer.as_bytes()).unwrap_or_default();
    Card::parse_stored(with_skills(card.raw(), &offer.skills()))
}

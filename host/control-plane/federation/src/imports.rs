//! Imports other clusters' agents into the directory, as policies allow, and tracks their health.

use crate::agent_state::AgentState;
use crate::federation::{Candidate, Derived, Federation, Topic};
use crate::messages::{Details, Export};
use crate::view::{Member, View};
use kgents_directory::{Agent, Origin, SignatureStatus, Status, remote_name};
use kgents_ports::Action;
use kgents_replication::gossip::{Contact, Id, Reachability};
use kgents_types::Failure;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tracing::debug;

type Imports = BTreeMap<String, (Arc<Candidate>, Id, AgentState)>;

impl Federation {
    /// Updates the directory from the gossip table. Blocks while cards are embedded.
    pub(crate) fn import(&self, derived: &mut Derived, view: &View) -> Result<(), Failure> {
        let registry = &self.services.registry;
        let now_ms = self.now_ms();
        let (changes, contacts): (u64, BTreeMap<Id, Contact>) = {
            let node = self.node.lock();
            (
                node.changes(),
                node.peers()
                    .map(|(id, entry)| (*id, entry.contact.clone()))
                    .collect(),
            )
        };
        let mut present = Vec::new();
        derived
            .reachability
            .retain(|id, _| view.members.contains_key(id));
        for (id, member) in &view.members {
            let Some(contact) = contacts.get(id) else {
                continue;
            };
            let reachability = contact.reachability(self.settings.timing, now_ms);
            let before = derived.reachability.insert(*id, reachability);
            if before != Some(reachability) {
                debug!(
                    member = member.name,
                    ?before,
                    ?reachability,
                    "a member's reachability changed"
                );
            }
            if reachability != Reachability::Expired {
                present.push(*id);
            }
        }
        let inputs = (
            [
                changes,
                self.services.exchange.policy.generation(),
                registry.directory().revision,
            ],
            present,
        );
        if derived.imported.as_ref() != Some(&inputs) {
            let mut problems = BTreeMap::new();
            let importable = self.importable(
                derived,
                inputs.1.iter().filter_map(|id| view.members.get(id)),
                &mut problems,
            )?;
            self.mirror(derived, importable, &mut problems)?;
            view.members
                .keys()
                .for_each(|id| self.note(Topic::Imports(*id), problems.remove(id)));
            derived.imported = Some(inputs);
        }
        let directory = registry.directory();
        for (name, (_, id, state)) in &derived.mirrored {
            if let Some((agent, contact)) = directory
                .agent(name)
                .filter(|agent| agent.is_remote())
                .zip(contacts.get(id))
            {
                self.apply_state(agent, *state, contact);
            }
        }
        Ok(())
    }

    /// Applies what an agent's cluster has reported, as far as that cluster still answers.
    fn apply_state(&self, agent: &Agent, state: AgentState, contact: &Contact) {
        let services = &self.services;
        let (status, reason) = self.health(&agent.cluster, state.health, contact);
        let reachability = contact.reachability(self.settings.timing, self.now_ms());
        // A pause must not hide the outage of a whole cluster.
        let is_paused =
            state.is_paused && matches!(reachability, Reachability::Live | Reachability::Stale);
        services.health.report(agent, status, reason);
        if services.registry.set_paused_at_home(agent, is_paused) {
            debug!(
                agent = agent.name,
                is_paused, "a remote agent's pause changed"
            );
            if !state.is_paused {
                services.health.forget_calls(agent);
            }
        }
    }

    fn health(&self, cluster: &str, reported: Status, contact: &Contact) -> (Status, String) {
        let now_ms = self.now_ms();
        let last_contact = contact.last_message_ms.map_or_else(
            || "not heard since this mesh started".to_owned(),
            |at| format!("last heard {} s ago", now_ms.saturating_sub(at) / 1000),
        );
        match contact.reachability(self.settings.timing, now_ms) {
            Reachability::Live => (reported, format!("as `{cluster}` reports; {last_contact}")),
            Reachability::Stale if reported != Status::Failed => (
                Status::Degraded,
                format!("stale: `{cluster}` does not answer; {last_contact}"),
            ),
            _ => (
                Status::Failed,
                format!("unavailable: `{cluster}` does not answer; {last_contact}"),
            ),
        }
    }

    /// Returns the agents of these members that are valid and that policies import.
    fn importable<'a>(
        &self,
        derived: &mut Derived,
        members: impl Iterator<Item = &'a Member>,
        problems: &mut BTreeMap<Id, String>,
    ) -> Result<Imports, Failure> {
        let mut candidates = HashMap::new();
        let mut offered = Vec::new();
        for member in members {
            let complete = self
                .node
                .lock()
                .cluster(&member.id)
                .and_then(|entry| entry.complete.clone());
            let Some(head) = complete.as_ref().and_then(|entry| entry.member()) else {
                continue;
            };
            // The member's own details may be those of a later head, with another listing.
            let pauses = Details::of(head).unwrap_or_default().pauses;
            for (index, listed) in head.listing.iter().enumerate() {
                let state = AgentState::read(listed.state, &pauses, index);
                let key = (member.id, listed.digest);
                let is_current = |entry: &Arc<Candidate>| {
                    *entry.agent.cluster == member.name
                        && entry.agent.region == member.details.region
                };
                let known = derived
                    .candidates
                    .get(&key)
                    .filter(|known| known.as_ref().map_or(true, is_current))
                    .cloned();
                let candidate = known.unwrap_or_else(|| {
                    derived.parsed += 1;
                    let item = self
                        .node
                        .lock()
                        .item(&listed.digest)
                        .cloned()
                        .unwrap_or_default();
                    // Policy decisions are cached by revision, so use revisions that the registry never assigns.
                    candidate(&item, member, u64::MAX - derived.parsed).map(Arc::new)
                });
                match &candidate {
                    Ok(candidate) => offered.push((Arc::clone(candidate), member.id, state)),
                    Err(problem) => drop(problems.insert(member.id, problem.clone())),
                }
                candidates.insert(key, candidate);
            }
        }
        derived.candidates = candidates;
        let agents: Vec<&Agent> = offered.iter().map(|(entry, ..)| &entry.agent).collect();
        let permitted = self.permits(Action::Import, &agents)?;
        debug!(
            offered = agents.len(),
            denied = permitted
                .iter()
                .filter(|is_permitted| !**is_permitted)
                .count(),
            "asked the policies which agents to import"
        );
        let directory = self.services.registry.directory();
        let mut importable = Imports::new();
        for (entry, _) in offered
            .into_iter()
            .zip(permitted)
            .filter(|(_, is_permitted)| *is_permitted)
        {
            let name = entry.0.agent.name.clone();
            if directory
                .agent(&name)
                .is_some_and(|agent| !agent.is_remote())
            {
                problems.insert(
                    entry.1,
                    format!("`{name}` is not imported: an agent of this cluster has that name"),
                );
            } else {
                importable.insert(name, entry);
            }
        }
        Ok(importable)
    }

    fn mirror(
        &self,
        derived: &mut Derived,
        mut importable: Imports,
        problems: &mut BTreeMap<Id, String>,
    ) -> Result<(), Failure> {
        let registry = &self.services.registry;
        let removed: Vec<&str> = derived
            .mirrored
            .keys()
            .filter(|name| !importable.contains_key(*name))
            .map(String::as_str)
            .collect();
        let is_new = |(name, (entry, ..)): &(&String, &(Arc<Candidate>, Id, AgentState))| {
            derived
                .mirrored
                .get(*name)
                .is_none_or(|(known, ..)| !Arc::ptr_eq(known, entry))
        };
        let added: Vec<_> = importable
            .iter()
            .filter(is_new)
            .map(|(_, entry)| entry.clone())
            .collect();
        if !removed.is_empty() || !added.is_empty() {
            let offers = importable
                .iter()
                .filter_map(|(name, (entry, ..))| Some((name.clone(), entry.offer.clone()?)));
            *self.offers.0.write() = offers.collect();
            self.offers.1.fetch_add(1, Ordering::Relaxed);
            let agents: Vec<&Agent> = added.iter().map(|(entry, ..)| &entry.agent).collect();
            if registry.mirror(&removed, &agents).is_err() {
                // One card that the index refuses must not keep the others out.
                let names = agents.iter().map(|agent| agent.name.as_str());
                registry.mirror(
                    &removed.iter().copied().chain(names).collect::<Vec<_>>(),
                    &[],
                )?;
                for (entry, id, _) in &added {
                    if let Err(failure) = registry.mirror(&[], &[&entry.agent]) {
                        let problem = format!(
                            "`{}` is not imported: {}",
                            entry.agent.name, failure.message
                        );
                        derived
                            .candidates
                            .values_mut()
                            .filter(|known| {
                                known.as_ref().is_ok_and(|known| Arc::ptr_eq(known, entry))
                            })
                            .for_each(|known| *known = Err(problem.clone()));
                        problems.insert(*id, problem);
                        importable.remove(&entry.agent.name);
                    }
                }
            }
        }
        derived.mirrored = importable;
        Ok(())
    }
}

/// Parses a peer's exported agent. Addresses in its card are ignored.
fn candidate(item: &[u8], member: &Member, revision: u64) -> Result<Candidate, String> {
    let export: Export = serde_json::from_slice(item)
        .map_err(|_| "one of its agents is not imported: this version cannot read it".to_owned())?;
    let name = remote_name(&export.name, &member.name);
    if !kgents_types::is_label(&export.name) || !kgents_types::is_label(&name) {
        return Err(format!(
            "`{:.80}` is not imported: it is not an RFC 1123 label of at most 63 characters",
            name.escape_default().to_string()
        ));
    }
    let cluster = member.name.as_str().into();
    let read = export.agent.agent(&name, revision, &cluster);
    let exported =
        read.map_err(|failure| format!("`{name}` is not imported: {}", failure.message))?;
    let mut card = exported.card;
    // The mesh then polls the agent's tasks, instead of giving it a webhook.
    card.pushes = false;
    card.has_extended = false;
    card.program = None;
    card.credentials.clear();
    let mut agent = Agent::new(
        name,
        card,
        (Origin::in_cluster(&member.name), SignatureStatus::Unsigned),
        revision,
        &cluster,
    );
    agent.region.clone_from(&member.details.region);
    agent.is_usage_trusted = exported.is_usage_trusted;
    Ok(Candidate {
        agent,
        offer: export.agent.offer,
    })
}

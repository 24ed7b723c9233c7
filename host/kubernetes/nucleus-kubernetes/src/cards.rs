//! Keeps the registry in line with the AgentCard resources. A name stays with its namespace, also
//! without a card. Once an administrator releases it, the oldest resource that wants it gets it.

use std::collections::{BTreeMap, BTreeSet};

use kgents_client::sync::{Key, Kind, Problem};
use kgents_config::kubernetes::Kubernetes;
use kgents_directory::{Directory, Origin};
use kgents_registry::{Entry, Registry};

use crate::parse;
use crate::services::Services;
use crate::store::Record;
use crate::tenancy::Tenancy;

/// Whether the registered agent of this name comes from this resource.
pub(crate) fn is_held(directory: &Directory, key: &Key) -> bool {
    let agent = directory.agent(&key.name);
    agent.is_some_and(|agent| agent.origin.namespace() == Some(&key.namespace))
}

/// Removes every agent that came from Kubernetes.
pub fn withdraw_all(registry: &Registry) {
    withdraw_orphans(registry, &BTreeMap::new());
}

/// Removes the agents whose resource is gone.
pub(crate) fn withdraw_orphans(registry: &Registry, records: &BTreeMap<Key, Record>) {
    for agent in registry.directory().agents() {
        let Some(namespace) = agent.origin.namespace() else {
            continue;
        };
        let key = Key {
            kind: Kind::AgentCard,
            namespace: namespace.to_owned(),
            name: agent.name.clone(),
        };
        if records.get(&key).is_none_or(|record| record.good.is_none())
            && let Err(failure) = registry.withdraw(&agent.name)
        {
            tracing::error!(
                agent = agent.name,
                failure.message,
                "cannot remove an agent"
            );
        }
    }
}

/// Registers the cards that changed or are not registered. `records` are oldest first. Returns
/// the problems of those that cannot be.
pub(crate) fn register(
    services: &Services,
    settings: &Kubernetes,
    records: &[&Record],
    changed: &BTreeSet<Key>,
) -> BTreeMap<Key, Problem> {
    let directory = services.registry.directory();
    let mut problems = BTreeMap::new();
    let mut entries: BTreeMap<&str, (&Key, Entry)> = BTreeMap::new();
    for Record { key, good, .. } in records {
        let is_held = is_held(&directory, key);
        let Some(content) = good.as_ref().filter(|_| !is_held || changed.contains(key)) else {
            continue;
        };
        let holder = directory.agent(&key.name).filter(|_| !is_held);
        let entry = if holder.is_some() || entries.contains_key(&*key.name) {
            Err(conflict(key, holder.map(|agent| &agent.origin)))
        } else {
            let namespace = &key.namespace;
            parse::card(
                content,
                Tenancy {
                    settings,
                    namespace,
                },
            )
            .map(|card| Entry {
                name: key.name.clone(),
                card,
                source: Origin::source_in(namespace),
            })
            .and_then(|entry| unless_reserved(&services.registry, key, entry))
        };
        match entry {
            Ok(entry) => drop(entries.insert(&key.name, (key, entry))),
            Err(problem) => drop(problems.insert(key.clone(), problem)),
        }
    }
    let all = entries.values().map(|(_, entry)| entry.clone()).collect();
    if services.registrar.register(all).is_err() {
        // One refused card must not block the others.
        for (key, entry) in entries.into_values() {
            if let Err(failure) = services.registrar.register(vec![entry]) {
                let message = parse::invalid(&failure).message;
                problems.insert(key.clone(), Problem::new("NotRegistered", message));
            }
        }
    }
    problems
}

/// Refuses a name that is reserved for another, without revealing that namespace to the tenant.
fn unless_reserved(registry: &Registry, key: &Key, entry: Entry) -> Result<Entry, Problem> {
    let holder = match registry.conflicting_reservation(&entry) {
        None => return Ok(entry),
        Some(reservation) if reservation.namespace.is_some() => "another namespace",
        Some(_) => "a removed agent from outside Kubernetes",
    };
    let name = &key.name;
    let namespace = &key.namespace;
    let message = format!(
        "the name `{name}` is reserved for {holder}; choose another name, or ask the operator to \
         run `kgents agents remove {name} --to-namespace {namespace}`"
    );
    Err(Problem::new("NameConflict", message))
}

/// Reports a name conflict without revealing the other namespace to the tenant.
fn conflict(key: &Key, holder: Option<&Origin>) -> Problem {
    let holder = match holder {
        Some(Origin::Own) => "a built-in agent",
        Some(origin) if origin.namespace().is_none() => "an agent from outside Kubernetes",
        _ => "an AgentCard in another namespace",
    };
    let message = format!(
        "the name `{}` is taken by {holder}; choose another name",
        key.name
    );
    Problem::new("NameConflict", message)
}

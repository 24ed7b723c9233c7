//! Collects the calls of a request from the clusters that it has reached, and stops requests.

mod scan;
mod stop;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::context::{sentence, unavailable};
use futures_util::future::join_all;
use kgents_compliance::tree::{MissingCluster, Part, Source, Tree};
use kgents_exchange::Interaction;
use kgents_ports::principal::Principal;
use kgents_types::validate::invalid;
use kgents_types::{AdminCall, AdminOperation, Failure, FailureKind};

use crate::monitor::Handles;
pub use scan::Found;
use scan::Names;
pub(crate) use scan::{add_texts, start_ms};
pub use stop::StoppedRequest;
pub(crate) use stop::stop;

const PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// A round finds the request of an event, or follows calls to the next cluster.
const ROUNDS_MAX: usize = 6;
/// Bounds the memory that several rounds and clusters take together.
const PARTS_MAX: usize = 10_000;

/// The state of a search through several clusters.
#[derive(Default)]
struct Search {
    /// The events to look for.
    names: Names,
    /// The clusters to read, each with the events that it has been asked for.
    asked: BTreeMap<String, Names>,
    parts: BTreeMap<(String, String, Source), Part>,
    truncated: bool,
    missing: Vec<MissingCluster>,
}

impl Search {
    /// The clusters that have not been asked for all events, each with the remaining ones.
    fn pending(&self) -> Vec<(String, Names)> {
        let is_missing = |name: &String| self.missing.iter().any(|one| one.cluster == *name);
        let readable = self.asked.iter().filter(|(name, _)| !is_missing(name));
        let all = readable.map(|(name, asked)| (name.clone(), &self.names - asked));
        all.filter(|(_, names)| !names.is_empty()).collect()
    }

    fn add(&mut self, found: Found) {
        self.truncated |= found.truncated;
        for part in found.parts {
            if self.parts.len() >= PARTS_MAX {
                self.truncated = true;
                return;
            }
            // The far side of a first call knows only the event of the process before it.
            let crossing = [Some(&part.event), part.caller_event.as_ref()].into_iter();
            let names = crossing.flatten().filter(|_| part.crosses_clusters);
            let names = names.chain([&part.request]);
            let names = names.filter(|name| start_ms(name).is_some());
            self.names.extend(names.cloned());
            for cluster in &part.clusters {
                self.asked.entry(cluster.clone()).or_default();
            }
            let key = (part.event.clone(), part.svid.clone(), part.source);
            self.parts.insert(key, part);
        }
    }
}

/// Builds the tree of the request that `event` is part of. Other clusters apply their own policies
/// to the caller. With `asks_peers`, they are asked if a record names them, or if this cluster
/// lacks the event.
pub(crate) async fn tree(
    handles: &Arc<Handles>,
    interaction: &Interaction,
    principal: &Principal,
    event: &str,
    asks_peers: bool,
) -> Result<Tree, Failure> {
    let context = &handles.context;
    let mut search = Search::default();
    search.names.insert(checked(event)?);
    search
        .asked
        .entry(context.cluster().to_owned())
        .or_default();
    for _ in 0..ROUNDS_MAX {
        let pending = search.pending();
        let mut reading = Vec::new();
        for (cluster, names) in &pending {
            search.asked.insert(cluster.clone(), search.names.clone());
            reading.push(read(handles, interaction, principal, cluster, names));
        }
        let answers = join_all(reading).await;
        for ((cluster, _), answer) in pending.into_iter().zip(answers) {
            match answer {
                Ok(found) => search.add(found),
                Err(failure) if cluster == context.cluster() => return Err(failure),
                Err(failure) => search.missing.push(MissingCluster {
                    cluster,
                    error: sentence(&failure),
                }),
            }
        }
        if search.parts.is_empty() {
            for peer in context.peer_names() {
                search.asked.entry(peer).or_default();
            }
        }
        search
            .asked
            .retain(|cluster, _| asks_peers || cluster == context.cluster());
    }
    let truncated = search.truncated || !search.pending().is_empty();
    let parts = search.parts.into_values().collect();
    let Some(tree) = Tree::build(parts, event, context.cluster()) else {
        return Err(not_found(event, truncated, &search.missing));
    };
    Ok(Tree {
        stopped: context.exchange.delegation.calls.is_stopped(&tree.request),
        truncated,
        missing: search.missing,
        ..tree
    })
}

async fn read(
    handles: &Arc<Handles>,
    interaction: &Interaction,
    principal: &Principal,
    cluster: &str,
    names: &Names,
) -> Result<Found, Failure> {
    let context = &handles.context;
    if cluster == context.cluster() {
        return scan::find(handles, principal, names.clone()).await;
    }
    let mut call = AdminCall::new(AdminOperation::ListCallRecords, None);
    let events = Vec::from_iter(names.iter().cloned()).join(",");
    call.query.insert("events".to_owned(), events);
    let answer = context.call_peer(interaction, principal, cluster, call, PEER_TIMEOUT);
    serde_json::from_slice(answer.await?.as_bytes()).map_err(unavailable)
}

/// Lists this cluster's records for another cluster's tree.
pub(crate) async fn records(
    handles: &Arc<Handles>,
    principal: &Principal,
    events: &str,
) -> Result<Found, Failure> {
    let names: Result<BTreeSet<_>, _> = events.split(',').map(checked).collect();
    scan::find(handles, principal, names?).await
}

fn checked(event: &str) -> Result<String, Failure> {
    let malformed = || {
        invalid("expected the name of an event, such as evt-2025-12-11-143052-b7d9f0a1c2")
            .hint("it is in the `kgents-event` header of a response, and in `kgents audit tail`")
    };
    let name = start_ms(event).map(|_| event.to_owned());
    name.ok_or_else(malformed)
}

fn not_found(event: &str, is_truncated: bool, missing: &[MissingCluster]) -> Failure {
    let mut message = format!("found no call of an agent, tool or model with the event `{event}`");
    if is_truncated {
        message.push_str("; the search reached its time limit");
    }
    for MissingCluster { cluster, error } in missing {
        message.push_str(&format!("; cannot read `{cluster}`: {error}"));
    }
    Failure::new(FailureKind::Refused, message)
        .hint("check the name with `kgents audit tail`; a sidecar's events arrive a moment later")
}

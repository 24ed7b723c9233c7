//! The output of `kgents federation status`.

use crate::federation::{Federation, Topic};
use crate::messages::Details;
use kgents_replication::gossip::{Cluster, Content, Id, Node, Reachability, Verified};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// Clock skew above this is reported. At one minute, peers refuse new certificates.
const SKEW_MS_MAX: u64 = 30_000;

/// This cluster and its peers.
#[derive(Debug, Serialize, Deserialize)]
pub struct Status {
    /// Its name.
    pub cluster: String,
    /// Its region.
    pub region: Option<String>,
    /// Where it listens.
    pub listen: SocketAddr,
    /// The address that its peers use.
    pub address: String,
    /// Its current public key.
    pub key: Option<String>,
    /// The number of agents that it exports.
    pub exported: usize,
    /// Its current problems.
    pub problems: Vec<String>,
    /// The other clusters, by name.
    pub peers: Vec<PeerStatus>,
}

/// Another cluster.
#[derive(Debug, Serialize, Deserialize)]
pub struct PeerStatus {
    /// Its name.
    pub cluster: String,
    /// Its region.
    pub region: Option<String>,
    /// Its address, while it is a member.
    pub address: Option<String>,
    /// Its current public key, while it is a member.
    pub key: Option<String>,
    /// `live`, `stale`, `unavailable`, `expired`, `left` or `evicted`.
    pub state: String,
    /// The age of its last message; null if none arrived since this mesh started.
    pub heard_ms_ago: Option<u64>,
    /// The time from when both clusters were last in sync to that message; null if they never were.
    pub lag_ms: Option<u64>,
    /// The number of agents that it exports.
    pub exported: usize,
    /// How many of those this cluster imports.
    pub imported: usize,
    /// Its current problems.
    pub problems: Vec<String>,
}

impl Federation {
    /// The trust domains of the other members.
    pub fn trust_domains(&self) -> Vec<String> {
        let view = self.view.load();
        let members = view.members.values();
        members.map(|member| member.trust_domain.clone()).collect()
    }

    /// Whether a cluster has left or was evicted. Its entry keeps only its name.
    pub fn has_former_members(&self) -> bool {
        let node = self.node.lock();
        node.peers()
            .any(|(_, cluster)| cluster.entry.member().is_none())
    }

    /// The current status.
    pub fn status(&self) -> Status {
        let settings = &self.settings;
        let directory = self.services.registry.directory();
        let mut imported = std::collections::HashMap::new();
        directory
            .agents()
            .filter(|agent| agent.is_remote())
            .for_each(|agent| *imported.entry(&*agent.cluster).or_insert(0) += 1);
        let node = self.node.lock();
        let mut peers: Vec<_> = node
            .peers()
            .map(|(id, cluster)| self.peer(&node, id, cluster))
            .collect();
        for peer in peers.iter_mut().filter(|peer| peer.key.is_some()) {
            peer.imported = imported.get(peer.cluster.as_str()).copied().unwrap_or(0);
        }
        // If a name was reused, show only the cluster that has it now.
        peers.sort_by(|a, b| (&a.cluster, a.key.is_none()).cmp(&(&b.cluster, b.key.is_none())));
        peers.dedup_by(|later, first| later.cluster == first.cluster);
        peers.retain(|peer| peer.key.is_some() || peer.cluster != settings.cluster);
        let own = node.own();
        let mut problems = self.problems_of(&[Topic::Refresh, Topic::Exports, Topic::Join]);
        problems.extend(own.and_then(|own| evicted_by(&node, own)).map(|by| {
            format!("this cluster was {by}; run `kgents federation leave`, then join again")
        }));
        if node.has_void_key() && !node.is_evicted() {
            problems.push(void_key(&settings.cluster));
        }
        let is_absent =
            |primary: &&String| !self.is_primary() && self.view.load().named(primary).is_none();
        problems.extend(settings.primary.iter().filter(is_absent).map(|primary| {
            format!("the primary `{primary}` is not a member, so registrations fail")
        }));
        Status {
            cluster: settings.cluster.clone(),
            region: settings.region.clone(),
            listen: settings.listen,
            address: settings.address.clone(),
            key: own
                .filter(|own| own.member().is_some())
                .map(|own| own.key.to_string()),
            exported: own
                .and_then(|own| own.member())
                .map_or(0, |head| head.listing.len()),
            problems,
            peers: if node.is_evicted() { Vec::new() } else { peers },
        }
    }

    fn peer(&self, node: &Node, id: &Id, Cluster { entry, contact, .. }: &Cluster) -> PeerStatus {
        let head = entry.member();
        let now_ms = self.now_ms();
        let details = head.and_then(Details::of);
        let mut problems: Vec<String> = evicted_by(node, entry).into_iter().collect();
        let state = match contact.reachability(self.settings.timing, now_ms) {
            _ if !problems.is_empty() => "evicted",
            _ if head.is_none() => "left",
            _ if details.is_none() => {
                problems.push("its name, region or address is invalid".to_owned());
                "unavailable"
            }
            Reachability::Live => "live",
            Reachability::Stale => "stale",
            Reachability::Unavailable => "unavailable",
            Reachability::Expired => "expired",
        };
        if head.is_some() {
            problems.extend(contact.has_void_key.then(|| void_key(entry.name())));
            problems.extend(self.problems_of(&[
                Topic::Contact(*id),
                Topic::UnknownTo(*id),
                Topic::Imports(*id),
                Topic::Witness(*id),
            ]));
        }
        problems.extend(
            contact
                .fault
                .map(|(fault, count)| format!("{fault} (refusals: {count})")),
        );
        if head.is_some() && contact.skew_ms.unsigned_abs() > SKEW_MS_MAX {
            let direction = if contact.skew_ms > 0 {
                "ahead"
            } else {
                "behind"
            };
            problems.push(format!(
                "its clock is {} s {direction}; synchronise the clocks of both clusters",
                contact.skew_ms.unsigned_abs() / 1000
            ));
        }
        PeerStatus {
            cluster: entry.name().to_owned(),
            region: details.as_ref().and_then(|details| details.region.clone()),
            address: details.map(|details| details.address),
            key: head.map(|_| entry.key.to_string()),
            state: state.to_owned(),
            heard_ms_ago: contact.last_message_ms.map(|at| now_ms.saturating_sub(at)),
            lag_ms: contact
                .last_message_ms
                .zip(contact.agreed_ms)
                .map(|(heard, agreed)| heard.saturating_sub(agreed)),
            exported: head.map_or(0, |head| head.listing.len()),
            imported: 0,
            problems,
        }
    }

    fn problems_of(&self, topics: &[Topic]) -> Vec<String> {
        let problems = self.problems.lock();
        topics
            .iter()
            .filter_map(|topic| problems.get(topic).cloned())
            .collect()
    }
}

/// Describes a cluster whose key is void, with the fix.
pub(crate) fn void_key(cluster: &str) -> String {
    format!(
        "`{cluster}` uses a void key, as after a restore to before `rotate-key`, so the other members \
         ignore its changes; run `kgents federation evict {cluster}` on another member, then \
         `kgents federation leave` on `{cluster}`, and join again"
    )
}

fn evicted_by(node: &Node, entry: &Verified) -> Option<String> {
    let author = node
        .cluster(&entry.author())
        .map_or("an unknown cluster", |one| one.entry.name());
    matches!(entry.content, Content::Eviction(..)).then(|| format!("evicted by `{author}`"))
}

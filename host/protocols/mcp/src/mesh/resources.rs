//! The registry, active pheromones and mesh status as MCP resources.

use std::collections::BTreeMap;

use kgents_types::{FailureKind, Operation, Payload, SenseFilter, Target};
use serde::Deserialize;
use serde_json::json;

use super::rights::Rights;
use super::{Mesh, refusal};
use crate::ask::Ask;
use crate::fault::Fault;
use crate::object::Object;

/// The URI prefix of the mesh's resources.
pub(super) const SCHEME: &str = "kgents://";
const AGENTS: &str = "kgents://agents";
const PHEROMONES: &str = "kgents://pheromones";
const STATUS: &str = "kgents://cluster_status";
const JSON: &str = "application/json";
/// The cache lifetime of a resource; short, because they change often.
const TTL_MS: u64 = 1_000;

/// A resource that a URI names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Resource {
    /// All agents, or one.
    Agents(Option<String>),
    /// All active pheromones, or those of one type.
    Pheromones(Option<String>),
    /// The cluster's status.
    Status,
}

impl Resource {
    /// Parses a mesh resource URI.
    pub fn of(uri: &str) -> Option<Self> {
        let path = uri.strip_prefix(SCHEME)?;
        let (collection, name) = match path.split_once('/') {
            Some((collection, name)) => (collection, Some(name)),
            None => (path, None),
        };
        let is_name = |name: &str| !name.is_empty() && !name.contains(['/', '?', '#']);
        if name.is_some_and(|name| !is_name(name)) {
            return None;
        }
        let name = name.map(str::to_owned);
        match collection {
            "agents" => Some(Self::Agents(name)),
            "pheromones" => Some(Self::Pheromones(name)),
            "cluster_status" if name.is_none() => Some(Self::Status),
            _ => None,
        }
    }
}

/// Lists the resources that the caller may read.
pub(super) fn list(rights: &Rights) -> Vec<serde_json::Value> {
    let entry = |uri: &str, name: &str, description: &str| json!({ "uri": uri, "name": name, "description": description, "mimeType": JSON });
    let mut all = vec![
        entry(
            STATUS,
            "cluster_status",
            "How this cluster and its agents are doing",
        ),
        entry(
            AGENTS,
            "agents",
            "Every agent you may see, with its skills and health",
        ),
    ];
    if rights.may("sense") {
        all.push(entry(
            PHEROMONES,
            "pheromones",
            "Active signals between agents",
        ));
    }
    for agent in &rights.agents {
        let uri = format!("{AGENTS}/{}", agent.name);
        all.push(entry(&uri, &agent.name, &agent.description));
    }
    all
}

/// Lists the resource URI templates.
pub(super) fn templates() -> Vec<serde_json::Value> {
    vec![
        json!({ "uriTemplate": "kgents://agents/{name}", "name": "agent", "mimeType": JSON,
                "description": "One agent: what it can do, where it is, how it is doing" }),
        json!({ "uriTemplate": "kgents://pheromones/{type}", "name": "pheromones_of_type", "mimeType": JSON,
                "description": "Signals of one type, strongest first" }),
    ]
}

impl Mesh {
    pub(super) async fn read_resource(&self, ask: &Ask) -> Result<Object, Fault> {
        let uri = ask
            .name()
            .ok_or_else(|| Fault::params("`uri` is missing"))?;
        let text = self.text_of(&uri).await?;
        let contents = json!([{ "uri": uri, "mimeType": JSON, "text": text }]);
        let mut result = Object::default();
        result.set("contents", &contents);
        result.set("ttlMs", &TTL_MS);
        result.set("cacheScope", &"private");
        Ok(result)
    }

    /// Reads a resource as text.
    pub(super) async fn text_of(&self, uri: &str) -> Result<String, Fault> {
        let missing = || Fault::params("resource not found").data(&json!({ "uri": uri }));
        let (target, operation) = match Resource::of(uri).ok_or_else(missing)? {
            Resource::Agents(None) | Resource::Status => (Target::Mesh, Operation::ListAgents),
            Resource::Agents(Some(name)) => (Target::Agent(name), Operation::DescribeAgent),
            Resource::Pheromones(kind) => {
                let filter = SenseFilter {
                    kind,
                    ..SenseFilter::default()
                };
                (Target::Mesh, Operation::Sense(filter))
            }
        };
        let read = self.document(target, operation).await;
        let payload = read.map_err(|failure| match failure.kind {
            FailureKind::UnknownAgent => missing(),
            _ => refusal(&failure),
        })?;
        Ok(if uri == STATUS {
            status(&payload).to_string()
        } else {
            String::from_utf8_lossy(payload.as_bytes()).into_owned()
        })
    }
}

/// Summarizes the agents by health and by cluster.
fn status(agents: &Payload) -> serde_json::Value {
    #[derive(Default, Deserialize)]
    struct Listing {
        revision: u64,
        agents: Vec<Listed>,
    }
    #[derive(Deserialize)]
    struct Listed {
        name: String,
        cluster: String,
        health: String,
        health_reason: Option<String>,
        #[serde(default)]
        paused: bool,
    }
    let mut listing: Listing = serde_json::from_slice(agents.as_bytes()).unwrap_or_default();
    for agent in listing.agents.iter_mut().filter(|agent| agent.paused) {
        "paused".clone_into(&mut agent.health);
    }
    let mut health: BTreeMap<&str, usize> = BTreeMap::new();
    let mut clusters: BTreeMap<&str, usize> = BTreeMap::new();
    for agent in &listing.agents {
        *health.entry(&agent.health).or_default() += 1;
        *clusters.entry(&agent.cluster).or_default() += 1;
    }
    let unhealthy = listing
        .agents
        .iter()
        .filter(|agent| agent.health_reason.is_some());
    let unhealthy: Vec<_> = unhealthy
        .map(|agent| json!({ "name": agent.name, "health": agent.health, "reason": agent.health_reason }))
        .collect();
    json!({
        "agents": listing.agents.len(),
        "health": health,
        "clusters": clusters,
        "with_reason": unhealthy,
        "revision": listing.revision,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_uris_are_parsed() {
        let agent = |name: &str| Resource::Agents(Some(name.to_owned()));
        for (uri, expected) in [
            ("kgents://agents", Some(Resource::Agents(None))),
            ("kgents://agents/b-gent", Some(agent("b-gent"))),
            ("kgents://pheromones", Some(Resource::Pheromones(None))),
            ("kgents://cluster_status", Some(Resource::Status)),
            ("kgents://agents/", None),
            ("kgents://agents/a/b", None),
            ("kgents://cluster_status/x", None),
            ("kgents://other", None),
            ("file:///etc/passwd", None),
        ] {
            assert_eq!(Resource::of(uri), expected, "{uri}");
        }
    }

    #[test]
    fn the_status_counts_agents_by_health() {
        let agents = json!({ "revision": 7, "agents": [
            { "name": "a", "cluster": "local", "health": "healthy", "health_reason": null },
            { "name": "b", "cluster": "local", "health": "failed", "health_reason": "unreachable" },
        ]});
        let status = status(&Payload::of(&agents));
        assert_eq!(status["agents"], 2);
        assert_eq!(status["health"]["failed"], 1);
        assert_eq!(status["with_reason"][0]["name"], "b");
    }
}

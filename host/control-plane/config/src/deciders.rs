//! The key `deciders` of mesh.yaml.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::values::HttpUrl;

/// The deciders that run outside the nucleus.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum RemoteDeciders {
    /// The URL of an application that serves all four.
    All(HttpUrl),
    /// A URL for each; the others stay built in.
    Each(DeciderUrls),
}

/// The URL of each remote decider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DeciderUrls {
    /// The decider that chooses the agent for a request.
    pub router: Option<HttpUrl>,
    /// The decider that evaluates Cedar policies.
    pub policy: Option<HttpUrl>,
    /// The decider that validates and senses pheromones.
    pub pheromone: Option<HttpUrl>,
    /// The decider that derives an agent's health from its probes.
    pub health: Option<HttpUrl>,
}

impl RemoteDeciders {
    /// Returns the name and URL of each remote decider.
    pub fn urls(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let urls = match self {
            Self::All(url) => [Some(url); 4],
            Self::Each(each) => {
                [&each.router, &each.policy, &each.pheromone, &each.health].map(Option::as_ref)
            }
        };
        let names = ["router", "policy", "pheromone", "health"].into_iter();
        names
            .zip(urls)
            .filter_map(|(name, url)| Some((name, url?.get())))
    }
}

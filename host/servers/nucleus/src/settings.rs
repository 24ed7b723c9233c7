//! The configuration of the nucleus.

use kgents_budget::{Budget, Shares};
use kgents_engine::deciders::policy::Source;
use kgents_history::Limits as HistoryLimits;
use kgents_identity::IssuerSettings;
use kgents_login::single_sign_on;
use kgents_ports::delegation;
use kgents_records::store::Retention;
use kgents_registry::Encode;
use kgents_registry::cards;
use kgents_routing::{pipeline, route_cache as decisions};
use kgents_upstream::dial::programs::ProgramSettings;
use kgents_upstream::dial::{Allow, Timeouts};
use std::sync::Arc;
use std::time::Duration;

/// The configuration of the nucleus.
pub struct Settings {
    /// The mesh's state. The caller must hold the data folder's lock, and a database's lease.
    pub state: kgents_storage_backend::State,
    /// The trust domain.
    pub trust_domain: String,
    /// This cluster's name.
    pub cluster: String,
    /// Whether unauthenticated callers are admitted as `anonymous`.
    pub anonymous: bool,
    /// An OAuth server whose tokens are accepted in addition to the mesh's.
    pub issuer: Option<IssuerSettings>,
    /// The client for single sign-on at that server.
    pub sign_on: Option<single_sign_on::Settings>,
    /// The allowlist of agent addresses.
    pub allow: Allow,
    /// The allowlist of push notification addresses.
    pub notify: Allow,
    /// The base URL at which agents reach this mesh, if it is known.
    pub reached_at: Option<String>,
    /// How long to wait for agents.
    pub timeouts: Timeouts,
    /// How local MCP servers are run.
    pub programs: ProgramSettings,
    /// The minimum probability at which routing accepts an agent.
    pub accept: f32,
    /// The region, and the preference for this cluster's agents.
    pub locality: pipeline::Locality,
    /// The agent for queries that match no other.
    pub fallback: Option<String>,
    /// How long the owners of tasks and conversations are kept.
    pub owner_retention: Retention,
    /// How long a call may wait for approval, and how long its approval is valid.
    pub approval_ttl: Duration,
    /// How long an MCP request waits for its approval.
    pub approval_wait: Duration,
    /// How often agents are probed.
    pub probe_every: Duration,
    /// The trusted card signers, and the base URLs for which the mesh signs cards.
    pub cards: cards::Settings,
    /// The Cedar policy files.
    pub policies: Vec<Source>,
    /// The token and cost budgets.
    pub budgets: Vec<Budget>,
    /// The shares of tenant namespaces; none outside Kubernetes.
    pub shares: Option<Shares>,
    /// The most tokens that one call of an agent may claim.
    pub claim_tokens_max: u64,
    /// The rules for requests that pass through several agents.
    pub delegation: delegation::Settings,
    /// The size of the route cache, and its shared server.
    pub decisions: decisions::Settings,
    /// The query history for replays; `None` disables it.
    pub history: Option<HistorySettings>,
    /// The encoder, if there is one: the installed model, or an endpoint.
    pub encoder: Option<Arc<dyn Encode>>,
}

impl Settings {
    /// The prefixes of user names that only Kubernetes and the OAuth issuer can give.
    pub(crate) fn reserved_prefixes(&self) -> Vec<String> {
        let mut prefixes = vec![kgents_types::caller::KUBERNETES_PREFIX.to_owned()];
        prefixes.extend(self.issuer.iter().map(|issuer| issuer.prefix.clone()));
        prefixes
    }
}

/// The retention of the query history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistorySettings {
    /// The maximum age and size.
    pub limits: HistoryLimits,
    /// Whether the text of queries is stored too, encrypted with a key for each caller.
    pub has_text: bool,
}

//! `delegation` in mesh.yaml: requests that pass through several agents.

use std::time::Duration;

use kgents_ports::delegation::{Amount, Settings};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::resources::budget::micros;
use crate::values::Span;

/// Whose rights and budget apply when an agent calls for another caller, and when a request is
/// stopped as a loop.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Delegation {
    /// If true, an agent reaches another agent or a tool only if policies permit that for the
    /// original caller too. An agent that calls on nobody's behalf then needs the `act-alone`
    /// permission. `kgents init` and the Helm chart set it. The original caller's `forbid` policies
    /// apply without it.
    pub enforce: bool,
    /// Whose account pays for an agent's calls.
    pub charge: Charge,
    /// Limits for a whole request, including all calls that agents make for it. If this is set,
    /// sidecars send all calls through the nucleus.
    pub cap: Cap,
    /// The greatest length of a chain, in which one agent calls the next agent or tool.
    #[schemars(range(min = 1, max = 64))]
    pub max_depth: u32,
    /// How many times the same agent may appear in one chain of calls.
    #[schemars(range(min = 1, max = 64))]
    pub max_visits: u32,
    /// How many times an agent may call the same agent, MCP server or model for one request. Each
    /// nucleus and sidecar counts separately.
    #[schemars(range(min = 1))]
    pub max_repeats: u32,
    /// The longest time for which an agent may act for a caller, even if its task stays open.
    pub max_age: Span,
}

/// Whose account pays for an agent's calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Charge {
    /// The calling agent's account, and also that of the user for whom it calls.
    #[default]
    Caller,
    /// Only the original caller's account, also if that is an agent's. In other clusters the agents
    /// still pay.
    Origin,
}

/// The most that one request may use, with all the calls that it causes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Cap {
    /// The most calls of agents, tools and models in one request, including the first call.
    #[schemars(range(min = 1))]
    pub calls: Option<u64>,
    /// The most tokens that one request may use.
    #[schemars(range(min = 1))]
    pub tokens: Option<u64>,
    /// The most that the model calls of one request may cost.
    #[schemars(range(min = 0.0))]
    pub cost: Option<f64>,
}

impl Default for Delegation {
    fn default() -> Self {
        let settings = Settings::default();
        Self {
            enforce: settings.is_enforced,
            charge: Charge::default(),
            cap: Cap::default(),
            max_depth: settings.depth_max,
            max_visits: settings.visits_max,
            max_repeats: settings.repeats_max,
            max_age: Span::of(Duration::from_millis(settings.age_ms_max)),
        }
    }
}

impl Delegation {
    /// The settings of the exchange.
    pub fn settings(&self) -> Settings {
        let cap = Amount {
            calls: self.cap.calls.unwrap_or(u64::MAX),
            tokens: self.cap.tokens.unwrap_or(u64::MAX),
            cost_micros: self.cap.cost.map_or(u64::MAX, micros),
        };
        Settings {
            is_enforced: self.enforce,
            charges_origin: self.charge == Charge::Origin,
            cap: (cap != Amount::UNLIMITED).then_some(cap),
            depth_max: self.max_depth,
            visits_max: self.max_visits,
            repeats_max: self.max_repeats,
            age_ms_max: u64::try_from(self.max_age.get().as_millis()).unwrap_or(u64::MAX),
        }
    }
}

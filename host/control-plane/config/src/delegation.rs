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
    /// If true, a call needs the permission of both the agent and the original caller, and an agent
    /// needs `act-alone` to call without one.
    pub enforce: bool,
    /// Whose account pays for an agent's calls.
    pub charge: Charge,
    /// The cap of each whole request; none by default. Sidecars then send all calls through the
    /// nucleus.
    pub cap: Cap,
    /// The most calls of agents and tools in one chain.
    #[schemars(range(min = 1, max = 64))]
    pub max_depth: u32,
    /// How often one agent may be in one chain.
    #[schemars(range(min = 1, max = 64))]
    pub max_visits: u32,
    /// How often one agent may call one agent, server or model for one request.
    #[schemars(range(min = 1))]
    pub max_repeats: u32,
    /// How long an agent may act for a caller at most, even if its task stays open.
    pub max_age: Span,
}

/// Whose account pays for an agent's calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Charge {
    /// That of the agent.
    #[default]
    Caller,
    /// That of the original caller.
    Origin,
}

/// The most that one request may use, with all the calls that it causes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Cap {
    /// Calls of agents, tools and models, with the first.
    #[schemars(range(min = 1))]
    pub calls: Option<u64>,
    /// Tokens.
    #[schemars(range(min = 1))]
    pub tokens: Option<u64>,
    /// Money for language models, in the currency of the providers' `prices`.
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

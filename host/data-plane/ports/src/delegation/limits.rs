//! The operator's settings, and the limits that stop loops. Pure.

use kgents_directory::Agent;
use kgents_types::caller::PrincipalKind;
use kgents_types::{Failure, FailureKind};
use serde::{Deserialize, Serialize};

use super::{Amount, Hop};

/// `delegation` in mesh.yaml.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// Whether every call of an agent or tool needs a permit of the original caller too.
    pub is_enforced: bool,
    /// Whether only the original caller's account pays for the calls of its request.
    pub charges_origin: bool,
    /// The cap of every request.
    pub cap: Option<Amount>,
    /// The most calls of agents in one chain.
    pub depth_max: u32,
    /// How often one agent may be in one chain.
    pub visits_max: u32,
    /// How often one agent may call one target for one request, counted in each process.
    pub repeats_max: u32,
    /// How long a chain lasts at most, even if its task stays open.
    pub age_ms_max: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            is_enforced: false,
            charges_origin: false,
            cap: None,
            // Workflows are rarely more than five agents deep.
            depth_max: 16,
            // An agent that is called back, or calls itself for a subtask, stays below it.
            visits_max: 5,
            // Frameworks end an agent's loop after 10 to 500 steps.
            repeats_max: 1000,
            age_ms_max: 24 * 60 * 60 * 1000,
        }
    }
}

impl Settings {
    /// Whether an original caller of this kind pays for the model calls of her request. An agent's
    /// report includes those calls, so they are then subtracted from it.
    pub fn charges_model_calls_to(&self, origin: PrincipalKind) -> bool {
        self.charges_origin || origin == PrincipalKind::User
    }

    /// Fails if calling `agent` would make the chain too deep, or enter that agent too often.
    pub fn check_chain(&self, hop: &Hop, agent: &Agent) -> Result<(), Failure> {
        let name = &agent.name;
        if hop.depth >= self.depth_max {
            let message = format!("the call to `{name}` is more than {} deep", self.depth_max);
            return Err(looping(hop, message, "max_depth"));
        }
        let visits = hop.callers.iter().filter(|caller| caller.serves(agent));
        if visits.count() >= self.visits_max as usize && hop.depth > 0 {
            let message = format!("`{name}` is in this chain {} times", self.visits_max);
            return Err(looping(hop, message, "max_visits"));
        }
        Ok(())
    }

    /// Fails if this is the call number `count` of its caller to `target`, and that is too many.
    pub fn check_repeats(&self, hop: &Hop, target: &str, count: u32) -> Result<(), Failure> {
        if count <= self.repeats_max {
            return Ok(());
        }
        let caller = hop
            .callers
            .last()
            .map(|caller| caller.display_name())
            .unwrap_or_default();
        let message = format!(
            "`{caller}` has called `{target}` {} times for one request",
            self.repeats_max
        );
        Err(looping(hop, message, "max_repeats"))
    }
}

fn looping(hop: &Hop, message: String, key: &str) -> Failure {
    let request = &hop.request;
    Failure::new(FailureKind::LoopDetected, message)
        .hint(format!(
            "see `kgents audit tree {request}`; if this is intended, raise `delegation.{key}` in \
             mesh.yaml"
        ))
        .fact("limit", key)
        .fact("request", request.as_str())
}

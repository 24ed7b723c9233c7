//! Request and response bodies of each decider. Each is a JSON object with one field:
//! `{"decide": {"question": …, "evidence": …}}` gets `{"decide": {"need": "search"}}`.

use serde::{Deserialize, Serialize};

use crate::records::{health, pheromone, policy, router};

/// A request to the router.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[cfg_attr(not(target_family = "wasm"), derive(schemars::JsonSchema))]
pub enum RouterAsk {
    /// Routes a question. Returns the decision, or the routing stage whose result is still needed;
    /// repeat the request with that result added to `evidence`.
    Decide {
        /// The question to route.
        question: router::Question,
        /// The results of the routing stages so far.
        evidence: router::Evidence,
    },
    /// Like `decide`, with what the caller knows about the conversation and the candidates.
    DecideInContext {
        /// The question to route.
        question: router::Question,
        /// The results of the routing stages so far.
        evidence: router::Evidence,
        /// The state of the conversation, and the agents with similar skills.
        context: router::Context,
    },
}

/// The router's response.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(not(target_family = "wasm"), derive(schemars::JsonSchema))]
pub enum RouterAnswer {
    /// The decision, or the next stage to run.
    Decide(router::Step),
    /// The same, with the agents that an ambiguous question could be for.
    DecideInContext(router::Outcome),
}

/// A request to the policy decider.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[cfg_attr(not(target_family = "wasm"), derive(schemars::JsonSchema))]
pub enum PolicyAsk {
    /// Authorizes a caller. Returns one verdict per query, in order.
    Evaluate {
        /// The policy files; if one is invalid, none is loaded.
        sources: Vec<policy::Source>,
        /// The caller.
        subject: policy::Subject,
        /// The actions to authorize.
        queries: Vec<policy::Query>,
    },
    /// Validates policies.
    Load {
        /// The policy files.
        sources: Vec<policy::Source>,
    },
    /// The Cedar schema that policies are validated against, as text.
    Schema {},
}

/// The policy decider's response.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(not(target_family = "wasm"), derive(schemars::JsonSchema))]
pub enum PolicyAnswer {
    /// The verdicts, or all errors in the policies.
    Evaluate(Result<Judged, Vec<policy::Problem>>),
    /// The policy ids, or all errors in the policies.
    Load(Result<Loaded, Vec<policy::Problem>>),
    /// The Cedar schema as text.
    Schema(String),
}

/// The result of loading valid policies.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(not(target_family = "wasm"), derive(schemars::JsonSchema))]
pub struct Loaded {
    /// Ids of all policies, sorted.
    pub ids: Vec<String>,
}

/// The result of evaluating valid policies.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(not(target_family = "wasm"), derive(schemars::JsonSchema))]
pub struct Judged {
    /// Ids of all policies, sorted. A verdict's `checked` holds indexes into this list.
    pub ids: Vec<String>,
    /// One per query, in order.
    pub verdicts: Vec<policy::Verdict>,
}

/// A request to the pheromone decider.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[cfg_attr(not(target_family = "wasm"), derive(schemars::JsonSchema))]
pub enum PheromoneAsk {
    /// Validates a draft and fills in its defaults.
    Accept {
        /// The pheromone to emit.
        draft: pheromone::Draft,
        /// Registered types besides the built-in twelve.
        own_kinds: Vec<String>,
        /// Milliseconds since the Unix epoch.
        now_ms: u64,
    },
    /// Computes the current intensity: 0.01 to 1.0, or 0.0 once it has expired.
    Intensity {
        /// The pheromone as stored.
        pheromone: pheromone::Pheromone,
        /// Milliseconds since the Unix epoch.
        now_ms: u64,
    },
    /// Lists the pheromones that match the filter now, strongest first, ties by index.
    Sense {
        /// The pheromones as stored.
        pheromones: Vec<pheromone::Pheromone>,
        /// The filter to apply.
        filter: pheromone::Filter,
        /// Milliseconds since the Unix epoch.
        now_ms: u64,
    },
}

/// The pheromone decider's response.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(not(target_family = "wasm"), derive(schemars::JsonSchema))]
pub enum PheromoneAnswer {
    /// The pheromone, or all invalid fields of the draft.
    Accept(Result<pheromone::Pheromone, Vec<pheromone::Problem>>),
    /// The current intensity.
    Intensity(f64),
    /// The matching pheromones.
    Sense(Vec<pheromone::Sensed>),
}

/// A request to the health decider.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[cfg_attr(not(target_family = "wasm"), derive(schemars::JsonSchema))]
pub enum HealthAsk {
    /// Computes an agent's health.
    Judge {
        /// The agent's recent probes, oldest first.
        probes: Vec<health::Probe>,
        /// The thresholds for each status.
        limits: health::Limits,
        /// Milliseconds since the Unix epoch.
        now_ms: u64,
    },
    /// Combines an agent's probes and calls, and decides whose questions avoid the agent.
    Assess {
        /// The result of `judge`.
        probed: health::Verdict,
        /// The agent's recent probes, oldest first.
        probes: Vec<health::Probe>,
        /// The latest calls of each caller, oldest first.
        callers: Vec<Vec<health::Call>>,
        /// Milliseconds since the Unix epoch.
        now_ms: u64,
    },
}

/// The health decider's response.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(not(target_family = "wasm"), derive(schemars::JsonSchema))]
pub enum HealthAnswer {
    /// The status with its reason.
    Judge(health::Verdict),
    /// The ejections, and what the calls change about the status.
    Assess(health::Assessment),
}

//! One trait over the four deciders. The component implements it with its imports, and the tests
//! with the native crates.

use crate::ask::{
    HealthAnswer, HealthAsk, Judged, Loaded, PheromoneAnswer, PheromoneAsk, PolicyAnswer,
    PolicyAsk, RouterAnswer, RouterAsk,
};
use crate::records::{health, pheromone, policy, router};

/// One of the four deciders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decider {
    /// Chooses the agent for a request.
    Router,
    /// Evaluates Cedar policies.
    Policy,
    /// Validates and senses pheromones.
    Pheromone,
    /// Derives an agent's health.
    Health,
}

/// The functions of the deciders' WIT interfaces. The policy functions load their policies on
/// every call, because the component is stateless.
pub trait Deciders {
    /// Whether this decider's functions may be called.
    fn serves(&self, _decider: Decider) -> bool {
        true
    }

    /// Returns `sha256:HEX` of a decider's component, if it is known.
    fn digest(&self, decider: &str) -> Option<String>;

    /// Returns the routing decision, or the next stage to run.
    fn decide(&self, question: &router::Question, evidence: &router::Evidence) -> router::Step;

    /// Like [`Deciders::decide`], with a context.
    fn decide_in_context(
        &self,
        question: &router::Question,
        evidence: &router::Evidence,
        context: &router::Context,
    ) -> router::Outcome;

    /// Validates policies. Returns their ids, or all errors.
    fn load(&self, sources: &[policy::Source]) -> Result<Loaded, Vec<policy::Problem>>;

    /// Returns one verdict per query, in order, or all errors in the policies.
    fn evaluate(
        &self,
        sources: &[policy::Source],
        subject: &policy::Subject,
        queries: &[policy::Query],
    ) -> Result<Judged, Vec<policy::Problem>>;

    /// The Cedar schema that policies are validated against.
    fn schema(&self) -> String;

    /// Validates a draft. Returns the pheromone, or all invalid fields.
    fn accept(
        &self,
        draft: &pheromone::Draft,
        own_kinds: &[String],
        now_ms: u64,
    ) -> Result<pheromone::Pheromone, Vec<pheromone::Problem>>;

    /// The strength of a pheromone at `now_ms` since the Unix epoch.
    fn intensity(&self, pheromone: &pheromone::Pheromone, now_ms: u64) -> f64;

    /// Returns the pheromones that match the filter at `now_ms`.
    fn sense(
        &self,
        pheromones: &[pheromone::Pheromone],
        filter: &pheromone::Filter,
        now_ms: u64,
    ) -> Vec<pheromone::Sensed>;

    /// Computes an agent's health from its probes.
    fn judge(
        &self,
        probes: &[health::Probe],
        limits: health::Limits,
        now_ms: u64,
    ) -> health::Verdict;

    /// Combines an agent's probes and calls.
    fn assess(
        &self,
        probed: &health::Verdict,
        probes: &[health::Probe],
        callers: &[Vec<health::Call>],
        now_ms: u64,
    ) -> health::Assessment;
}

/// Dispatches a request to the router.
pub fn router(deciders: &impl Deciders, request: &RouterAsk) -> RouterAnswer {
    match request {
        RouterAsk::Decide { question, evidence } => {
            RouterAnswer::Decide(deciders.decide(question, evidence))
        }
        RouterAsk::DecideInContext {
            question,
            evidence,
            context,
        } => RouterAnswer::DecideInContext(deciders.decide_in_context(question, evidence, context)),
    }
}

/// Dispatches a request to the policy decider.
pub fn policy(deciders: &impl Deciders, request: &PolicyAsk) -> PolicyAnswer {
    match request {
        PolicyAsk::Evaluate {
            sources,
            subject,
            queries,
        } => PolicyAnswer::Evaluate(deciders.evaluate(sources, subject, queries)),
        PolicyAsk::Load { sources } => PolicyAnswer::Load(deciders.load(sources)),
        PolicyAsk::Schema {} => PolicyAnswer::Schema(deciders.schema()),
    }
}

/// Dispatches a request to the pheromone decider.
pub fn pheromone(deciders: &impl Deciders, request: &PheromoneAsk) -> PheromoneAnswer {
    match request {
        PheromoneAsk::Accept {
            draft,
            own_kinds,
            now_ms,
        } => PheromoneAnswer::Accept(deciders.accept(draft, own_kinds, *now_ms)),
        PheromoneAsk::Intensity { pheromone, now_ms } => {
            PheromoneAnswer::Intensity(deciders.intensity(pheromone, *now_ms))
        }
        PheromoneAsk::Sense {
            pheromones,
            filter,
            now_ms,
        } => PheromoneAnswer::Sense(deciders.sense(pheromones, filter, *now_ms)),
    }
}

/// Dispatches a request to the health decider.
pub fn health(deciders: &impl Deciders, request: &HealthAsk) -> HealthAnswer {
    match request {
        HealthAsk::Judge {
            probes,
            limits,
            now_ms,
        } => HealthAnswer::Judge(deciders.judge(probes, *limits, *now_ms)),
        HealthAsk::Assess {
            probed,
            probes,
            callers,
            now_ms,
        } => HealthAnswer::Assess(deciders.assess(probed, probes, callers, *now_ms)),
    }
}

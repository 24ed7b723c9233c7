//! The result of routing: the decision, the agent that answers, and the REST representation.

use super::eligibility::SkippedAgent;
use super::excerpt::EXCERPT;
use super::history_record::is_named;
use super::language::UNREADABLE;
use super::method::routing_method;
use super::{Explanation, Routing, RoutingState};
use crate::route_cache::{Basis, Decided, Flight};
use kgents_directory::Agent;
use kgents_engine::deciders::router::{Alternative, Decision, Method, Tier};
use kgents_ports::rounded;
use kgents_ports::{Action, PolicyDecision, PolicyRequest, Resource};
use kgents_types::audit::RoutingMethod;
use kgents_types::{Failure, FailureKind};
use schemars::JsonSchema;
use serde::Serialize;
use std::sync::{Arc, LazyLock};

/// A decision with everything that led to it.
#[derive(Clone, Debug)]
pub struct Routed {
    /// The router's decision.
    pub decision: Decision,
    /// The chosen agent.
    pub agent: Option<Arc<Agent>>,
    /// The deprecated agent that `agent` replaces.
    pub instead_of: Option<String>,
    /// The policies' answer for the chosen agent.
    pub judgement: PolicyDecision,
    /// Revision of the registry in which it was decided.
    pub revision: u64,
    /// The encoder that was used; `None` if lexical search or a name decided.
    pub encoder: Option<Arc<str>>,
    /// Why the decision had less evidence than usual.
    pub degraded: Option<&'static str>,
    /// The agent that the request names, if routing failed because the caller may see it but not
    /// use it.
    pub denied: Option<String>,
    /// If routing failed, the agent that would have been chosen if it were not paused or failing.
    pub unavailable: Option<String>,
    /// If no agent was accepted because several that do different things are close, those agents.
    pub ambiguous: Vec<String>,
    /// Whether an agent of another cluster was chosen over this cluster's.
    pub is_federated: bool,
    /// The result of every stage, if requested.
    pub explanation: Option<Explanation>,
}

impl RoutingState {
    /// Returns the agent that the router chose, before any redirect to a successor.
    pub(super) fn chosen(&self, decision: &Decision) -> Option<String> {
        let remembered = self.evidence.cache.iter().flatten().next();
        let remembered = remembered.filter(|_| decision.method == Method::Cache);
        let old = remembered.and_then(|known| known.instead_of.as_ref());
        old.or(decision.agent.as_ref()).cloned()
    }
}

impl Routing {
    /// Completes a decision: caches it, resolves the successor, and authorizes the final agent.
    pub(super) fn routed(
        &self,
        decision: Decision,
        state: &mut RoutingState,
        flight: Option<Flight<'_>>,
    ) -> Result<Routed, Failure> {
        let skipped = if state.input.explain || decision.fallback {
            self.skipped_agent(&state.input)?
        } else {
            None
        };
        let explanation = if state.input.explain {
            Some(self.explain(state, &decision, skipped.as_ref())?)
        } else {
            None
        };
        let skipped = skipped.filter(|_| decision.fallback);
        if decision.fallback {
            self.note_failed_hit(state)?;
        }
        let skipped = skipped.or_else(|| state.skipped_failing(&decision));
        let encoder = self.encoder_of(&decision, state);
        // A model trained while the sentence encoder was down uses only the static one.
        if decision.method == Method::Classifier && encoder.as_ref() == Some(&STATIC_ENCODER) {
            state.degraded = state.degraded.or(self.parts.catalog.encoder_failure());
        }
        if let Some(flight) = flight {
            cache_decision(flight, &decision, state, encoder.clone());
        }
        let chosen = state.chosen(&decision);
        let (mut decision, agent) = self.responder(decision, state)?;
        if let (Method::Cache, Some(served)) = (decision.method, &state.remembered) {
            decision.in_scope = decision.in_scope.max(served.decided().in_scope);
        }
        let instead_of = chosen.filter(|name| Some(name) != decision.agent.as_ref());
        let agent = agent.map(|agent| self.choose_copy(state, &mut decision, agent));
        let agent = agent.transpose()?;
        if state
            .whole
            .as_ref()
            .is_some_and(|whole| *whole != state.input.text)
        {
            decision.reason = format!("{}; {EXCERPT}", decision.reason);
        }
        if decision.fallback && self.is_unreadable(state) {
            decision.reason = format!("{}; {UNREADABLE}", decision.reason);
        }
        let mut denied = None;
        let mut unavailable = None;
        if let Some(skipped) = skipped {
            decision.reason = skipped_reason(&skipped, &decision);
            let cause = if skipped.is_denied {
                &mut denied
            } else {
                &mut unavailable
            };
            *cause = agent.is_none().then_some(skipped.agent);
        }
        if decision.fallback
            && let Some(refuted) = self.refuted(state)?
        {
            let why = format!(
                "`{refuted}` is excluded for this text by feedback or an operator's example"
            );
            decision.reason = format!("{}; {why}", decision.reason);
        }
        let judgement = match &agent {
            Some(agent) => {
                let request = PolicyRequest::new(Action::Route, Resource::Agent(agent));
                let mut judged = self
                    .parts
                    .policy
                    .judge(&state.input.principal, &[request])?;
                judged.pop().unwrap_or_else(PolicyDecision::none)
            }
            None => PolicyDecision::none(),
        };
        // The policies changed since the candidates were judged.
        if agent.is_some() && !judgement.allowed {
            let failure = Failure::new(
                FailureKind::Unavailable,
                "the policies changed during routing",
            );
            return Err(failure.hint("try again"));
        }
        Ok(Routed {
            instead_of,
            ambiguous: std::mem::take(&mut state.ambiguous),
            decision,
            agent,
            judgement,
            revision: state.input.directory.revision,
            encoder,
            degraded: state.degraded,
            denied,
            unavailable,
            is_federated: false,
            explanation,
        })
    }

    /// Resolves the agent that answers: the chosen one, or its successor if it is deprecated and was
    /// not requested by name. The reason says which, and why.
    pub(super) fn responder(
        &self,
        mut decision: Decision,
        state: &RoutingState,
    ) -> Result<(Decision, Option<Arc<Agent>>), Failure> {
        let input = &state.input;
        let chosen = decision.agent.as_deref();
        let Some(chosen) = chosen.and_then(|name| input.directory.agent(name)) else {
            return Ok((decision, None));
        };
        let mut agent = chosen;
        let is_named = decision.method == Method::Exact && is_named(&state.evidence, &chosen.name);
        if chosen.card.deprecated().is_some() && !is_named {
            let why = match self.usable_successor(input, chosen)? {
                Some(replacement) => {
                    agent = replacement;
                    let old = &chosen.name;
                    let new = &replacement.name;
                    format!("`{old}` is deprecated, and `{new}` takes over")
                }
                None => self.no_successor_reason(input, chosen)?,
            };
            decision.reason = format!("{}; {why}", decision.reason);
        }
        if agent.name != chosen.name {
            decision.agent = Some(agent.name.clone());
            decision.cluster = Some(agent.cluster.to_string());
            let others = &mut decision.alternatives;
            others.retain(|other| other.agent != agent.name);
        }
        // The router knows the fallback's cluster only if another stage listed that agent.
        let cluster = || agent.cluster.to_string();
        decision.cluster.get_or_insert_with(cluster);
        Ok((decision, Some(Arc::clone(agent))))
    }

    /// Returns the name of the encoder that a decision used.
    fn encoder_of(&self, decision: &Decision, state: &RoutingState) -> Option<Arc<str>> {
        let sentences = || self.parts.catalog.encoder().map(Arc::from);
        let classified = state.evidence.classifier.iter().flatten().next();
        // The fast path leaves no classifier evidence; see `Routing::fast_path`.
        let is_words = || classified.map_or(!state.has_sentence(), |of| of.tier == Tier::Words);
        match decision.method {
            Method::Exact | Method::Rule | Method::Conversation => None,
            Method::Similar => Some(STATIC_ENCODER.clone()),
            Method::Classifier if is_words() => Some(STATIC_ENCODER.clone()),
            Method::Cache => state.remembered.as_ref()?.decided().encoder.clone(),
            Method::Classifier => sentences(),
            Method::Search | Method::Fallback if state.has_sentence() => sentences(),
            Method::Fallback if classified.is_some() => Some(STATIC_ENCODER.clone()),
            Method::Search | Method::Fallback => None,
        }
    }
}

/// Builds the reason for a decision that skipped an agent.
fn skipped_reason(skipped: &SkippedAgent, decision: &Decision) -> String {
    match decision.agent {
        Some(_) => format!("{}; {}", skipped.why, decision.reason),
        None => skipped.why.clone(),
    }
}

/// Name of the encoder that is built in; see `kgents_classifier::Table`.
static STATIC_ENCODER: LazyLock<Arc<str>> = LazyLock::new(|| "kgents-static-64/int8".into());

/// Caches a decision that depends only on the text and is not degraded. Rules and conversations
/// depend on more than the text, and so does the choice of another cluster.
fn cache_decision(
    flight: Flight<'_>,
    decision: &Decision,
    state: &RoutingState,
    encoder: Option<Arc<str>>,
) {
    let basis = match decision.method {
        Method::Similar => Basis::Similar,
        Method::Classifier => Basis::Classifier,
        Method::Search => Basis::Search,
        Method::Exact | Method::Rule | Method::Conversation | Method::Cache | Method::Fallback => {
            return flight.nothing();
        }
    };
    let is_local = |name: &&str| {
        state
            .input
            .directory
            .agent(name)
            .is_some_and(|agent| !agent.is_remote())
    };
    let agent = decision.agent.as_deref().filter(is_local);
    let Some(agent) = agent.filter(|_| state.degraded.is_none()) else {
        return flight.nothing();
    };
    let decided = Decided {
        agent: agent.into(),
        cluster: decision.cluster.as_deref().unwrap_or_default().into(),
        confidence: decision.confidence,
        basis,
        alternatives: decision.alternatives.iter().map(Into::into).collect(),
        in_scope: decision.in_scope,
        by_words_alone: state.is_lexical_only(),
        encoder,
    };
    flight.keep(decided, state.direction());
}

/// A routing decision: the agent that would answer a request, and why.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Decision")]
pub struct ShownDecision<'a> {
    /// ID of the decision's audit event. Feedback refers to the decision by this ID.
    id: &'a str,
    /// The chosen agent; null if none fits.
    agent: Option<&'a str>,
    /// The cluster that the agent runs in.
    cluster: Option<&'a str>,
    /// The stage that decided: `exact`, `rule`, `conversation`, `cache`, `similar`,
    /// `classifier`, `search`, `federated` or `fallback`.
    method: &'static str,
    /// Calibrated probability that the agent can do the job, 0.0 to 1.0.
    confidence: f64,
    /// Probability that any agent in the mesh handles the request, 0.0 to 1.0.
    in_scope: f64,
    /// True if no agent fits. The fallback agent is then chosen, if one is configured.
    fallback: bool,
    /// A one-sentence reason for the decision.
    reason: &'a str,
    /// The registry revision that the decision used.
    revision: u64,
    /// The encoder whose vectors were used; null if keywords alone or a name decided.
    encoder: Option<&'a str>,
    /// The runners-up, best first.
    alternatives: Vec<ShownAlternative<'a>>,
    /// If no agent was accepted because several that do different things match about equally, those
    /// agents, best first; absent otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    ambiguous: Option<&'a [String]>,
    /// The policy decision on routing the caller to the agent.
    policy: ShownPolicy<'a>,
    /// Why the decision used less evidence than usual; absent otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    degraded: Option<&'static str>,
    /// The agent that the request names, if none was chosen because policies deny the caller
    /// access to it; absent otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    denied: Option<&'a str>,
    /// The result of each stage; present if `explain` was set.
    #[serde(skip_serializing_if = "Option::is_none")]
    explanation: Option<&'a Explanation>,
}

/// An agent that was not chosen.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Alternative")]
struct ShownAlternative<'a> {
    /// Name of the agent.
    agent: &'a str,
    /// The cluster that it runs in.
    cluster: &'a str,
    /// Probability that it can do the job, 0.0 to 1.0.
    confidence: f64,
}

/// The result of policy evaluation.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "PolicyDecision")]
struct ShownPolicy<'a> {
    /// Whether the action is allowed.
    allowed: bool,
    /// The policy that decided, or `default-deny`.
    policy: &'a str,
    /// All policies that were considered.
    policies_checked: Vec<&'a str>,
}

impl Routed {
    /// The stage that decided.
    pub fn method(&self) -> RoutingMethod {
        if self.is_federated {
            RoutingMethod::Federated
        } else {
            routing_method(&self.decision)
        }
    }

    /// Converts to the response of `POST /v1/route`; `id` is the audit event.
    pub fn shown<'a>(&'a self, id: &'a str) -> ShownDecision<'a> {
        let alternative = |other: &'a Alternative| ShownAlternative {
            agent: &other.agent,
            cluster: &other.cluster,
            confidence: rounded(other.confidence),
        };
        let decision = &self.decision;
        let judgement = &self.judgement;
        ShownDecision {
            id,
            agent: decision.agent.as_deref(),
            cluster: decision.cluster.as_deref(),
            method: self.method().label(),
            confidence: rounded(decision.confidence),
            in_scope: rounded(decision.in_scope),
            fallback: decision.fallback,
            reason: &decision.reason,
            revision: self.revision,
            encoder: self.encoder.as_deref(),
            alternatives: decision.alternatives.iter().map(alternative).collect(),
            ambiguous: Some(&*self.ambiguous).filter(|agents| !agents.is_empty()),
            policy: ShownPolicy {
                allowed: judgement.allowed,
                policy: &judgement.policy,
                policies_checked: judgement.checked.iter().map(|id| &**id).collect(),
            },
            degraded: self.degraded,
            denied: self.denied.as_deref(),
            explanation: self.explanation.as_ref(),
        }
    }
}

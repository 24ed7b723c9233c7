//! Writes routing decisions to the history. The request's task only hands over its evidence.
//! The writer's thread gathers the stages that were skipped, so that a replay can try another
//! threshold, and verifies the outcome.
//!
//! A repeated request is counted, not written again.

use super::history_record::{
    EvidenceWithoutAgent, IneligibleReason, Revisions, RouteOutcome, RouteRecord, agents, policies,
    scored,
};
use super::method::method_name;
use super::state::STAGES;
use super::{Routed, Routing, RoutingState};
use kgents_directory::{Agent, Status};
use kgents_engine::deciders::router::{Evidence, Rung, Step};
use kgents_history::{History, Id, Writer};
use kgents_types::Failure;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A placeholder that matches any registry revision.
const ANY_REVISION: u64 = u64::MAX;

/// The decision history and what to record in it. Cheap to clone.
#[derive(Clone)]
pub struct HistoryConfig {
    /// The history to write to.
    pub history: History,
    /// Whether request texts are recorded too, encrypted with the caller's key.
    pub has_text: bool,
}

/// A summary of a decision that is copied without allocating.
struct Outcome {
    agent: Option<Arc<Agent>>,
    method: &'static str,
    confidence: f32,
}

/// Longer texts are recorded with this length, from which the router treats all alike.
const TEXT_BYTES_MAX: usize = 256;

impl Routing {
    /// Enables the decision history for [`Routing::keep`].
    #[must_use]
    pub fn with_history(mut self, config: HistoryConfig) -> Self {
        self.history = Some(config);
        self
    }

    /// Queues a decision for the history, if enabled, in under a microsecond. Skips explanations,
    /// requests without an audit event, and those with files, which a replay of the text would misroute.
    pub fn keep(self: &Arc<Self>, state: RoutingState, routed: &Routed) {
        let Some(history) = &self.history else {
            return;
        };
        if state.input.event.is_empty() || state.input.explain || !state.input.files.is_empty() {
            return;
        }
        let routing = Arc::clone(self);
        let outcome = Outcome {
            agent: routed.agent.clone(),
            method: method_name(&routed.decision),
            confidence: routed.decision.confidence,
        };
        let note = move |writer: &mut Writer| routing.write(writer, state, &outcome);
        history.history.note(note);
    }

    fn write(&self, writer: &mut Writer, mut state: RoutingState, outcome: &Outcome) {
        let agent = outcome.agent.as_deref();
        let question = id(writer, &state, agent, ANY_REVISION);
        // A cache hit repeats an earlier record. A fresh decision may differ in each revision.
        let known = match &state.evidence.cache {
            Some(Some(_)) => question,
            _ => id(writer, &state, agent, state.input.directory.revision),
        };
        let event = std::mem::take(&mut state.input.event);
        if writer.has_recent_record(&known) || !writer.has_time() {
            return writer.again::<RouteRecord>(question, &event);
        }
        let led = RouteOutcome {
            agent: agent.map(|agent| agent.name.clone()),
            method: outcome.method.to_owned(),
            confidence: outcome.confidence,
        };
        match self.record(&mut state, event.clone(), led) {
            Ok(Some(mut record)) => {
                let history = self.history.as_ref();
                // Skip a data subject's text: encrypted with the caller's key, it would survive an
                // erasure.
                if history.is_some_and(|history| history.has_text)
                    && state.input.principal.subject().is_none()
                {
                    record.text = writer.seal(
                        &record.who,
                        state.whole.as_ref().unwrap_or(&state.input.text),
                    );
                }
                writer.write(Some(question), &record);
                writer.add_alias(known);
            }
            // The state has changed since, so the evidence no longer reproduces the decision.
            Ok(None) => writer.again::<RouteRecord>(question, &event),
            Err(failure) => {
                tracing::debug!(
                    code = failure.kind.code(),
                    "cannot record a routing request in the history; only counting it"
                );
                writer.again::<RouteRecord>(question, &event);
            }
        }
    }

    /// Builds the record with complete evidence; `None` if that evidence gives another decision.
    fn record(
        &self,
        state: &mut RoutingState,
        event: String,
        led: RouteOutcome,
    ) -> Result<Option<RouteRecord>, Failure> {
        self.gather_missing(state)?;
        let question = self.question(state);
        let Step::Decided(decision) = self.step_in_conversation(&question, state)? else {
            return Ok(None);
        };
        let chosen = decision.agent.clone();
        let (mut decision, responder) = self.responder(decision, state)?;
        if let Some(responder) = responder {
            self.choose_copy(state, &mut decision, responder)?;
        }
        let redirect = chosen.clone().zip(decision.agent.clone());
        if decision.agent != led.agent {
            return Ok(None);
        }
        let evidence = state.evidence.clone();
        let context = state.context.clone();
        let left_out = self.left_out(state)?;
        let without = match chosen {
            Some(agent) => Some(self.without(state, agent)?),
            None => None,
        };
        let mut successors = self.successors(state, &evidence, without.as_ref())?;
        successors.extend(redirect.filter(|(chosen, called)| chosen != called));
        let input = &state.input;
        Ok(Some(RouteRecord {
            event,
            who: input.principal.svid().to_owned(),
            has_words: !input.text.is_empty(),
            text_bytes: Some(input.text.len().min(TEXT_BYTES_MAX)),
            context: Some(context),
            turn: state.turn.clone(),
            accept: input.accept,
            led,
            successors,
            evidence,
            without,
            left_out,
            revisions: Revisions {
                registry: input.directory.revision,
                model: state
                    .trained
                    .as_ref()
                    .map(|trained| trained.base.to_string()),
                policies: policies(&self.parts.policy.digest()),
                encoder: self.parts.catalog.encoder().map(str::to_owned),
            },
            text: None,
        }))
    }

    /// Maps each deprecated candidate to its usable successor.
    fn successors(
        &self,
        state: &RoutingState,
        evidence: &Evidence,
        without: Option<&EvidenceWithoutAgent>,
    ) -> Result<BTreeMap<String, String>, Failure> {
        let input = &state.input;
        let others = without.iter().flat_map(|without| without.agents());
        let mut successors = BTreeMap::new();
        for name in agents(evidence).chain(others) {
            let Some(agent) = input.directory.agent(name) else {
                continue;
            };
            if let Some(replacement) = self.usable_successor(input, agent)? {
                successors.insert(agent.name.clone(), replacement.name.clone());
            }
        }
        Ok(successors)
    }

    /// Gathers the stages that were skipped. A cache hit is replaced by the stages behind it.
    fn gather_missing(&self, state: &mut RoutingState) -> Result<(), Failure> {
        if !matches!(state.evidence.cache, Some(None)) {
            state.evidence.cache = Some(None);
            state.evidence.similar = Some(None);
        }
        state.evidence.similar.get_or_insert(None);
        state.may_block = true;
        for stage in STAGES {
            if !has(&state.evidence, stage) {
                self.gather(stage, state, &mut None)?;
            }
        }
        Ok(())
    }

    /// Gathers the evidence that differs without `agent`.
    fn without(
        &self,
        state: &mut RoutingState,
        agent: String,
    ) -> Result<EvidenceWithoutAgent, Failure> {
        state.input.without = Some(agent.clone());
        self.gather(Rung::Classifier, state, &mut None)?;
        let found = state.evidence.search.as_ref();
        let directory = &state.input.directory;
        let has_copy = directory
            .agent(&agent)
            .is_some_and(|chosen| directory.copies(chosen).len() > 1);
        let is_only_hit = found.is_some_and(|found| {
            scored(found).next().is_some() && scored(found).all(|one| one.agent == agent)
        });
        let is_searched_again = has_copy || is_only_hit;
        if is_searched_again {
            self.gather(Rung::Search, state, &mut None)?;
        }
        state.input.without = None;
        Ok(EvidenceWithoutAgent {
            agent,
            classifier: state.evidence.classifier.take().flatten(),
            search: state.evidence.search.take().filter(|_| is_searched_again),
        })
    }

    /// Returns the close candidates that were not eligible, and why.
    fn left_out(
        &self,
        state: &mut RoutingState,
    ) -> Result<BTreeMap<String, IneligibleReason>, Failure> {
        let near = self.near(state)?;
        let near: Vec<&Arc<Agent>> = near.iter().collect();
        let input = &state.input;
        let usable = self.usable(input, &near)?;
        let eligible = self.eligible(state, &near)?;
        let why = |agent: &Agent, is_usable: bool| {
            if agent.status() == Status::Failed {
                IneligibleReason::Failing
            } else if state.overrides.rejects(&input.normalised, &agent.name) {
                IneligibleReason::Refuted
            } else if is_usable {
                IneligibleReason::Deprecated
            } else {
                IneligibleReason::Policy
            }
        };
        let judged = near.iter().zip(usable.into_iter().zip(eligible));
        let left_out = judged.filter(|(_, (_, is_eligible))| !is_eligible);
        Ok(left_out
            .map(|(agent, (is_usable, _))| (agent.name.clone(), why(agent, is_usable)))
            .collect())
    }
}

/// Returns the id by which repeats of a request and its outcome are recognised. The scope covers the
/// caller, policies, thresholds and model. An uncacheable text gets a new id each time.
fn id(writer: &Writer, state: &RoutingState, agent: Option<&Agent>, revision: u64) -> Id {
    let Some(key) = &state.input.key else {
        return writer.id(&[state.input.event.as_bytes()]);
    };
    let holder = state.evidence.conversation.iter().flatten().next();
    let ruled = state.evidence.rule.iter().flatten().next();
    writer.id(&[
        key.scope().bytes(),
        key.text().as_bytes(),
        ruled.map_or("", |ruled| &ruled.agent).as_bytes(),
        holder.map_or("", |holder| &holder.agent).as_bytes(),
        agent.map_or("", |agent| &agent.name).as_bytes(),
        &revision.to_le_bytes(),
    ])
}

/// Whether a stage's evidence has been gathered.
fn has(evidence: &Evidence, stage: Rung) -> bool {
    match stage {
        Rung::Exact => evidence.exact.is_some(),
        Rung::Rule => evidence.rule.is_some(),
        Rung::Conversation => evidence.conversation.is_some(),
        Rung::Cache => evidence.cache.is_some(),
        Rung::Similar => evidence.similar.is_some(),
        Rung::Classifier => evidence.classifier.is_some(),
        Rung::Search => evidence.search.is_some(),
        Rung::Fallback => evidence.fallback.is_some(),
    }
}

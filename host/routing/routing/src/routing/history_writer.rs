//! Writes routing decisions to the history. The request's task only hands over its evidence.
//! The writer's thread gathers the stages that were skipped, so that a replay can try another
//! threshold, and verifies the outcome.
//!
//! A repeated request is counted, not written again.

use super::history_record::{Led, Revisions, RouteRecord, Why, Without, agents, policies};
use super::pipeline::RUNGS;
use super::routed::method_name;
use super::{Routed, Routing, RoutingState};
use kgents_directory::{Agent, Status};
use kgents_engine::deciders::router::{Evidence, Rung, Step};
use kgents_history::{History, Id, Writer};
use kgents_types::Failure;
use std::collections::BTreeMap;
use std::sync::Arc;

/// In place of a revision of the registry: whatever it was.
const ANY: u64 = u64::MAX;

/// Where the past is kept, and what of it. Cheap to clone.
#[derive(Clone)]
pub struct HistoryConfig {
    /// Where.
    pub history: History,
    /// Whether callers' words are kept as well, sealed with the caller's key.
    pub has_text: bool,
}

/// What came of a question, copied without a name or a sentence.
struct Outcome {
    agent: Option<Arc<Agent>>,
    method: &'static str,
    confidence: f32,
}

impl Routing {
    /// Has every decision kept that [`Routing::keep`] is told of.
    #[must_use]
    pub fn keeping(mut self, keeping: HistoryConfig) -> Self {
        self.keeping = Some(keeping);
        self
    }

    /// Hands a decision over to history, where one is kept. Takes less than a
    /// microsecond. An explanation is no traffic, and neither is a question without
    /// an event.
    pub fn keep(self: &Arc<Self>, state: RoutingState, routed: &Routed) {
        let Some(keeping) = &self.keeping else {
            return;
        };
        if state.asked.event.is_empty() || state.asked.explain {
            return;
        }
        let routing = Arc::clone(self);
        let outcome = Outcome {
            agent: routed.agent.clone(),
            method: method_name(&routed.decision),
            confidence: routed.decision.confidence,
        };
        let note = move |book: &mut Writer| routing.write(book, state, &outcome);
        keeping.history.note(note);
    }

    fn write(&self, book: &mut Writer, mut state: RoutingState, outcome: &Outcome) {
        let agent = outcome.agent.as_deref();
        let question = id(book, &state, agent, ANY);
        // From memory it is what it was. Decided anew, it may have been weighed anew.
        let known = match &state.evidence.cache {
            Some(Some(_)) => question,
            _ => id(book, &state, agent, state.asked.directory.revision),
        };
        let event = std::mem::take(&mut state.asked.event);
        if book.knows(&known) || !book.has_time() {
            return book.again::<RouteRecord>(question, &event);
        }
        let led = Led {
            agent: agent.map(|agent| agent.name.clone()),
            method: outcome.method.to_owned(),
            confidence: outcome.confidence,
        };
        match self.kept(&mut state, event.clone(), led) {
            Ok(Some(mut kept)) => {
                let keeping = self.keeping.as_ref();
                // A data subject's text would outlive its erasure under the caller's key.
                if keeping.is_some_and(|keeping| keeping.has_text)
                    && state.asked.who.subject().is_none()
                {
                    kept.text = book.seal(&kept.who, &state.asked.text);
                }
                book.write(Some(question), &kept);
                book.also_knows(known);
            }
            // What led there has changed since: it would tell another story.
            Ok(None) => book.again::<RouteRecord>(question, &event),
            Err(failure) => {
                tracing::debug!(%failure.message, "cannot record a routing request in the history; only counting it");
                book.again::<RouteRecord>(question, &event);
            }
        }
    }

    /// The question with all its evidence; none when that leads elsewhere by now.
    fn kept(
        &self,
        state: &mut RoutingState,
        event: String,
        led: Led,
    ) -> Result<Option<RouteRecord>, Failure> {
        self.gather_missing(state)?;
        let question = self.question(state);
        let Step::Decided(decision) = self.step(&question, &state.evidence)? else {
            return Ok(None);
        };
        let chosen = decision.agent.clone();
        let (decision, _) = self.responder(decision, state)?;
        if decision.agent != led.agent {
            return Ok(None);
        }
        let mut evidence = state.evidence.clone();
        if decision.fallback {
            // That it left a conversation only its words can tell, which are not there then.
            evidence.conversation = Some(None);
        }
        let left_out = self.left_out(state)?;
        let without = match chosen {
            Some(agent) => Some(self.without(state, agent)?),
            None => None,
        };
        let asked = &state.asked;
        Ok(Some(RouteRecord {
            event,
            who: asked.who.svid().to_owned(),
            has_words: !asked.text.is_empty(),
            accept: asked.accept,
            led,
            successors: self.successors(state, &evidence, without.as_ref())?,
            evidence,
            without,
            left_out,
            revisions: Revisions {
                registry: asked.directory.revision,
                model: state.learnt.as_ref().map(|learnt| learnt.base.to_string()),
                policies: policies(&self.parts.policy.digest()),
                encoder: self.parts.evidence.encoder().map(str::to_owned),
            },
            text: None,
        }))
    }

    /// Who takes over from the deprecated ones among those that could be chosen.
    fn successors(
        &self,
        state: &RoutingState,
        evidence: &Evidence,
        without: Option<&Without>,
    ) -> Result<BTreeMap<String, String>, Failure> {
        let asked = &state.asked;
        let others = without.iter().flat_map(|without| without.agents());
        let mut successors = BTreeMap::new();
        for name in agents(evidence).chain(others) {
            let Some(agent) = asked.directory.agent(name) else {
                continue;
            };
            if let Some(heir) = self.usable_successor(asked, agent)? {
                successors.insert(agent.name.clone(), heir.name.clone());
            }
        }
        Ok(successors)
    }

    /// Gathers what no rung was asked for. What was remembered is not looked up again:
    /// it stands for what it was made from.
    fn gather_missing(&self, state: &mut RoutingState) -> Result<(), Failure> {
        if !matches!(state.evidence.cache, Some(None)) {
            state.evidence.cache = Some(None);
            state.evidence.similar = Some(None);
        }
        state.evidence.similar.get_or_insert(None);
        state.may_block = true;
        for rung in RUNGS {
            if !has(&state.evidence, rung) {
                self.gather(rung, state, &mut None)?;
            }
        }
        Ok(())
    }

    /// What would be different if this agent had not been there.
    fn without(&self, state: &mut RoutingState, agent: String) -> Result<Without, Failure> {
        state.asked.without = Some(agent.clone());
        self.gather(Rung::Classifier, state, &mut None)?;
        let found = state.evidence.search.as_ref();
        let is_alone = found.is_some_and(|found| {
            !found.candidates.is_empty() && found.candidates.iter().all(|one| one.agent == agent)
        });
        if is_alone {
            self.gather(Rung::Search, state, &mut None)?;
        }
        state.asked.without = None;
        Ok(Without {
            agent,
            classifier: state.evidence.classifier.take().flatten(),
            search: state.evidence.search.take().filter(|_| is_alone),
        })
    }

    /// Who was left out of those whom the search and the model put forward first.
    fn left_out(&self, state: &mut RoutingState) -> Result<BTreeMap<String, Why>, Failure> {
        let near = self.near(state)?;
        let near: Vec<&Arc<Agent>> = near.iter().collect();
        let asked = &state.asked;
        let usable = self.usable(asked, &near)?;
        let eligible = self.eligible(state, &near)?;
        let why = |agent: &Agent, is_usable: bool| {
            if agent.status() == Status::Failed {
                Why::Failing
            } else if state.rejections.rejects(&asked.normal, &agent.name) {
                Why::Refuted
            } else if is_usable {
                Why::Deprecated
            } else {
                Why::Policy
            }
        };
        let judged = near.iter().zip(usable.into_iter().zip(eligible));
        let left_out = judged.filter(|(_, (_, is_eligible))| !is_eligible);
        Ok(left_out
            .map(|(agent, (is_usable, _))| (agent.name.clone(), why(agent, is_usable)))
            .collect())
    }
}

/// What makes a question with its outcome one that was kept before. The scope has the
/// caller, the policies, the thresholds and the model in it. Words that are not
/// remembered are a question of their own each time.
fn id(book: &Writer, state: &RoutingState, agent: Option<&Agent>, revision: u64) -> Id {
    let Some(key) = &state.asked.key else {
        return book.id(&[state.asked.event.as_bytes()]);
    };
    let holder = state.evidence.conversation.iter().flatten().next();
    let ruled = state.evidence.rule.iter().flatten().next();
    book.id(&[
        key.scope().bytes(),
        key.text().as_bytes(),
        ruled.map_or("", |ruled| &ruled.agent).as_bytes(),
        holder.map_or("", |holder| &holder.agent).as_bytes(),
        agent.map_or("", |agent| &agent.name).as_bytes(),
        &revision.to_le_bytes(),
    ])
}

/// Whether a rung was asked.
fn has(evidence: &Evidence, rung: Rung) -> bool {
    match rung {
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

//! The stages that use the content of a question: cache, similar, classifier and search.

mod about_mesh;
mod near_misses;

use crate::builtin::{self, LIBRARY, is_builtin};
use crate::classify::{Classed, Classified};
use crate::context::Context;
use crate::question::{
    Alternative, Candidate, Decision, Evidence, Found, Method, Named, NearMisses, Question,
    Remembered, Rung, Similar, alternatives, distinct_agents, probability,
};
use crate::reason;
use crate::search::{Judgement, judge, judge_among};
use crate::sort::ordered;

/// Static-encoder cosine from which a request counts as the example itself.
const SAME_MIN: f32 = 0.98;

/// The result of running these stages.
#[derive(Debug, Clone, PartialEq)]
pub enum StageOutcome {
    /// This stage's evidence is missing.
    Need(Rung),
    /// A stage accepted an agent.
    Chose(Decision),
    /// No stage accepted an agent.
    Missed(NearMisses),
}

/// A question with its evidence.
#[derive(Debug, Clone, PartialEq)]
pub struct Stages<'a> {
    /// The question, with its threshold clamped to 0.0 to 1.0.
    pub question: &'a Question,
    /// Everything gathered so far.
    pub evidence: &'a Evidence,
    /// The routing context from the host.
    pub context: &'a Context,
    /// If the request is a name that several agents share, those agents, sorted by name. Only they
    /// may be chosen. Otherwise empty.
    pub namesakes: Vec<&'a Named>,
}

impl Stages<'_> {
    /// Runs the stages in order.
    #[must_use]
    pub fn run(&self) -> StageOutcome {
        match self.run_as_new_request() {
            StageOutcome::Chose(decision) if self.is_follow_up(&decision) => {
                StageOutcome::Missed(NearMisses::default())
            }
            outcome => outcome,
        }
    }

    fn run_as_new_request(&self) -> StageOutcome {
        let Some(cache) = &self.evidence.cache else {
            return StageOutcome::Need(Rung::Cache);
        };
        // Only the later stages know the agents' names, which can show that a message is no follow-up.
        let cached = cache.as_ref().and_then(|found| self.accept_cached(found));
        if let Some(decision) = cached.filter(|decision| !self.is_follow_up(decision)) {
            return StageOutcome::Chose(decision);
        }
        let Some(similar) = &self.evidence.similar else {
            return StageOutcome::Need(Rung::Similar);
        };
        // "who can translate this?" and "translate this" are similar, and go to different agents.
        let is_plain = || self.addressee().is_none() && !self.may_be_about_mesh();
        let similar = similar.as_ref().filter(|_| is_plain());
        if let Some(decision) = similar.and_then(|found| self.accept_similar(found)) {
            return StageOutcome::Chose(decision);
        }
        self.score()
    }

    /// Runs the stages that score the question itself: classifier and search.
    #[must_use]
    pub fn score(&self) -> StageOutcome {
        let outcome = self.score_by_meaning();
        if matches!(outcome, StageOutcome::Need(_)) || !self.may_be_about_mesh() {
            return outcome;
        }
        let Some(found) = &self.evidence.search else {
            return StageOutcome::Need(Rung::Search);
        };
        self.route_mesh_question(found, &outcome)
            .map_or(outcome, StageOutcome::Chose)
    }

    fn score_by_meaning(&self) -> StageOutcome {
        let Some(classified) = &self.evidence.classifier else {
            return StageOutcome::Need(Rung::Classifier);
        };
        let chosen = classified.as_ref().and_then(|all| self.classify(all));
        let chosen = match chosen {
            Some(decision) if !self.needs_search(&decision) => {
                return StageOutcome::Chose(decision);
            }
            chosen => chosen,
        };
        let Some(found) = &self.evidence.search else {
            return StageOutcome::Need(Rung::Search);
        };
        if let Some(decision) = self.route_to_builtin(found) {
            return StageOutcome::Chose(decision);
        }
        let found = &self.on_topic(found);
        let judged = match distinct_agents(&self.namesakes) {
            0 => judge(found, self.context),
            _ => judge_among(&self.namesakes, found.clone(), self.context),
        };
        let judged = judged.map(|mut judged| {
            judged
                .alternatives
                .retain(|candidate| !self.is_off_topic(&candidate.agent));
            judged
        });
        match judged {
            Some(judged)
                if judged.confidence >= self.question.accept
                    && !self.is_off_topic(&judged.agent)
                    && !self.is_classifier_final(found, &judged.agent, &judged.cluster) =>
            {
                StageOutcome::Chose(self.search(judged))
            }
            judged => chosen.map_or_else(
                || StageOutcome::Missed(self.near_misses(found, judged.as_ref())),
                StageOutcome::Chose,
            ),
        }
    }

    /// Whether the search may overrule the classifier's choice: for a question about the agents,
    /// and when a built-in agent won a question that could be for a user's agent.
    fn needs_search(&self, chosen: &Decision) -> bool {
        let Some(all) = self.classified() else {
            return false;
        };
        let is_thin = |candidate: &Classed| !candidate.is_taught && !is_builtin(&candidate.agent);
        let agent = chosen.agent.as_deref().unwrap_or_default();
        let is_contested = match self.addressee() {
            // "which agent spends most?" has the form of a question to l-gent, but is none.
            Some((LIBRARY, _)) if is_builtin(agent) => {
                agent != LIBRARY && builtin::asks_who_can(&self.question.text)
            }
            Some((LIBRARY, _)) => true,
            _ => is_builtin(agent) && (!self.is_explicit() || all.agents.iter().any(is_thin)),
        };
        is_contested && all.features.plain_best < SAME_MIN
    }

    /// See [`builtin::addressee`]; `None` below the threshold, and for a shared name.
    fn addressee(&self) -> Option<(&'static str, f32)> {
        builtin::addressee(&self.question.text).filter(|(_, confidence)| {
            self.namesakes.is_empty() && *confidence >= self.question.accept
        })
    }

    /// Sends a question to the built-in agent that its form addresses, if the caller may use it.
    fn route_to_builtin(&self, found: &Found) -> Option<Decision> {
        let (agent, confidence) = self.addressee()?;
        let copies = found
            .candidates
            .iter()
            .filter(|candidate| candidate.agent == agent);
        let cluster = copies.map(|candidate| &candidate.cluster).min()?;
        Some(self.builtin_decision(agent, cluster, confidence, found))
    }

    fn builtin_decision(
        &self,
        agent: &str,
        cluster: &str,
        confidence: f32,
        found: &Found,
    ) -> Decision {
        let mut others = judge(found, self.context).map_or_else(Vec::new, |judged| judged.misses());
        for other in &mut others {
            other.confidence *= 1.0 - confidence;
        }
        self.decision(Decision {
            agent: Some(agent.to_owned()),
            cluster: Some(cluster.to_owned()),
            method: Method::Search,
            confidence,
            in_scope: confidence,
            fallback: false,
            reason: reason::builtin(agent),
            alternatives: alternatives(others, Some((agent, cluster))),
        })
    }

    /// Whether the classifier's best agent is off topic, which invalidates its probabilities.
    fn is_void(&self, all: &Classified) -> bool {
        let best = all.agents.first();
        best.is_some_and(|best| self.is_off_topic(&best.agent))
    }

    fn classified(&self) -> Option<&Classified> {
        self.evidence.classifier.as_ref()?.as_ref()
    }

    /// Whether this agent may be chosen: for a shared name, it must be one of those that share it.
    #[must_use]
    pub fn may_choose(&self, agent: &str, cluster: &str) -> bool {
        let is_same = |named: &&Named| named.agent == agent && named.cluster == cluster;
        !agent.is_empty() && (self.namesakes.is_empty() || self.namesakes.iter().any(is_same))
    }

    /// Accepts a cached decision if it reaches the current threshold and its agent may be chosen.
    fn accept_cached(&self, found: &Remembered) -> Option<Decision> {
        let confidence = probability(found.confidence);
        let is_accepted =
            self.may_choose(&found.agent, &found.cluster) && confidence >= self.question.accept;
        is_accepted.then(|| {
            let chosen = (found.agent.as_str(), found.cluster.as_str());
            self.decision(Decision {
                agent: Some(found.agent.clone()),
                cluster: Some(found.cluster.clone()),
                method: Method::Cache,
                confidence,
                in_scope: confidence,
                fallback: false,
                reason: reason::cached(found, confidence),
                alternatives: alternatives(found.alternatives.clone(), Some(chosen)),
            })
        })
    }

    /// Accepts a similar text's decision if the similarity passes the host's cross-validated bounds.
    /// The confidence is the lower of the cached one and the model's probability for the same agent,
    /// and must reach the threshold.
    fn accept_similar(&self, found: &Similar) -> Option<Decision> {
        let confidence = probability(found.confidence).min(probability(found.probability));
        let is_safe =
            found.probability >= found.probability_min && found.cosine >= found.cosine_min;
        let is_accepted = is_safe
            && self.may_choose(&found.agent, &found.cluster)
            && !builtin::is_off_topic(&found.agent, &self.question.text, &|_| false)
            && confidence >= self.question.accept;
        is_accepted.then(|| {
            self.decision(Decision {
                agent: Some(found.agent.clone()),
                cluster: Some(found.cluster.clone()),
                method: Method::Similar,
                confidence,
                in_scope: confidence,
                fallback: false,
                reason: reason::similar(found, confidence),
                alternatives: alternatives(
                    found.alternatives.clone(),
                    Some((&found.agent, &found.cluster)),
                ),
            })
        })
    }

    /// Accepts the classifier's best agent if it was trained on examples and reaches the threshold.
    fn classify(&self, all: &Classified) -> Option<Decision> {
        let classes = self.classes(all);
        let best = classes.first().filter(|best| best.is_taught)?;
        let confidence = probability(best.confidence);
        (confidence >= self.question.accept).then(|| {
            let chosen = (best.agent.as_str(), best.cluster.as_str());
            self.decision(Decision {
                agent: Some(best.agent.clone()),
                cluster: Some(best.cluster.clone()),
                method: Method::Classifier,
                confidence,
                in_scope: confidence,
                fallback: false,
                reason: reason::classified(best, all),
                alternatives: alternatives(to_alternatives(&classes), Some(chosen)),
            })
        })
    }

    /// Returns the classifier's agents that may be chosen, best first.
    fn classes<'a>(&self, all: &'a Classified) -> Vec<&'a Classed> {
        if self.is_void(all) {
            return Vec::new();
        }
        let eligible = all
            .agents
            .iter()
            .filter(|c| self.may_choose(&c.agent, &c.cluster));
        ordered(eligible, |a, b| {
            probability(b.confidence).total_cmp(&probability(a.confidence))
        })
    }

    fn search(&self, judged: Judgement) -> Decision {
        let reason = match distinct_agents(&self.namesakes) {
            0 => reason::searched(&judged),
            shared_by => reason::disambiguated(self.question, shared_by, &judged),
        };
        let chosen = Some((judged.agent.as_str(), judged.cluster.as_str()));
        self.decision(Decision {
            alternatives: alternatives(judged.alternatives, chosen),
            agent: Some(judged.agent),
            cluster: Some(judged.cluster),
            method: Method::Search,
            confidence: judged.confidence,
            in_scope: judged.confidence,
            fallback: false,
            reason,
        })
    }

    /// Raises the decision's in-scope probability to the classifier's estimate, if that is higher.
    fn decision(&self, decision: Decision) -> Decision {
        let known = self.in_scope().unwrap_or(0.0);
        Decision {
            in_scope: decision.in_scope.max(known),
            ..decision
        }
    }

    /// Returns the classifier's in-scope probability; `None` without a classifier result.
    pub(crate) fn in_scope(&self) -> Option<f32> {
        let classified = self.classified()?;
        if self.is_void(classified) {
            return Some(0.0);
        }
        Some(probability(classified.in_scope))
    }

    /// Whether the classifier's result is final for an agent that the search found. It is if both this
    /// agent and the classifier's best eligible one were trained on examples. Letting the search
    /// overrule it lowers accuracy on CLINC150 from .944 to .926. Where built-in agents took
    /// probability that they may have no claim to, the search may confirm the best of the others.
    fn is_classifier_final(&self, found: &Found, agent: &str, cluster: &str) -> bool {
        let classes = self
            .classified()
            .map_or_else(Vec::new, |all| self.classes(all));
        let is_best_trained = classes.first().is_some_and(|best| best.is_taught);
        let best_of_users = classes.iter().find(|class| !is_builtin(&class.agent));
        if best_of_users.is_some_and(|best| best.agent == agent) && self.is_distorted(&classes) {
            return false;
        }
        let is_taught = |candidate: &Candidate| {
            candidate.is_taught && candidate.agent == agent && candidate.cluster == cluster
        };
        is_best_trained && found.candidates.iter().any(is_taught)
    }
}

fn to_alternatives(classes: &[&Classed]) -> Vec<Alternative> {
    let alternative = |candidate: &&Classed| Alternative {
        agent: candidate.agent.clone(),
        cluster: candidate.cluster.clone(),
        confidence: candidate.confidence,
    };
    classes.iter().map(alternative).collect()
}

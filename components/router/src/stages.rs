//! The stages that use the content of a question: cache, similar, classifier and search.

use crate::builtin::{self, LIBRARY, is_builtin};
use crate::classify::{Classed, Classified};
use crate::features::has_vectors;
use crate::question::{
    Alternative, Candidate, Decision, Evidence, Found, Method, Named, NearMisses, Question,
    Remembered, Rung, Similar, alternatives, distinct_agents, probability,
};
use crate::reason;
use crate::search::{Judgement, judge, judge_among};
use crate::sort::ordered;
use crate::top_k::larger;

/// Static-encoder cosine from which a request counts as a paraphrase of an example. Operators
/// can teach a built-in agent requests that have none of its keywords.
const PARAPHRASE_MIN: f32 = 0.85;

/// Static-encoder cosine from which a request counts as the example itself.
const SAME_MIN: f32 = 0.98;

/// How far they led.
#[derive(Debug, Clone, PartialEq)]
pub enum StageOutcome {
    /// This one has not been asked yet.
    Need(Rung),
    /// One of them decided.
    Chose(Decision),
    /// None of them did.
    Missed(NearMisses),
}

/// A question with its evidence and what its names say.
#[derive(Debug, Clone, PartialEq)]
pub struct Stages<'a> {
    /// With a threshold from 0.0 to 1.0.
    pub question: &'a Question,
    /// Everything gathered so far.
    pub evidence: &'a Evidence,
    /// The agents that share the caller's words as a name, in the order of names:
    /// one of these is meant. Empty when the words are no name.
    pub meant: Vec<&'a Named>,
}

impl Stages<'_> {
    /// Climbs them in their order.
    #[must_use]
    pub fn climb(&self) -> StageOutcome {
        let Some(cache) = &self.evidence.cache else {
            return StageOutcome::Need(Rung::Cache);
        };
        if let Some(decision) = cache.as_ref().and_then(|found| self.recall(found)) {
            return StageOutcome::Chose(decision);
        }
        let Some(similar) = &self.evidence.similar else {
            return StageOutcome::Need(Rung::Similar);
        };
        // "who can translate this?" and "translate this" are similar, and go to different agents.
        let similar = similar.as_ref().filter(|_| self.addressee().is_none());
        if let Some(decision) = similar.and_then(|found| self.liken(found)) {
            return StageOutcome::Chose(decision);
        }
        self.weigh()
    }

    /// Climbs those that weigh the question itself: classifier and search.
    #[must_use]
    pub fn weigh(&self) -> StageOutcome {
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
        if let Some(decision) = self.address(found) {
            return StageOutcome::Chose(decision);
        }
        let found = &self.on_topic(found);
        let judged = match distinct_agents(&self.meant) {
            0 => judge(found),
            _ => judge_among(&self.meant, found.clone()),
        };
        let judged = judged.map(|mut judged| {
            judged
                .alternatives
                .retain(|one| !self.is_off_topic(&one.agent));
            judged
        });
        match judged {
            Some(judged)
                if judged.confidence >= self.question.accept
                    && !self.is_off_topic(&judged.agent)
                    && !self.is_settled(found, &judged.agent, &judged.cluster) =>
            {
                StageOutcome::Chose(self.search(judged))
            }
            judged => chosen.map_or_else(
                || StageOutcome::Missed(self.near(found, judged.as_ref())),
                StageOutcome::Chose,
            ),
        }
    }

    /// Whether the search may overrule the classifier's choice: for a question about the agents,
    /// and when a built-in agent won against a card without examples.
    fn needs_search(&self, chosen: &Decision) -> bool {
        let Some(all) = self.classified() else {
            return false;
        };
        let is_thin = |one: &Classed| !one.is_taught && !is_builtin(&one.agent);
        let agent = chosen.agent.as_deref().unwrap_or_default();
        let is_contested = match self.addressee() {
            Some((LIBRARY, _)) => agent != LIBRARY,
            _ => is_builtin(agent) && all.agents.iter().any(is_thin),
        };
        is_contested && all.features.plain_best < SAME_MIN
    }

    /// See [`builtin::addressee`]; `None` below the threshold, and for a shared name.
    fn addressee(&self) -> Option<(&'static str, f32)> {
        builtin::addressee(&self.question.text)
            .filter(|(_, confidence)| self.meant.is_empty() && *confidence >= self.question.accept)
    }

    /// Sends a question to the built-in agent that its form addresses, if the caller may use it.
    fn address(&self, found: &Found) -> Option<Decision> {
        let (agent, confidence) = self.addressee()?;
        let copies = found.candidates.iter().filter(|one| one.agent == agent);
        let cluster = copies.map(|one| &one.cluster).min()?;
        let mut others = judge(found).map_or_else(Vec::new, |judged| judged.misses());
        for other in &mut others {
            other.confidence *= 1.0 - confidence;
        }
        Some(self.decision(Decision {
            agent: Some(agent.to_owned()),
            cluster: Some(cluster.clone()),
            method: Method::Search,
            confidence,
            in_scope: confidence,
            fallback: false,
            reason: reason::addressed(agent),
            alternatives: alternatives(others, Some((agent, cluster))),
        }))
    }

    /// Whether a built-in agent is left out because the request has none of its keywords.
    fn is_off_topic(&self, agent: &str) -> bool {
        let has_conversation = || {
            let mut holder = self.evidence.conversation.iter().flatten();
            holder.any(|holder| holder.agent == agent)
        };
        let is_paraphrase = |all: &Classified| {
            let is_best = all.agents.first().is_some_and(|best| best.agent == agent);
            is_best && all.features.plain_best >= PARAPHRASE_MIN
        };
        builtin::is_off_topic(agent, &self.question.text)
            && self.meant.is_empty()
            && !has_conversation()
            && !self.classified().is_some_and(is_paraphrase)
    }

    /// Whether the classifier's best agent is left out. Its probabilities are void then.
    fn is_void(&self, all: &Classified) -> bool {
        let best = all.agents.first();
        best.is_some_and(|best| self.is_off_topic(&best.agent))
    }

    /// The candidates without the built-in agents that are off topic. Without vectors they stay
    /// as rivals: in a small mesh only their texts show that words like "a" and "to" are common.
    fn on_topic(&self, found: &Found) -> Found {
        let mut kept = found.clone();
        if has_vectors(found) {
            kept.candidates.retain(|one| !self.is_off_topic(&one.agent));
        }
        kept
    }

    fn classified(&self) -> Option<&Classified> {
        self.evidence.classifier.as_ref()?.as_ref()
    }

    /// Whether this agent may be meant: where the caller gave a name that several
    /// agents share, it is one of these.
    #[must_use]
    pub fn is_meant(&self, agent: &str, cluster: &str) -> bool {
        let is_one = |named: &&Named| named.agent == agent && named.cluster == cluster;
        !agent.is_empty() && (self.meant.is_empty() || self.meant.iter().any(is_one))
    }

    /// A remembered decision counts if it reaches today's threshold and does not
    /// contradict the agents named by the caller.
    fn recall(&self, found: &Remembered) -> Option<Decision> {
        let confidence = probability(found.confidence);
        let counts =
            self.is_meant(&found.agent, &found.cluster) && confidence >= self.question.accept;
        counts.then(|| {
            let chosen = (found.agent.as_str(), found.cluster.as_str());
            self.decision(Decision {
                agent: Some(found.agent.clone()),
                cluster: Some(found.cluster.clone()),
                method: Method::Cache,
                confidence,
                in_scope: confidence,
                fallback: false,
                reason: reason::remembered(found, confidence),
                alternatives: alternatives(found.alternatives.clone(), Some(chosen)),
            })
        })
    }

    /// What was decided of a text much like this one counts if the host's folds
    /// found such a likeness safe. It is as sure as the less sure of the decision
    /// of then and of the model that this question goes there too, and that is what
    /// has to reach the threshold.
    fn liken(&self, found: &Similar) -> Option<Decision> {
        let confidence = probability(found.confidence).min(probability(found.probability));
        let is_safe =
            found.probability >= found.probability_min && found.cosine >= found.cosine_min;
        let counts = is_safe
            && self.is_meant(&found.agent, &found.cluster)
            && !builtin::is_off_topic(&found.agent, &self.question.text)
            && confidence >= self.question.accept;
        counts.then(|| {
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

    /// The model's best agent counts if it was taught by examples and reaches the
    /// threshold.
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
                alternatives: alternatives(listed(&classes), Some(chosen)),
            })
        })
    }

    /// The model's agents that may be meant, best first.
    fn classes<'a>(&self, all: &'a Classified) -> Vec<&'a Classed> {
        if self.is_void(all) {
            return Vec::new();
        }
        let may = all
            .agents
            .iter()
            .filter(|c| self.is_meant(&c.agent, &c.cluster));
        ordered(may, |a, b| {
            probability(b.confidence).total_cmp(&probability(a.confidence))
        })
    }

    fn search(&self, judged: Judgement) -> Decision {
        let reason = match distinct_agents(&self.meant) {
            0 => reason::accepted(&judged),
            shared_by => reason::told_apart(self.question, shared_by, &judged),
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

    /// The decision with what the classifier knows of its scope: somebody does what
    /// one agent is right for, so it is never below the confidence.
    fn decision(&self, decision: Decision) -> Decision {
        let known = self.in_scope().unwrap_or(0.0);
        Decision {
            in_scope: decision.in_scope.max(known),
            ..decision
        }
    }

    /// Probability that anybody here does this, by what was learnt; none where nothing was.
    pub(crate) fn in_scope(&self) -> Option<f32> {
        let classified = self.classified()?;
        if self.is_void(classified) {
            return Some(0.0);
        }
        Some(probability(classified.in_scope))
    }

    /// Whether the classifier has spoken on an agent that the search found: it knows
    /// the agent by examples, and weighs them all. Measured on CLINC150, where a search
    /// could overrule it, the right agent came first for .926 of the questions instead
    /// of .944. Where its best is nobody it was taught, or nobody that is meant, it has
    /// not spoken.
    fn is_settled(&self, found: &Found, agent: &str, cluster: &str) -> bool {
        let classified = self.evidence.classifier.iter().flatten();
        let has_spoken = classified
            .flat_map(|all| self.classes(all))
            .next()
            .is_some_and(|best| best.is_taught);
        let is_taught =
            |one: &Candidate| one.is_taught && one.agent == agent && one.cluster == cluster;
        has_spoken && found.candidates.iter().any(is_taught)
    }

    /// The nearest misses of the classifier and the search, each agent with the
    /// larger of both; of the search without those on whom the classifier has spoken.
    /// An agent that the model was not taught by examples would not
    /// have been accepted by it at any probability, so where such a one is its best
    /// it puts nobody forward but who has the conversation.
    fn near(&self, found: &Found, judged: Option<&Judgement>) -> NearMisses {
        let classified = self.evidence.classifier.iter().flatten();
        let classes = classified.flat_map(|all| self.classes(all));
        let on_topic = classes.filter(|one| !self.is_off_topic(&one.agent));
        let mut classes: Vec<&Classed> = on_topic.collect();
        let mut all = judged.map_or_else(Vec::new, Judgement::misses);
        all.retain(|miss| !self.is_off_topic(&miss.agent));
        all.retain(|miss| !self.is_settled(found, &miss.agent, &miss.cluster));
        if classes.first().is_none_or(|best| !best.is_taught) {
            let holder = self.evidence.conversation.iter().flatten().next();
            classes.retain(|one| holder.is_some_and(|holder| holder.agent == one.agent));
        }
        all.extend(listed(&classes));
        let misses = alternatives(all, None);
        let nearest = misses.first().map_or(0.0, |nearest| nearest.confidence);
        NearMisses {
            in_scope: larger(self.in_scope().unwrap_or(0.0), nearest),
            misses,
        }
    }
}

fn listed(classes: &[&Classed]) -> Vec<Alternative> {
    let alternative = |one: &&Classed| Alternative {
        agent: one.agent.clone(),
        cluster: one.cluster.clone(),
        confidence: one.confidence,
    };
    classes.iter().map(alternative).collect()
}

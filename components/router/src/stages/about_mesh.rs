//! Keeps the built-in agents to questions about the mesh, and decides when such a question overrules
//! the classifier and the search.

use super::{SAME_MIN, StageOutcome, Stages};
use crate::builtin::{self, is_builtin, vocabulary};
use crate::classify::{Classed, Classified};
use crate::features::has_vectors;
use crate::mesh_question::{self, MeshQuestion};
use crate::question::{Candidate, Decision, Found, NearMisses, no_agent};
use crate::reason;
use crate::typo::is_typo_of;

/// Probability that a question about a named agent is for a built-in one. Assumed, not measured.
const NAMED_CONFIDENCE: f32 = 0.95;

/// The same for other questions about the mesh. It is below
/// [`LEAVE_MIN`](crate::conversation::LEAVE_MIN), so "any errors?" can be a follow-up.
const UNNAMED_CONFIDENCE: f32 = 0.89;

/// Static-encoder cosine from which a request counts as a paraphrase of an example.
const PARAPHRASE_MIN: f32 = 0.85;

/// The built-in agents' summed confidence from which they distort the classifier's result.
const DISTORTION_MIN: f32 = 0.05;

/// Coverage from which a card has more of a request than words like "a" and "to".
const COVERAGE_MIN: f32 = 0.3;

impl Stages<'_> {
    /// Whether a built-in agent is left out because the request is not about its part of the mesh.
    /// Operators can teach it requests in other words. A paraphrase that has one of its own words is
    /// of an example on its card, and proves nothing.
    pub(super) fn is_off_topic(&self, agent: &str) -> bool {
        let text = &self.question.text;
        let is_taught = |all: &Classified| {
            let cosine_min = if vocabulary::shares_word(agent, text) {
                SAME_MIN
            } else {
                PARAPHRASE_MIN
            };
            let is_best = all.agents.first().is_some_and(|best| best.agent == agent);
            is_best && all.features.plain_best >= cosine_min
        };
        builtin::is_off_topic(agent, text, &|word| self.cluster_of(word).is_some())
            && self.namesakes.is_empty()
            && !self.classified().is_some_and(is_taught)
    }

    /// Whether the request says that it is about the mesh, or asks about an agent by name.
    pub(super) fn is_explicit(&self) -> bool {
        builtin::is_explicit(&self.question.text)
            || self.mesh_question().is_some_and(|asked| asked.names_agent)
    }

    /// A misspelt name counts too, because the scores would still lead to its agent.
    fn mesh_question(&self) -> Option<MeshQuestion> {
        let is_agent = |word: &str| {
            let mut names = self.listed().map(|(name, _)| name);
            names.any(|name| name.eq_ignore_ascii_case(word) || is_typo_of(word, name))
        };
        mesh_question::recognize(&self.question.text, &is_agent)
    }

    /// Whether a built-in agent was chosen for a message that may continue the conversation with a
    /// user's agent, such as "how much have I spent?".
    pub(super) fn is_follow_up(&self, decision: &Decision) -> bool {
        let mut holder = self.evidence.conversation.iter().flatten();
        holder.any(|holder| !is_builtin(&holder.agent))
            && decision.agent.as_deref().is_some_and(is_builtin)
            && self.namesakes.is_empty()
            && !self.is_explicit()
    }

    /// Whether built-in agents have a share of the classifier's result for a request that does not
    /// say that it is about the mesh.
    pub(super) fn is_distorted(&self, classes: &[&Classed]) -> bool {
        let builtins = classes.iter().filter(|class| is_builtin(&class.agent));
        let has_no_claim = |one: &&&Classed| !self.is_explicit() || self.is_off_topic(&one.agent);
        let shares = builtins.filter(has_no_claim).map(|class| class.confidence);
        shares.sum::<f32>() >= DISTORTION_MIN
    }

    /// The candidates without the built-in agents that are off topic. Without vectors they stay as
    /// rivals of weak matches: in a small mesh only their texts show which words are common.
    pub(super) fn on_topic(&self, found: &Found) -> Found {
        let is_match = |one: &Candidate| !is_builtin(&one.agent) && one.coverage >= COVERAGE_MIN;
        let mut kept = found.clone();
        if has_vectors(found) || found.candidates.iter().any(is_match) {
            kept.candidates
                .retain(|candidate| !self.is_off_topic(&candidate.agent));
        }
        kept
    }

    /// Whether the text is a question about the mesh, provided that its names are agents'.
    pub(super) fn may_be_about_mesh(&self) -> bool {
        self.namesakes.is_empty() && mesh_question::is_possible(&self.question.text)
    }

    /// Sends a question about the mesh to its built-in agent. An agent's identical example comes
    /// first. So does a user's agent that `outcome` accepts, unless the question names an agent.
    /// Such a question is refused if the built-in agent cannot be chosen.
    pub(super) fn route_mesh_question(
        &self,
        found: &Found,
        outcome: &StageOutcome,
    ) -> Option<Decision> {
        let asked = self.mesh_question()?;
        if let StageOutcome::Chose(decision) = outcome {
            let chosen = decision.agent.as_deref()?;
            let is_example = self.classified().is_some_and(|all| {
                all.features.plain_best >= SAME_MIN
                    && all.agents.first().is_some_and(|best| best.is_taught)
            });
            let is_users = !is_builtin(chosen) && !asked.names_agent;
            if chosen == asked.agent || is_example || is_users {
                return None;
            }
        }
        let confidence = if asked.names_agent {
            NAMED_CONFIDENCE
        } else {
            UNNAMED_CONFIDENCE
        };
        match self.cluster_of(asked.agent) {
            Some(cluster) if confidence >= self.question.accept => {
                Some(self.builtin_decision(asked.agent, cluster, confidence, found))
            }
            _ if !asked.names_agent => None,
            _ => Some(no_agent(
                reason::about_agent(asked.agent),
                NearMisses::default(),
            )),
        }
    }

    /// Returns the cluster of an agent that the search or the classifier lists.
    fn cluster_of(&self, agent: &str) -> Option<&str> {
        let copies = self
            .listed()
            .filter(|(name, _)| name.eq_ignore_ascii_case(agent));
        copies.map(|(_, cluster)| cluster).min()
    }

    /// The agents that the search or the classifier lists, with their clusters.
    fn listed(&self) -> impl Iterator<Item = (&str, &str)> {
        let found = self.evidence.search.iter().flat_map(|all| &all.candidates);
        let searched = found.map(|c| (&*c.agent, &*c.cluster));
        let classed = self.classified().into_iter().flat_map(|all| &all.agents);
        searched.chain(classed.map(|c| (&*c.agent, &*c.cluster)))
    }
}

//! Collects the best candidates when no stage accepted one, and tells an ambiguous request from one
//! that no agent handles.

use super::{Stages, to_alternatives};
use crate::builtin::is_builtin;
use crate::classify::Classed;
use crate::question::{Alternative, Found, NearMisses, alternatives};
use crate::search::Judgement;
use crate::top_k::larger;

/// An agent is close if it has at least this fraction of the best one's confidence.
const CLOSE_RATIO: f32 = 0.125;

/// Minimum probability that one of the close agents is right.
const TOGETHER_MIN: f32 = 0.6;

impl Stages<'_> {
    /// Merges the near misses of the classifier and the search, keeping each agent's higher confidence.
    /// Omits search results on which the classifier is final. The classifier never accepts an agent
    /// without examples, so if its best is one, it contributes only the conversation's agent.
    pub(super) fn near_misses(&self, found: &Found, judged: Option<&Judgement>) -> NearMisses {
        let classified = self.evidence.classifier.iter().flatten();
        let classes = classified.flat_map(|all| self.classes(all));
        let on_topic = classes.filter(|candidate| !self.is_off_topic(&candidate.agent));
        let mut classes: Vec<&Classed> = on_topic.collect();
        let mut all = judged.map_or_else(Vec::new, Judgement::misses);
        all.retain(|miss| !self.is_off_topic(&miss.agent));
        all.retain(|miss| !self.is_classifier_final(found, &miss.agent, &miss.cluster));
        if classes.first().is_none_or(|best| !best.is_taught) {
            let holder = self.evidence.conversation.iter().flatten().next();
            classes
                .retain(|candidate| holder.is_some_and(|holder| holder.agent == candidate.agent));
        }
        let equivalents = judged.map_or(&[][..], |judged| &judged.equivalents);
        let mut distinct = all.clone();
        distinct.retain(|miss| !equivalents.contains(&miss.agent));
        all.extend(to_alternatives(&classes));
        // The classifier gives the best agent's equivalents its confidence.
        let best = classes.first().copied();
        classes.retain(|class| {
            best.is_some_and(|best| {
                class.agent == best.agent || class.confidence != best.confidence
            })
        });
        distinct.extend(to_alternatives(&classes));
        let misses = alternatives(all, None);
        let nearest = misses.first().map_or(0.0, |nearest| nearest.confidence);
        NearMisses {
            in_scope: larger(self.in_scope().unwrap_or(0.0), nearest),
            misses,
            ambiguous: close_agents(distinct),
        }
    }
}

/// Returns the agents to choose among, best first; none unless several are close.
fn close_agents(distinct: Vec<Alternative>) -> Vec<Alternative> {
    let mut close = alternatives(distinct, None);
    let best = close.first().map_or(0.0, |best| best.confidence);
    close.retain(|class| class.confidence >= CLOSE_RATIO * best && !is_builtin(&class.agent));
    close.dedup_by(|later, earlier| later.agent == earlier.agent);
    let together: f32 = close.iter().map(|class| class.confidence).sum();
    if close.len() < 2 || together < TOGETHER_MIN {
        close.clear();
    }
    close
}

//! The conversation stage: a follow-up stays with the previous agent, unless it is clearly
//! outside that agent's scope.

use crate::follow_up;
use crate::question::{
    Alternative, Decision, Holder, Method, NearMisses, Question, Step, alternatives,
};
use crate::reason;
use crate::search::CONFIDENCE_MAX;
use crate::stages::Stages;

/// Probability of another agent that ends a conversation whatever is said. A follow-up
/// ("and tomorrow?") says little by itself, and taking it from who knows what went before
/// costs more than asking that agent once too often.
pub const LEAVE_MIN: f32 = 0.9;

/// Smallest probability at which a whole question stays that nobody else takes.
pub const STAY_MIN: f32 = 0.5;

/// Whether a decision takes the question out of its conversation.
#[must_use]
pub fn is_left(holder: &Holder, question: &Question, decision: &Decision) -> bool {
    decision.agent.as_ref() != Some(&holder.agent)
        && decision.confidence >= enough(holder, question, decision)
}

/// Probability from which on another agent ends the conversation: where it is likelier than
/// that the question stays, by its form and by what its words say of the holder.
fn enough(holder: &Holder, question: &Question, decision: &Decision) -> f32 {
    let goes_on = follow_up::probability(&question.text);
    let likelier = best(&decision.alternatives, holder, true) + goes_on / (1.0 - goes_on);
    question.accept.max(likelier.min(LEAVE_MIN))
}

/// What becomes of a decision in a conversation.
#[must_use]
pub fn chosen(holder: &Holder, question: &Question, decision: Decision) -> Decision {
    let (Some(agent), Some(cluster)) = (&decision.agent, &decision.cluster) else {
        return decision;
    };
    if is_left(holder, question, &decision) {
        let reason = reason::left(&decision.reason, holder);
        return Decision { reason, ..decision };
    }
    let enough = enough(holder, question, &decision);
    let first = Alternative {
        agent: agent.clone(),
        cluster: cluster.clone(),
        confidence: decision.confidence,
    };
    let rival = (*agent != holder.agent).then_some(first.clone());
    let mut all = vec![first];
    all.extend(decision.alternatives);
    let near = NearMisses {
        misses: all,
        in_scope: decision.in_scope,
    };
    keep(holder, question, near, |confidence| match &rival {
        Some(rival) => reason::not_left(holder, rival, enough),
        None => reason::kept(holder, confidence),
    })
}

/// Whether a question that nobody took, and that would be `kept` so, is decided like a
/// first one: it says by itself what it is about, and by what was learnt that is hardly
/// for who has the conversation.
#[must_use]
pub fn is_over(rungs: &Stages<'_>, kept: &Decision) -> bool {
    // Who gives a name that the holder shares does not leave it.
    rungs.meant.is_empty()
        && rungs.in_scope().is_some()
        && kept.confidence < STAY_MIN
        && follow_up::is_whole(&rungs.question.text)
}

/// What becomes of a question that is nobody's, said of the conversation that it leaves.
#[must_use]
pub fn over(holder: &Holder, step: Step) -> Step {
    match step {
        Step::Decided(decision) if decision.agent.as_ref() != Some(&holder.agent) => {
            let reason = reason::left(&decision.reason, holder);
            Step::Decided(Decision { reason, ..decision })
        }
        step => step,
    }
}

/// Nobody was sure enough: it goes on.
#[must_use]
pub fn kept(holder: &Holder, question: &Question, near: NearMisses) -> Decision {
    let rival = near.misses.iter().find(|miss| miss.agent != holder.agent);
    let reason = reason::continued(holder, rival);
    keep(holder, question, near, |_| reason)
}

/// It stays with its holder. That is right if the message goes on with what was said, and
/// otherwise as likely as its words say; and no likelier than that nobody else is meant.
fn keep(
    holder: &Holder,
    question: &Question,
    near: NearMisses,
    reason: impl FnOnce(f32) -> String,
) -> Decision {
    let NearMisses {
        misses: all,
        in_scope,
    } = near;
    let (by_words, others) = (best(&all, holder, true), best(&all, holder, false));
    let goes_on = follow_up::probability(&question.text);
    let stays = goes_on + (1.0 - goes_on) * by_words;
    let confidence = stays.min(1.0 - others).max(by_words).min(CONFIDENCE_MAX);
    Decision {
        agent: Some(holder.agent.clone()),
        cluster: Some(holder.cluster.clone()),
        method: Method::Conversation,
        confidence,
        in_scope: in_scope.max(confidence),
        fallback: false,
        reason: reason(confidence),
        alternatives: alternatives(all, Some((&holder.agent, &holder.cluster))),
    }
}

/// The largest probability of the holder, or of anybody else.
fn best(all: &[Alternative], holder: &Holder, is_holder: bool) -> f32 {
    let these = all
        .iter()
        .filter(|one| (one.agent == holder.agent) == is_holder);
    these.map(|one| one.confidence).fold(0.0, f32::max)
}

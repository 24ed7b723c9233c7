//! The routing cascade: exact, rule, conversation, cache, similar, classifier, search,
//! fallback. Each stage (a rung, in the API) decides or defers to the next; missing evidence is
//! requested from the host. A conversation is resolved last, from the results of the later stages.

use crate::context::{Context, Outcome};
use crate::conversation::{Conversation, Turn};
use crate::exact::{self, Exact};
use crate::question::{
    Alternative, Decision, Evidence, Holder, Method, NearMisses, Question, Ruled, Rung, Step,
    distinct_agents, no_agent,
};
use crate::reason;
use crate::stages::{StageOutcome, Stages};

/// [`decide_in_context`] with an empty context.
#[must_use]
pub fn decide(question: &Question, evidence: &Evidence) -> Step {
    decide_in_context(question, evidence, &Context::default()).step
}

/// [`decide_turn`] without a memory of the conversation.
#[must_use]
pub fn decide_in_context(question: &Question, evidence: &Evidence, context: &Context) -> Outcome {
    decide_turn(question, evidence, context, None)
}

/// Returns a decision, or the stage whose evidence is still needed. Never fails: invalid input ends
/// in a visible fallback. An unknown `target` is never routed to another agent.
#[must_use]
pub fn decide_turn(
    question: &Question,
    evidence: &Evidence,
    context: &Context,
    turn: Option<&Turn>,
) -> Outcome {
    if !(0.0..=1.0).contains(&question.accept) {
        let safe = Question {
            accept: threshold(question.accept),
            ..question.clone()
        };
        return decide_turn(&safe, evidence, context, turn);
    }
    // Without text or a target, only a rule, the conversation or the fallback can decide.
    let is_empty = question.text.trim().is_empty() && question.target.is_none();
    let mut namesakes = Vec::new();
    if !is_empty {
        let Some(matches) = &evidence.exact else {
            return Step::Need(Rung::Exact).into();
        };
        match (exact::resolve(matches), &question.target) {
            (Exact::One(decision), _) => return Step::Decided(decision).into(),
            (Exact::Several(several), _) => namesakes = several,
            (Exact::NoMatch, Some(target)) => {
                let reason = reason::unknown_target(target);
                return Step::Decided(no_agent(reason, NearMisses::default())).into();
            }
            (Exact::NoMatch, None) => {}
        }
    }
    let stages = Stages {
        question,
        evidence,
        context,
        namesakes,
    };
    let Some(rule) = &evidence.rule else {
        return Step::Need(Rung::Rule).into();
    };
    if let Some(decision) = rule.as_ref().and_then(|ruled| apply_rule(&stages, ruled)) {
        return Step::Decided(decision).into();
    }
    let Some(holder) = &evidence.conversation else {
        return Step::Need(Rung::Conversation).into();
    };
    let outcome = if is_empty {
        StageOutcome::Missed(NearMisses::default())
    } else {
        stages.run()
    };
    conclude(&stages, outcome, holder.as_ref(), turn)
}

/// Applies the conversation and the fallback to the result of the other stages.
fn conclude(
    stages: &Stages<'_>,
    outcome: StageOutcome,
    holder: Option<&Holder>,
    turn: Option<&Turn>,
) -> Outcome {
    // Naming an agent leaves a conversation with any other agent.
    let holder = holder.filter(|holder| stages.may_choose(&holder.agent, &holder.cluster));
    let conversation = Conversation {
        stages,
        holder,
        turn,
    };
    match outcome {
        StageOutcome::Need(rung) => Step::Need(rung).into(),
        StageOutcome::Chose(decision) => conversation.after_match(decision).into(),
        StageOutcome::Missed(near) => match conversation.after_miss(&near) {
            Some(decision) => Step::Decided(decision).into(),
            None => Outcome {
                ambiguous: near
                    .ambiguous
                    .iter()
                    .map(|close| close.agent.clone())
                    .collect(),
                step: fall_back(stages, near),
            },
        },
    }
}

/// Applies an operator's rule, which precedes all scoring stages. It resolves a skill name that
/// several agents share, but does not override an explicit target.
fn apply_rule(stages: &Stages<'_>, ruled: &Ruled) -> Option<Decision> {
    let Ruled { agent, cluster, .. } = ruled;
    let is_named = stages.question.target.is_some();
    let applies = !agent.is_empty() && (!is_named || stages.may_choose(agent, cluster));
    applies.then(|| Decision {
        agent: Some(agent.clone()),
        cluster: Some(cluster.clone()),
        method: Method::Rule,
        confidence: 1.0,
        in_scope: 1.0,
        fallback: false,
        reason: reason::rule(ruled),
        alternatives: Vec::new(),
    })
}

/// Clamps the threshold to 0.0 to 1.0. NaN becomes 1.0.
fn threshold(accept: f32) -> f32 {
    if accept.is_nan() {
        1.0
    } else {
        accept.clamp(0.0, 1.0)
    }
}

/// Runs the fallback stage.
fn fall_back(stages: &Stages<'_>, near: NearMisses) -> Step {
    let question = stages.question;
    let nearest = near.misses.first();
    let shared_by = distinct_agents(&stages.namesakes);
    let ambiguity = (shared_by > 0).then(|| reason::ambiguous(question, shared_by, nearest));
    if let (Some(reason), Some(_)) = (&ambiguity, &question.target) {
        return Step::Decided(no_agent(reason.clone(), near));
    }
    let Some(fallback) = &stages.evidence.fallback else {
        return Step::Need(Rung::Fallback);
    };
    let Some(agent) = fallback.as_ref().filter(|agent| !agent.is_empty()) else {
        let reason = ambiguity.unwrap_or_else(|| reason::no_match(question, &near));
        return Step::Decided(no_agent(reason, near));
    };
    let reason = reason::fallback(agent, question, &near);
    let is_another = |miss: &Alternative| &miss.agent != agent;
    Step::Decided(Decision {
        agent: Some(agent.clone()),
        cluster: cluster_of(agent, stages.evidence),
        method: Method::Fallback,
        confidence: 0.0,
        in_scope: near.in_scope,
        fallback: true,
        reason,
        alternatives: near.misses.into_iter().filter(is_another).collect(),
    })
}

/// Returns the fallback agent's cluster, if the search or the classifier listed that agent.
fn cluster_of(agent: &str, evidence: &Evidence) -> Option<String> {
    let searched = evidence.search.iter().flat_map(|found| &found.candidates);
    let searched = searched.filter(|c| c.agent == agent).map(|c| &c.cluster);
    let classified = evidence.classifier.iter().flatten();
    let classed = classified.flat_map(|all| &all.agents);
    let classed = classed.filter(|c| c.agent == agent).map(|c| &c.cluster);
    searched.min().or(classed.min()).cloned()
}

//! The routing cascade: exact, rule, conversation, cache, similar, classifier, search,
//! fallback. Each stage (a rung, in the API) decides or defers to the next; missing evidence is
//! requested from the host. A conversation is resolved last: its agent keeps it unless the
//! later stages find the question more likely to belong to another agent, or to none.

use crate::conversation;
use crate::exact::{self, Exact};
use crate::question::{
    Alternative, Decision, Evidence, Holder, Method, NearMisses, Question, Ruled, Rung, Step,
    distinct_agents,
};
use crate::reason;
use crate::stages::{StageOutcome, Stages};

/// Decide, or say what is missing. Never fails; nonsense ends in a visible
/// fallback. A target that no agent bears is nobody's: who names an agent is
/// never sent to another one.
#[must_use]
pub fn decide(question: &Question, evidence: &Evidence) -> Step {
    if !(0.0..=1.0).contains(&question.accept) {
        let safe = Question {
            accept: threshold(question.accept),
            ..question.clone()
        };
        return decide(&safe, evidence);
    }
    // Without words or a name there is nothing to look for: only a rule, who has
    // the conversation, or the fallback can take it.
    let is_empty = question.text.trim().is_empty() && question.target.is_none();
    let mut meant = Vec::new();
    if !is_empty {
        let Some(matches) = &evidence.exact else {
            return Step::Need(Rung::Exact);
        };
        match (exact::resolve(matches), &question.target) {
            (Exact::One(decision), _) => return Step::Decided(decision),
            (Exact::Several(several), _) => meant = several,
            (Exact::Nobody, Some(target)) => {
                let reason = reason::unknown_target(target);
                return Step::Decided(nobody(reason, NearMisses::default()));
            }
            (Exact::Nobody, None) => {}
        }
    }
    let rungs = Stages {
        question,
        evidence,
        meant,
    };
    let Some(rule) = &evidence.rule else {
        return Step::Need(Rung::Rule);
    };
    if let Some(decision) = rule.as_ref().and_then(|ruled| obey(&rungs, ruled)) {
        return Step::Decided(decision);
    }
    let Some(holder) = &evidence.conversation else {
        return Step::Need(Rung::Conversation);
    };
    let climbed = if is_empty {
        StageOutcome::Missed(NearMisses::default())
    } else {
        rungs.climb()
    };
    // Who names an agent leaves the conversation of any other.
    let holder = holder.as_ref();
    let holder = holder.filter(|holder| rungs.is_meant(&holder.agent, &holder.cluster));
    match (surer(&rungs, climbed, holder), holder) {
        (StageOutcome::Need(rung), _) => Step::Need(rung),
        (StageOutcome::Chose(decision), None) => Step::Decided(decision),
        (StageOutcome::Missed(near), None) => fall_back(&rungs, near),
        (StageOutcome::Chose(decision), Some(holder)) => {
            Step::Decided(conversation::chosen(holder, question, decision))
        }
        (StageOutcome::Missed(near), Some(holder)) => {
            let kept = conversation::kept(holder, question, near.clone());
            if conversation::is_over(&rungs, &kept) {
                return conversation::over(holder, fall_back(&rungs, near));
            }
            Step::Decided(kept)
        }
    }
}

/// What was decided before may point to another agent, and not surely enough to leave the
/// conversation. Then the rungs after it have a say too.
fn surer(rungs: &Stages<'_>, climbed: StageOutcome, holder: Option<&Holder>) -> StageOutcome {
    let (StageOutcome::Chose(decision), Some(holder)) = (&climbed, holder) else {
        return climbed;
    };
    let is_remembered = matches!(decision.method, Method::Cache | Method::Similar);
    let is_holder = decision.agent.as_ref() == Some(&holder.agent);
    if !is_remembered || is_holder || conversation::is_left(holder, rungs.question, decision) {
        return climbed;
    }
    match rungs.weigh() {
        StageOutcome::Missed(_) => climbed,
        weighed => weighed,
    }
}

/// What an operator's rule says goes before everything that is weighed. It settles
/// which agent is meant by words that several share as a skill's name; who names an
/// agent gets that one.
fn obey(rungs: &Stages<'_>, ruled: &Ruled) -> Option<Decision> {
    let Ruled { agent, cluster, .. } = ruled;
    let is_named = rungs.question.target.is_some();
    let counts = !agent.is_empty() && (!is_named || rungs.is_meant(agent, cluster));
    counts.then(|| Decision {
        agent: Some(agent.clone()),
        cluster: Some(cluster.clone()),
        method: Method::Rule,
        confidence: 1.0,
        in_scope: 1.0,
        fallback: false,
        reason: reason::ruled(ruled),
        alternatives: Vec::new(),
    })
}

/// The threshold made safe: what is not a number accepts only certainty.
fn threshold(accept: f32) -> f32 {
    if accept.is_nan() {
        1.0
    } else {
        accept.clamp(0.0, 1.0)
    }
}

/// The last rung.
fn fall_back(rungs: &Stages<'_>, near: NearMisses) -> Step {
    let question = rungs.question;
    let nearest = near.misses.first();
    let shared_by = distinct_agents(&rungs.meant);
    let unclear = (shared_by > 0).then(|| reason::ambiguous(question, shared_by, nearest));
    if let (Some(reason), Some(_)) = (&unclear, &question.target) {
        return Step::Decided(nobody(reason.clone(), near));
    }
    let Some(fallback) = &rungs.evidence.fallback else {
        return Step::Need(Rung::Fallback);
    };
    let Some(agent) = fallback.as_ref().filter(|agent| !agent.is_empty()) else {
        let reason = unclear.unwrap_or_else(|| reason::nobody(question, &near));
        return Step::Decided(nobody(reason, near));
    };
    let reason = reason::taken(agent, question, &near);
    let is_another = |miss: &Alternative| &miss.agent != agent;
    Step::Decided(Decision {
        agent: Some(agent.clone()),
        cluster: cluster_of(agent, rungs.evidence),
        method: Method::Fallback,
        confidence: 0.0,
        in_scope: near.in_scope,
        fallback: true,
        reason,
        alternatives: near.misses.into_iter().filter(is_another).collect(),
    })
}

/// The fallback agent's cluster, if the search or the classifier happened to tell it.
fn cluster_of(agent: &str, evidence: &Evidence) -> Option<String> {
    let searched = evidence.search.iter().flat_map(|found| &found.candidates);
    let searched = searched.filter(|c| c.agent == agent).map(|c| &c.cluster);
    let classified = evidence.classifier.iter().flatten();
    let classed = classified.flat_map(|all| &all.agents);
    let classed = classed.filter(|c| c.agent == agent).map(|c| &c.cluster);
    searched.min().or(classed.min()).cloned()
}

fn nobody(reason: String, near: NearMisses) -> Decision {
    Decision {
        agent: None,
        cluster: None,
        method: Method::Fallback,
        confidence: 0.0,
        in_scope: near.in_scope,
        fallback: true,
        reason,
        alternatives: near.misses,
    }
}

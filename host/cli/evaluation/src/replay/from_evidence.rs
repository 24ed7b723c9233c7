//! Decides one question again from its recorded evidence.
//!
//! The history also records the evidence as it would be without the chosen agent, so removing
//! that agent is replayed exactly. Removing a lower-ranked agent just drops it from the list.
//! Any other change clears the stage's evidence. If the router then needs that stage, the
//! question must be routed again from its text.

use super::report::{RouteOutcome, Undetermined};
use super::{ReplayOverrides, Rights};
use crate::error::Error;
use kgents_engine::deciders::router::{
    Classified, Decision, Evidence, Method, Question, Rung, Step,
};
use kgents_routing::pipeline::history_record::{
    IneligibleReason, RouteRecord, agents, is_named, policies, scored,
};
use kgents_routing::pipeline::{CANDIDATES, method_name};
use std::collections::BTreeSet;

/// The length that is assumed for a text if its record has none.
const SENTENCE_BYTES: usize = 50;
/// The limit on a recorded length.
const TEXT_BYTES_MAX: usize = 1_024;

/// Returns the new outcome, or why it cannot be determined.
pub(super) fn decide(
    settings: &ReplayOverrides,
    record: &RouteRecord,
) -> Result<Result<RouteOutcome, Undetermined>, Error> {
    if settings.needs_text {
        return Ok(Err(Undetermined::Words));
    }
    let removed = match removed(settings, record)? {
        Ok(removed) => removed,
        Err(reason) => return Ok(Err(reason)),
    };
    let evidence = Evidence {
        fallback: fallback(settings, record, &removed)?,
        ..without_agents(record, &removed)
    };
    let question = Question {
        // The scores stand for the text. Its length matters in a conversation.
        text: ".".repeat(
            record
                .text_bytes
                .unwrap_or(SENTENCE_BYTES * usize::from(record.has_words))
                .min(TEXT_BYTES_MAX),
        ),
        target: None,
        accept: settings.accept.unwrap_or(record.accept),
    };
    let step = match &record.context {
        Some(context) => {
            settings
                .router
                .decide_turn(&question, &evidence, context, record.turn.as_ref())?
                .step
        }
        None => settings.router.decide(&question, &evidence)?,
    };
    Ok(match step {
        Step::Decided(decision) => Ok(to_outcome(settings, record, &removed, decision)),
        Step::Need(Rung::Fallback) => Err(Undetermined::Fallback),
        Step::Need(_) => Err(Undetermined::Words),
    })
}

/// Converts a decision to an outcome, following successors.
fn to_outcome(
    settings: &ReplayOverrides,
    record: &RouteRecord,
    removed: &BTreeSet<&str>,
    decision: Decision,
) -> RouteOutcome {
    let method = method_name(&decision).to_owned();
    let by_name = |name: &str| decision.method == Method::Exact && is_named(&record.evidence, name);
    // The successor must still be available.
    let is_available = |replacement: &String| {
        !removed.contains(replacement.as_str()) && !settings.without.contains(replacement)
    };
    let successor = |name: String| match record.successors.get(&name) {
        Some(replacement) if !by_name(&name) && is_available(replacement) => replacement.clone(),
        _ => name,
    };
    RouteOutcome {
        agent: decision.agent.map(successor),
        method,
        confidence: decision.confidence,
    }
}

/// Returns the agents in the evidence that the candidate settings remove or deny.
fn removed<'a>(
    settings: &ReplayOverrides,
    record: &'a RouteRecord,
) -> Result<Result<BTreeSet<&'a str>, Undetermined>, Error> {
    let without = record.without.iter().flat_map(|without| without.agents());
    let all: BTreeSet<&str> = agents(&record.evidence).chain(without).collect();
    let mut removed: BTreeSet<&str> = all
        .iter()
        .copied()
        .filter(|name| settings.without.contains(*name))
        .collect();
    if let Some(rights) = &settings.policies {
        let successors = record.successors.values().map(String::as_str);
        let allowed = rights.of(&record.who, all.iter().copied().chain(successors))?;
        if all.iter().any(|name| !allowed.contains_key(name)) {
            return Ok(Err(Undetermined::Unknown));
        }
        removed.extend(
            allowed
                .iter()
                .filter(|(_, allowed)| !**allowed)
                .map(|(name, _)| *name),
        );
        if has_newly_allowed(settings, rights, record)? {
            return Ok(Err(Undetermined::Words));
        }
    }
    Ok(Ok(removed))
}

/// Whether a close candidate that was denied is now allowed. The evidence has no scores for it.
fn has_newly_allowed(
    settings: &ReplayOverrides,
    rights: &Rights,
    record: &RouteRecord,
) -> Result<bool, Error> {
    let forbidden = record.left_out.iter().filter(|(name, why)| {
        **why == IneligibleReason::Policy && !settings.without.contains(name.as_str())
    });
    let names = forbidden.map(|(name, _)| name.as_str());
    Ok(rights
        .of(&record.who, names)?
        .values()
        .any(|allowed| *allowed))
}

/// Returns the evidence without the `removed` agents. A stage that needs scoring again becomes `None`.
fn without_agents(record: &RouteRecord, removed: &BTreeSet<&str>) -> Evidence {
    let mut evidence = record.evidence.clone();
    if removed.is_empty() {
        return evidence;
    }
    let is_removed = |name: &String| removed.contains(name.as_str());
    if let Some(exact) = &mut evidence.exact {
        exact.retain(|entry| !is_removed(&entry.agent));
    }
    if let Some(ruled) = &mut evidence.rule {
        ruled.take_if(|entry| is_removed(&entry.agent));
    }
    if let Some(holder) = &mut evidence.conversation {
        holder.take_if(|entry| is_removed(&entry.agent));
    }
    if let Some(similar) = &mut evidence.similar {
        similar.take_if(|entry| is_removed(&entry.agent));
    }
    let without = record
        .without
        .as_ref()
        .filter(|entry| is_removed(&entry.agent));
    let classifier = match without {
        Some(without) => Some(without.classifier.clone()),
        None => evidence.classifier.take(),
    };
    evidence.classifier = classifier.and_then(|all| match all {
        Some(all) => filter_classified(all, is_removed).map(Some),
        None => Some(None),
    });
    let search = evidence.search.take();
    let widened = without.and_then(|without| without.search.clone());
    evidence.search = widened.or(search).and_then(|mut found| {
        let before = scored(&found).count();
        // If the search hit its limit, it would have widened to further agents.
        let is_all = before + record.left_out.len() < CANDIDATES;
        found.candidates.retain(|entry| !is_removed(&entry.agent));
        let left = scored(&found).count();
        (is_all || left > 0 || left == before).then_some(found)
    });
    evidence
}

/// Filters the classifier's result; `None` if its best agent is gone.
fn filter_classified(
    mut all: Classified,
    is_removed: impl Fn(&String) -> bool,
) -> Option<Classified> {
    if all
        .agents
        .first()
        .is_some_and(|best| is_removed(&best.agent))
    {
        return None;
    }
    all.agents.retain(|entry| !is_removed(&entry.agent));
    Some(all)
}

/// Returns the fallback evidence: the recorded agent, or the candidate one. `None` if it is unknown
/// whether the caller may use it.
fn fallback(
    settings: &ReplayOverrides,
    record: &RouteRecord,
    removed: &BTreeSet<&str>,
) -> Result<Option<Option<String>>, Error> {
    let recorded = record.evidence.fallback.clone();
    let fallback = match &settings.fallback {
        None => {
            return Ok(recorded.map(|name| name.filter(|name| !removed.contains(name.as_str()))));
        }
        Some(None) => return Ok(Some(None)),
        Some(Some(fallback)) => fallback,
    };
    // Feedback that excludes an agent does not apply to the fallback.
    let why = record.left_out.get(fallback);
    if settings.without.contains(fallback)
        || why.is_some_and(|why| *why != IneligibleReason::Refuted)
    {
        return Ok(Some(None));
    }
    if was_eligible(&record.evidence, fallback) {
        let is_available = !removed.contains(fallback.as_str());
        return Ok(Some(is_available.then(|| fallback.clone())));
    }
    let today = settings.today.as_ref();
    // Today's policies apply only if they are the recorded ones.
    let today = today.filter(|now| policies(&now.policy.digest()) == record.revisions.policies);
    let Some(rights) = settings.policies.as_ref().or(today) else {
        return Ok(None);
    };
    let allowed = rights.of(&record.who, std::iter::once(fallback.as_str()))?;
    Ok(allowed
        .get(fallback.as_str())
        .map(|allowed| allowed.then(|| fallback.clone())))
}

/// Whether the evidence shows that the caller could use the agent. A candidate without a score does not.
fn was_eligible(evidence: &Evidence, agent: &str) -> bool {
    let mut hits = evidence.search.iter().flat_map(scored);
    let other_stages = Evidence {
        search: None,
        ..evidence.clone()
    };
    hits.any(|one| one.agent == agent) || agents(&other_stages).any(|name| name == agent)
}

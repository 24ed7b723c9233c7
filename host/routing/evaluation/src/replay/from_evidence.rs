//! Decides one question again from its recorded evidence.
//!
//! The history records the evidence without the chosen agent, so removing that one is exact. A
//! lower-ranked agent is simply dropped, and the best stays the best. Any other change clears the
//! stage's evidence; if the router then asks for it, the question's text is needed.

use super::report::{Led, Untold};
use super::{Rights, Tried};
use crate::error::Error;
use kgents_engine::deciders::router::{
    Classified, Decision, Evidence, Method, Question, Rung, Step,
};
use kgents_routing::routing::history_record::{RouteRecord, Why, agents, is_named, policies};
use kgents_routing::routing::{CANDIDATES, method_name};
use std::collections::BTreeSet;

/// Returns the new outcome, or why it cannot be determined.
pub(super) fn decide(tried: &Tried, record: &RouteRecord) -> Result<Result<Led, Untold>, Error> {
    if tried.has_cards {
        return Ok(Err(Untold::Words));
    }
    let gone = match gone(tried, record)? {
        Ok(gone) => gone,
        Err(untold) => return Ok(Err(untold)),
    };
    let evidence = Evidence {
        fallback: fallback(tried, record, &gone)?,
        ..without_agents(record, &gone)
    };
    let question = Question {
        // Only whether there is text affects the decision here; its content affects the reason.
        text: if record.has_words { "…" } else { "" }.to_owned(),
        target: None,
        accept: tried.accept.unwrap_or(record.accept),
    };
    Ok(match tried.router.decide(&question, &evidence)? {
        Step::Decided(decision) => Ok(led(tried, record, &gone, decision)),
        Step::Need(Rung::Fallback) => Err(Untold::Fallback),
        Step::Need(_) => Err(Untold::Words),
    })
}

/// Converts a decision to an outcome, following successors.
fn led(tried: &Tried, record: &RouteRecord, gone: &BTreeSet<&str>, decision: Decision) -> Led {
    let method = method_name(&decision).to_owned();
    let by_name = |name: &str| decision.method == Method::Exact && is_named(&record.evidence, name);
    // The successor must still be available.
    let is_available = |replacement: &String| {
        !gone.contains(replacement.as_str()) && !tried.without.contains(replacement)
    };
    let successor = |name: String| match record.successors.get(&name) {
        Some(replacement) if !by_name(&name) && is_available(replacement) => replacement.clone(),
        _ => name,
    };
    Led {
        agent: decision.agent.map(successor),
        method,
        confidence: decision.confidence,
    }
}

/// Returns the agents in the evidence that the candidate settings remove or deny.
fn gone<'a>(
    tried: &Tried,
    record: &'a RouteRecord,
) -> Result<Result<BTreeSet<&'a str>, Untold>, Error> {
    let without = record.without.iter().flat_map(|without| without.agents());
    let all: BTreeSet<&str> = agents(&record.evidence).chain(without).collect();
    let mut gone: BTreeSet<&str> = all
        .iter()
        .copied()
        .filter(|name| tried.without.contains(*name))
        .collect();
    if let Some(rights) = &tried.policies {
        let successors = record.successors.values().map(String::as_str);
        let allowed = rights.of(&record.who, all.iter().copied().chain(successors))?;
        if all.iter().any(|name| !allowed.contains_key(name)) {
            return Ok(Err(Untold::Unknown));
        }
        gone.extend(
            allowed
                .iter()
                .filter(|(_, allowed)| !**allowed)
                .map(|(name, _)| *name),
        );
        if has_newcomers(tried, rights, record)? {
            return Ok(Err(Untold::Words));
        }
    }
    Ok(Ok(gone))
}

/// Whether a close candidate that was denied is now allowed. The evidence has no scores for it.
fn has_newcomers(tried: &Tried, rights: &Rights, record: &RouteRecord) -> Result<bool, Error> {
    let forbidden = record
        .left_out
        .iter()
        .filter(|(name, why)| **why == Why::Policy && !tried.without.contains(name.as_str()));
    let names = forbidden.map(|(name, _)| name.as_str());
    Ok(rights
        .of(&record.who, names)?
        .values()
        .any(|allowed| *allowed))
}

/// Returns the evidence without the `gone` agents. A stage that needs scoring again becomes `None`.
fn without_agents(record: &RouteRecord, gone: &BTreeSet<&str>) -> Evidence {
    let mut evidence = record.evidence.clone();
    if gone.is_empty() {
        return evidence;
    }
    let is_gone = |name: &String| gone.contains(name.as_str());
    if let Some(exact) = &mut evidence.exact {
        exact.retain(|entry| !is_gone(&entry.agent));
    }
    if let Some(ruled) = &mut evidence.rule {
        ruled.take_if(|entry| is_gone(&entry.agent));
    }
    if let Some(holder) = &mut evidence.conversation {
        holder.take_if(|entry| is_gone(&entry.agent));
    }
    if let Some(similar) = &mut evidence.similar {
        similar.take_if(|entry| is_gone(&entry.agent));
    }
    let without = record
        .without
        .as_ref()
        .filter(|entry| is_gone(&entry.agent));
    let classifier = match without {
        Some(without) => Some(without.classifier.clone()),
        None => evidence.classifier.take(),
    };
    evidence.classifier = classifier.and_then(|all| match all {
        Some(all) => filter_classified(all, is_gone).map(Some),
        None => Some(None),
    });
    let search = evidence.search.take();
    let widened = without.and_then(|without| without.search.clone());
    evidence.search = widened.or(search).and_then(|mut found| {
        let before = found.candidates.len();
        // If the search hit its limit, it would have widened to further agents.
        let is_all = before + record.left_out.len() < CANDIDATES;
        found.candidates.retain(|entry| !is_gone(&entry.agent));
        let left = found.candidates.len();
        (is_all || left > 0 || left == before).then_some(found)
    });
    evidence
}

/// Filters the classifier's result; `None` if its best agent is gone.
fn filter_classified(mut all: Classified, is_gone: impl Fn(&String) -> bool) -> Option<Classified> {
    if all.agents.first().is_some_and(|best| is_gone(&best.agent)) {
        return None;
    }
    all.agents.retain(|entry| !is_gone(&entry.agent));
    Some(all)
}

/// Returns the fallback evidence: the recorded agent, or the candidate one. `None` if it is unknown
/// whether the caller may use it.
fn fallback(
    tried: &Tried,
    record: &RouteRecord,
    gone: &BTreeSet<&str>,
) -> Result<Option<Option<String>>, Error> {
    let recorded = record.evidence.fallback.clone();
    let fallback = match &tried.fallback {
        None => return Ok(recorded.map(|name| name.filter(|name| !gone.contains(name.as_str())))),
        Some(None) => return Ok(Some(None)),
        Some(Some(fallback)) => fallback,
    };
    // Feedback that excludes an agent does not apply to the fallback.
    let why = record.left_out.get(fallback);
    if tried.without.contains(fallback) || why.is_some_and(|why| *why != Why::Refuted) {
        return Ok(Some(None));
    }
    if agents(&record.evidence).any(|name| name == fallback) {
        let is_available = !gone.contains(fallback.as_str());
        return Ok(Some(is_available.then(|| fallback.clone())));
    }
    let today = tried.today.as_ref();
    // Today's policies apply only if they are the recorded ones.
    let today = today.filter(|now| policies(&now.policy.digest()) == record.revisions.policies);
    let Some(rights) = tried.policies.as_ref().or(today) else {
        return Ok(None);
    };
    let allowed = rights.of(&record.who, std::iter::once(fallback.as_str()))?;
    Ok(allowed
        .get(fallback.as_str())
        .map(|allowed| allowed.then(|| fallback.clone())))
}

//! Decides one question again from its recorded evidence.
//!
//! What an agent's absence changes is known where it was the chosen one: then the
//! others were judged without it when it was decided. An agent that came after the
//! best is struck out, and the best stays the best. What else would have to be judged
//! again is left open: when the router asks for that, only the words could tell.

use super::report::{Led, Untold};
use super::{Rights, Tried};
use crate::error::Error;
use kgents_engine::deciders::router::{
    Classified, Decision, Evidence, Method, Question, Rung, Step,
};
use kgents_routing::routing::history_record::{RouteRecord, Why, agents, is_named, policies};
use kgents_routing::routing::{CANDIDATES, method_name};
use std::collections::BTreeSet;

/// Where it would be led; or why that cannot be told.
pub(super) fn decide(tried: &Tried, kept: &RouteRecord) -> Result<Result<Led, Untold>, Error> {
    if tried.has_cards {
        return Ok(Err(Untold::Words));
    }
    let gone = match gone(tried, kept)? {
        Ok(gone) => gone,
        Err(untold) => return Ok(Err(untold)),
    };
    let evidence = Evidence {
        fallback: fallback(tried, kept, &gone)?,
        ..struck(kept, &gone)
    };
    let question = Question {
        // Whether there are words decides; which, only how it is told.
        text: if kept.has_words { "…" } else { "" }.to_owned(),
        target: None,
        accept: tried.accept.unwrap_or(kept.accept),
    };
    Ok(match tried.router.decide(&question, &evidence)? {
        Step::Decided(decision) => Ok(led(tried, kept, &gone, decision)),
        Step::Need(Rung::Fallback) => Err(Untold::Fallback),
        Step::Need(_) => Err(Untold::Words),
    })
}

/// Where a decision leads, successors counted.
fn led(tried: &Tried, kept: &RouteRecord, gone: &BTreeSet<&str>, decision: Decision) -> Led {
    let method = method_name(&decision).to_owned();
    let by_name = |name: &str| decision.method == Method::Exact && is_named(&kept.evidence, name);
    // Whoever would take over has to be there.
    let is_there = |heir: &String| !gone.contains(heir.as_str()) && !tried.without.contains(heir);
    let successor = |name: String| match kept.successors.get(&name) {
        Some(heir) if !by_name(&name) && is_there(heir) => heir.clone(),
        _ => name,
    };
    Led {
        agent: decision.agent.map(successor),
        method,
        confidence: decision.confidence,
    }
}

/// Agents in the evidence that the caller cannot be led to any more.
fn gone<'a>(
    tried: &Tried,
    kept: &'a RouteRecord,
) -> Result<Result<BTreeSet<&'a str>, Untold>, Error> {
    let without = kept.without.iter().flat_map(|without| without.agents());
    let all: BTreeSet<&str> = agents(&kept.evidence).chain(without).collect();
    let mut gone: BTreeSet<&str> = all
        .iter()
        .copied()
        .filter(|name| tried.without.contains(*name))
        .collect();
    if let Some(rights) = &tried.policies {
        let heirs = kept.successors.values().map(String::as_str);
        let may = rights.of(&kept.who, all.iter().copied().chain(heirs))?;
        if all.iter().any(|name| !may.contains_key(name)) {
            return Ok(Err(Untold::Unknown));
        }
        gone.extend(may.iter().filter(|(_, may)| !**may).map(|(name, _)| *name));
        if has_newcomers(tried, rights, kept)? {
            return Ok(Err(Untold::Words));
        }
    }
    Ok(Ok(gone))
}

/// Whether anybody who came near and was forbidden is allowed now: nobody judged them.
fn has_newcomers(tried: &Tried, rights: &Rights, kept: &RouteRecord) -> Result<bool, Error> {
    let forbidden = kept
        .left_out
        .iter()
        .filter(|(name, why)| **why == Why::Policy && !tried.without.contains(name.as_str()));
    let names = forbidden.map(|(name, _)| name.as_str());
    Ok(rights.of(&kept.who, names)?.values().any(|may| *may))
}

/// The evidence without these agents; a rung that would have to be judged again is
/// none, as if it had not been asked.
fn struck(kept: &RouteRecord, gone: &BTreeSet<&str>) -> Evidence {
    let mut evidence = kept.evidence.clone();
    if gone.is_empty() {
        return evidence;
    }
    let is_gone = |name: &String| gone.contains(name.as_str());
    if let Some(exact) = &mut evidence.exact {
        exact.retain(|one| !is_gone(&one.agent));
    }
    if let Some(ruled) = &mut evidence.rule {
        ruled.take_if(|one| is_gone(&one.agent));
    }
    if let Some(holder) = &mut evidence.conversation {
        holder.take_if(|one| is_gone(&one.agent));
    }
    if let Some(similar) = &mut evidence.similar {
        similar.take_if(|one| is_gone(&one.agent));
    }
    let without = kept.without.as_ref().filter(|one| is_gone(&one.agent));
    let classifier = match without {
        Some(without) => Some(without.classifier.clone()),
        None => evidence.classifier.take(),
    };
    evidence.classifier = classifier.and_then(|all| match all {
        Some(all) => judged(all, is_gone).map(Some),
        None => Some(None),
    });
    let search = evidence.search.take();
    let alone = without.and_then(|without| without.search.clone());
    evidence.search = alone.or(search).and_then(|mut found| {
        let before = found.candidates.len();
        // Otherwise the search would go on, to others that came after these.
        let is_all = before + kept.left_out.len() < CANDIDATES;
        found.candidates.retain(|one| !is_gone(&one.agent));
        let left = found.candidates.len();
        (is_all || left > 0 || left == before).then_some(found)
    });
    evidence
}

/// What the model said, if its best is still there.
fn judged(mut all: Classified, is_gone: impl Fn(&String) -> bool) -> Option<Classified> {
    if all.agents.first().is_some_and(|best| is_gone(&best.agent)) {
        return None;
    }
    all.agents.retain(|one| !is_gone(&one.agent));
    Some(all)
}

/// The last rung: the agent of then, or the one that is tried. None where nobody can
/// tell whether the caller may be led to it.
fn fallback(
    tried: &Tried,
    kept: &RouteRecord,
    gone: &BTreeSet<&str>,
) -> Result<Option<Option<String>>, Error> {
    let then = kept.evidence.fallback.clone();
    let wanted = match &tried.fallback {
        None => return Ok(then.map(|name| name.filter(|name| !gone.contains(name.as_str())))),
        Some(None) => return Ok(Some(None)),
        Some(Some(wanted)) => wanted,
    };
    // Who was refuted as the answer may still take what nobody takes.
    let why = kept.left_out.get(wanted);
    if tried.without.contains(wanted) || why.is_some_and(|why| *why != Why::Refuted) {
        return Ok(Some(None));
    }
    if agents(&kept.evidence).any(|name| name == wanted) {
        let is_there = !gone.contains(wanted.as_str());
        return Ok(Some(is_there.then(|| wanted.clone())));
    }
    let today = tried.today.as_ref();
    // Other policies than those of then tell nothing of then.
    let today = today.filter(|now| policies(&now.policy.digest()) == kept.revisions.policies);
    let Some(rights) = tried.policies.as_ref().or(today) else {
        return Ok(None);
    };
    let may = rights.of(&kept.who, std::iter::once(wanted.as_str()))?;
    Ok(may
        .get(wanted.as_str())
        .map(|may| may.then(|| wanted.clone())))
}

//! The exact stage: a matching name decides, unless several agents share it.

use crate::question::{Alternative, Decision, Method, Named, alternatives};
use crate::reason;
use crate::sort::ordered;

/// The result of the exact stage.
#[derive(Debug, Clone, PartialEq)]
pub enum Exact<'a> {
    /// No agent has that name.
    NoMatch,
    /// Exactly one agent matches.
    One(Decision),
    /// Several agents share the alias or skill, sorted by name. Only these may be chosen.
    Several(Vec<&'a Named>),
}

/// Keeps the strongest kind of match: name, then operator's example, alias, skill. Decides if one
/// agent remains. If it runs in several clusters, the first cluster by name wins.
#[must_use]
pub fn resolve(matches: &[Named]) -> Exact<'_> {
    let known = || matches.iter().filter(|m| !m.agent.is_empty());
    let Some(strongest) = known().map(|m| strength(&m.via)).min() else {
        return Exact::NoMatch;
    };
    let strong = known().filter(|m| strength(&m.via) == strongest);
    let mut namesakes = ordered(strong, |a, b| {
        (&a.agent, &a.cluster).cmp(&(&b.agent, &b.cluster))
    });
    namesakes.dedup_by(|a, b| a.agent == b.agent && a.cluster == b.cluster);
    let Some((first, others)) = namesakes.split_first() else {
        return Exact::NoMatch;
    };
    if others.iter().any(|m| m.agent != first.agent) {
        return Exact::Several(namesakes);
    }
    Exact::One(decision(first, matches))
}

/// Builds the decision. Other matches become alternatives: confidence 1.0 for the same agent in
/// another cluster, 0.0 for a weaker match.
fn decision(chosen: &Named, matches: &[Named]) -> Decision {
    let others = matches
        .iter()
        .filter(|m| !m.agent.is_empty())
        .map(|m| Alternative {
            agent: m.agent.clone(),
            cluster: m.cluster.clone(),
            confidence: if m.agent == chosen.agent { 1.0 } else { 0.0 },
        });
    Decision {
        agent: Some(chosen.agent.clone()),
        cluster: Some(chosen.cluster.clone()),
        method: Method::Exact,
        confidence: 1.0,
        in_scope: 1.0,
        fallback: false,
        reason: reason::exact(chosen),
        alternatives: alternatives(others.collect(), Some((&chosen.agent, &chosen.cluster))),
    }
}

fn strength(via: &str) -> u8 {
    match via {
        "name" => 0,
        "example" => 1,
        "alias" => 2,
        "skill" => 3,
        _ => 4,
    }
}

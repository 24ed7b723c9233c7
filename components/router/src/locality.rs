//! Chooses between this cluster's best agent and the best one in other clusters.
//!
//! All agents are scored together, so both sides are on one scale. An agent that does the same work
//! as the best one has the same confidence, and wins if it is the local one.

use crate::builtin::is_builtin;
use crate::question::{Alternative, Decision, Method, Question, alternatives, probability};
use crate::reason::percent;

/// Settings for preferring the local cluster.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Locality {
    /// A local agent above this confidence wins at once.
    pub prefer_local: f32,
    /// The factor for the confidence of a remote agent.
    pub penalty: f32,
}

/// The decisions of both sides.
#[derive(Debug, Clone, PartialEq)]
pub struct Sides {
    /// The request text.
    pub text: String,
    /// The decision among this cluster's agents.
    pub local: Decision,
    /// The best-matching local agent, if it fails its health probes.
    pub failed: Option<String>,
    /// The decision among remote agents, once it is made.
    pub remote: Option<Decision>,
    /// Whether `remote` chose the twin of `failed`: the same agent in another cluster.
    pub is_twin: bool,
}

/// The final decision.
#[derive(Debug, Clone, PartialEq)]
pub struct Located {
    /// The winning side's decision, with the other side's agents among its alternatives.
    pub decision: Decision,
    /// Whether the remote side won.
    pub is_remote: bool,
    /// Why that side won, in a phrase.
    pub why: String,
}

/// Applies [`locate`] to a decision among the agents of all clusters. `cluster` is the caller's own.
#[must_use]
pub fn localize(
    question: &Question,
    decision: Decision,
    cluster: &str,
    locality: Locality,
) -> Located {
    let is_pinned = matches!(
        decision.method,
        Method::Exact | Method::Rule | Method::Conversation
    );
    let is_remote = decision
        .cluster
        .as_deref()
        .is_some_and(|own| own != cluster);
    let other_side = decision.alternatives.iter().find(|other| {
        (other.cluster == cluster) == is_remote
            && !is_builtin(&other.agent)
            && other.confidence >= question.accept
    });
    let other_side = other_side
        .filter(|_| !is_pinned && !decision.fallback)
        .map(|other| {
            let agent = &other.agent;
            let confidence = probability(other.confidence);
            let reason = format!("{}; `{agent}` does the same work", decision.reason);
            Decision {
                agent: Some(agent.clone()),
                cluster: Some(other.cluster.clone()),
                confidence,
                reason,
                alternatives: Vec::new(),
                ..decision.clone()
            }
        });
    let other_side = other_side.unwrap_or_else(|| Decision {
        agent: None,
        cluster: None,
        method: Method::Fallback,
        confidence: 0.0,
        in_scope: 0.0,
        fallback: true,
        reason: "no agent of another cluster reaches the threshold".to_owned(),
        alternatives: Vec::new(),
    });
    let (local, remote) = if is_remote && !is_pinned && !decision.fallback {
        (other_side, decision.clone())
    } else {
        (decision.clone(), other_side)
    };
    let sides = Sides {
        text: question.text.clone(),
        local,
        failed: None,
        remote: Some(remote),
        is_twin: false,
    };
    locate(&sides, locality).unwrap_or(Located {
        decision,
        is_remote,
        why: String::new(),
    })
}

/// The final decision; `None` if it needs `sides.remote`.
#[must_use]
pub fn locate(sides: &Sides, locality: Locality) -> Option<Located> {
    let Sides { local, failed, .. } = sides;
    let here = |why: String| {
        Some(Located {
            decision: local.clone(),
            is_remote: false,
            why,
        })
    };
    let local_confidence = probability(if local.fallback {
        0.0
    } else {
        local.confidence
    });
    if matches!(
        local.method,
        Method::Exact | Method::Rule | Method::Conversation
    ) {
        return here("a name, rule or conversation decided".to_owned());
    }
    if local_confidence > locality.prefer_local && failed.is_none() {
        return here(format!(
            "the local match at {} is above `prefer_local`, {}",
            percent(local_confidence),
            percent(locality.prefer_local)
        ));
    }
    let remote = sides.remote.as_ref()?;
    let (Some(agent), false) = (&remote.agent, remote.fallback) else {
        let decision = merged(local, remote);
        return Some(Located {
            decision,
            is_remote: false,
            why: remote.reason.clone(),
        });
    };
    let remote_confidence = probability(remote.confidence) * probability(locality.penalty);
    let is_remote = sides.is_twin || remote_confidence > local_confidence;
    let scores = format!(
        "`{agent}` scores {} after the locality penalty, this cluster {}",
        percent(remote_confidence),
        percent(local_confidence)
    );
    let why = match failed.as_ref().filter(|_| sides.is_twin) {
        Some(failed) => {
            format!("`{failed}` fails its probes here, so its twin `{agent}` takes over")
        }
        None => scores,
    };
    let decision = if is_remote {
        Decision {
            reason: format!("{}; {why}", remote.reason),
            ..merged(remote, local)
        }
    } else {
        merged(local, remote)
    };
    Some(Located {
        decision,
        is_remote,
        why,
    })
}

/// `chosen`, with the agents of `other` among its alternatives.
fn merged(chosen: &Decision, other: &Decision) -> Decision {
    let other_choice = other
        .agent
        .clone()
        .zip(other.cluster.clone())
        .filter(|_| !other.fallback);
    let other_choice = other_choice.map(|(agent, cluster)| Alternative {
        agent,
        cluster,
        confidence: other.confidence,
    });
    let all = chosen
        .alternatives
        .iter()
        .chain(&other.alternatives)
        .cloned()
        .chain(other_choice);
    let chosen_agent = chosen.agent.as_deref().zip(chosen.cluster.as_deref());
    Decision {
        alternatives: alternatives(all.collect(), chosen_agent),
        in_scope: chosen.in_scope.max(other.in_scope),
        ..chosen.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A decision for `agent`; a fallback at 0.
    fn decision(agent: &str, cluster: &str, confidence: f32) -> Decision {
        let fallback = confidence == 0.0;
        Decision {
            agent: (!fallback).then(|| agent.to_owned()),
            cluster: (!fallback).then(|| cluster.to_owned()),
            method: if fallback {
                Method::Fallback
            } else {
                Method::Classifier
            },
            confidence,
            in_scope: confidence,
            fallback,
            reason: String::new(),
            alternatives: Vec::new(),
        }
    }

    fn sides(local: f32, remote: Option<f32>) -> Sides {
        let remote = remote.map(|confidence| decision("a--eu", "eu", confidence));
        Sides {
            text: "check this".to_owned(),
            local: decision("b", "us", local),
            failed: None,
            remote,
            is_twin: false,
        }
    }

    fn winner(sides: &Sides) -> Option<String> {
        let located = locate(
            sides,
            Locality {
                prefer_local: 0.85,
                penalty: 0.9,
            },
        )?;
        Some(located.decision.agent.unwrap_or_default())
    }

    #[test]
    fn a_good_local_match_wins_and_remote_scores_take_the_penalty() {
        for (local, remote, expected) in [
            (0.86, None, Some("b")),
            (0.86, Some(0.99), Some("b")),
            (0.85, None, None),
            (0.84, Some(0.93), Some("b")),
            (0.84, Some(0.94), Some("a--eu")),
            (0.0, Some(0.8), Some("a--eu")),
            (0.82, Some(0.0), Some("b")),
            (0.0, Some(0.0), Some("")),
        ] {
            assert_eq!(
                winner(&sides(local, remote)).as_deref(),
                expected,
                "{local} {remote:?}"
            );
        }
    }

    #[test]
    fn the_twin_of_a_failed_agent_beats_a_related_local_one() {
        let failed = |remote, is_twin| Sides {
            failed: Some("a".to_owned()),
            is_twin,
            ..sides(0.95, remote)
        };
        assert_eq!(winner(&failed(None, false)), None);
        assert_eq!(winner(&failed(Some(0.9), true)).unwrap(), "a--eu");
        assert_eq!(winner(&failed(Some(0.9), false)).unwrap(), "b");
    }
}

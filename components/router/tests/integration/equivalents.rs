//! Tests agents that do the same work, ambiguous requests, and unreadable ones.

use crate::stages::{ask, classed, classified, found, nothing};
use kgents_router::context::{Context, Overlap};
use kgents_router::decide_in_context;
use kgents_router::locality::{Locality, localize};
use kgents_router::question::{Candidate, Decision, Evidence, Found, Step};

/// Search results from names and cosines. A name that ends in `--eu` is in that cluster.
fn searched(cosines: &[(&str, f32)]) -> Evidence {
    let candidate = |&(agent, cosine): &(&str, f32)| Candidate {
        agent: agent.into(),
        cluster: if agent.ends_with("--eu") {
            "eu"
        } else {
            "home"
        }
        .into(),
        skill: "it".into(),
        lexical: 1.0,
        coverage: 0.2,
        vector: Some(cosine),
        is_taught: false,
    };
    Evidence {
        search: Some(Found {
            candidates: cosines.iter().map(candidate).collect(),
            encoder: Some("all-minilm-l6-v2/int8".into()),
        }),
        ..nothing()
    }
}

fn similar(agent: &str, other: &str, cosine: f32) -> Context {
    let agent = agent.into();
    let other = other.into();
    Context {
        overlaps: vec![Overlap {
            agent,
            other,
            cosine,
        }],
        ..Context::default()
    }
}

fn decided(evidence: &Evidence, context: &Context) -> (Decision, Vec<String>) {
    let outcome = decide_in_context(&ask("x"), evidence, context);
    match outcome.step {
        Step::Decided(decision) => (decision, outcome.ambiguous),
        Step::Need(rung) => panic!("still needs {rung:?}"),
    }
}

#[test]
fn a_second_agent_for_the_same_work_leaves_the_confidence_as_it_was() {
    let (alone, _) = decided(
        &searched(&[("flights", 0.5), ("hr", 0.2)]),
        &Context::default(),
    );
    assert_eq!(alone.agent.as_deref(), Some("flights"));
    for (cosine, context) in [
        (0.499, similar("air", "flights", 0.7)),
        (0.5, Context::default()),
    ] {
        let both = searched(&[("flights", 0.5), ("air", cosine), ("hr", 0.2)]);
        let (decision, ambiguous) = decided(&both, &context);
        assert_eq!(decision.confidence, alone.confidence);
        assert_eq!(decision.alternatives[0].confidence, alone.confidence);
        assert!(ambiguous.is_empty());
    }
}

#[test]
fn close_agents_that_do_different_things_are_named_as_ambiguous() {
    let by_search = searched(&[("flights", 0.6), ("hotels", 0.598), ("hr", 0.1)]);
    let (decision, ambiguous) = decided(&by_search, &similar("flights", "hotels", 0.4));
    assert_eq!(
        (decision.agent, ambiguous),
        (None, vec!["flights".into(), "hotels".into()])
    );
    let check = |agents: &[(&str, f32)], names: &[&str], reason: &str| {
        let agents = agents.iter().map(|(agent, at)| classed(agent, *at));
        let evidence = Evidence {
            classifier: classified(0.7, agents.collect()),
            ..nothing()
        };
        let (decision, ambiguous) = decided(&evidence, &Context::default());
        assert_eq!(ambiguous, names);
        assert!(decision.reason.starts_with(reason), "{}", decision.reason);
    };
    let reason =
        "the request is ambiguous between `a` at 40 %, `b` at 30 % and `c` at 20 %; none reaches";
    check(
        &[("a", 0.4), ("b", 0.3), ("c", 0.2), ("d", 0.02)],
        &["a", "b", "c"],
        reason,
    );
    // Too unlikely together, one far ahead, and two that do the same work.
    for agents in [
        [("a", 0.2), ("b", 0.15)],
        [("a", 0.6), ("b", 0.05)],
        [("a", 0.6), ("b", 0.6)],
    ] {
        check(&agents, &[], "no agent handles this request");
    }
}

#[test]
fn a_local_agent_wins_only_if_it_does_the_same_work_about_as_well() {
    let locality = Locality {
        prefer_local: 0.85,
        penalty: 0.9,
    };
    for (local_cosine, overlap, expected) in [
        (0.62, 0.8, "air"),
        (0.3, 0.8, "flights--eu"),
        (0.62, 0.4, "flights--eu"),
    ] {
        let evidence = searched(&[("flights--eu", 0.7), ("air", local_cosine)]);
        let (joint, _) = decided(&evidence, &similar("air", "flights--eu", overlap));
        let located = localize(&ask("x"), joint, "home", locality);
        assert_eq!(located.decision.agent.as_deref(), Some(expected));
        assert_eq!(located.is_remote, expected != "air");
    }
}

#[test]
fn an_unreadable_text_needs_nearly_all_its_words_on_a_card() {
    let unreadable = Context {
        is_unreadable: true,
        ..Context::default()
    };
    for (coverage, context, is_accepted) in [
        (0.5, &Context::default(), true),
        (0.5, &unreadable, false),
        (0.9, &unreadable, true),
    ] {
        let evidence = Evidence {
            search: found(&[("urlaub", coverage)]),
            ..nothing()
        };
        assert_eq!(
            decided(&evidence, context).0.agent.is_some(),
            is_accepted,
            "{coverage}"
        );
    }
}

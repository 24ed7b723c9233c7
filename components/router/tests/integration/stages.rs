//! Tests the similarity cache and classifier stages, and when a conversation consults them.

#![expect(clippy::panic, reason = "a test's own functions may fail it")]

use kgents_router::classify::{Classed, Classified, Features, Tier};
use kgents_router::decide;
use kgents_router::question::{
    Candidate, Decision, Evidence, Found, Holder, Method, Named, Question, Remembered, Rung,
    Similar, Step,
};

pub fn ask(text: &str) -> Question {
    Question {
        text: text.into(),
        target: None,
        accept: 0.8,
    }
}

/// Evidence with an empty result from every stage.
pub fn nothing() -> Evidence {
    Evidence {
        exact: Some(vec![]),
        rule: Some(None),
        conversation: Some(None),
        cache: Some(None),
        similar: Some(None),
        classifier: Some(None),
        search: Some(Found {
            candidates: vec![],
            encoder: None,
        }),
        fallback: Some(None),
    }
}

pub fn holder(agent: &str) -> Option<Option<Holder>> {
    Some(Some(Holder {
        agent: agent.into(),
        cluster: "home".into(),
    }))
}

pub fn remembered(agent: &str, confidence: f32) -> Option<Option<Remembered>> {
    Some(Some(Remembered {
        agent: agent.into(),
        cluster: "home".into(),
        confidence,
        alternatives: vec![],
        instead_of: None,
    }))
}

fn alike() -> Similar {
    Similar {
        agent: "books".into(),
        cluster: "home".into(),
        confidence: 0.97,
        cosine: 0.88,
        probability: 0.85,
        probability_min: 0.7,
        cosine_min: 0.7,
        alternatives: vec![kgents_router::question::Alternative {
            agent: "films".into(),
            cluster: "home".into(),
            confidence: 0.02,
        }],
    }
}

pub fn classed(agent: &str, confidence: f32) -> Classed {
    Classed {
        agent: agent.into(),
        cluster: "home".into(),
        skill: "do it".into(),
        confidence,
        is_taught: true,
    }
}

pub fn classified(in_scope: f32, agents: Vec<Classed>) -> Option<Option<Classified>> {
    Some(Some(Classified {
        tier: Tier::Words,
        in_scope,
        features: Features::default(),
        agents,
    }))
}

/// Lexical search results from (agent, coverage) pairs. Coverage near 1.0 is a good match.
pub fn found(candidates: &[(&str, f32)]) -> Option<Found> {
    let candidate = |(agent, coverage): &(&str, f32)| Candidate {
        agent: (*agent).into(),
        cluster: "home".into(),
        skill: "search skill".into(),
        lexical: coverage * 10.0,
        coverage: *coverage,
        vector: None,
        is_taught: false,
    };
    Some(Found {
        candidates: candidates.iter().map(candidate).collect(),
        encoder: None,
    })
}

#[track_caller]
fn check(evidence: &Evidence, agent: Option<&str>, method: Method) -> Decision {
    let decision = match decide(&ask("find me a book"), evidence) {
        Step::Decided(decision) => decision,
        Step::Need(rung) => panic!("still needs {rung:?}"),
    };
    let actual = (decision.agent.as_deref(), decision.method);
    assert_eq!(actual, (agent, method), "{decision:?}");
    assert_eq!(decision.fallback, method == Method::Fallback);
    decision
}

#[test]
fn a_similar_entry_decides_with_the_lower_of_both_confidences() {
    let evidence = Evidence {
        similar: Some(Some(alike())),
        classifier: None,
        search: None,
        ..nothing()
    };
    let decision = check(&evidence, Some("books"), Method::Similar);
    assert_eq!((decision.confidence, decision.in_scope), (0.85, 0.85));
    assert_eq!(decision.alternatives, alike().alternatives);
    let expected = "a similar request (cosine 0.88) went to `books` before; \
                    this one matches with 85 % confidence";
    assert_eq!(decision.reason, expected);
}

#[test]
fn an_unusable_similar_entry_falls_through_to_the_classifier() {
    let cases = [
        (
            Similar {
                probability_min: 0.86,
                ..alike()
            },
            "probability",
        ),
        (
            Similar {
                probability_min: 1.1,
                probability: 1.0,
                ..alike()
            },
            "never safe",
        ),
        (
            Similar {
                cosine_min: 0.89,
                ..alike()
            },
            "cosine",
        ),
        (
            Similar {
                confidence: 0.79,
                ..alike()
            },
            "confidence of then",
        ),
        (
            Similar {
                probability: 0.75,
                ..alike()
            },
            "confidence of now",
        ),
        (
            Similar {
                cosine: f32::NAN,
                ..alike()
            },
            "no number",
        ),
        (
            Similar {
                probability: f32::NAN,
                ..alike()
            },
            "no number",
        ),
        (
            Similar {
                cosine_min: f32::NAN,
                ..alike()
            },
            "no bound",
        ),
        (
            Similar {
                agent: String::new(),
                ..alike()
            },
            "nobody",
        ),
    ];
    for (similar, why) in cases {
        let evidence = Evidence {
            similar: Some(Some(similar)),
            classifier: None,
            ..nothing()
        };
        let step = decide(&ask("x"), &evidence);
        assert_eq!(step, Step::Need(Rung::Classifier), "{why}");
    }
}

#[test]
fn a_trained_agent_at_the_threshold_is_accepted_with_its_reason() {
    let evidence = Evidence {
        classifier: classified(0.97, vec![classed("books", 0.93), classed("music", 0.04)]),
        search: None,
        ..nothing()
    };
    let decision = check(&evidence, Some("books"), Method::Classifier);
    assert_eq!((decision.confidence, decision.in_scope), (0.93, 0.97));
    assert_eq!(decision.alternatives.len(), 1);
    let expected = "`books` matches on skill `do it` with 93 % confidence (trained on its examples, \
                    static encoder; 97 % likely in scope)";
    assert_eq!(decision.reason, expected);
}

#[test]
fn a_weak_or_untrained_match_falls_through_to_the_search() {
    let untrained = Classed {
        is_taught: false,
        ..classed("books", 0.99)
    };
    let cases = [
        vec![],
        vec![classed("books", 0.79)],
        vec![classed("books", f32::NAN)],
        vec![classed("", 0.99)],
        vec![untrained, classed("music", 0.9)],
    ];
    for agents in cases {
        let evidence = Evidence {
            classifier: classified(0.9, agents.clone()),
            search: None,
            ..nothing()
        };
        let step = decide(&ask("x"), &evidence);
        assert_eq!(step, Step::Need(Rung::Search), "{agents:?}");
    }
}

#[test]
fn the_search_can_choose_an_untrained_agent() {
    let evidence = Evidence {
        classifier: classified(0.02, vec![classed("music", 0.01)]),
        search: found(&[("books", 1.0), ("music", 0.1)]),
        ..nothing()
    };
    let decision = check(&evidence, Some("books"), Method::Search);
    assert_eq!(decision.in_scope, decision.confidence, "the larger of both");
}

#[test]
fn the_search_does_not_overrule_the_classifier_on_trained_agents() {
    let taught = |names: &[&str]| {
        let mut found = found(&[("films", 0.98), ("games", 0.2)]);
        for one in found.iter_mut().flat_map(|found| &mut found.candidates) {
            one.is_taught = names.contains(&one.agent.as_str());
        }
        found
    };
    let unsure = classified(0.6, vec![classed("books", 0.5), classed("films", 0.1)]);
    let evidence = |search| Evidence {
        classifier: unsure.clone(),
        search,
        ..nothing()
    };
    let decision = check(&evidence(taught(&["films"])), None, Method::Fallback);
    let near: Vec<&str> = decision.alternatives.iter().map(|a| &*a.agent).collect();
    assert_eq!(near, ["books", "films", "games"]);
    assert!((decision.alternatives[1].confidence - 0.1).abs() < 1e-6);
    check(&evidence(taught(&["games"])), Some("films"), Method::Search);
    // Without a classifier result, the search decides.
    let mut evidence = evidence(taught(&["films"]));
    evidence.classifier = Some(None);
    check(&evidence, Some("films"), Method::Search);
}

#[test]
fn the_classifier_chooses_only_among_agents_that_share_the_name() {
    let named = |agent: &str| Named {
        agent: agent.into(),
        cluster: "home".into(),
        via: "skill".into(),
    };
    let mut evidence = Evidence {
        exact: Some(vec![named("books"), named("music")]),
        classifier: classified(0.97, vec![classed("weather", 0.99), classed("music", 0.9)]),
        ..nothing()
    };
    let decision = check(&evidence, Some("music"), Method::Classifier);
    assert!(decision.alternatives.is_empty(), "only those meant");
    evidence.similar = Some(Some(Similar {
        agent: "weather".into(),
        ..alike()
    }));
    check(&evidence, Some("music"), Method::Classifier);
    evidence.classifier = classified(0.97, vec![classed("weather", 0.99)]);
    evidence.search = None;
    let step = decide(&ask("x"), &evidence);
    assert_eq!(step, Step::Need(Rung::Search));
}

#[test]
fn near_misses_merge_classifier_and_search_without_duplicates() {
    let evidence = Evidence {
        classifier: classified(0.3, vec![classed("music", 0.7), classed("books", 0.01)]),
        search: found(&[("books", 0.3), ("weather", 0.1)]),
        ..nothing()
    };
    let decision = check(&evidence, None, Method::Fallback);
    let names: Vec<_> = decision.alternatives.iter().map(|a| &a.agent).collect();
    assert_eq!(names.len(), 3, "{names:?}");
    assert_eq!(decision.alternatives[0].agent, "music");
    let books = decision.alternatives.iter().find(|a| a.agent == "books");
    assert!(books.is_some_and(|books| books.confidence > 0.01));
    assert_eq!(decision.in_scope, 0.7, "who is right for it does it");
    let expected = "the request is ambiguous between `music` at 70 % and `books` at 68 %; none reaches the 80 % threshold";
    assert_eq!(decision.reason, expected);
}

#[test]
fn an_untrained_agent_is_not_a_classifier_alternative() {
    let untrained = Classed {
        is_taught: false,
        ..classed("books", 0.99)
    };
    let evidence = Evidence {
        classifier: classified(0.9, vec![untrained]),
        ..nothing()
    };
    let decision = check(&evidence, None, Method::Fallback);
    assert!(decision.alternatives.is_empty(), "{decision:?}");
}

#[test]
fn the_fallback_agents_cluster_can_come_from_the_classifier() {
    let evidence = Evidence {
        classifier: classified(0.1, vec![classed("desk", 0.01)]),
        fallback: Some(Some("desk".into())),
        ..nothing()
    };
    let decision = check(&evidence, Some("desk"), Method::Fallback);
    assert_eq!(decision.cluster.as_deref(), Some("home"));
    assert_eq!(decision.in_scope, 0.1);
}

#[test]
fn an_unmatched_follow_up_stays_in_its_conversation() {
    let evidence = Evidence {
        conversation: holder("books"),
        fallback: None,
        ..nothing()
    };
    let decision = check(&evidence, Some("books"), Method::Conversation);
    assert_eq!(decision.confidence, 0.999);
    let expected = "the conversation stays with `books`: no other agent matches";
    assert_eq!(decision.reason, expected);
}

#[test]
fn a_question_without_words_stays_in_its_conversation() {
    let evidence = Evidence {
        rule: Some(None),
        conversation: holder("books"),
        ..Evidence::default()
    };
    let Step::Decided(decision) = decide(&ask(" "), &evidence) else {
        panic!("it needs nothing more")
    };
    assert_eq!(decision.agent.as_deref(), Some("books"));
}

#[test]
fn a_conversation_runs_every_stage_but_the_fallback() {
    let question = ask("and tomorrow?");
    let mut evidence = Evidence {
        exact: Some(vec![]),
        rule: Some(None),
        conversation: holder("books"),
        ..Evidence::default()
    };
    assert_eq!(decide(&question, &evidence), Step::Need(Rung::Cache));
    evidence.cache = Some(None);
    assert_eq!(decide(&question, &evidence), Step::Need(Rung::Similar));
    evidence.similar = Some(None);
    assert_eq!(decide(&question, &evidence), Step::Need(Rung::Classifier));
    evidence.classifier = Some(None);
    assert_eq!(decide(&question, &evidence), Step::Need(Rung::Search));
    evidence.search = nothing().search;
    assert!(matches!(decide(&question, &evidence), Step::Decided(_)));
}

#[test]
fn a_request_that_matches_the_current_agent_stays_with_it() {
    let evidence = Evidence {
        conversation: holder("books"),
        classifier: classified(0.95, vec![classed("books", 0.86), classed("music", 0.05)]),
        ..nothing()
    };
    let decision = check(&evidence, Some("books"), Method::Conversation);
    assert_eq!(decision.confidence, 0.86);
    assert_eq!(decision.alternatives.len(), 1);
    let expected = "the conversation stays with `books`, which matches with 86 % confidence";
    assert_eq!(decision.reason, expected);
}

#[test]
fn a_clear_match_for_another_agent_switches_and_the_reason_says_so() {
    let evidence = Evidence {
        conversation: holder("books"),
        classifier: classified(0.99, vec![classed("music", 0.95)]),
        ..nothing()
    };
    let decision = check(&evidence, Some("music"), Method::Classifier);
    let ends = decision
        .reason
        .ends_with("; this leaves the conversation with `books`");
    assert!(ends, "{}", decision.reason);
}

#[test]
fn a_strict_threshold_holds_for_leaving_a_conversation_too() {
    let question = Question {
        accept: 0.97,
        ..ask("x")
    };
    let evidence = Evidence {
        conversation: holder("books"),
        classifier: classified(0.99, vec![classed("music", 0.95)]),
        ..nothing()
    };
    let Step::Decided(decision) = decide(&question, &evidence) else {
        panic!("it needs nothing more")
    };
    assert_eq!(decision.agent.as_deref(), Some("books"));
    let near = "no other agent matches well enough; the closest is `music` at 95 %";
    assert!(decision.reason.contains(near), "{}", decision.reason);
}

#[test]
fn naming_other_agents_leaves_the_conversation() {
    let named = |agent: &str| Named {
        agent: agent.into(),
        cluster: "home".into(),
        via: "skill".into(),
    };
    let mut evidence = Evidence {
        exact: Some(vec![named("music"), named("weather")]),
        conversation: holder("books"),
        classifier: classified(0.97, vec![classed("music", 0.85)]),
        ..nothing()
    };
    let decision = check(&evidence, Some("music"), Method::Classifier);
    assert!(!decision.reason.contains("books"));
    evidence.conversation = holder("weather");
    check(&evidence, Some("weather"), Method::Conversation);
    evidence.exact = Some(vec![named("music")]);
    check(&evidence, Some("music"), Method::Exact);
}

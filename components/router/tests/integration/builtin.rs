//! Tests routing between built-in agents and cards without examples.

#![expect(clippy::panic, reason = "a test's own functions may fail it")]

use kgents_router::classify::{Classed, Classified, Features, Tier};
use kgents_router::decide;
use kgents_router::question::{
    Candidate, Decision, Evidence, Found, Holder, Question, Rung, Similar, Step,
};

/// A search hit with only a vector score. Only the built-in agents have examples.
fn candidate(agent: &str, cosine: f32) -> Candidate {
    Candidate {
        agent: agent.into(),
        cluster: "home".into(),
        skill: "skill".into(),
        lexical: 0.0,
        coverage: 0.0,
        vector: Some(cosine),
        is_taught: kgents_router::builtin::is_builtin(agent),
    }
}

/// Evidence with these search hits and no result from any other stage.
fn searched(candidates: Vec<Candidate>) -> Evidence {
    Evidence {
        exact: Some(vec![]),
        rule: Some(None),
        conversation: Some(None),
        cache: Some(None),
        similar: Some(None),
        classifier: Some(None),
        search: Some(Found {
            candidates,
            encoder: Some("model".into()),
        }),
        fallback: Some(None),
    }
}

/// Evidence in which the classifier is confident of `best`, whose nearest example has the cosine
/// `nearest`.
fn classified(best: &str, nearest: f32, found: &[(&str, f32)]) -> Evidence {
    let classed = |agent: &str, confidence, is_taught| Classed {
        agent: agent.into(),
        cluster: "home".into(),
        skill: "skill".into(),
        confidence,
        is_taught,
    };
    let found = found.iter().map(|(agent, cos)| candidate(agent, *cos));
    Evidence {
        classifier: Some(Some(Classified {
            tier: Tier::Sentences,
            in_scope: 0.97,
            features: Features {
                plain_best: nearest,
                ..Features::default()
            },
            agents: vec![classed(best, 0.93, true), classed("thin", 0.02, false)],
        })),
        ..searched(found.collect())
    }
}

fn step(text: &str, evidence: &Evidence) -> Step {
    let question = Question {
        text: text.into(),
        target: None,
        accept: 0.8,
    };
    decide(&question, evidence)
}

#[track_caller]
fn check(text: &str, evidence: &Evidence, expected: Option<&str>) -> Decision {
    let Step::Decided(decision) = step(text, evidence) else {
        panic!("undecided: {text}");
    };
    assert_eq!(decision.agent.as_deref(), expected, "{decision:?}");
    decision
}

#[test]
fn a_built_in_agent_does_not_take_a_request_without_its_keywords() {
    let text = "put 'good evening' into Korean";
    let alone = classified("echo", 0.6, &[("echo", 0.6)]);
    let refused = check(text, &alone, None);
    assert!(refused.alternatives.is_empty() && refused.in_scope == 0.0);
    let beside = classified("echo", 0.6, &[("echo", 0.6), ("thin", 0.5)]);
    check(text, &beside, Some("thin"));
    check("repeat this: good evening", &alone, Some("echo"));
}

#[test]
fn in_lexical_search_a_built_in_agent_is_a_rival_that_cannot_win() {
    let by_words = |agent: &str, lexical, coverage| Candidate {
        lexical,
        coverage,
        vector: None,
        ..candidate(agent, 0.0)
    };
    let common_words = vec![by_words("thin", 1.1, 0.25), by_words("echo", 1.0, 0.2)];
    check("a trip to the sea", &searched(common_words), None);
    let strong = searched(vec![by_words("echo", 9.0, 0.9)]);
    assert!(check("good morning", &strong, None).alternatives.is_empty());
}

#[test]
fn a_paraphrase_of_a_taught_example_needs_no_keyword() {
    let evidence = classified("echo", 0.9, &[("echo", 0.1)]);
    check("are we still on the line", &evidence, Some("echo"));
}

#[test]
fn a_paraphrase_of_a_built_in_example_about_another_thing_goes_to_the_users_agent() {
    let mut evidence = classified("t-gent", 0.9, &[("t-gent", 0.7), ("thin", 0.5)]);
    check("why was my claim denied?", &evidence, Some("thin"));
    check("why was my call denied?", &evidence, Some("t-gent"));
    evidence.search.as_mut().unwrap().candidates.truncate(1);
    check("why was my claim denied?", &evidence, None);
}

#[test]
fn a_question_may_name_an_account() {
    let evidence = classified("b-gent", 0.7, &[("b-gent", 0.5)]);
    check(
        "how much budget does marketing have left?",
        &evidence,
        Some("b-gent"),
    );
    check(
        "how much budget does the wedding have left?",
        &evidence,
        None,
    );
}

#[test]
fn the_search_can_overrule_a_built_in_agent_for_a_thin_card() {
    let text = "how much of the budget is left?";
    let thin_fits = classified("b-gent", 0.7, &[("b-gent", 0.3), ("thin", 0.6)]);
    check(text, &thin_fits, Some("thin"));
    let thin_does_not = classified("b-gent", 0.7, &[("b-gent", 0.3), ("thin", 0.1)]);
    check(text, &thin_does_not, Some("b-gent"));
    let unsearched = Evidence {
        search: None,
        ..thin_fits
    };
    assert_eq!(step(text, &unsearched), Step::Need(Rung::Search));
}

#[test]
fn a_question_about_the_agents_goes_to_l_gent_if_the_caller_may_use_it() {
    let text = "who can bake bread?";
    let mut evidence = classified("baker", 0.9, &[("baker", 0.8), ("l-gent", 0.0)]);
    evidence.similar = Some(Some(Similar {
        agent: "baker".into(),
        cluster: "home".into(),
        confidence: 0.99,
        cosine: 0.95,
        probability: 0.99,
        probability_min: 0.7,
        cosine_min: 0.7,
        alternatives: vec![],
    }));
    check(text, &evidence, Some("l-gent"));
    check("bake bread", &evidence, Some("baker"));
    check(text, &classified("baker", 0.9, &[]), Some("baker"));
    let own_example = classified("baker", 1.0, &[("l-gent", 0.0)]);
    check(text, &own_example, Some("baker"));
}

#[test]
fn a_question_about_a_task_goes_to_n_gent_unless_the_classifier_accepts_an_agent() {
    let text = "what happened to task job-7?";
    check(
        text,
        &searched(vec![candidate("n-gent", 0.0)]),
        Some("n-gent"),
    );
    check(
        text,
        &classified("tracker", 0.9, &[("n-gent", 0.0)]),
        Some("tracker"),
    );
}

#[test]
fn a_question_about_the_mesh_overrules_a_users_agent_only_if_it_names_an_agent() {
    let evidence = classified("baker", 0.9, &[("baker", 0.8), ("n-gent", 0.0)]);
    check("who called baker?", &evidence, Some("n-gent"));
    check("ask baker who called", &evidence, Some("baker"));
    check("any errors today?", &evidence, Some("baker"));
    let unclaimed = searched(vec![candidate("n-gent", 0.0)]);
    check("any errors today?", &unclaimed, Some("n-gent"));
    let own_example = classified("baker", 1.0, &[("n-gent", 0.0)]);
    check("who called baker?", &own_example, Some("baker"));
}

#[test]
fn a_question_about_an_agent_is_refused_if_its_built_in_agent_is_not_available() {
    let evidence = classified("baker", 0.9, &[("baker", 0.8)]);
    let refused = check("did bob call baker?", &evidence, None);
    assert!(refused.reason.contains("`n-gent`"), "{}", refused.reason);
}

#[test]
fn help_goes_to_l_gent_except_in_a_conversation() {
    let mut evidence = searched(vec![candidate("l-gent", 0.0)]);
    check("help", &evidence, Some("l-gent"));
    evidence.conversation = Some(Some(Holder {
        agent: "baker".into(),
        cluster: "home".into(),
    }));
    check("help", &evidence, Some("baker"));
}

#[test]
fn a_moderate_lead_is_accepted_only_for_a_thin_card_in_a_small_mesh() {
    let mesh = |others: usize, is_taught: bool| {
        let best = Candidate {
            is_taught,
            ..candidate("best", 0.38)
        };
        let others = (0..others).map(|n| candidate(&format!("other-{n}"), 0.2));
        searched(others.chain([best]).collect())
    };
    check("a request", &mesh(11, false), Some("best"));
    check("a request", &mesh(11, true), None);
    check("a request", &mesh(40, false), None);
}

#[test]
fn a_lone_thin_card_does_not_take_unrelated_requests() {
    check("a request", &searched(vec![candidate("thin", 0.22)]), None);
}

//! Tests when a message stays in its conversation.

use crate::stages::{ask, classed, classified, found, holder, nothing, remembered};
use kgents_router::context::Context;
use kgents_router::conversation::{Memory, Turn, new_request};
use kgents_router::question::{Candidate, Decision, Evidence, Found, Method, Question, Rung, Step};
use kgents_router::{decide, decide_in_context, decide_turn};

/// Decides in a conversation with `books`.
fn continued(text: &str, evidence: Evidence, has_asked: bool) -> Decision {
    let evidence = Evidence {
        conversation: holder("books"),
        fallback: Some(Some("desk".into())),
        ..evidence
    };
    let context = Context {
        has_asked,
        ..Context::default()
    };
    match decide_in_context(&ask(text), &evidence, &context).step {
        Step::Decided(decision) => decision,
        Step::Need(rung) => panic!("still needs {rung:?}"),
    }
}

fn music(confidence: f32) -> Evidence {
    Evidence {
        classifier: classified(
            0.99,
            vec![classed("music", confidence), classed("books", 0.001)],
        ),
        ..nothing()
    }
}

#[test]
fn a_message_that_no_other_agent_is_accepted_for_stays_whatever_its_form() {
    for text in [
        "yes",
        "We leave on the third of March",
        "what is the capital of France?",
        "ニンニクなしで",
    ] {
        for evidence in [nothing(), music(0.02), music(0.79)] {
            let decision = continued(text, evidence, false);
            assert_eq!(
                (decision.agent.as_deref(), decision.method),
                (Some("books"), Method::Conversation)
            );
            assert!(!decision.fallback);
        }
    }
}

#[test]
fn an_answer_to_the_agents_question_needs_more_to_leave() {
    let text = "something with guitars";
    let matched = |coverage| Evidence {
        search: found(&[("music", coverage)]),
        ..music(0.97)
    };
    for (coverage, has_asked, agent) in [
        (0.0, false, "books"),
        (0.3, false, "music"),
        (0.3, true, "books"),
        (0.8, true, "music"),
    ] {
        let decision = continued(text, matched(coverage), has_asked);
        assert_eq!(
            decision.agent.as_deref(),
            Some(agent),
            "{coverage} {has_asked}"
        );
    }
    let reason = continued(text, matched(0.3), true).reason;
    let start =
        "the conversation stays with `books`; `music` matches at 97 %, but a new subject is ";
    assert!(
        reason.starts_with(start) && reason.ends_with("below the 33 % needed to switch"),
        "{reason}"
    );
}

#[test]
fn a_word_or_two_stays_even_if_it_is_another_agents_example() {
    for (text, has_asked) in [("yes", false), ("a guitar", true)] {
        assert_eq!(
            continued(text, music(0.98), has_asked).agent.as_deref(),
            Some("books")
        );
    }
}

#[test]
fn text_that_is_pasted_at_the_agents_request_stays() {
    let paste = "The concert was loud and the band played for hours. ".repeat(6);
    let evidence = Evidence {
        search: found(&[("music", 0.5)]),
        ..music(0.97)
    };
    for (has_asked, agent) in [(true, "books"), (false, "music")] {
        let decision = continued(&paste, evidence.clone(), has_asked);
        assert_eq!(decision.agent.as_deref(), Some(agent));
    }
}

#[test]
fn an_agent_that_does_the_same_work_never_takes_over() {
    let evidence = Evidence {
        classifier: classified(0.99, vec![classed("library", 0.99), classed("books", 0.99)]),
        ..nothing()
    };
    let decision = continued("please find me a long novel about the sea", evidence, false);
    assert_eq!(
        (decision.agent.as_deref(), decision.confidence),
        (Some("books"), 0.99)
    );
}

#[test]
fn a_cached_decision_leaves_only_if_the_search_agrees() {
    let mut evidence = Evidence {
        conversation: holder("books"),
        cache: remembered("music", 0.95),
        search: None,
        ..nothing()
    };
    let text = "play the album again";
    assert_eq!(decide(&ask(text), &evidence), Step::Need(Rung::Search));
    for (own_coverage, agent) in [(0.1, "music"), (0.8, "books")] {
        evidence.search = found(&[("music", 0.9 - own_coverage), ("books", own_coverage)]);
        assert_eq!(
            continued(text, evidence.clone(), false).agent.as_deref(),
            Some(agent)
        );
    }
}

/// The search's result with an encoder, from each agent's cosine.
fn cosines(agents: &[(&str, f32)]) -> Found {
    let candidate = |(agent, cosine): &(&str, f32)| Candidate {
        agent: (*agent).into(),
        cluster: if agent.ends_with("--eu") {
            "eu"
        } else {
            "home"
        }
        .into(),
        skill: "s".into(),
        lexical: 0.0,
        coverage: 0.0,
        vector: Some(*cosine),
        is_taught: false,
    };
    Found {
        candidates: agents.iter().map(candidate).collect(),
        encoder: Some("all-minilm-l6-v2/int8".into()),
    }
}

fn turn(text: &str, memory: Option<Memory>) -> Turn {
    Turn {
        new_request: new_request(text),
        memory,
        cluster: "home".into(),
    }
}

/// Plays turns, each with its cosines, and returns their agents. `-` is a refusal.
fn play(first: Option<&str>, accept: f32, turns: &[(&str, &[(&str, f32)])]) -> String {
    let mut current = first.map(str::to_owned);
    let mut memory = None;
    let mut agents = Vec::new();
    for (text, scores) in turns {
        let turn = turn(text, memory);
        let found = cosines(scores);
        memory = Some(turn.remember(current.as_deref(), &found));
        let evidence = Evidence {
            conversation: current.as_deref().map_or(Some(None), holder),
            search: Some(found),
            ..nothing()
        };
        let question = Question {
            accept,
            ..ask(text)
        };
        let outcome = decide_turn(&question, &evidence, &Context::default(), Some(&turn));
        let Step::Decided(decision) = outcome.step else {
            panic!("{outcome:?}")
        };
        current = decision.agent;
        agents.push(current.clone().unwrap_or("-".into()));
    }
    agents.join(" ")
}

const NEW: &str = "I also need to find somewhere to stay, can you help me with that?";

#[test]
fn a_new_request_moves_to_an_agent_that_no_stage_accepts() {
    // Two agents are close, so neither is accepted.
    let close = [("hotels", 0.5), ("homes", 0.495), ("flights", 0.05)];
    assert_eq!(play(None, 0.8, &[(NEW, &close)]), "-");
    assert_eq!(play(Some("flights"), 0.8, &[(NEW, &close)]), "hotels");
    assert_eq!(
        play(Some("flights"), 0.8, &[("yes, that one", &close)]),
        "flights"
    );
    assert_eq!(play(Some("flights"), 0.99, &[(NEW, &close)]), "flights");
    let unrelated = [("hotels", 0.15), ("homes", 0.1), ("flights", 0.05)];
    assert_eq!(play(Some("flights"), 0.8, &[(NEW, &unrelated)]), "flights");
}

#[test]
fn an_agent_that_no_stage_accepts_is_never_remote_or_built_in() {
    for (one, other) in [("hotels--eu", "homes--eu"), ("b-gent", "n-gent")] {
        let close = [(one, 0.5), (other, 0.495), ("flights", 0.05)];
        assert_eq!(play(Some("flights"), 0.8, &[(NEW, &close)]), "flights");
    }
}

#[test]
fn earlier_turns_correct_a_wrong_choice_and_a_refusal() {
    let hint = [("restaurants", 0.37), ("events", 0.1), ("homes", 0.27)];
    let turns = [("in the centre, please", &hint[..]); 6];
    let agents = play(Some("events"), 0.8, &turns);
    assert!(
        agents.starts_with("events") && agents.ends_with("restaurants"),
        "{agents}"
    );
    let first = (
        "I am hungry",
        &[("restaurants", 0.33), ("homes", 0.325)][..],
    );
    let second = (
        "Italian, please",
        &[("restaurants", 0.3), ("homes", 0.05)][..],
    );
    assert_eq!(play(None, 0.8, &[first, second]), "- restaurants");
    let tie = [("restaurants", 0.5), ("homes", 0.495)];
    assert_eq!(play(None, 0.8, &[("in the centre", &tie[..]); 3]), "- - -");
    let unrelated = [("restaurants", 0.15), ("events", 0.1)];
    assert_eq!(
        play(None, 0.8, &[("a lawyer, please", &unrelated[..]); 3]),
        "- - -"
    );
}

#[test]
fn a_new_request_displaces_the_memory_and_a_follow_up_adds_to_it() {
    let before = cosines(&[("flights", 0.6)]);
    let now = cosines(&[("hotels", 0.4)]);
    let memory = turn(NEW, None).remember(None, &before);
    for (text, best) in [(NEW, "hotels"), ("yes please", "flights")] {
        let after = turn(text, Some(memory.clone())).remember(Some("flights"), &now);
        assert_eq!(after.agents[0].agent, best, "{after:?}");
    }
    let names: Vec<String> = (0..64).map(|n| format!("agent-{n}")).collect();
    let many: Vec<_> = names.iter().map(|name| (name.as_str(), f32::NAN)).collect();
    let after = turn(NEW, Some(memory)).remember(None, &cosines(&many));
    assert_eq!(after.agents.len(), 16);
    assert!(after.agents.iter().all(|one| one.score.is_finite()));
}

#[test]
fn the_estimate_of_a_new_request_is_the_one_that_was_fitted() {
    let weights: serde_json::Value =
        serde_json::from_str(include_str!("../../conversation/weights.json")).unwrap();
    let samples = weights["samples"].as_object().unwrap();
    assert!(!samples.is_empty());
    for (text, expected) in samples {
        let difference = f64::from(new_request(text)) - expected.as_f64().unwrap();
        assert!(difference.abs() < 0.002, "{text}: {difference}");
    }
    assert!(new_request(NEW) > 0.0 && new_request("Yes, that is right.") < -3.0);
}

#[test]
fn a_first_message_that_the_classifier_refuses_begins_no_conversation() {
    for (is_taught, agent) in [(false, Some("hotels")), (true, None)] {
        let mut found = cosines(&[("hotels", 0.38), ("flights", 0.25)]);
        found.candidates[0].is_taught = is_taught;
        let evidence = Evidence {
            search: Some(found),
            ..nothing()
        };
        let outcome = decide_turn(
            &ask(NEW),
            &evidence,
            &Context::default(),
            Some(&turn(NEW, None)),
        );
        let Step::Decided(decision) = outcome.step else {
            panic!("{outcome:?}")
        };
        assert_eq!(decision.agent.as_deref(), agent, "{}", decision.reason);
    }
}

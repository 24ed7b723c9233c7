//! Tests when a message stays in its conversation.

use crate::stages::{ask, classed, classified, found, holder, nothing, remembered};
use kgents_router::context::Context;
use kgents_router::conversation::Turn;
use kgents_router::question::{Decision, Evidence, Method, Rung, Step};
use kgents_router::{decide, decide_in_context};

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
    for (confidence, has_asked, agent) in [
        (0.85, false, "books"),
        (0.97, false, "music"),
        (0.97, true, "books"),
        (0.999, true, "music"),
    ] {
        let decision = continued(text, music(confidence), has_asked);
        assert_eq!(
            decision.agent.as_deref(),
            Some(agent),
            "{confidence} {has_asked}"
        );
    }
    let reason = continued(text, music(0.85), false).reason;
    let expected = "the conversation stays with `books`; `music` matches at 85 %, but a new \
                    subject is 24 % likely, below the 33 % needed to switch";
    assert_eq!(reason, expected);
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
    assert_eq!(
        continued(&paste, music(0.97), true).agent.as_deref(),
        Some("books")
    );
    assert_eq!(
        continued(&paste, music(0.97), false).agent.as_deref(),
        Some("music")
    );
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
        evidence.search = found(&[("music", 0.9), ("books", own_coverage)]);
        assert_eq!(
            continued(text, evidence.clone(), false).agent.as_deref(),
            Some(agent)
        );
    }
}

#[test]
fn more_evidence_for_the_other_agent_never_makes_a_new_subject_less_likely() {
    let turn = Turn {
        confidence: 0.9,
        lead: 0.2,
        has_asked: true,
        text_bytes: 40,
    };
    for stronger in [
        Turn {
            confidence: 1.0,
            ..turn
        },
        Turn { lead: 0.4, ..turn },
        Turn {
            has_asked: false,
            ..turn
        },
        Turn {
            text_bytes: 80,
            ..turn
        },
    ] {
        assert!(stronger.new_subject() > turn.new_subject(), "{stronger:?}");
    }
}

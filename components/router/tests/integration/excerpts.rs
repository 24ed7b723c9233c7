//! Tests how a request is told from the text that is pasted with it.

use kgents_router::excerpt::{choose, excerpts};
use kgents_router::question::{Alternative, Decision, Method};
use proptest::prelude::*;

const NOTE: &str = "We stayed at the hotel in London for two nights in June. The room was clean but the \
    booking had the wrong dates, and reception took an hour to fix it. Breakfast at 7:30 was not included.";

#[test]
fn a_request_is_found_before_after_and_around_a_paste() {
    for (text, request) in [
        (
            format!("Translate this into French:\n\n{NOTE}"),
            "Translate this into French",
        ),
        (
            format!("Translate this into French: {NOTE}"),
            "Translate this into French",
        ),
        (
            format!("Translate this into French. {NOTE}"),
            "Translate this into French.",
        ),
        (
            format!("Hi,\r\n\r\nSummarize this email\r\n{NOTE}"),
            "Summarize this email",
        ),
        (
            format!("{NOTE}\n\nSummarize this email."),
            "Summarize this email.",
        ),
        (
            format!("{NOTE} Summarize this email."),
            "Summarize this email.",
        ),
        (
            format!("{NOTE}\n---\nSummarize this email\n\nThanks,\nAda"),
            "Summarize this email",
        ),
        (format!("Translate this \"{NOTE}"), "Translate this"),
        (
            format!("Translate “{NOTE}” into French"),
            "Translate into French",
        ),
        (format!("Explain this\n```\n{NOTE}\n```"), "Explain this"),
        (
            format!("これを英語に翻訳してください：{NOTE}"),
            "これを英語に翻訳してください",
        ),
    ] {
        assert!(
            excerpts(&text).contains(&request.to_owned()),
            "{:?}",
            excerpts(&text)
        );
    }
}

#[test]
fn an_ordinary_request_has_no_excerpts() {
    for text in [
        "translate into German: good morning",
        "Please reset my password, I have been locked out of my laptop since Monday.\nI am in room 4 until noon.",
        "Book a flight at 10:30 from https://example.com/a?b to the airport nearest to my home town",
        "Thanks, that works. Can you also find me a hotel near the station for two nights?",
    ] {
        assert_eq!(excerpts(text), [""; 0]);
    }
}

/// The decision for a best match at the default threshold.
fn decision((agent, confidence): (&str, f32)) -> Decision {
    let fallback = confidence < 0.8;
    let nearest = Alternative {
        agent: agent.into(),
        cluster: "home".into(),
        confidence,
    };
    Decision {
        agent: (!fallback).then(|| agent.into()),
        cluster: None,
        method: if fallback {
            Method::Fallback
        } else {
            Method::Classifier
        },
        confidence: if fallback { 0.0 } else { confidence },
        in_scope: confidence,
        fallback,
        reason: String::new(),
        alternatives: if fallback { vec![nearest] } else { Vec::new() },
    }
}

#[test]
fn a_request_outranks_the_topic_unless_it_says_too_little() {
    let line = "Do that for me";
    let own_line = format!("{NOTE}\n\n{line}");
    let in_paragraph = format!("{NOTE} {line}");
    for (text, best, is_chosen) in [
        (&own_line, ("summarizer", 0.85), true),
        // Refusing is better than sending the paste to the agent for its topic.
        (&own_line, ("summarizer", 0.75), true),
        (&own_line, ("summarizer", 0.6), false),
        (&own_line, ("l-gent", 0.89), false),
        (&in_paragraph, ("summarizer", 0.96), true),
        (&in_paragraph, ("summarizer", 0.85), false),
    ] {
        let all = excerpts(text);
        let of = |excerpt: &String| {
            decision(if excerpt == line {
                best
            } else {
                ("hotels", 0.99)
            })
        };
        let decisions: Vec<Decision> = all.iter().map(of).collect();
        let index = choose(text, &decision(("hotels", 0.97)), &decisions);
        assert_eq!(
            index.is_some_and(|index| all[index as usize] == line),
            is_chosen,
            "{best:?}"
        );
    }
}

proptest! {
    #[test]
    fn excerpts_are_few_and_short_in_any_text(text in "([a-zé語 ]{0,60}[:：.。?,\n\"`“”「」]{0,2} ?){0,12}") {
        let all = excerpts(&text);
        prop_assert!(all.len() <= 5);
        for excerpt in &all {
            prop_assert!(!excerpt.is_empty() && excerpt.len() <= 200 && 2 * excerpt.len() <= text.len());
        }
        let decisions = vec![decision(("a", 0.9)); all.len()];
        let index = choose(&text, &decision(("b", 0.9)), &decisions);
        prop_assert!(index.is_none_or(|index| (index as usize) < all.len()));
    }
}

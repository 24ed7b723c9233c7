//! How names, language and examples count in a search.

use kgents_router::weighing::{Hit, SkillFit, Training, accepts_skill, weigh};

fn hit(name_words: &[&str]) -> Hit {
    Hit {
        is_scored: true,
        vector: Some(0.3),
        name_words: name_words.iter().map(|word| (*word).to_owned()).collect(),
        ..Hit::default()
    }
}

fn check(hits: &[Hit], expected: &[f32]) {
    let found: Vec<f32> = weigh(hits).iter().map(|weight| weight.coverage).collect();
    let mut pairs = found.iter().zip(expected);
    let is_close = pairs.all(|(one, other)| (one - other).abs() < 1e-6);
    assert!(is_close && found.len() == expected.len(), "{found:?}");
}

#[test]
fn a_word_counts_by_its_rarity_and_two_count_at_most() {
    let unscored = Hit {
        is_scored: false,
        ..hit(&["restaurant"])
    };
    let hits = [
        hit(&["restaurant"]),
        hit(&["2024", "a", "agent", "in", "the"]),
        hit(&["center", "cheap", "find", "restaurant"]),
        unscored,
    ];
    check(&hits, &[0.1, 0.0, 0.4, 0.0]);
}

#[test]
fn names_do_not_count_for_a_built_in_agent_or_without_embeddings() {
    let mut hits = [hit(&["taxi"]), hit(&["taxi"]), hit(&["taxi"])];
    hits[0].is_builtin = true;
    hits[1].vector = None;
    hits[2].coverage = 0.5;
    check(&hits, &[0.0, 0.0, 0.6]);
}

#[test]
fn the_coverage_of_a_card_in_another_language_is_at_most_its_cosine() {
    let foreign = |vector| Hit {
        coverage: 0.8,
        vector,
        is_foreign: true,
        ..hit(&[])
    };
    let hits = [Some(0.3), Some(0.9), Some(-0.1), None].map(foreign);
    check(&hits, &[0.3, 0.8, 0.0, 0.8]);
}

#[test]
fn a_few_taught_examples_leave_an_agent_to_the_search() {
    assert!(!weigh(&[hit(&[])])[0].is_taught);
    for (card_examples, taught_examples, skill_cosine, expected) in [
        (1, 0, None, true),
        (2, 1, Some(0.9), true),
        (1, 7, Some(0.0), false),
        (1, 8, Some(0.2), true),
        (1, 8, Some(0.25), false),
        (0, 8, None, false),
    ] {
        let training = Some(Training {
            card_examples,
            taught_examples,
            skill_cosine,
        });
        let trained = Hit {
            training,
            ..hit(&[])
        };
        assert_eq!(weigh(&[trained])[0].is_taught, expected, "{training:?}");
    }
}

#[test]
fn a_skill_is_accepted_from_a_fit_of_seven_tenths() {
    for fit in [SkillFit::InScope, SkillFit::Coverage] {
        let accepted = [0.69, 0.7, f32::NAN].map(|value| accepts_skill(fit(value)));
        assert_eq!(accepted, [false, true, false]);
    }
}

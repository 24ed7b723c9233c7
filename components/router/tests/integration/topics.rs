//! Examples that are near another agent's topic.

use kgents_router::topics::{Intrusion, Nearness, cap, is_on_topic};

/// Returns `count` lines, the nearest first.
fn lines(count: u16, margin: f32) -> Vec<Intrusion> {
    let line = |number| Intrusion {
        cosine: 0.9 - f32::from(number) / 1_000.0,
        margin,
        is_copy: false,
    };
    (0..count).map(line).collect()
}

fn kept(lines: &[Intrusion], rival_examples: u32) -> Vec<usize> {
    let rulings = cap(lines, rival_examples).into_iter().enumerate();
    let kept = rulings.filter(|(_, ruling)| !ruling.is_dropped);
    kept.map(|(index, _)| index).collect()
}

#[test]
fn a_card_with_more_lines_than_its_rival_keeps_fewer_and_the_least_similar() {
    assert_eq!(kept(&lines(3, 0.3), 3), [0, 1, 2]);
    assert_eq!(kept(&lines(4, 0.3), 3), [2, 3]);
    assert_eq!(kept(&lines(4, 0.3), 0), [3]);
}

#[test]
fn of_a_flood_one_line_stays() {
    for (count, expected, is_flood) in [(30, &[28, 29][..], false), (31, &[30], true)] {
        let lines = lines(count, 0.3);
        assert_eq!(kept(&lines, 3), expected);
        assert!(
            cap(&lines, 3)
                .iter()
                .all(|ruling| ruling.is_flood == is_flood)
        );
    }
}

#[test]
fn a_copy_is_dropped_only_if_the_rivals_description_clearly_fits_better() {
    for (margin, expected) in [(0.3, &[1][..]), (0.1, &[0, 1])] {
        let mut lines = lines(2, margin);
        lines[0].is_copy = true;
        assert_eq!(kept(&lines, 3), expected);
    }
}

#[test]
fn a_proposed_example_is_short_near_its_card_and_hides_no_other_question() {
    let near = |own, other| Nearness { own, other };
    let whole = Some(near(0.6, 0.3));
    assert!(is_on_topic(40, whole, &[near(0.7, 0.8), near(0.1, 0.6)]));
    assert!(!is_on_topic(41, whole, &[]));
    assert!(!is_on_topic(5, whole, &[near(0.5, 0.8)]));
    assert!(!is_on_topic(5, None, &[]));
    for whole in [near(0.3, 0.0), near(0.6, 0.5), near(1.0, 0.7)] {
        assert!(!is_on_topic(5, Some(whole), &[]), "{whole:?}");
    }
}

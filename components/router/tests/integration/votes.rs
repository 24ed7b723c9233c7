//! Which rejections exclude an agent.

use kgents_router::votes::{Vote, tally};

const fn vote(caller: u32, text_id: u32, is_wrong: bool) -> Vote {
    Vote {
        caller,
        text_id,
        is_wrong,
        is_on_card: text_id >= 1_000,
    }
}

#[test]
fn one_caller_does_not_refute_what_another_confirms() {
    let mut votes = vec![vote(0, 7, false), vote(1, 7, true)];
    assert!(tally(&votes, 0).is_empty());
    votes.push(vote(2, 7, true));
    assert_eq!(tally(&votes, 0), [7]);
}

#[test]
fn only_a_callers_newest_rejections_count() {
    let mut votes: Vec<Vote> = (0..300).map(|text| vote(0, text, true)).collect();
    votes.push(vote(1, 299, true));
    let expected: Vec<u32> = (0..20).chain([299]).collect();
    assert_eq!(tally(&votes, 0), expected);
}

#[test]
fn a_caller_who_rejects_most_of_a_cards_examples_keeps_only_her_other_rejections() {
    let votes = [1_000, 1_001, 7].map(|text| vote(0, text, true));
    assert_eq!(tally(&votes, 4), [7, 1_000, 1_001]);
    assert_eq!(tally(&votes, 3), [7]);
    assert_eq!(tally(&votes[..1], 1), [1_000]);
}

//! Counts callers' votes on whether an agent is wrong for a text.

use std::collections::BTreeMap;

/// Maximum number of texts for which one caller can exclude one agent; the newest count.
const REJECTIONS_MAX: u32 = 20;

/// A caller's latest verdict on one text and agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vote {
    /// The same for the votes of one caller.
    pub caller: u32,
    /// The same for the votes on one text.
    pub text_id: u32,
    /// Whether the caller rejects the agent.
    pub is_wrong: bool,
    /// Whether the text is an example on the agent's card.
    pub is_on_card: bool,
}

/// Returns the texts for which more callers call the agent wrong than right. `votes` is newest first.
///
/// If a caller rejects more than half of the card's examples, none of those rejections counts, so
/// that one caller cannot disable an agent for everyone.
#[must_use]
pub fn tally(votes: &[Vote], card_examples: u32) -> Vec<u32> {
    let mut on_card: BTreeMap<u32, u32> = BTreeMap::new();
    for vote in votes.iter().filter(|vote| vote.is_wrong && vote.is_on_card) {
        *on_card.entry(vote.caller).or_default() += 1;
    }
    let on_card_max = (card_examples / 2).max(1);
    let mut counted: BTreeMap<u32, u32> = BTreeMap::new();
    let mut balances: BTreeMap<u32, i32> = BTreeMap::new();
    for vote in votes {
        let balance = balances.entry(vote.text_id).or_default();
        let rejections = counted.entry(vote.caller).or_default();
        let is_exempt = vote.is_on_card && on_card.get(&vote.caller) > Some(&on_card_max);
        if !vote.is_wrong {
            *balance -= 1;
        } else if !is_exempt && *rejections < REJECTIONS_MAX {
            *rejections += 1;
            *balance += 1;
        }
    }
    let excluded = balances.into_iter().filter(|(_, balance)| *balance > 0);
    excluded.map(|(text_id, _)| text_id).collect()
}

//! Weights the training examples of a skill. Each author's total weight is capped, however many
//! examples they write.
//!
//! Cards and example files are authoritative for their agents. A caller's total weight is capped
//! at that of the card and files, or at a small minimum if they have fewer examples. If several of
//! a caller's examples are closer to another agent's card and files, only the newest one counts
//! for each such agent.

use std::collections::{BTreeMap, BTreeSet};

/// Maximum total weight of one author's lines in one skill. A line weighs at most 1.
const AUTHOR_WEIGHT_MAX: f32 = 20.0;
/// From this many lines of a card or file on, as in a data set, the weight of a line stays constant.
const DILUTED_LINES_MAX: f32 = 200.0;
/// The lower bound of a caller's weight cap in a skill, for cards and files with few examples.
const CALLER_WEIGHT_MIN: f32 = 5.0;

/// A training example.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Line {
    /// The same for the lines of one card, file or caller.
    pub author: u32,
    /// Whether its author is a caller.
    pub is_of_caller: bool,
    /// For a caller's line, the other agent whose card and files it is closest to.
    pub rival: Option<u32>,
}

/// Returns the weight of each of a skill's lines, which are oldest first. Keeps the newest
/// `lines_max` of each author.
#[must_use]
pub fn weigh(lines: &[Line], lines_max: u32) -> Vec<Option<f32>> {
    let mut disputed = BTreeSet::new();
    let mut counts: BTreeMap<(bool, u32), u32> = BTreeMap::new();
    let mut kept = Vec::with_capacity(lines.len());
    for line in lines.iter().rev() {
        let is_first = line
            .rival
            .is_none_or(|agent| disputed.insert((line.author, agent)));
        let count = counts.entry((line.is_of_caller, line.author)).or_default();
        let is_kept = is_first && *count < lines_max;
        *count += u32::from(is_kept);
        kept.push(is_kept.then_some(line));
    }
    let documents = counts.iter().filter(|((is_caller, _), _)| !is_caller);
    let documents: f32 = documents
        .map(|(_, count)| (*count as f32).min(AUTHOR_WEIGHT_MAX))
        .sum();
    let caller_weight_max = documents.clamp(CALLER_WEIGHT_MIN, AUTHOR_WEIGHT_MAX);
    let weight = |line: &Line| {
        let count = counts.get(&(line.is_of_caller, line.author));
        let count = count.copied().unwrap_or(1) as f32;
        let weight_max = if line.is_of_caller {
            caller_weight_max
        } else {
            AUTHOR_WEIGHT_MAX * (count / DILUTED_LINES_MAX).max(1.0)
        };
        (weight_max / count).min(1.0)
    };
    let oldest_first = kept.into_iter().rev();
    oldest_first.map(|line| line.map(weight)).collect()
}

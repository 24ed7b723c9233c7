//! Weights the training examples of a skill. Each author's total weight is capped, however many
//! examples they write.
//!
//! Cards and example files are authoritative for their agents. A caller's total weight is capped
//! at that of the card and files, or at a small minimum if they have fewer examples. If several of
//! a caller's examples are closer to another agent's card and files, only the newest one counts
//! for each such agent. `conflicting_examples` finds them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// Maximum total weight of one author's lines in one route. A line weighs at most 1.
pub(super) const AUTHOR_WEIGHT_MAX: f32 = 20.0;
/// Maximum number of one author's lines in one route; the newest count. A training set that an
/// operator supplies is exempt.
pub(super) const AUTHOR_LINES_MAX: usize = 200;
/// The lower bound of a caller's weight cap in a route, for cards and files with few examples.
pub(super) const CALLER_WEIGHT_MIN: f32 = 5.0;

/// The source of a line.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Author {
    /// A card, identified by its source.
    Card(Arc<str>),
    /// An operator's example file, identified by its path.
    File(Arc<str>),
    /// A caller who gave feedback.
    Caller(Arc<str>),
}

impl Author {
    pub(super) const fn is_card(&self) -> bool {
        matches!(self, Self::Card(_))
    }

    pub(super) const fn is_caller(&self) -> bool {
        matches!(self, Self::Caller(_))
    }
}

/// A training line with its author.
pub(super) struct AuthoredLine {
    pub(super) author: Author,
    pub(super) text: String,
    /// The normalised text.
    pub(super) normal: String,
    /// For a caller's line, the index of the other agent whose card and files it is closest to.
    pub(super) against: Option<usize>,
    /// Whether it is dropped because its card has too many examples on another agent's topic.
    pub(super) is_suppressed: bool,
}

impl AuthoredLine {
    pub(super) fn new(author: &Author, text: &str, normal: String) -> Self {
        Self {
            author: author.clone(),
            text: text.to_owned(),
            normal,
            against: None,
            is_suppressed: false,
        }
    }
}

/// Selects a route's lines, at most `lines_max` per author, and weights them. Input and output are
/// ordered oldest first.
pub(super) fn bounded(lines: &[AuthoredLine], lines_max: usize) -> Vec<(String, f32)> {
    let mut disputed = HashSet::new();
    let mut counts: HashMap<&Author, usize> = HashMap::new();
    let mut kept: Vec<&AuthoredLine> = Vec::with_capacity(lines.len());
    for example in lines.iter().rev().filter(|example| !example.is_suppressed) {
        let is_first = example
            .against
            .is_none_or(|agent| disputed.insert((&example.author, agent)));
        let count = counts.entry(&example.author).or_default();
        if is_first && *count < lines_max {
            *count += 1;
            kept.push(example);
        }
    }
    let documents = counts.iter().filter(|(author, _)| !author.is_caller());
    // The weights are integers, so the float sum does not depend on the map's order.
    let documents: f32 = documents
        .map(|(_, count)| (*count as f32).min(AUTHOR_WEIGHT_MAX))
        .sum();
    let caller_weight_max = documents.clamp(CALLER_WEIGHT_MIN, AUTHOR_WEIGHT_MAX);
    let weight = |example: &AuthoredLine| {
        let count = counts.get(&example.author).copied().unwrap_or(1) as f32;
        let weight_max = if example.author.is_caller() {
            caller_weight_max
        } else {
            // Beyond the usual line limit, the weight per line stays constant.
            AUTHOR_WEIGHT_MAX * (count / AUTHOR_LINES_MAX as f32).max(1.0)
        };
        (weight_max / count).min(1.0)
    };
    let kept = kept.into_iter().rev();
    kept.map(|example| (example.text.clone(), weight(example)))
        .collect()
}

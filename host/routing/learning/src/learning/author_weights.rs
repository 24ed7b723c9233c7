//! Weights the training examples of a skill. Each author's total weight is capped, however many
//! examples they write.
//!
//! Cards and example files are authoritative for their agents. A caller's feedback weighs no
//! more in total than they do, above a small minimum. Of a caller's examples that are closer to
//! another agent's card and files, only the newest against that agent counts.
//! `conflicting_examples` finds those.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// What the lines of one author weigh together in one route, at most, in lines.
pub(super) const AUTHOR_WEIGHT_MAX: f32 = 20.0;
/// Lines of one author that count in one route: the newest. Not so of a set that an
/// operator made to learn from.
pub(super) const AUTHOR_LINES_MAX: usize = 200;
/// What the lines of one caller may weigh together in one route where cards and files
/// say less.
pub(super) const CALLER_WEIGHT_MIN: f32 = 5.0;

/// Who wrote a line.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Author {
    /// Whoever answers for a card, by its source.
    Card(Arc<str>),
    /// An operator, by the file.
    File(Arc<str>),
    /// Who gives feedback, and answers for no card and no file.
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

/// A line, and who says it.
pub(super) struct AuthoredLine {
    pub(super) author: Author,
    pub(super) text: String,
    /// The text as lines are compared.
    pub(super) normal: String,
    /// Place of the agent whose card and files a caller's line speaks against.
    pub(super) against: Option<usize>,
    /// Whether it is one of too many on a card that speak for others: it does not count.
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

/// The lines of a route that count, at most `lines_max` of each author, each with its
/// weight; the newest come last.
pub(super) fn bounded(lines: &[AuthoredLine], lines_max: usize) -> Vec<(String, f32)> {
    let mut disputed = HashSet::new();
    let mut left: HashMap<&Author, usize> = HashMap::new();
    let mut kept: Vec<&AuthoredLine> = Vec::with_capacity(lines.len());
    for example in lines.iter().rev().filter(|example| !example.is_suppressed) {
        let is_first = example
            .against
            .is_none_or(|agent| disputed.insert((&example.author, agent)));
        let count = left.entry(&example.author).or_default();
        if is_first && *count < lines_max {
            *count += 1;
            kept.push(example);
        }
    }
    let documents = left.iter().filter(|(author, _)| !author.is_caller());
    // Whole numbers, so that their order does not matter.
    let documents: f32 = documents
        .map(|(_, count)| (*count as f32).min(AUTHOR_WEIGHT_MAX))
        .sum();
    let of_caller = documents.clamp(CALLER_WEIGHT_MIN, AUTHOR_WEIGHT_MAX);
    let weight = |example: &AuthoredLine| {
        let count = left.get(&example.author).copied().unwrap_or(1) as f32;
        let most = match example.author.is_caller() {
            true => of_caller,
            // Where more lines count, each weighs what one of the most weighs otherwise.
            false => AUTHOR_WEIGHT_MAX * (count / AUTHOR_LINES_MAX as f32).max(1.0),
        };
        (most / count).min(1.0)
    };
    let kept = kept.into_iter().rev();
    kept.map(|example| (example.text.clone(), weight(example)))
        .collect()
}

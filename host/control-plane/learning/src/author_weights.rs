//! The training lines of a skill, with their authors. The router weights them.

use kgents_engine::Router;
use kgents_engine::deciders::router::Line;
use std::collections::HashMap;
use std::sync::Arc;

/// Maximum number of one author's lines in one route; the newest count. A training set that an
/// operator supplies is exempt.
pub(super) const AUTHOR_LINES_MAX: usize = 200;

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

/// Returns the route's lines that the router keeps, with their weights. Input and output are ordered
/// oldest first.
pub(super) fn weighted(
    router: &Router,
    lines: &[AuthoredLine],
    lines_max: usize,
) -> Result<Vec<(String, f32)>, kgents_engine::Error> {
    let lines = || lines.iter().filter(|line| !line.is_suppressed);
    let mut authors = HashMap::new();
    let described = (0..).zip(lines()).map(|(id, line)| Line {
        author: *authors.entry(&line.author).or_insert(id),
        is_of_caller: line.author.is_caller(),
        rival: line.against.and_then(|agent| u32::try_from(agent).ok()),
    });
    let described: Vec<Line> = described.collect();
    let weights = router.weigh_lines(&described, u32::try_from(lines_max).unwrap_or(u32::MAX))?;
    let weighted = lines().zip(weights);
    let kept = weighted.filter_map(|(line, weight)| Some((line.text.clone(), weight?)));
    Ok(kept.collect())
}

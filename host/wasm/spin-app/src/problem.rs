//! The error of a parser for a single value.

/// What is wrong with one value, without its place: parsers of single values return it, and
/// whoever knows the place makes an [`AppError`] of it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Problem(pub(crate) String);

impl Problem {
    /// A problem in words, with the fix where there is one; starts small, ends without a stop.
    pub fn new(words: impl Into<String>) -> Problem {
        Problem(words.into())
    }
}

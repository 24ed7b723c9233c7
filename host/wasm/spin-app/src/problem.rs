//! The error of a parser for a single value.

/// An error in one value, without its location. [`Problem::at`] adds the field's path.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Problem(pub(crate) String);

impl Problem {
    /// Wraps a message that starts in lower case, has no final period and suggests a fix if possible.
    pub fn new(message: impl Into<String>) -> Problem {
        Problem(message.into())
    }
}

//! Errors from loading the embedding table or training a model.

/// A model cannot be built.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A file of the static encoder is invalid. Does not occur for the built-in files.
    #[error("the static encoder's {part} {problem}; regenerate it with table/make.py")]
    Table {
        /// Name of the file: `static64.bin`, `vocab.txt` or `background.txt`.
        part: &'static str,
        /// What is wrong with it.
        problem: String,
    },
    /// The training set is too large to train in time. Routing then uses the search alone.
    #[error("too many {what} to train a model ({found}, limit {max}); routing uses search instead")]
    TooLarge {
        /// `routes` or `lines`.
        what: &'static str,
        /// The actual count.
        found: usize,
        /// The limit.
        max: usize,
    },
    /// A line belongs to no route of its training set.
    #[error("line {line} refers to route {route}, but the training set has {routes} routes")]
    UnknownRoute {
        /// Index of the line, from 0.
        line: usize,
        /// The route it names.
        route: u32,
        /// How many routes there are.
        routes: usize,
    },
    /// A weight is not above 0.0 and at most 1.0.
    #[error("line {line} has weight {weight}; expected above 0 and at most 1")]
    Weight {
        /// Index of the line, from 0.
        line: usize,
        /// The weight as text.
        weight: String,
    },
    /// The sentence encoder's vectors are unusable for training.
    #[error("the sentence encoder `{encoder}` {problem}")]
    Sentences {
        /// The encoder's name.
        encoder: String,
        /// What is wrong with its vectors.
        problem: String,
    },
    /// There is nothing to calibrate on.
    #[error("none of the {lines} calibration lines {missing}; add some that do")]
    Calibration {
        /// How many lines were given.
        lines: usize,
        /// The kind of line that is missing.
        missing: &'static str,
    },
    /// The router failed to score the examples.
    #[error("the router failed to score the training examples: {problem}")]
    Judge {
        /// The router's error message, or the defect in its response.
        problem: String,
    },
}

impl Error {
    /// Stable name for logs and metrics.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Error::Table { .. } => "learn-table",
            Error::TooLarge { .. } => "learn-too-large",
            Error::UnknownRoute { .. } => "learn-unknown-route",
            Error::Weight { .. } => "learn-weight",
            Error::Sentences { .. } => "learn-sentences",
            Error::Calibration { .. } => "learn-calibration",
            Error::Judge { .. } => "learn-judge",
        }
    }
}

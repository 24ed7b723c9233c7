//! The progress and outcome of training, for the API and metrics.

use super::operator_examples::Unknown;

/// Where the learning stands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrainingStatus {
    /// What goes on.
    pub state: State,
    /// Parts done, and of how many, while it trains in full.
    pub progress: Option<(usize, usize)>,
    /// Why the newest lesson is not in force; none when it is.
    pub problem: Option<String>,
    /// Operators' files that name what is not registered.
    pub unknown: Vec<Unknown>,
}

/// The state of the trainer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// Nothing was learnt yet.
    #[default]
    Waiting,
    /// It learns; a model may be in force meanwhile.
    Learning,
    /// The newest lesson is in force.
    Learnt,
    /// The last good model stays in force: the newest lesson made a worse one.
    Kept,
    /// There are more routes than are learnt; search serves them.
    TooLarge,
    /// Learning failed; what was in force stays.
    Failed,
}

impl State {
    /// Every one.
    pub const ALL: [Self; 6] = [
        Self::Waiting,
        Self::Learning,
        Self::Learnt,
        Self::Kept,
        Self::TooLarge,
        Self::Failed,
    ];

    /// Its name in answers and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Learning => "learning",
            Self::Learnt => "learnt",
            Self::Kept => "kept",
            Self::TooLarge => "too-large",
            Self::Failed => "failed",
        }
    }
}

//! The progress and outcome of training, for the API and metrics.

use super::operator_examples::Unknown;

/// The trainer's status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrainingStatus {
    /// The current state.
    pub state: State,
    /// Steps done and total steps, during a full training.
    pub progress: Option<(usize, usize)>,
    /// Why the newest training set is not active, if it is not.
    pub problem: Option<String>,
    /// Operators' files that name an unknown agent or skill.
    pub unknown: Vec<Unknown>,
}

/// The state of the trainer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// No model has been trained yet.
    #[default]
    Waiting,
    /// Training is running; an older model may be active.
    Learning,
    /// The active model reflects the newest training set.
    Learnt,
    /// The previous model stays active, because the new one was worse.
    Kept,
    /// There are too many routes to train on, so the search decides alone.
    TooLarge,
    /// Training failed; the previous model stays active.
    Failed,
}

impl State {
    /// All states.
    pub const ALL: [Self; 6] = [
        Self::Waiting,
        Self::Learning,
        Self::Learnt,
        Self::Kept,
        Self::TooLarge,
        Self::Failed,
    ];

    /// Its name in API responses and metrics.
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

//! Progress reporting for long-running steps.

/// Hears how far something is that takes more than a moment.
pub trait Told: Sync {
    /// `done` of `of` parts of a step are done.
    fn at(&self, step: Step, done: usize, of: usize);
}

/// Nobody listens.
impl Told for () {
    fn at(&self, _step: Step, _done: usize, _of: usize) {}
}

/// What takes more than a moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Texts of agents become vectors.
    Encoding,
    /// A model is trained.
    Training,
    /// Thresholds are fitted on labelled questions.
    Calibrating,
    /// Questions are routed.
    Routing,
    /// Thresholds are tried.
    Fitting,
    /// What agents say is compared.
    Comparing,
    /// The past is decided again.
    Replaying,
    /// A reflex is tried on the past.
    Rehearsing,
}

impl Step {
    /// What is going on, for people.
    pub const fn words(self) -> &'static str {
        match self {
            Self::Encoding => "encoding agent cards",
            Self::Training => "training on the examples",
            Self::Calibrating => "calibrating",
            Self::Routing => "routing the questions",
            Self::Fitting => "trying thresholds",
            Self::Comparing => "comparing the agents",
            Self::Replaying => "replaying history",
            Self::Rehearsing => "replaying history through the rule",
        }
    }
}

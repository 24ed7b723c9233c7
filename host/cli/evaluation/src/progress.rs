//! Progress reporting for long-running steps.

/// Receives progress reports from long-running steps.
pub trait ProgressSink: Sync {
    /// Reports that `done` of `of` parts of a step are finished.
    fn at(&self, step: Step, done: usize, of: usize);
}

/// Ignores progress.
impl ProgressSink for () {
    fn at(&self, _step: Step, _done: usize, _of: usize) {}
}

/// A long-running step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Encoding the agents' texts.
    Encoding,
    /// A model is trained.
    Training,
    /// Thresholds are fitted on labelled questions.
    Calibrating,
    /// Questions are routed.
    Routing,
    /// Thresholds are tried.
    Fitting,
    /// Comparing the agents' texts.
    Comparing,
    /// Replaying routing history.
    Replaying,
    /// Replaying history through a reflex.
    Rehearsing,
}

impl Step {
    /// Describes the step for a progress display.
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

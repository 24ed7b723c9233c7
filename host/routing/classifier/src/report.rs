//! A model's cross-validation metrics.

use serde::{Deserialize, Serialize};

/// A model's metrics from five-fold cross-validation, where each fold holds out a fifth of
/// the lines and of the routes. The caller measures training time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// Digest of training set, table and encoder, and of a changed model also of the version
    /// it was changed from: 16 hexadecimal digits.
    pub version: String,
    /// Routes in the training set.
    pub routes: usize,
    /// Lines in the training set.
    pub lines: usize,
    /// Routes that are taught by examples.
    pub taught: usize,
    /// Name of the sentence encoder; none: words alone.
    pub encoder: Option<String>,
    /// What the calibration was fitted on.
    pub calibrated: Calibrated,
    /// Incremental updates since the last full training, which the metrics describe.
    pub changes: usize,
    /// Accuracy on at most 1,000 training lines, measured after each update. Always higher than
    /// `accuracy`, and low when agents overlap.
    pub fit: Option<f64>,
    /// Training accuracy lost by the last update, over the lines that both models have.
    /// Negative for a gain.
    pub lost: f64,
    /// The same since the last full training. A large value calls for another.
    pub lost_in_all: f64,
    /// Figures of the tier `words`.
    pub words: TierReport,
    /// Figures of the tier `sentences`; none without an encoder.
    pub sentences: Option<TierReport>,
    /// Each route's held-out lines, in the order of the routes.
    pub by_route: Vec<RouteReport>,
    /// Minimum probability at which a paraphrase reuses a cached route; above 1.0 disables reuse.
    pub similar_probability_min: f32,
    /// Smallest cosine of the two.
    pub similar_cosine_min: f32,
}

/// What a calibration was fitted on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Calibrated {
    /// The built-in constants, because there were too few lines to hold any out.
    Shipped,
    /// Lines that the folds held out, and the shipped background of other requests.
    Folds,
    /// Labelled lines of the operator's.
    Lines,
}

/// Metrics of one tier, each `None` without data. Out-of-scope lines are the built-in generic
/// requests or those that the operator labelled, weighted as a fifth of the total.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct TierReport {
    /// Lines measured that were in scope.
    pub in_scope: usize,
    /// Lines measured that were out of scope.
    pub out_of_scope: usize,
    /// Share of those in scope whose best route is right, before any threshold.
    pub accuracy: Option<f64>,
    /// Mean of the routes' F1.
    pub macro_f1: Option<f64>,
    /// P(a line in scope scores higher than one that is not).
    pub oos_auroc: Option<f64>,
    /// F1 of what is out of scope, at `in_scope_min`.
    pub oos_f1: Option<f64>,
    /// Share out of scope that is accepted where 95 % of those in scope are.
    pub fpr95: Option<f64>,
    /// Mean distance of confidence and truth.
    pub ece: Option<f64>,
    /// The best in-scope threshold, assuming that a fifth of requests are out of scope.
    pub in_scope_min: f32,
}

/// A route's own lines, judged by models that had not seen them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RouteReport {
    /// Name of the agent.
    pub agent: String,
    /// Its cluster.
    pub cluster: String,
    /// Id of the skill.
    pub skill: String,
    /// Lines held out; 0 for a route with too few lines, or new since.
    pub held_out: usize,
    /// Held-out lines routed to the correct agent.
    pub right: usize,
    /// The route that took most of the others, and how many.
    pub taken_by: Option<TakenBy>,
}

/// The route that a route's lines are confused with.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TakenBy {
    /// Name of the agent.
    pub agent: String,
    /// Its cluster.
    pub cluster: String,
    /// Id of the skill.
    pub skill: String,
    /// How many lines.
    pub lines: usize,
}

//! A model's cross-validation metrics.
//!
//! A line is one example request of the training set. A route is one skill of one agent.

use serde::{Deserialize, Serialize};

/// A model's metrics from five-fold cross-validation, where each fold holds out a fifth of
/// the lines and of the routes. The caller measures training time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// Digest of the training set, table and encoder, in 16 hexadecimal digits. After an
    /// incremental update it also covers the previous version.
    pub version: String,
    /// Routes in the training set.
    pub routes: usize,
    /// Lines in the training set.
    pub lines: usize,
    /// Routes that have examples.
    pub taught: usize,
    /// Name of the sentence encoder; `None` if only the static encoder is used.
    pub encoder: Option<String>,
    /// The data that the calibration was fitted on.
    pub calibrated: Calibrated,
    /// Incremental updates since the last full training. The metrics are from that training.
    pub changes: usize,
    /// Accuracy on at most 1,000 training lines, measured after each update. Always higher than
    /// `accuracy`, and low when agents overlap.
    pub fit: Option<f64>,
    /// Training accuracy lost by the last update, over the lines that both models have.
    /// Negative for a gain.
    pub lost: f64,
    /// Training accuracy lost since the last full training. A large value calls for retraining.
    pub lost_in_all: f64,
    /// Metrics of the `words` tier.
    pub words: TierReport,
    /// Metrics of the `sentences` tier; `None` without a sentence encoder.
    pub sentences: Option<TierReport>,
    /// Held-out results per route, in route order.
    pub by_route: Vec<RouteReport>,
    /// Minimum probability at which a paraphrase reuses a cached route; above 1.0 disables reuse.
    pub similar_probability_min: f32,
    /// Minimum cosine between a paraphrase and the cached question.
    pub similar_cosine_min: f32,
}

/// The data that a calibration was fitted on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Calibrated {
    /// The built-in constants, because there were too few lines to hold any out.
    Shipped,
    /// Held-out lines from cross-validation, plus the built-in out-of-scope requests.
    Folds,
    /// Lines that the operator labelled.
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
    /// Share of in-scope lines whose top route is correct, before any threshold.
    pub accuracy: Option<f64>,
    /// Mean of the routes' F1.
    pub macro_f1: Option<f64>,
    /// P(a line in scope scores higher than one that is not).
    pub oos_auroc: Option<f64>,
    /// F1 of the out-of-scope class at `in_scope_min`.
    pub oos_f1: Option<f64>,
    /// Share of out-of-scope lines accepted when 95 % of in-scope lines are.
    pub fpr95: Option<f64>,
    /// Expected calibration error: the mean gap between confidence and accuracy.
    pub ece: Option<f64>,
    /// The best in-scope threshold, assuming that a fifth of requests are out of scope.
    pub in_scope_min: f32,
}

/// Cross-validation results for one route's lines.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RouteReport {
    /// Name of the agent.
    pub agent: String,
    /// Its cluster.
    pub cluster: String,
    /// Id of the skill.
    pub skill: String,
    /// Lines held out; 0 if the route has too few, or changed since the last full training.
    pub held_out: usize,
    /// Held-out lines routed to the correct agent.
    pub right: usize,
    /// The route that received most of the misrouted lines.
    pub taken_by: Option<ConfusedRoute>,
}

/// The route that a route's lines are confused with.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ConfusedRoute {
    /// Name of the agent.
    pub agent: String,
    /// Its cluster.
    pub cluster: String,
    /// Id of the skill.
    pub skill: String,
    /// How many lines.
    pub lines: usize,
}

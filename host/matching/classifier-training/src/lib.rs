//! Trains the routing classifier from the agents' cards and labelled examples.
//!
//! [`Model::train`] takes a training set ([`TrainingSet`]) and returns a [`Model`], whose
//! [`Classifier`] is all that routing needs. The caller supplies the sentence encoder
//! ([`Sentences`]), the router ([`Judge`]) and [`Progress`]. [`measures`] has the
//! evaluation metrics.
//!
//! `encoded_set` tokenizes and embeds the training set. `learner` trains the embeddings
//! (`tuning`) and the linear heads. `cross_validation` scores held-out lines, to which
//! `calibration` and `similar` are fitted. `incremental` updates a model after a small
//! change. [`pack`] serializes a classifier.
//!
//! Invariant: training is pure and deterministic. The same training set, table and sentence
//! vectors give a bit-identical model on every processor.
//!
//! Design:
//! - Raw cosine similarity is a poor confidence: a threshold of 0.8 rejects most good questions. So
//!   confidence is a calibrated probability.
//! - A second implementation of the calibration's features could drift. So the router decider
//!   computes them, also during training.
//! - A softmax picks the route, since one-vs-rest, ridge regression and nearest neighbours are less
//!   accurate. The nearest examples decide whether a request is in scope, since a softmax can be
//!   confident on any input.
//! - The static and the sentence encoder together are more accurate than the static one alone.
//! - The probabilities of being in scope and of being correct are calibrated separately. Held-out
//!   skills and built-in generic requests serve as out-of-scope data, so operators label none.

mod calibration;
mod cross_validation;
mod encoded_set;
mod head;
mod incremental;
mod learner;
mod logistic;
pub mod measures;
mod model;
mod packed;
mod ports;
mod random;
mod sentence_head;
mod similar;
mod summary;
mod training_accuracy;
mod training_set;
mod tuning;

pub use kgents_classifier::{
    Calibrated, Classifier, ConfusedRoute, Error, Features, RANKED_MAX, Report, RouteReport, Table,
    Tables, TierReport, Vectors, WORDS_DIMENSIONS, tables,
};
pub use model::Model;
pub use packed::{pack, unpack};
pub use ports::{Judge, JudgeError, Progress, RouterScores, Sentences};
pub use training_set::{LINES_MAX, Line, ROUTES_MAX, Route, TrainingSet};

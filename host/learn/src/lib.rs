//! Learning: what do the agents' cards teach about who takes which request?
//!
//! Takes a lesson (routes, and lines that belong to them), gives a model: numbers that the
//! `router` component loads and judges questions by. Pure and deterministic: the same
//! lesson, table and sentence vectors give the same model to the bit, on every processor.
//!
//! In reading order: [`Lesson`] goes in, [`Model`] comes out, [`tables`] is what it is made
//! of and [`Report`] what it says of itself. [`Table`] is the shipped static encoder;
//! [`Sentences`], [`Judge`] and [`Progress`] are what training asks of others. [`measures`]
//! are the figures that decisions are measured by.
//!
//! Behind the door: `material` makes a lesson ready (`bag`: a text as rows); `learner` trains
//! `tuning` (the static encoder and its head) and `sentence_head`, both by `head`; `folds`
//! lets the router judge what was held out, `calibration` (by `logistic`) and `similar` fit
//! to that, `figures` reports it; `change` learns what differs, and `fit` tells what that cost.
//! `lanes`, `steps` and `random` are the arithmetic.

mod calibration;
mod cross_validation;
mod encoded_set;
mod head;
mod incremental;
mod learner;
mod logistic;
pub mod measures;
mod model;
mod ports;
mod random;
mod sentence_head;
mod similar;
mod summary;
mod training_accuracy;
mod training_set;
mod tuning;

pub use kgents_classifier::{
    Calibrated, Classifier, Error, Features, RANKED_MAX, Report, RouteReport, Table, Tables,
    TakenBy, TierReport, Vectors, WORDS_DIMENSIONS, tables,
};
pub use model::Model;
pub use ports::{Judge, Judged, Progress, Sentences};
pub use training_set::{LINES_MAX, Lesson, Line, ROUTES_MAX, Route};

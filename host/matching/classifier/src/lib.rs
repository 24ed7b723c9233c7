//! The inference side of the routing classifier: what a process needs in order to route with
//! a trained model. `kgents-classifier-training` trains the model, and the `router` component scores with it.
//!
//! A [`Classifier`] turns a text into [`Vectors`] and holds the [`Tables`] that the router
//! loads and the [`Report`] of its training. [`Table`] is the built-in static embedding table.
//! [`bag`], [`simd`], [`quantize`] and [`Tuned`] are shared with training.
//!
//! Invariant: the same text and model give bit-identical vectors on every processor.
//!
//! Design:
//! - The static table has 64 dimensions (2 MB); 128 are no more accurate. It was trained without
//!   labelled data.

pub mod bag;
mod classifier;
mod error;
pub mod language;
pub mod quantize;
mod report;
pub mod simd;
mod table;
pub mod tables;
mod tuned;

pub use classifier::Classifier;
pub use error::Error;
pub use report::{Calibrated, ConfusedRoute, Report, RouteReport, TierReport};
pub use table::Table;
pub use tables::{Features, RANKED_MAX, Tables, Vectors, WORDS_DIMENSIONS};
pub use tuned::Tuned;

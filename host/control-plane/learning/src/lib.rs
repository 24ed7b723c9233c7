//! Retrains the routing classifier in the background, from agent cards, example files and
//! feedback. [`Trainer`] supplies the current model to routing.
//!
//! [`training_set`] builds the input, [`retrain_policy`] chooses between an incremental update
//! and a full training, and [`trainer`] runs both on a background thread, when `schedule` says so.
//! [`StoredModel`] keeps the result for the next start. [`search_examples`] gives the same examples
//! to the search.
//!
//! Design:
//! - Training runs at low priority, unless an erasure waits for it. Exact-text feedback takes
//!   effect at once, without waiting for a training.
//! - Feedback is stored with its text, or nothing could be retrained after a restart.
//! - The router bounds each author's weight in a skill, and no feedback undoes an operator's file.

mod author_weights;
mod conflicting_examples;
mod debounce;
mod difference;
pub mod feedback;
mod feedback_version;
pub mod judge;
pub mod negative_feedback;
pub mod operator_examples;
mod priority;
pub mod retrain_policy;
mod schedule;
pub mod search_examples;
pub mod sentences;
mod sources;
mod status;
mod stored_model;
#[cfg(test)]
mod test_router;
pub mod topics;
pub mod trainer;
pub mod training_set;

pub use feedback::{Decided, Feedback, FeedbackContext, FeedbackEntry};
pub use kgents_classifier_training::{Calibrated, Report, RouteReport, TierReport};
pub use operator_examples::ExampleFile;
pub use status::{State, TrainingStatus};
pub use stored_model::StoredModel;
pub use trainer::Trainer;

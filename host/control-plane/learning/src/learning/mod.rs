//! Trains the routing classifier from agent cards, example files and feedback.
//!
//! [`training_set`] builds the input, [`retrain_policy`] chooses between an incremental update
//! and a full training, and [`trainer`] runs both on a background thread.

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
pub mod sentences;
mod status;
pub mod topics;
pub mod trainer;
mod training;
pub mod training_set;

pub use feedback::{Decided, Feedback, FeedbackContext, FeedbackEntry};
pub use kgents_classifier_training::{Calibrated, Report, RouteReport, TierReport};
pub use operator_examples::ExampleFile;
pub use status::{State, TrainingStatus};
pub use trainer::Trainer;

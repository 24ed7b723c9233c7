//! Learning: what do cards, operators and callers teach about who takes which
//! request?
//!
//! Reading order: `taught` and `feedback` (what people say), `rejections` and
//! `lesson` (that and the cards, as what is learnt from; how much of it counts is in
//! `voices` over `disputes`), `course` over `difference` (how, and whether it is good enough),
//! `training` over `judge` and `sentences`, `teacher` (whose thread does it, when the `bell`
//! rings), `whose` (the agents behind what was learnt); and `conversations`, which remembers
//! who answered whom.

mod author_weights;
mod conflicting_examples;
mod debounce;
mod difference;
pub mod feedback;
mod feedback_version;
pub mod judge;
pub mod negative_feedback;
pub mod operator_examples;
pub mod retrain_policy;
pub mod sentences;
pub mod trainer;
mod training;
pub mod training_set;

pub use feedback::{Decided, Feedback, Given, Saying};
pub use kgents_learn::{Calibrated, Report, RouteReport, TierReport};
pub use operator_examples::Taught;
pub use trainer::{State, Trainer, TrainingStatus};

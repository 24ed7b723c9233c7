//! Retrains the routing classifier in the background, from agent cards, example files and
//! feedback. [`learning::Trainer`] supplies the current model to routing.
//!
//! Design:
//! - Training runs at low priority, unless an erasure waits for it. Exact-text feedback takes
//!   effect at once, without waiting for a training.
//! - Feedback is stored with its text, or nothing could be retrained after a restart.
//! - Each author's weight in a skill is bounded, and no feedback undoes an operator's file.

pub mod learning;

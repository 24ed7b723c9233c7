//! Retrains the routing classifier in the background, from agent cards, example files and
//! feedback. [`learning::Trainer`] supplies the current model to routing.

pub mod learning;

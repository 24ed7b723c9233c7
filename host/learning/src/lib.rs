//! Retrains the routing classifier in the background, from agent cards, example files and
//! feedback. [`learning::Teacher`] supplies the current model to routing.

pub mod learning;

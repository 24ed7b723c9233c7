//! The status of a mesh. It is computed once, and the CLI, the console, the terminal UI and
//! Prometheus show that one value.
//!
//! `model` has the types, `activity` counts recent audit events, `burn` measures budgets, and
//! `metrics` exports a status.
//!
//! Invariant: a figure without data is absent, and never zero or healthy.

mod activity;
mod burn;
mod metrics;
mod model;
mod panels;

pub use activity::{Activity, WINDOW_MS};
pub use burn::Burn;
pub use metrics::StatusCollector;
pub use model::*;
pub use panels::number;

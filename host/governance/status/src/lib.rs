//! The status of a mesh. It is computed once, so the CLI, the console, the terminal UI and
//! Prometheus all show the same values.
//!
//! `names`, `model` and `approvals` have the types, `activity` and `agent_calls` count recent audit
//! events, `burn` measures budgets, `metering` finds agents that report no usage, and `metrics`
//! exports a status.
//!
//! Invariant: a figure without data is absent, and never zero or healthy.

mod activity;
mod agent_calls;
mod approvals;
mod burn;
mod metering;
mod metrics;
mod model;
mod names;
mod panels;

pub use activity::{Activity, WINDOW_MS};
pub use agent_calls::CallCounter;
pub use approvals::WaitingApprovals;
pub use burn::Burn;
pub use metering::Metering;
pub use metrics::{AGENT_LABELS_MAX, StatusCollector};
pub use model::*;
pub use names::{AgentState, AlertName};
pub use panels::number;

//! Reads the audit trail for auditors: a signed report, proofs, search and export.
//!
//! [`Trails`] verifies trails and yields their events. [`Report`] counts those of a [`Period`],
//! with `anomalies`, `loops`, `spending` and `tools`, and [`render`] shows it. [`proof`] signs and
//! checks reports and single events. [`Filter`] selects events, and [`export`] writes them for other
//! tools. [`tree`] arranges the calls of one request.
//!
//! Invariants:
//! - A report's figure comes only from records that a verified checkpoint covers.
//! - A report is a function of its settings, those records and the `agents` decider, which judges
//!   the anomalies. So it can be recomputed. A [`Cache`] changes no figure.
//! - An unknown figure is absent, and never zero.

mod anomalies;
mod erasures;
mod error;
pub mod export;
mod filter;
mod gaps;
mod live;
mod loops;
mod period;
pub mod proof;
pub mod render;
mod report;
mod spending;
mod tools;
mod trails;
pub mod tree;

pub use anomalies::Anomaly;
pub use error::Error;
pub use filter::{CallerFilter, Filter};
pub use gaps::{Missing, Tracker};
pub use live::LiveDetector;
pub use period::Period;
pub use report::{Cache, Report, Settings};
pub use trails::{Checkpoint, Row, Trails, check_anchor};

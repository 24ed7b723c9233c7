//! The operations of a running mesh that build on its audit trail, policies and ledger: status,
//! compliance, policy tools and proposals.
//!
//! Each one runs inside an interaction of the exchange, which audits it, and is authorized here.
//!
//! Reading order: `mesh`, `service` and `api` (dispatch); `follower` (reads the trail as it
//! grows), `status`, `budgets`; `events`, `erasure`, `retention`, `archive`; [`policies`], `groups`,
//! `replay`, `inquiries`; `review`, `checks`, `effect`, `coverage`, `origin`, `folder`, `cluster`.

mod api;
mod archive;
mod budgets;
mod checks;
mod cluster;
mod coverage;
mod effect;
mod erasure;
mod events;
mod folder;
mod follower;
mod groups;
mod inquiries;
mod mesh;
mod origin;
pub mod policies;
mod replay;
mod retention;
mod review;
mod service;
mod status;

pub use budgets::BudgetView;
pub use mesh::{MeshFolder, Settings};
pub use service::Governance;

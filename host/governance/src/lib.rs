//! The operations of a running mesh that build on its audit trail, policies and ledger: status,
//! compliance, policy tools and proposals.
//!
//! Each one runs inside an interaction of the exchange, which audits it, and is authorized here.
//!
//! Reading order: `mesh`, `service` and `api` (dispatch); `follower` (reads the trail as it
//! grows), `status`, `budgets`; `events`, `erasure`, `retention`, `archive`; [`policies`], `replay`,
//! `inquiries`; `review`, `checks`, `folder`, `cluster`.

mod api;
mod archive;
mod budgets;
mod checks;
mod cluster;
mod erasure;
mod events;
mod folder;
mod follower;
mod inquiries;
mod mesh;
pub mod policies;
mod replay;
mod retention;
mod review;
mod service;
mod status;

pub use budgets::BudgetView;
pub use mesh::{MeshFolder, Settings};
pub use service::Governance;

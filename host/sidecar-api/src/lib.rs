//! The nucleus's side of sidecars: it issues their SVIDs, publishes its state to them, grants
//! their leases and takes in their audit records. It also has the TLS of the nucleus's listener.
//!
//! [`keys`] are the files that commands share with it. `certificates` keeps the CA and the
//! listener current, `joins` and `members` know the sidecars, `publish` and `detour` serve them,
//! and `routes` and `accounting` answer their requests.
//!
//! Design: sidecars use the listener of all callers, so a mesh needs no further port or setting.

mod accounting;
mod certificates;
mod detour;
mod joins;
pub mod keys;
mod members;
mod publish;
mod routes;
mod settings;
mod sidecars;

pub use members::SidecarView;
pub use settings::Settings;
pub use sidecars::Sidecars;

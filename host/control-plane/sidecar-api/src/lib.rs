//! The nucleus's API for sidecars: it issues their SVIDs, publishes its state to them, grants
//! their leases and accepts their audit records. It also provides TLS for the nucleus's listener.
//!
//! [`keys`] are the files that commands share with it. `certificates` keeps the CA and the
//! listener current, `joins` and `members` know the sidecars, and `detour` calls them.
//! `publish` takes snapshots, and `view` selects from them with `statements` and `model`. `routes`
//! and `accounting` answer requests within a `quota`, and `shipped` checks audit records.
//!
//! Invariant: any pod can get an identity here, so no request is trusted beyond that identity.
//!
//! Design: sidecars use the listener of all callers, so a mesh needs no further port or setting.

mod accounting;
mod certificates;
mod detour;
mod joins;
pub mod keys;
mod members;
mod model;
mod publish;
mod quota;
mod routes;
mod services;
mod settings;
mod shipped;
mod sidecars;
mod statements;
mod view;

pub use members::SidecarView;
pub use services::Services;
pub use settings::Settings;
pub use sidecars::Sidecars;

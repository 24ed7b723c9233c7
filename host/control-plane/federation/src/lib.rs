//! Connects the nuclei of several clusters over mutual TLS, on a dedicated listener.
//!
//! `rounds` drives the state machine of `kgents_replication::gossip`, and `view` is a snapshot of its
//! members. `exports` and `imports` connect it to the registry, and `calls` carries calls both
//! ways, with their `chains`, `shares` of caps, `stops` and `retry`. `membership` joins and leaves,
//! `witnesses` cosigns audit checkpoints, [`operator`] has the commands, and `routes` is the
//! listener for all of these.
//!
//! Invariants:
//! - A cluster may forward calls only for callers of its own trust domain, which is unique.
//! - A call from another cluster goes only to an exported agent of this one, so none is relayed.
//! - Nothing on the local request path waits for another cluster.
//!
//! Design:
//! - A sidecar's replication cursor means something only to its own nucleus, so it cannot be relayed.
//!   Clusters instead exchange signed summaries of their state (heads), and fetch cards by digest.
//!   Signing, cards, mutual TLS and the call protocol are shared with sidecars.
//! - Heartbeats would have to be spread, and their clocks compared. So a cluster judges another's
//!   liveness only by its own failed exchanges with it.

mod agent_state;
mod calls;
mod chains;
mod escrow;
mod exports;
mod federation;
mod imports;
mod membership;
pub mod messages;
pub mod operator;
mod retry;
mod rounds;
mod routes;
mod services;
mod shares;
mod status;
mod stops;
mod stored;
mod view;
mod witnesses;

pub use federation::{Federation, Settings};
pub use services::Services;
pub use status::{PeerStatus, Status};
pub use witnesses::WitnessRecord;

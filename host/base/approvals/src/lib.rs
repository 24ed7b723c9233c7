//! Stores calls and tool changes that wait for a person, and the pinned definitions of tools.
//!
//! Invariants:
//! - A change is on disk before it takes effect, so an approval is used at most once, also across
//!   a crash.
//! - Arguments are encrypted on disk, and dropped at the decision.
//! - Methods that change something block on the disk. The time is passed in.
//!
//! Reading order: `approval`, `store`, `files`, `pins`, `equivalence`.

mod approval;
mod equivalence;
mod pins;
mod store;

pub use approval::{Approval, ApprovalList, Chain, Decision, Kind, Status};
pub use pins::{Pins, ToolChange, definition_digest};
pub use store::handover::{LeaderRequest, LeaderResponse};
pub use store::{Approvals, HeldMessage, NewApproval, REQUEST_BYTES_MAX, Ticket};

use kgents_types::{Failure, FailureKind};

fn cannot_store(error: impl std::fmt::Display) -> Failure {
    tracing::error!(%error, "cannot store an approval");
    Failure::new(FailureKind::Unavailable, "the approval cannot be stored")
        .hint("check that the data folder is writable and has free space")
}

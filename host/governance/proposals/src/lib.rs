//! Proposals: changes to the mesh that are checked, assessed, approved and merged. One life cycle
//! serves files and Kubernetes; [`World`] is the port to either.
//!
//! Invariants:
//! - Every proposal reaches a terminal phase. Each phase can be resumed after a crash, and all expire.
//! - Each step is recorded as a durable audit event, then stored, and only then acted on.
//! - A target is written only if it is unchanged since the review.
//! - The review is repeated before the merge, which needs the approvals of that second review.
//! - A tenant's proposals count against no other tenant's risk or limits.
//! - Nobody approves their own proposal.
//!
//! Reading order: `target`, `proposal`, `validation`, `store`, `world`, `review`, `life_cycle`.

mod life_cycle;
mod proposal;
mod review;
mod store;
mod target;
#[cfg(test)]
mod tests;
mod validation;
mod world;

pub use life_cycle::Proposals;
pub use proposal::{
    Author, Check, Draft, Phase, Proposal, ProposalList, ProposalSummary, Risk, Step, Term,
};

pub use target::{InvalidTarget, Kind, Target};
pub use world::{Effect, Review, World, WorldError, WriteError};

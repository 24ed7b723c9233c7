//! Serves calls on the replicas of a nucleus that do not lead.
//!
//! A standby runs the exchange over a `view` of the leader's agents, policies and reflexes, and
//! calls agents and models itself. The `leader` orders its records in the one trail, and keeps the
//! one ledger. The standby's `queue` repeats them until some leader answers, so its calls outlast a
//! leader.
//!
//! A leader that stops hands over first, and ends its calls in flight as a `former_leader`.
//!
//! Invariants:
//! - The leader accepts a call's first record only if its view and its caller's token are still
//!   valid. So a standby allows nothing that the leader would deny at that moment.
//! - Until that record is durable, a call has had no effect. So an `attempt` that was stale, or needs
//!   state that only the leader has, is dropped, and the request is repeated or forwarded.
//! - Only the leader continues chains. A standby announces each call before its agent gets the token,
//!   and forwards the calls that present one.
//! - Adjacent versions run together: `messages` may only gain optional fields.
//!
//! Design: replicas do not append to the database themselves. That would need a second
//! implementation of the trail and the ledger, and they would queue for the same lock there.
//!
//! Reading order: `key`, `messages`, `link_client`, `link`; `publisher`, `chains`, `leader`; `rules`, `transport`,
//! `view`, `announcer`, `queue`, `attempt`, `ports` and `server`; `former_leader`.

mod announcer;
mod attempt;
mod chains;
mod former_leader;
mod key;
mod leader;
mod link;
mod link_client;
mod messages;
mod ports;
mod publisher;
mod queue;
mod rules;
mod server;
mod transport;
mod view;

pub use former_leader::FormerLeader;
pub use key::Key;
pub use leader::Leader;
pub use link::Link;
pub use publisher::Sources;
pub use server::{Parts, Server};

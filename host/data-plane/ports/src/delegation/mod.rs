//! Delegation: the chain of callers that a request has passed, its cap, and its loop limits.
//!
//! Each call is a [`Hop`]. The process that hands a call to an agent keeps its hop in [`OpenCalls`],
//! and gives the agent a [`Token`] that refers to it. The agent's own calls return that token, and
//! become the next hops. Sidecars and clusters pass hops to each other in their own protocols.
//!
//! Design: the token is a reference, not an encrypted chain. It must end with its call, which needs
//! the table anyway. It still says enough to fail closed in a process that has lost its call: whether
//! its request has restrictions, and a hash of the request's name, by which a stop is found.
//!
//! Invariants:
//! - A token works only for the agent that got it, and only while that call or its task is open.
//! - A request with a cap has one [`Account`], in the nucleus. So all its calls go there. Another
//!   cluster gets a share of it.

mod account;
mod amount;
mod durable;
mod ended;
mod handover;
mod hop;
mod limits;
mod open_call;
mod open_calls;
mod stops;
mod token;
mod updates;
mod user_token;

pub use account::{Account, AccountRecord, Left, Reserved};
pub use amount::{Amount, CAP_HEADER};
pub use durable::{ChainEffects, Restorer};
pub use ended::{End, Ended};
pub use handover::{InheritedCaps, ReportedCaps};
pub use hop::{Hop, Invalid};
pub use limits::Settings;
pub use open_call::{CallGuard, CallRecord, Callee, OpenCall};
pub use open_calls::OpenCalls;
pub use stops::{cancellation_key, is_cancellation};
pub use token::{Flags, Token};
pub use updates::{ERASED_SUBJECT, UNREAD_SUBJECT};
pub use user_token::UserToken;

use std::sync::Arc;

/// How long a chain is accepted on the signatures of its callers alone. After that, the nucleus
/// checks that the user's call is still open.
pub const PROOF_TTL_MS: u64 = 15 * 60 * 1000;

/// What an exchange needs to follow chains.
#[derive(Clone)]
pub struct Delegation {
    /// The operator's settings.
    pub settings: Settings,
    /// Where the exchange runs.
    pub role: Role,
    /// The calls that this process has handed to agents.
    pub calls: Arc<OpenCalls>,
}

/// Where an exchange runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// In the nucleus, or one of its replicas.
    Nucleus,
    /// In a sidecar, for the calls of its agent. The next process issues the token.
    Outbound,
    /// In a sidecar, for calls to its agent.
    Inbound,
}

impl Delegation {
    /// The delegation of a nucleus, without open calls.
    ///
    /// # Errors
    /// If the system has no randomness.
    pub fn of_nucleus(settings: Settings) -> std::io::Result<Self> {
        Ok(Self {
            settings,
            role: Role::Nucleus,
            calls: Arc::new(OpenCalls::new()?),
        })
    }
}

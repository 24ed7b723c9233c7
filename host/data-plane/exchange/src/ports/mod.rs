//! The ports of the exchange: traits that adapters implement.
//!
//! A request meets them in this order: [`Identity`], [`Interceptor`], [`Router`] over
//! [`Catalog`], [`Policy`], [`Budget`], [`Audit`] and [`Upstream`]. The nucleus implements them
//! over its own state, and a sidecar over replicas.

mod interceptor;
mod policy;
mod router;
mod upstream;

pub use interceptor::{
    InterceptedCall, Interceptor, RouteOverride, RuleDenial, Throttled, Verdict,
};
pub use policy::{Action, Policy, PolicyDecision, PolicyRequest, Resource};
pub use router::{Route, RouteRequest, Router, Rule, rounded};
pub use upstream::{
    Answer, CallContext, CallOrigin, DeliveryError, ServerStatus, SvidIssuer, Upstream,
    WebhookSender,
};

use crate::ownership::{Owned, TaskOwner};
use crate::principal::Principal;
use futures_util::future::BoxFuture;
use kgents_directory::{Agent, Directory, QueryEmbedding};
use kgents_types::{Failure, Payload};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Who is calling?
pub trait Identity: Send + Sync {
    /// The principal behind a token, or the anonymous one where the operator
    /// allows it.
    ///
    /// # Errors
    /// `Unauthenticated`; `Unavailable` where that cannot be told yet.
    fn identify(&self, token: Option<&str>, now_ms: u64) -> Result<Principal, Failure>;

    /// The JWKS that verifies the tokens this mesh issues; `None` if it issues none.
    fn key_set(&self) -> Option<Payload> {
        None
    }
}

/// Where could it go? What the router asks for, rung by rung, and the agents
/// themselves. It gathers and decides nothing.
pub trait Catalog: Send + Sync {
    /// The agents at one revision: exact names, search, and the agents. One
    /// interaction looks at one of these from beginning to end.
    fn directory(&self) -> Arc<Directory>;

    /// The vector of a question; takes milliseconds of a core, or waits for an
    /// endpoint. None without an encoder, and when it fails: words alone decide by
    /// then.
    fn question(&self, text: &str) -> QueryEmbedding;

    /// Whether there is an encoder, so that a question's vector takes its time.
    fn has_encoder(&self) -> bool;

    /// Why the encoder gives no vectors as far as is known, without asking it; none where there
    /// is no encoder.
    fn encoder_failure(&self) -> Option<&'static str>;

    /// Name of the encoder, if there is one.
    fn encoder(&self) -> Option<&str>;

    /// Name of the agent that takes what nobody else takes, if one is set.
    fn fallback(&self) -> Option<&str>;

    /// The agents on which `caller` owns a task of this id.
    ///
    /// # Errors
    /// `Unavailable` when that cannot be read.
    fn owners(&self, caller: &str, task: &str) -> Result<Vec<String>, Failure>;

    /// All tasks of `caller`, by their agents. Blocks for as long as there are tasks.
    ///
    /// # Errors
    /// `Unavailable` when that cannot be read.
    fn owned(&self, caller: &str) -> Result<Owned, Failure>;

    /// Notes whose a task is, for follow-ups. True when that is news, which
    /// the trail still has to carry.
    fn own(&self, owner: &TaskOwner) -> bool;

    /// The agent that answered `caller` last in the conversation `context`, as far
    /// as it is remembered.
    fn holder(&self, caller: &str, context: &str) -> Option<String>;

    /// Notes that `agent` answered `caller` in the conversation `context`.
    fn answered(&self, caller: &str, context: &str, agent: &str);

    /// Notes that a question of `caller` left the conversation `context` for nobody: the
    /// next one is anybody's.
    fn ended(&self, caller: &str, context: &str);
}

/// Who pays for a call, and how much may it cost?
///
/// It quotes and changes nothing: what it quotes is set aside by
/// [`Audit::intend`] and settled by [`Audit::conclude`], so that the ledger and
/// the log cannot tell different stories, and no call waits for two commits.
pub trait Budget: Send + Sync {
    /// What has to be set aside before this caller may call that agent.
    fn quote(&self, who: &Principal, agent: &Agent) -> Reservation;

    /// After a reservation was refused: asks for more tokens, where they are leased. Resolves to
    /// whether trying again may help.
    fn replenish(&self) -> Option<BoxFuture<'_, bool>> {
        None
    }
}

/// Tokens set aside for one interaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    /// Who pays.
    pub account: String,
    /// Who uses them.
    pub consumer: String,
    /// How many.
    pub tokens: u64,
    /// Their price at most, in millionths of the currency.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub cost_micros: u64,
    /// The tenant namespace of the consumer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
}

fn is_zero(value: &u64) -> bool {
    *value == 0
}

/// What an interaction changes beside the log; applied with its outcome, and
/// again when the log is replayed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Effects {
    /// Tokens that were used; settles what the intent had set aside.
    pub used: u64,
    /// A task that began.
    pub task: Option<TaskOwner>,
    /// Conversations that began.
    pub conversations: Vec<TaskOwner>,
}

/// Place of a record in the log.
pub type LogPosition = kgents_audit::Position;

/// Leaves the trail, and applies what rides on it.
pub trait Audit: Send + Sync {
    /// Writes that something is about to be done, with what it reserves.
    ///
    /// # Errors
    /// `BudgetExhausted` when the reservation is not covered, `Unavailable`
    /// when the log cannot take it. Nothing is reserved then.
    fn intend(
        &self,
        intent: kgents_audit::Intent,
        reserve: Option<Reservation>,
    ) -> Result<LogPosition, Failure>;

    /// Writes how it ended, settles what its intent had set aside, and applies
    /// its effects. More than was set aside is charged in full.
    ///
    /// # Errors
    /// `Unavailable` when the log cannot take it; the effects hold nevertheless,
    /// since what is done is done.
    fn conclude(
        &self,
        event: kgents_audit::AgentAuditEvent,
        effects: Effects,
    ) -> Result<LogPosition, Failure>;

    /// Resolves when the record cannot be lost any more.
    fn durable(&self, place: LogPosition) -> BoxFuture<'_, Result<(), Failure>>;

    /// Whether the last records could not be written: then nothing is done any
    /// more whose intent is not durable first.
    fn is_failing(&self) -> bool;

    /// The keyed hash of what was sent, `hmac-sha256:` and hexadecimal digits.
    fn input_hash(&self, input: &[u8]) -> String;
}

/// Random bytes that need not be secret: span and event ids.
pub trait Random: Send + Sync {
    /// Fills the buffer.
    fn fill(&self, buffer: &mut [u8]);
}

/// Random bytes from a fast generator that is not cryptographic.
pub struct FastRandom;

impl Random for FastRandom {
    fn fill(&self, buffer: &mut [u8]) {
        fastrand::fill(buffer);
    }
}

//! The ports of the exchange, and the types that cross them. An adapter depends on this crate and
//! not on the exchange, so an edit to the request path does not recompile it.
//!
//! A request uses them in this order: [`Identity`], [`Interceptor`], [`Router`] over
//! [`Catalog`], [`Policy`], [`Budget`], [`Audit`] and [`Upstream`]. The nucleus implements them
//! over its own state, and a sidecar over replicas.
//!
//! This crate opens no socket or file and runs no WebAssembly.

mod accounts;
pub mod activity;
pub mod affinity;
pub mod audience;
pub mod boxed;
pub mod clock;
pub mod delegation;
mod failure_texts;
mod failures;
mod interceptor;
mod item;
pub mod lineage;
pub mod metrics;
pub mod ownership;
mod policy;
pub mod primary;
pub mod principal;
mod reports;
pub mod resilience;
mod router;
pub mod spans;
pub mod steering;
pub mod successor;
pub mod task_page;
pub mod trace;
mod upstream;

pub use accounts::{Accounts, Available, Balance};
pub use failure_texts::{FailureText, FailureTexts};
pub use failures::{RAISE_TIMEOUT, blocking, bug, interrupted, panicked, stopping};
pub use interceptor::{
    Canary, Ending, InterceptedCall, Interceptor, LimitedCall, Masks, ResponseOutcome,
    ResponseRules, RouteOverride, RuleDenial, Throttled, Verdict,
};
pub use item::{Annotations, DependsOn, Item};
pub use policy::{Action, Policy, PolicyDecision, PolicyRequest, Resource};
pub use reports::Reports;
pub use router::{Route, RouteRequest, Router, Rule, rounded};
pub use upstream::{
    Answer, CallContext, CallOrigin, DeliveryError, ServerStatus, SvidIssuer, Upstream,
    WebhookSender,
};

use crate::delegation::{ChainEffects, Hop};
use crate::ownership::{Holder, Owned, TaskOwner, first_use, holders_of};
use crate::principal::Principal;
use futures_util::future::BoxFuture;
use kgents_directory::{Agent, Directory, QueryEmbedding};
use kgents_types::{Failure, Payload};
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::sync::Arc;

/// Authenticates callers.
pub trait Identity: Send + Sync {
    /// Returns the principal of a token. Without a token, returns the anonymous principal if the
    /// operator allows it.
    ///
    /// # Errors
    /// `Unauthenticated`; `Unavailable` if the token cannot be verified yet.
    fn identify(&self, token: Option<&str>, now_ms: u64) -> Result<Principal, Failure>;

    /// Checks that an API key is still valid, for work that outlasts its request.
    ///
    /// # Errors
    /// `Unauthenticated` if the key is revoked, expired or unknown.
    fn check_api_key(&self, _id: &str, _now_ms: u64) -> Result<(), Failure> {
        let kind = kgents_types::FailureKind::Unauthenticated;
        Err(Failure::new(kind, "this process accepts no API keys"))
    }

    /// Checks that an administrator has not removed a user, for work that outlasts her request.
    ///
    /// # Errors
    /// `Unauthenticated` until she is readmitted.
    fn check_user(&self, _user: &Principal) -> Result<(), Failure> {
        Ok(())
    }

    /// Checks that a caller is not an agent whose card was deleted. [`Self::identify`] does that too.
    ///
    /// # Errors
    /// `Unauthenticated` until the card returns.
    fn check_agent(&self, _caller: &Principal) -> Result<(), Failure> {
        Ok(())
    }

    /// The users who were removed at or after `since_ms` and are not readmitted, each with the time.
    fn removed_users(&self, _since_ms: u64) -> Vec<(String, u64)> {
        Vec::new()
    }

    /// The JWKS that verifies the tokens this mesh issues; `None` if it issues none.
    fn key_set(&self) -> Option<Payload> {
        None
    }
}

/// The data that routing reads: agents, query embeddings, task owners and conversations. It
/// makes no decisions.
pub trait Catalog: Send + Sync {
    /// Returns an immutable snapshot of the agents.
    fn directory(&self) -> Arc<Directory>;

    /// Embeds a query. Blocks for milliseconds of CPU, or on a remote encoder. There is no vector
    /// if the encoder is absent or fails, and routing is then lexical only.
    fn question(&self, text: &str) -> QueryEmbedding;

    /// Whether there is an encoder, in which case [`Self::question`] blocks.
    fn has_encoder(&self) -> bool;

    /// The encoder's last known failure, without calling it; `None` if there is no encoder.
    fn encoder_failure(&self) -> Option<&'static str>;

    /// Name of the encoder, if there is one.
    fn encoder(&self) -> Option<&str>;

    /// The agent that gets requests that match no other agent, if one is set.
    fn fallback(&self) -> Option<&str>;

    /// The records of `caller`'s tasks with this id, one for each agent.
    ///
    /// # Errors
    /// `Unavailable` if the records cannot be read.
    fn records(&self, caller: &str, task: &str) -> Result<Vec<TaskOwner>, Failure>;

    /// The agents on which `caller` owns a task of this id.
    ///
    /// # Errors
    /// As [`Self::records`].
    fn owners(&self, caller: &str, task: &str) -> Result<Vec<String>, Failure> {
        let records = self.records(caller, task)?;
        Ok(records.into_iter().map(|owner| owner.agent).collect())
    }

    /// The current record of the task or conversation in `key`, with its replica if that is known.
    fn locate(&self, key: &TaskOwner) -> Option<TaskOwner> {
        let records = self.records(&key.caller, &key.task).ok()?;
        records.into_iter().find(|record| record.is_same(key))
    }

    /// Returns all tasks of `caller`, by agent. Blocks, in proportion to their number.
    ///
    /// # Errors
    /// `Unavailable` if the records cannot be read.
    fn owned(&self, caller: &str) -> Result<Owned, Failure>;

    /// Records an owner in memory. Returns true if the record is new and must still be written to
    /// the audit log.
    fn own(&self, owner: &TaskOwner) -> bool;

    /// Whether a caller may begin the conversation of `record` at its agent. The nucleus gives an
    /// unused id to that caller in the same step. A sidecar proves the caller to it with `hop`.
    ///
    /// # Errors
    /// As [`Self::records`].
    fn claim(&self, record: &TaskOwner, _hop: Option<&Hop>) -> Result<bool, Failure> {
        first_use::allows(self, record)
    }

    /// The agent that last answered `caller` in the conversation `context`.
    ///
    /// # Errors
    /// As [`Self::records`].
    fn holder(&self, caller: &str, context: &str) -> Result<Option<Holder>, Failure> {
        let records = self.records(&holders_of(caller), context)?;
        Ok(records.into_iter().find_map(|record| Some(*record.holder?)))
    }
}

/// Determines the account and the amount to reserve for a call.
///
/// It changes no state. [`Audit::intend`] makes the reservation and [`Audit::conclude`] settles
/// it, so the ledger and the log always agree, and no call waits for two commits.
pub trait Budget: Send + Sync {
    /// Returns the reservation for a call of `agent`.
    fn quote(&self, principal: &Principal, agent: &Agent) -> Reservation;

    /// The share of the caller's budget that is unspent, 0.0 to 1.0. Only the nucleus knows it, so
    /// rules that read it run there.
    fn share_left(&self, _principal: &Principal, _now_ms: u64) -> f64 {
        1.0
    }

    /// What is free of the limit of the user for whom `principal` calls, who may be the caller herself.
    /// `None` if she has no limit of her own. Only the leader knows that.
    fn user_limit(&self, _principal: &Principal, _now_ms: u64) -> Option<Available> {
        None
    }

    /// Checks that a call can be charged. `caller_event` is the event of the process that sent it.
    ///
    /// # Errors
    /// At the callee's sidecar, if the call does not come from another sidecar.
    fn check_chargeable(&self, _caller_event: Option<&str>, _now_ms: u64) -> Result<(), Failure> {
        Ok(())
    }

    /// Requests more tokens after a reservation was refused, if tokens are leased. Resolves to
    /// whether a further request may help if the next reservation is refused too.
    fn replenish(&self, _payer: &Principal) -> Option<BoxFuture<'_, bool>> {
        None
    }
}

/// Tokens reserved for one interaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    /// The account to charge.
    pub account: SmolStr,
    /// The caller that uses the tokens.
    pub consumer: SmolStr,
    /// The number of tokens.
    pub tokens: u64,
    /// Their maximum cost, in millionths of the currency.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub cost_micros: u64,
    /// The tenant namespace of the consumer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// For an agent's call on behalf of a user: her account, and then those of its ancestors that do
    /// not count `account` already. They are charged too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub user_accounts: Vec<SmolStr>,
}

impl Reservation {
    /// The accounts whose limits apply, with those of their ancestors: the user's first.
    pub fn accounts(&self) -> impl Iterator<Item = &str> {
        let user = self.user_accounts.first();
        user.into_iter().chain([&self.account]).map(SmolStr::as_str)
    }
}

fn is_zero(value: &u64) -> bool {
    *value == 0
}

/// The state changes of an interaction. They are applied with its outcome, and again when the
/// log is replayed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Effects {
    /// The tokens used, which settle the reservation.
    pub used: u64,
    /// The owner of a new task.
    pub task: Option<TaskOwner>,
    /// The owners of new conversations.
    pub conversations: Vec<TaskOwner>,
    /// The changes of its request.
    #[serde(default, skip_serializing_if = "ChainEffects::is_empty")]
    pub chain: ChainEffects,
    /// The words of its failure. They reach the leader's memory, and never the log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Box<FailureText>>,
}

/// The position of a record in the audit log.
pub type LogPosition = kgents_audit::Position;

/// Writes the audit log, and applies the reservations and effects that its records carry.
pub trait Audit: Send + Sync {
    /// Appends the intent of a call and makes its reservation. The intent's `carried` may hold
    /// [`ChainEffects`]. A later intent of the same event replaces the earlier one, and leaves its
    /// reservation in place.
    ///
    /// # Errors
    /// `BudgetExhausted` if the budget does not cover the reservation, or `Unavailable` if the
    /// append fails. Nothing is reserved in either case.
    fn intend(
        &self,
        intent: kgents_audit::Intent,
        reserve: Option<Reservation>,
    ) -> Result<LogPosition, Failure>;

    /// Appends the outcome, settles the reservation and applies the effects. Usage above the
    /// reservation is charged in full.
    ///
    /// # Errors
    /// `Unavailable` when the append fails. The effects still apply, since the call has happened.
    fn conclude(
        &self,
        event: kgents_audit::AgentAuditEvent,
        effects: Effects,
    ) -> Result<LogPosition, Failure>;

    /// Resolves when the record at `position` is durable.
    fn durable(&self, place: LogPosition) -> BoxFuture<'_, Result<(), Failure>>;

    /// Resolves when the owners recorded so far would outlast this process. Only a mesh with
    /// replicas waits, where another one is soon asked for the task that a stream has announced.
    fn owners_durable(&self) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Resolves when the chains and the owners of open tasks, as they are now, would outlast this
    /// process. It is for changes that no record carries yet.
    fn chains_durable(&self) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Whether the log's storage is known to be unusable now. The process is then not ready.
    fn is_unavailable(&self) -> bool {
        false
    }

    /// Whether another process serves this request instead. It is then not counted or traced here.
    fn is_handed_over(&self) -> bool {
        false
    }

    /// Returns the keyed hash of a request's input: `hmac-sha256:` and hexadecimal digits.
    fn input_hash(&self, input: &[u8]) -> smol_str::SmolStr;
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

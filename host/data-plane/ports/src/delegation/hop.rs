//! One call of a request, with the callers that led to it.

use std::collections::BTreeMap;
use std::sync::Arc;

use kgents_types::{Failure, FailureKind, Payload};
use serde::{Deserialize, Serialize};

use super::{Account, Token};
use crate::principal::{Principal, PrincipalKind};

/// A call and its chain. Before [`Self::made_by`], it has only the earlier callers, and no event.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Hop {
    /// The event of the request's first call.
    pub request: String,
    /// The event of the call that the caller is serving.
    pub parent: Option<String>,
    /// This call's event, as its caller was told.
    pub event: String,
    /// The original caller first. Each has only what it declared itself.
    pub callers: Vec<Principal>,
    /// The number of calls that led to it. It also counts on after a call that has ended.
    pub depth: u32,
    /// Whether the card of an agent in the chain asks for enforcement.
    pub is_enforced: bool,
    /// The tokens that nuclei issued for earlier calls. A nucleus recognises a request by them when
    /// it comes back from sidecars.
    pub tickets: Vec<Token>,
    /// The ticket of each other cluster that has sent the request here, by the cluster's name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub cluster_tickets: BTreeMap<String, Token>,
    /// Why the earlier callers of a call from another cluster were dropped.
    #[serde(skip)]
    pub invalid: Option<Invalid>,
    /// The signed statements with which a sidecar proves the callers to the next process.
    #[serde(skip)]
    pub proof: Vec<Payload>,
    /// When the oldest of them was signed.
    #[serde(skip)]
    pub proven_ms: Option<u64>,
    /// The request's cap, if it has one.
    #[serde(skip)]
    pub account: Option<Arc<Account>>,
    /// The original caller's token, if it is from the OAuth issuer. It leaves the nucleus and its
    /// replicas only for token exchange.
    #[serde(skip)]
    pub user_token: Option<UserToken>,
}

/// A caller's bearer token, for token exchange.
#[derive(Clone, PartialEq, Eq)]
pub struct UserToken(pub Arc<str>);

/// Why a chain was not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// It is no token.
    #[error("has been changed")]
    Changed,
    /// Its call has ended, or this process never knew it.
    #[error("belongs to no open call")]
    Ended,
    /// Another agent got it.
    #[error("was issued to another identity")]
    Foreign,
    /// A sidecar or cluster could not prove it.
    #[error("cannot be verified")]
    Unproven,
}

impl Hop {
    /// The start of a call that this call's agent makes.
    #[must_use]
    pub fn next(&self) -> Self {
        Self {
            parent: Some(self.event.clone()),
            depth: self.depth.saturating_add(1),
            ..self.clone()
        }
    }

    /// Adds the caller and the event.
    #[must_use]
    pub fn made_by(mut self, caller: Principal, event: &str) -> Self {
        if self.request.is_empty() {
            event.clone_into(&mut self.request);
        }
        event.clone_into(&mut self.event);
        self.callers.push(caller);
        self
    }

    /// Undoes [`Self::made_by`], for another attempt at the same call.
    pub fn again(&self) -> Option<(Self, Principal)> {
        let mut hop = self.clone();
        let caller = hop.callers.pop()?;
        if hop.request == hop.event {
            hop.request.clear();
        }
        Some((hop, caller))
    }

    /// The original caller.
    pub fn origin(&self) -> Option<&Principal> {
        self.callers.first()
    }

    /// The agent that acts without a user, if there is one: the original caller, or the agent that
    /// a reflex called.
    pub fn lone_agent(&self) -> Option<&Principal> {
        let mut callers = self.callers.iter();
        let first = callers.find(|caller| caller.kind() != PrincipalKind::Reflex);
        first.filter(|caller| caller.kind() == PrincipalKind::Agent)
    }

    /// Whether it has a cap or a data subject. Neither is stored, or passed to a sidecar.
    pub fn is_private(&self) -> bool {
        self.account.is_some() || self.callers.iter().any(|one| one.subject().is_some())
    }
}

impl Invalid {
    /// Its name in audit events.
    pub const fn code(self) -> &'static str {
        match self {
            Self::Changed => "CHANGED",
            Self::Ended => "ENDED",
            Self::Foreign => "FOREIGN",
            Self::Unproven => "UNPROVEN",
        }
    }

    /// The failure of a call that is refused for it.
    pub fn failure(self) -> Failure {
        let hint = match self {
            Self::Changed => "pass on the `baggage` header of the call being served, unchanged",
            Self::Ended => {
                "a chain ends with its call or task, and one with a cap or a data subject also when the \
                 nucleus restarts; have the original caller send the request again"
            }
            Self::Foreign => {
                "call with the identity of the agent that received it, which has its card's name"
            }
            Self::Unproven => "check the clocks, and the log of the process that refused it",
        };
        let message = format!("the `kgents.chain` of this call {self}");
        Failure::new(FailureKind::Denied, message)
            .hint(hint)
            .fact("chain", self.code())
    }
}

impl std::fmt::Debug for UserToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("UserToken")
    }
}

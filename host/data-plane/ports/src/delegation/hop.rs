//! One call of a request, with the callers that led to it.

use std::collections::BTreeMap;
use std::sync::Arc;

use kgents_types::{Failure, FailureKind, Payload};
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::{Account, Token, UserToken};
use crate::principal::{Declarations, Principal};
use kgents_types::caller::PrincipalKind;

/// A call and its chain. Before [`Self::made_by`], it has only the earlier callers, and no event.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Hop {
    /// The event of the request's first call.
    pub request: SmolStr,
    /// The event of the call that the caller is serving.
    pub parent: Option<String>,
    /// This call's event, as its caller was told.
    pub event: SmolStr,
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
    /// The [`cancellation_key`](super::cancellation_key) of each call that led to it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<String>,
    /// The `traceparent` that its agent gets. The agent's calls continue it unless they have their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traceparent: Option<String>,
    /// Whether the caller's sidecar has found that its agent owns every task in `referenceTaskIds`.
    #[serde(skip)]
    pub has_own_references: bool,
    /// Why the earlier callers of a call from another cluster were dropped.
    #[serde(skip)]
    pub invalid: Option<Invalid>,
    /// The signed statements with which a sidecar proves the callers to the next process.
    #[serde(skip)]
    pub proof: Vec<Payload>,
    /// When the oldest of them was signed.
    #[serde(skip)]
    pub proven_ms: Option<u64>,
    /// The HMAC that proves the request and its callers in a sidecar's audit records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seal: Option<SmolStr>,
    /// The request's cap, if it has one.
    #[serde(skip)]
    pub account: Option<Arc<Account>>,
    /// Whether the original caller is a user with a limit of her own.
    #[serde(skip)]
    pub has_user_limit: bool,
    /// The original caller's token, if it is from the OAuth issuer. It leaves the nucleus and its
    /// replicas only for token exchange.
    #[serde(skip)]
    pub user_token: Option<UserToken>,
}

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
    /// The mesh has no valid user's token with which to ask whether its task is still open.
    #[error("belongs to a task whose state the mesh cannot read")]
    Unchecked,
}

impl Hop {
    /// The start of a call that this call's agent makes.
    #[must_use]
    pub fn next(&self) -> Self {
        Self {
            parent: Some(self.event.to_string()),
            depth: self.depth.saturating_add(1),
            ..self.clone()
        }
    }

    /// Adds the caller and the event.
    #[must_use]
    pub fn made_by(mut self, caller: Principal, event: SmolStr) -> Self {
        if self.request.is_empty() {
            self.request = event.clone();
        }
        self.event = event;
        self.callers.push(caller);
        self
    }

    /// Undoes [`Self::made_by`], for another attempt at the same call.
    pub fn again(&self) -> Option<(Self, Principal)> {
        let mut hop = self.clone();
        let caller = hop.callers.pop()?;
        if hop.request == hop.event {
            hop.request = SmolStr::default();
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

    /// Whether it has a cap, a user's limit or a data subject. Such a chain is not passed to a sidecar,
    /// so the nucleus sees all its calls.
    pub fn is_private(&self) -> bool {
        self.account.is_some() || self.has_user_limit || self.subject().is_some()
    }

    /// Whether it has a cap, a user's limit, a data subject or a data class.
    pub fn is_restricted(&self) -> bool {
        self.is_private() || self.callers.iter().any(|it| it.data_class().is_some())
    }

    /// The first data subject that a caller has declared.
    pub fn subject(&self) -> Option<&str> {
        self.callers.iter().find_map(Principal::subject)
    }

    /// Whether any caller has this data subject.
    pub fn has_subject(&self, subject: &str) -> bool {
        let mut subjects = self.callers.iter().filter_map(Principal::subject);
        subjects.any(|own| own == subject)
    }

    /// The data classes and the subject that its callers have declared.
    pub fn declarations(&self) -> Declarations {
        let classes = self.callers.iter().flat_map(Principal::data_classes);
        Declarations {
            data_classes: classes.map(str::to_owned).collect(),
            subject: self.subject().map(str::to_owned),
        }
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
            Self::Unchecked => "UNCHECKED",
        }
    }

    /// The failure of a call that is refused for it.
    pub fn failure(self) -> Failure {
        let hint = match self {
            Self::Changed => "pass on the `baggage` header of the call being served, unchanged",
            Self::Ended => {
                "a chain ends with its call or task, and that of a call without a task also when the \
                 mesh restarts; have the original caller send the request again"
            }
            Self::Foreign => {
                "call with the identity of the agent that received it, which has its card's name"
            }
            Self::Unproven => "check the clocks, and the log of the process that refused it",
            Self::Unchecked => {
                "the user's token has expired or was lost in a restart; have the user read the task \
                 with a valid one"
            }
        };
        let message = format!("the `kgents.chain` of this call {self}");
        Failure::new(FailureKind::Denied, message)
            .hint(hint)
            .fact("chain", self.code())
    }
}

//! The caller of a request, and the calls that led to it.

use crate::request_path::Presented;
use kgents_audit::{Agent, Chain, DecisionOutcome};
use kgents_ports::delegation::Hop;
use kgents_ports::lineage::Lineage;
use kgents_ports::principal::Principal;
use smol_str::SmolStr;
use std::sync::Arc;

/// The caller's name in the audit event of an unauthenticated request.
const UNKNOWN: &str = "unknown";

/// The call that has waited for an approval, as the log lines of the approved call name it.
pub(crate) struct HeldCall {
    pub event: SmolStr,
    /// See [`CallerFacts::caller_event`].
    pub caller_event: Option<SmolStr>,
    pub approval: String,
}

/// The facts about a request's caller.
pub struct CallerFacts {
    /// The caller, if authenticated.
    pub principal: Option<Principal>,
    /// The id of the API key that the caller sent, even if it is revoked or expired.
    pub(crate) api_key: Option<String>,
    /// The event of the same call at the caller's sidecar.
    pub(crate) event: Option<String>,
    /// The call that has waited for this one's approval.
    pub(crate) held: Option<Arc<HeldCall>>,
    /// The reflexes that caused the request; empty if a caller sent it.
    pub lineage: Lineage,
    /// What the call said about its chain. The resulting hop is in the trace context.
    pub presented: Presented,
}

impl CallerFacts {
    pub(super) fn new(principal: Option<Principal>) -> Self {
        let api_key = principal.as_ref().and_then(Principal::api_key);
        Self {
            api_key: api_key.map(str::to_owned),
            principal,
            event: None,
            held: None,
            lineage: Lineage::default(),
            presented: Presented::default(),
        }
    }

    /// The call's event in the process that sent it here, without the receipt after its name.
    pub(crate) fn caller_event(&self) -> Option<&str> {
        match &self.event {
            Some(event) => event.split('.').next(),
            None => self.held.as_ref()?.caller_event.as_deref(),
        }
    }

    /// The event of the call that has waited for this one's approval.
    pub(crate) fn held_event(&self) -> Option<&str> {
        self.held.as_ref().map(|held| held.event.as_str())
    }

    /// The caller's SPIFFE ID; empty if it has none.
    pub(super) fn svid(&self) -> SmolStr {
        self.principal
            .as_ref()
            .map(Principal::shared_svid)
            .unwrap_or_default()
    }

    /// The caller in an audit event of `cluster`.
    pub(super) fn record(&self, cluster: &str) -> Agent {
        match &self.principal {
            Some(principal) => record_of(principal, cluster),
            None => Agent {
                name: UNKNOWN.into(),
                svid: SmolStr::default(),
                cluster: cluster.into(),
            },
        }
    }

    /// The event's record of the chain, unless the call began a request without presenting one.
    pub(super) fn chain(
        &self,
        hop: &Hop,
        cluster: &str,
        outcome: DecisionOutcome,
    ) -> Option<Chain> {
        let delegated = hop.callers.split_first().filter(|(_, via)| !via.is_empty());
        let has_parent = delegated.is_some() || self.presented.is_follow_up;
        if !has_parent && self.presented.invalid.is_none() {
            return None;
        }
        let via = delegated.into_iter().flat_map(|(_, via)| via);
        // A call that is refused with an ended chain shows in the tree of that chain's request.
        let ended = self.presented.ended.as_ref();
        let (request, parent) = match ended.filter(|_| outcome == DecisionOutcome::Denied) {
            Some(ended) if ended.event.is_empty() => (&*ended.request, Some(&ended.request)),
            Some(ended) => (&*ended.request, Some(&ended.event)),
            None => (&*hop.request, hop.parent.as_ref().filter(|_| has_parent)),
        };
        Some(Chain {
            request: request.to_owned(),
            parent: parent.cloned(),
            on_behalf_of: delegated.map(|(origin, _)| record_of(origin, cluster)),
            origin_groups: delegated.map_or_else(Vec::new, |(origin, _)| origin.groups().to_vec()),
            origin_groups_digest: None,
            via: via.map(|agent| agent.svid().to_owned()).collect(),
            invalid: self
                .presented
                .invalid
                .map(|invalid| invalid.code().to_owned()),
            unverified_origin: None,
            seal: delegated.and_then(|_| hop.seal.clone()),
        })
    }
}

fn record_of(principal: &Principal, cluster: &str) -> Agent {
    let home = principal.home_cluster();
    Agent {
        name: principal.name().into(),
        svid: principal.shared_svid(),
        cluster: home.map_or(cluster, |home| &home.name).into(),
    }
}

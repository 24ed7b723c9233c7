//! Carries a request's chain of callers to another cluster, and continues one from there.
//!
//! A cluster names only callers of its own trust domain. With each call it also sends a ticket: the
//! key of that call in its table of open calls, which no agent can use. When the request comes back
//! with the ticket, the cluster takes the earlier callers from that table.

use crate::federation::Federation;
use crate::messages::{Caller, Chain, ClusterCall};
use crate::view::Member;
use kgents_peer::call::PeerCall;
use kgents_ports::delegation::Hop;
use kgents_ports::principal::Principal;
use kgents_ports::trace::TraceContext;
use kgents_types::caller::is_segment;
use kgents_types::{
    DATA_CLASS_HEADER, Failure, FailureKind, McpCall, Operation, SUBJECT_HEADER, is_label,
};
use std::borrow::Cow;

/// The error of a release without chains for a call that has no `caller`.
pub(crate) const NO_CALLER: &str = "missing field `caller`";
/// The largest `delegation.max_depth`.
const CALLERS_MAX: usize = 64;

impl Caller {
    /// Puts its own class in `headers`, if an earlier caller already has the request's.
    pub fn keep_class(self, hop: &Hop, headers: &mut [(String, String)]) {
        let header = headers
            .iter_mut()
            .find(|(name, _)| name == DATA_CLASS_HEADER);
        if let (Some(own), Some((_, class))) = (self.data_class, header)
            && hop
                .callers
                .iter()
                .any(|caller| caller.data_class() == Some(class.as_str()))
        {
            *class = own;
        }
    }
}

impl ClusterCall {
    pub(crate) fn new(caller: &Principal, chain: Option<Chain>, call: PeerCall) -> Self {
        let is_binding =
            |chain: &Chain| chain.cap.is_some() || (chain.is_enforced && chain.ticket.is_some());
        let needs_chain = chain.as_ref().is_some_and(is_binding);
        Self {
            caller: (!needs_chain).then(|| caller.svid().to_owned()),
            chain,
            call,
        }
    }
}

impl Federation {
    /// The chain of a call to `member`, unless the call is the mesh's own. Reserves its share.
    pub(crate) fn chain_for(
        &self,
        member: &Member,
        caller: &Principal,
        trace: &TraceContext,
    ) -> Result<Option<Chain>, Failure> {
        let is_callers =
            |hop: &&Hop| hop.callers.last().map(Principal::svid) == Some(caller.svid());
        let Some(hop) = trace.hop.as_deref().filter(is_callers) else {
            return Ok(None);
        };
        let is_theirs = |caller: &Principal| caller.trust_domain() == member.trust_domain;
        let since = hop.callers.rsplit(is_theirs).next().unwrap_or_default();
        let callers = since
            .iter()
            .filter(|caller| {
                caller.is_identified() && caller.trust_domain() == self.settings.trust_domain
            })
            .map(|caller| Caller {
                svid: caller.svid().to_owned(),
                data_class: caller.data_class().map(str::to_owned),
                conversation: caller.conversation().map(str::to_owned),
            });
        let cap = match trace.token {
            Some(ticket) => self.reserve_share(member, ticket, caller, hop)?,
            None => None,
        };
        Ok(Some(Chain {
            request: hop.request.to_string(),
            parent: hop.parent.clone(),
            depth: hop.depth,
            is_enforced: hop.is_enforced || self.services.exchange.delegation.settings.is_enforced,
            callers: callers.collect(),
            ticket: trace.token,
            returned: hop.cluster_tickets.get(&member.name).copied(),
            cap,
            ancestors: hop.ancestors.clone(),
        }))
    }

    /// The start of the hop of a call from `member`. `chain` has only the earlier callers.
    pub(crate) async fn continue_chain(
        &self,
        member: &Member,
        chain: Chain,
    ) -> Result<Hop, Failure> {
        if !chain.is_well_formed() {
            let message = "the call's chain is too long, or has an invalid event or data class";
            return Err(Failure::new(FailureKind::Malformed, message));
        }
        let mut hop = Hop {
            request: chain.request.into(),
            ..Hop::default()
        };
        if let Some(ticket) = chain.returned {
            let exchange = &self.services.exchange;
            match exchange.call_to_cluster(ticket, &member.name).await {
                // The open call vouches for its callers, so the age of their proof does not matter.
                Ok(call) => {
                    hop = call.next_hop();
                    hop.proven_ms = None;
                }
                // As with an agent's token, the call is then refused or is the sender's own.
                Err(why) => (hop.invalid, hop.is_enforced) = (Some(why), ticket.flags().is_strict),
            }
        }
        for caller in &chain.callers {
            let visitor = self.visitor(member, &caller.svid)?;
            let visitor = visitor.in_conversation(caller.conversation.as_deref());
            let classes = caller.data_class.iter();
            hop.callers
                .push(classes.fold(visitor, |visitor, class| visitor.declaring(class)));
        }
        let earlier = u32::try_from(hop.callers.len()).unwrap_or(u32::MAX);
        hop.depth = hop.depth.max(chain.depth).max(earlier);
        hop.parent = chain.parent.or(hop.parent.take());
        hop.is_enforced |= chain.is_enforced;
        if chain.ancestors.len() > hop.ancestors.len() {
            hop.ancestors = chain.ancestors;
        }
        if let Some(ticket) = chain.ticket {
            hop.cluster_tickets.insert(member.name.clone(), ticket);
        }
        Ok(hop)
    }
}

impl Chain {
    fn is_well_formed(&self) -> bool {
        is_segment(&self.request)
            && self.parent.as_deref().is_none_or(is_segment)
            && self.callers.len().max(self.ancestors.len()) <= CALLERS_MAX
            && self.ancestors.iter().all(|name| is_segment(name))
            && self
                .callers
                .iter()
                .all(|caller| caller.data_class.as_deref().is_none_or(is_label))
    }
}

/// Puts the data class and subject of the caller's whole request in `headers`.
pub(crate) fn declare(headers: &mut Vec<(String, String)>, caller: &Principal) {
    for (name, value) in [
        (DATA_CLASS_HEADER, caller.data_class()),
        (SUBJECT_HEADER, caller.subject()),
    ] {
        if let Some(value) = value {
            headers.retain(|(other, _)| other != name);
            headers.push((name.to_owned(), value.to_owned()));
        }
    }
}

/// Removes `_meta.baggage`, which has the agent's token. Its other members travel as a header.
pub(crate) fn without_baggage(operation: &Operation) -> Cow<'_, Operation> {
    let Operation::Mcp(request) = operation else {
        return Cow::Borrowed(operation);
    };
    let Some(meta) = request.params.member("_meta") else {
        return Cow::Borrowed(operation);
    };
    let meta = meta.amended(&[("baggage", None)]);
    Cow::Owned(Operation::Mcp(McpCall {
        params: request.params.amended(&[("_meta", Some(meta))]),
        ..request.clone()
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_ports::delegation::{Amount, Flags, OpenCalls};
    use kgents_types::{Payload, Target};
    use serde_json::{Value, json};

    /// A call as releases without chains decode it.
    #[derive(Debug, serde::Deserialize)]
    struct EarlierCall {
        caller: String,
    }

    fn agent() -> Principal {
        Principal::parse("spiffe://us/agents/a", "us").unwrap()
    }

    #[test]
    fn an_earlier_release_refuses_only_a_call_whose_cap_or_enforcement_it_would_ignore() {
        let token = Some(OpenCalls::new().unwrap().issue(Flags::default()));
        for (ticket, is_enforced, cap, is_accepted) in [
            (token, false, None, true),
            (None, true, None, true),
            (token, true, None, false),
            (token, false, Some(Amount::UNLIMITED), false),
        ] {
            let call = json!({
                "target": Target::Mesh, "request": {"a2a": ["GetTask", {}]},
                "context": {"traceparent": "", "propagated": []}, "headers": [],
            });
            let call = serde_json::from_str(&call.to_string()).unwrap();
            let chain = Chain {
                ticket,
                is_enforced,
                cap,
                ..Chain::default()
            };
            let sent = Payload::of(&ClusterCall::new(&agent(), Some(chain), call));
            match serde_json::from_slice::<EarlierCall>(sent.as_bytes()) {
                Ok(call) => assert!(is_accepted && call.caller == agent().svid()),
                Err(error) => assert!(!is_accepted && error.to_string().contains(NO_CALLER)),
            }
        }
    }

    #[test]
    fn a_callers_own_class_replaces_the_requests_only_if_that_is_not_lost() {
        for (earlier, expected) in [(vec![agent().declaring("eu")], "secret"), (vec![], "eu")] {
            let hop = Hop {
                callers: earlier,
                ..Hop::default()
            };
            let mut headers = Vec::new();
            declare(&mut headers, &agent().declaring("eu"));
            let caller = Caller {
                svid: String::new(),
                data_class: Some("secret".to_owned()),
                conversation: None,
            };
            caller.keep_class(&hop, &mut headers);
            assert_eq!(
                headers,
                [(DATA_CLASS_HEADER.to_owned(), expected.to_owned())]
            );
        }
    }

    #[test]
    fn an_mcp_request_leaves_without_its_baggage() {
        let request = |meta: Value| {
            Operation::Mcp(McpCall {
                method: "tools/call".to_owned(),
                params: Payload::of(&json!({"_meta": meta})),
                client: Payload::EMPTY,
                session: String::new(),
                mirrored: Vec::new(),
                is_changed: false,
            })
        };
        let received = request(json!({"baggage": "kgents.chain=1", "other": 1}));
        assert_eq!(*without_baggage(&received), request(json!({"other": 1})));
    }
}

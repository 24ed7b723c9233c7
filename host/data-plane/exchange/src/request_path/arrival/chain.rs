//! Finds the chain of callers that a call continues.
//!
//! A chain that is not valid gives no rights. Unless it is damaged, the call goes on as the agent's
//! own, with the chain's data class and subject and under its user's `forbid`s, and `admission` refuses it
//! where that is not allowed. So agents that propagate `baggage` past the end of a call keep working.

use crate::request_path::{AuditContext, Exchange};
use std::sync::Arc;

use kgents_codecs::card::declarations::enforces_delegation;
use kgents_types::{Call, Failure, FailureKind};

use super::declared;
use super::follow_up::continue_task;
use crate::request_path::response::reauthorize::Credential;
use kgents_ports::Catalog;
use kgents_ports::clock::Clock;
use kgents_ports::delegation::{
    Account, Amount, CAP_HEADER, Delegation, End, Ended, Hop, Invalid, OpenCall, PROOF_TTL_MS,
    Role, Settings, Token, UserToken,
};
use kgents_ports::principal::{Declarations, OriginCheck, Principal};
use kgents_types::caller::PrincipalKind;

/// The most caps that one call counts under. Each of them is stored with its audit records.
const CAPS_MAX: usize = 128;

/// What a call's `baggage`, or the previous process, says about its chain.
#[derive(Clone, Debug, Default)]
pub struct Presented {
    /// The token in `baggage`.
    pub token: Option<Token>,
    /// Why the chain was not accepted.
    pub invalid: Option<Invalid>,
    /// The open call that the token refers to.
    pub parent: Option<Arc<OpenCall>>,
    /// The call that a rejected token referred to, if it is known.
    pub ended: Option<Box<Ended>>,
    /// The data classes and the subject of that call, and of the task that this call continues.
    pub inherited: Declarations,
    /// Whether a sidecar must relay the call, because it cannot pass on what the call has inherited.
    pub needs_nucleus: bool,
    /// Whether the call is the original caller's next message to the task of an open request.
    pub is_follow_up: bool,
    /// The `contextId` of the request whose task the original caller continues.
    pub conversation: Option<String>,
    /// What the caller's sidecar has sent as [`Hop::has_own_references`].
    pub has_own_references: bool,
}

impl Exchange {
    /// Returns the start of the call's hop. It has no callers if the call begins a request.
    pub(crate) async fn find_chain(
        &self,
        principal: &Principal,
        credential: &Credential,
        call: &Call,
    ) -> (Hop, Presented) {
        if let Some(hop) = &credential.resumed {
            return (Hop::clone(hop), Presented::default());
        }
        let (mut hop, mut presented) = self.presented_chain(principal, credential, call).await;
        if hop.callers.is_empty()
            && self.delegation.role == Role::Nucleus
            && principal.has_oauth_token()
        {
            let token = credential.token.as_deref();
            hop.user_token = token.map(|token| UserToken(token.into()));
        }
        let sent = credential.peer.as_ref().and_then(|peer| peer.hop.as_ref());
        presented.has_own_references = matches!(sent, Some(Ok(sent)) if sent.has_own_references);
        continue_task(
            &self.delegation,
            &*self.router,
            &*self.catalog,
            principal,
            call,
            &mut hop,
            &mut presented,
        );
        (hop, presented)
    }

    /// The chain of the call's token, or else the one that the previous process has sent.
    async fn presented_chain(
        &self,
        principal: &Principal,
        credential: &Credential,
        call: &Call,
    ) -> (Hop, Presented) {
        let mut presented = Presented::default();
        let mut ended = None;
        match Token::find(&call.propagated) {
            Ok(None) => {}
            Ok(Some(token)) => {
                presented.token = Some(token);
                // Boxed, so that it does not enlarge every call's future.
                match Box::pin(self.open_call(token, principal)).await {
                    Ok(parent) => presented.parent = Some(parent),
                    Err((invalid, known)) => {
                        presented.invalid = Some(invalid);
                        ended = known;
                    }
                }
            }
            Err(invalid) => presented.invalid = Some(invalid),
        }
        if let Some(parent) = &presented.parent {
            return (parent.next_hop(), presented);
        }
        let forwarded = credential.peer.as_ref().and_then(|peer| peer.hop.clone());
        let forwarded =
            forwarded.map(|hop| recognise(&self.delegation, &*self.clock, Hop::clone(&*hop?)));
        let mut hop = match forwarded {
            Some(Ok(mut hop)) if !hop.callers.is_empty() => {
                presented.invalid = hop.invalid.take();
                return (hop, presented);
            }
            Some(Ok(mut first)) => {
                presented.invalid = first.invalid.take().or(presented.invalid);
                first
            }
            Some(Err(invalid)) => {
                presented.invalid = Some(invalid);
                Hop::default()
            }
            None => Hop::default(),
        };
        if let Some(token) = presented.token {
            let ended = ended.or_else(|| self.delegation.calls.ended(token).map(Box::new));
            if presented.invalid == Some(Invalid::Ended) {
                hop.depth = hop
                    .depth
                    .max(ended.as_ref().map_or(0, |ended| ended.depth) + 1);
            }
            presented.inherited = ended
                .as_ref()
                .map(|ended| ended.declarations.clone())
                .unwrap_or_default();
            presented.ended = ended;
        }
        (hop, presented)
    }

    /// The open call of a token, if `principal` got it. An error has the call if that is still open.
    async fn open_call(
        &self,
        token: Token,
        principal: &Principal,
    ) -> Result<Arc<OpenCall>, (Invalid, Option<Box<Ended>>)> {
        let call = self.control.find_call(self, token).await;
        let call = call.ok_or((Invalid::Ended, None))?;
        let checked = if call.callee.is(principal) {
            self.check_open(&call).await
        } else {
            Err(Invalid::Foreign)
        };
        match checked {
            Ok(()) => Ok(call),
            Err(Invalid::Ended) if self.delegation.calls.get(token).is_none() => {
                Err((Invalid::Ended, None))
            }
            Err(invalid) => {
                let end = self
                    .delegation
                    .calls
                    .end_of(&call.hop)
                    .unwrap_or(End::Revoked);
                Err((invalid, Some(Box::new(Ended::of(&call.current_hop(), end)))))
            }
        }
    }

    /// The open call of a ticket, if it went to an agent of `cluster`.
    pub async fn call_to_cluster(
        &self,
        ticket: Token,
        cluster: &str,
    ) -> Result<Arc<OpenCall>, Invalid> {
        let call = self.delegation.calls.get(ticket).ok_or(Invalid::Ended)?;
        if call.callee.cluster() != Some(cluster) {
            return Err(Invalid::Foreign);
        }
        self.check_open(&call).await.map(|()| call)
    }

    async fn check_open(&self, call: &OpenCall) -> Result<(), Invalid> {
        // It stays stored as long as the cancellation does, so that it is refused after a restart too.
        if self.delegation.calls.end_of(&call.hop) == Some(End::Cancelled) {
            return Err(Invalid::Ended);
        }
        let age_ms = self.clock.now_ms().saturating_sub(call.opened_ms);
        let end = if age_ms > self.delegation.settings.age_ms_max {
            End::Revoked
        } else if self.has_finished(call).await {
            End::Finished
        } else if call.is_unchecked() {
            return Err(Invalid::Unchecked);
        } else {
            return Ok(());
        };
        self.delegation.calls.close_as(call.token, end);
        Err(Invalid::Ended)
    }
}

/// Adds what only this nucleus knows to a chain from a sidecar, and checks the age of its proof.
fn recognise(delegation: &Delegation, clock: &dyn Clock, mut hop: Hop) -> Result<Hop, Invalid> {
    let (Some(proven_ms), Some(origin)) = (hop.proven_ms, hop.origin()) else {
        return Ok(hop);
    };
    let age_ms = clock.now_ms().saturating_sub(proven_ms);
    if delegation.role != Role::Nucleus {
        return (age_ms <= PROOF_TTL_MS)
            .then_some(hop)
            .ok_or(Invalid::Ended);
    }
    let tickets = hop.tickets.iter().rev();
    let mut known = tickets.filter_map(|ticket| delegation.calls.get(*ticket));
    let known = known
        .find(|call| call.hop.request == hop.request && hop.callers.starts_with(&call.hop.callers));
    let is_current =
        age_ms <= PROOF_TTL_MS || known.is_some() || origin.kind() == PrincipalKind::Agent;
    if !is_current || age_ms > delegation.settings.age_ms_max {
        return Err(Invalid::Ended);
    }
    hop.user_token = known.and_then(|call| call.user_token());
    Ok(hop)
}

/// Adds the enforcement that the caller's card asks for, and the caps of the mesh and the call.
pub(crate) fn constrain(
    settings: &Settings,
    catalog: &dyn Catalog,
    hop: &mut Hop,
    principal: &Principal,
    call: &Call,
) -> Result<(), Failure> {
    if principal.kind() == PrincipalKind::Agent && !hop.is_enforced {
        let directory = catalog.directory();
        let card = directory.agent(principal.agent_name());
        hop.is_enforced = card.is_some_and(|agent| {
            enforces_delegation(&agent.card.labels) && principal.serves(agent)
        });
    }
    let own = declared::header(call, CAP_HEADER).map(Amount::parse);
    let of_mesh = settings.cap;
    let is_new_here = hop.account.is_none() || principal.home_cluster().is_some();
    for cap in of_mesh
        .filter(|_| is_new_here)
        .into_iter()
        .chain(own.transpose()?)
    {
        // A client that sends its cap with every message would otherwise nest an account each time.
        if let Some(outer) = &hop.account {
            if cap.covers(outer.left().unspent) {
                continue;
            }
            if outer.records().len() >= CAPS_MAX {
                let message = format!("this request has lowered its cap {CAPS_MAX} times");
                let failure = Failure::new(FailureKind::InvalidParams, message);
                return Err(
                    failure.hint(format!("send `{CAP_HEADER}` only with its first message"))
                );
            }
        }
        hop.account = Some(Account::new(cap, hop.account.take()));
    }
    Ok(())
}

/// The caller, on behalf of the earlier callers of `hop`.
pub(crate) fn acting(delegation: &Delegation, principal: Principal, hop: &Hop) -> Principal {
    let check = match delegation.role {
        Role::Outbound => OriginCheck::Elsewhere,
        _ if delegation.settings.is_enforced || hop.is_enforced => OriginCheck::Always,
        _ => OriginCheck::IfLabelled,
    };
    principal.acting_for(&hop.callers, check)
}

/// Completes the hop with its caller and event, and keeps it for the rest of the call.
pub(crate) fn join(
    role: Role,
    context: &mut AuditContext,
    (mut hop, caller): (Hop, Principal),
    presented: Presented,
) {
    // The sender's event may have a receipt after its name.
    let event = match &context.caller.event {
        Some(event) => event.split('.').next().unwrap_or_default().into(),
        None => context.event.clone(),
    };
    hop.traceparent = Some(context.trace.traceparent());
    context.trace.hop = Some(Arc::new(hop.made_by(caller, event)));
    if role == Role::Outbound {
        // The nucleus needs it if the call is relayed. It cannot know the restrictions of a sidecar's
        // ended call, so the call declares them in its headers.
        let end = presented
            .ended
            .as_ref()
            .map(|ended| ended.end)
            .filter(|_| !presented.needs_nucleus);
        context.trace.token = presented.token.map(|token| match end {
            Some(end) if !token.flags().is_from_nucleus => token.relayed(end == End::Finished),
            _ => token,
        });
    }
    context.caller.presented = presented;
}

//! Finds the chain of callers that a call continues.
//!
//! A chain that is not valid gives no rights. Unless it is damaged, the call goes on as the agent's
//! own, and `admission` refuses it where that is not allowed. So agents that propagate `baggage`
//! past the end of a call keep working in a mesh that enforces nothing.

use crate::exchange::{AuditContext, Exchange};
use std::sync::Arc;

use kgents_a2a::card::declarations::enforces_delegation;
use kgents_types::{Call, Failure, Operation, Target};

use super::declared;
use crate::exchange::response::reauthorize::Credential;
use kgents_ports::delegation::{
    Account, Amount, CAP_HEADER, Hop, Invalid, OpenCall, PROOF_TTL_MS, Role, Token, UserToken,
};
use kgents_ports::principal::{OriginCheck, Principal, PrincipalKind};

/// What a call's `baggage`, or the previous process, says about its chain.
#[derive(Clone, Debug, Default)]
pub struct Presented {
    /// The token in `baggage`.
    pub token: Option<Token>,
    /// Why the chain was not accepted.
    pub invalid: Option<Invalid>,
    /// The open call that the token refers to.
    pub parent: Option<Arc<OpenCall>>,
    /// Whether the token's call has ended, and its request was stopped.
    pub is_stopped: bool,
    /// Whether the call is the original caller's next message to the task of an open request.
    pub is_follow_up: bool,
}

impl Exchange {
    /// Returns the start of the call's hop. It has no callers if the call begins a request.
    pub(crate) async fn find_chain(
        &self,
        principal: &Principal,
        credential: &Credential,
        call: &Call,
    ) -> (Hop, Presented) {
        let mut presented = Presented::default();
        if let Some(hop) = &credential.resumed {
            return (Hop::clone(hop), presented);
        }
        match Token::find(&call.propagated) {
            Ok(None) => {}
            Ok(Some(token)) => {
                presented.token = Some(token);
                // Boxed, so that it does not enlarge every call's future.
                match Box::pin(self.open_call(token, principal)).await {
                    Ok(parent) => presented.parent = Some(parent),
                    Err(invalid) => presented.invalid = Some(invalid),
                }
            }
            Err(invalid) => presented.invalid = Some(invalid),
        }
        if let Some(parent) = &presented.parent {
            return (parent.hop.next(), presented);
        }
        let forwarded = credential.peer.as_ref().and_then(|peer| peer.hop.clone());
        let forwarded = forwarded.map(|hop| self.recognise(Hop::clone(&*hop?)));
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
        if let (Some(token), Some(Invalid::Ended)) = (presented.token, presented.invalid) {
            let ended = self.delegation.calls.ended(token);
            let is_stopped = |request| self.delegation.calls.is_stopped(request);
            presented.is_stopped = ended.as_ref().is_some_and(|it| is_stopped(&it.request));
            hop.depth = hop.depth.max(ended.map_or(0, |it| it.depth) + 1);
        }
        if let Some(earlier) = self.earlier_turn(principal, call) {
            presented.is_follow_up = true;
            hop.request.clone_from(&earlier.hop.request);
            hop.parent = Some(earlier.hop.request.clone());
            hop.account = earlier.hop.account.clone().or(hop.account);
        }
        if self.delegation.role == Role::Nucleus && principal.has_oauth_token() {
            let token = credential.token.as_deref();
            hop.user_token = token.map(|token| UserToken(token.into()));
        }
        (hop, presented)
    }

    /// The caller's own earlier message to the task that `call` continues. A task is one request, so
    /// that one stop and one cap cover all its turns.
    fn earlier_turn(&self, principal: &Principal, call: &Call) -> Option<Arc<OpenCall>> {
        let (Operation::SendMessage(message) | Operation::StreamMessage(message)) = &call.operation
        else {
            return None;
        };
        let is_here = self.delegation.role == Role::Nucleus && principal.home_cluster().is_none();
        let task = message.task_id.as_deref().filter(|_| is_here)?;
        let agent = match &call.target {
            Target::Agent(name) => self.router.by_name(name).ok()?.0,
            Target::Mesh => self.owner_of(principal, task).ok()?,
        };
        let earlier = self.delegation.calls.of_task(&agent.name, task)?;
        let is_own = matches!(&*earlier.hop.callers, [only] if only.svid() == principal.svid());
        is_own.then_some(earlier)
    }

    /// The open call of a token, if `principal` got it.
    async fn open_call(
        &self,
        token: Token,
        principal: &Principal,
    ) -> Result<Arc<OpenCall>, Invalid> {
        let call = self.control.find_call(self, token).await;
        let call = call.ok_or(Invalid::Ended)?;
        if !call.callee.is(principal) {
            return Err(Invalid::Foreign);
        }
        self.unless_ended(call).await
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
        self.unless_ended(call).await
    }

    async fn unless_ended(&self, call: Arc<OpenCall>) -> Result<Arc<OpenCall>, Invalid> {
        let age_ms = self.clock.now_ms().saturating_sub(call.opened_ms);
        if age_ms > self.delegation.settings.age_ms_max || self.has_finished(&call).await {
            self.delegation.calls.close(call.token);
            return Err(Invalid::Ended);
        }
        Ok(call)
    }

    /// Adds what only this nucleus knows to a chain from a sidecar, and checks the age of its proof.
    fn recognise(&self, mut hop: Hop) -> Result<Hop, Invalid> {
        let (Some(proven_ms), Some(origin)) = (hop.proven_ms, hop.origin()) else {
            return Ok(hop);
        };
        let age_ms = self.clock.now_ms().saturating_sub(proven_ms);
        if self.delegation.role != Role::Nucleus {
            return (age_ms <= PROOF_TTL_MS)
                .then_some(hop)
                .ok_or(Invalid::Ended);
        }
        let tickets = hop.tickets.iter().rev();
        let mut known = tickets.filter_map(|ticket| self.delegation.calls.get(*ticket));
        let known = known.find(|call| {
            call.hop.request == hop.request && hop.callers.starts_with(&call.hop.callers)
        });
        let is_current =
            age_ms <= PROOF_TTL_MS || known.is_some() || origin.kind() == PrincipalKind::Agent;
        if !is_current || age_ms > self.delegation.settings.age_ms_max {
            return Err(Invalid::Ended);
        }
        hop.user_token = known.and_then(|call| call.hop.user_token.clone());
        Ok(hop)
    }

    /// Adds the enforcement that the caller's card asks for, and the caps of the mesh and the call.
    pub(crate) fn constrain(
        &self,
        hop: &mut Hop,
        principal: &Principal,
        call: &Call,
    ) -> Result<(), Failure> {
        if principal.kind() == PrincipalKind::Agent && !hop.is_enforced {
            let directory = self.catalog.directory();
            let card = directory.agent(principal.agent_name());
            hop.is_enforced = card.is_some_and(|agent| {
                enforces_delegation(&agent.card.labels) && principal.serves(agent)
            });
        }
        let own = declared::header(call, CAP_HEADER).map(Amount::parse);
        let of_mesh = self.delegation.settings.cap;
        let is_new_here = hop.account.is_none() || principal.home_cluster().is_some();
        for cap in of_mesh
            .filter(|_| is_new_here)
            .into_iter()
            .chain(own.transpose()?)
        {
            hop.account = Some(Account::new(cap, hop.account.take()));
        }
        Ok(())
    }

    /// The caller, on behalf of the earlier callers of `hop`.
    pub(crate) fn acting(&self, principal: Principal, hop: &Hop) -> Principal {
        let check = match self.delegation.role {
            Role::Outbound => OriginCheck::Elsewhere,
            _ if self.delegation.settings.is_enforced || hop.is_enforced => OriginCheck::Always,
            _ => OriginCheck::IfLabelled,
        };
        principal.acting_for(&hop.callers, check)
    }

    /// Completes the hop with its caller and event, and keeps it for the rest of the call.
    pub(crate) fn join(
        &self,
        context: &mut AuditContext,
        (hop, caller): (Hop, Principal),
        presented: Presented,
    ) {
        // The sender's event may have a receipt after its name.
        let event = context.caller_event.as_deref().unwrap_or(&context.event);
        let event = event.split('.').next().unwrap_or_default();
        context.trace.hop = Some(Arc::new(hop.made_by(caller, event)));
        if self.delegation.role == Role::Outbound {
            // The nucleus needs it if the call is relayed.
            context.trace.token = presented.token;
        }
        context.presented = presented;
    }
}

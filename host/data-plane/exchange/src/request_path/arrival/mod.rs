//! Authenticates the caller of a request, finds its chain, and opens its interaction.

pub(crate) mod chain;
pub(crate) mod declared;
pub(crate) mod follow_up;
pub(crate) mod shared_session;
mod unauthenticated;
pub(crate) mod unauthenticated_limit;

use crate::request_path::Refusal;
use crate::request_path::admission::chain::check_arriving;
use crate::request_path::admission::{conversation, owner};
use crate::request_path::audit_context::HeldCall;
use crate::request_path::dispatch::Performed;
use crate::request_path::response::reauthorize::Credential;
use crate::request_path::{
    AuditContext, Exchange, InboundCall, Interaction, Peer, Reauthorization, Reply, input,
};
use kgents_codecs::Address;
use kgents_codecs::ingress::names_right_path;
use kgents_ports::delegation::{Hop, Role};
use kgents_ports::lineage::Lineage;
use kgents_ports::principal::Principal;
use kgents_types::{Call, Failure, FailureKind, Operation};
use std::sync::Arc;
use tracing::Instrument;

impl Exchange {
    /// Authenticates the caller, and then serves or refuses its request.
    pub(super) async fn authenticate(&self, inbound: InboundCall) -> Reply {
        let InboundCall {
            call,
            token,
            peer,
            base_url,
        } = inbound;
        if let Some(public) = call
            .as_ref()
            .ok()
            .and_then(|call| self.control.public(call, &base_url))
        {
            return Reply::plain(Ok(public));
        }
        let identified = {
            let _span = tracing::debug_span!("identity.verify").entered();
            match call.as_ref().map(|call| &call.operation) {
                // A push notification acts as the task's owner, for that task only.
                Ok(Operation::Notify(notice)) => self
                    .control
                    .webhook_owner(&notice.secret)
                    .ok_or_else(unknown_webhook),
                _ => self.identify(peer.as_ref(), token.as_deref()),
            }
        };
        let identified = match &call {
            Ok(call) => identified.and_then(|principal| declared::with_data_class(principal, call)),
            Err(_) => identified,
        };
        match (&call, identified) {
            (Ok(call), Ok(principal)) => {
                let caller_event = peer.as_ref().and_then(|peer| peer.event.clone());
                // Her own cluster has authenticated her, and may not know of her removal here.
                if principal.home_cluster().is_some()
                    && let Err(removed) = self.check_caller(&principal)
                {
                    let refusal = Refusal::by_rule(Refusal::REMOVED_USER, removed);
                    // Boxed, so that it does not enlarge every call's future.
                    return Box::pin(self.refuse_forwarded(
                        Some(principal),
                        caller_event,
                        call,
                        refusal,
                    ))
                    .await;
                }
                let credential = Credential {
                    peer,
                    token,
                    ..Credential::default()
                };
                let lineage = Lineage::default();
                self.start_interaction(
                    principal,
                    credential,
                    call,
                    lineage,
                    caller_event,
                    &base_url,
                )
                .await
            }
            (Ok(call), Err(failure)) => {
                // Boxed, so that it does not enlarge every call's future.
                Box::pin(self.refuse_at_rate(None, call, failure)).await
            }
            (Err(failure), _) if names_right_path(failure) => self.refuse(failure.clone()),
            // An unauthenticated caller gets the authentication failure, not the decoding one.
            (Err(_), Err(failure)) => self.refuse(failure),
            (Err(failure), Ok(_)) => self.refuse(failure.clone()),
        }
    }

    /// Authenticates the caller by its connection's certificate, or else by its token.
    pub fn identify(&self, peer: Option<&Peer>, token: Option<&str>) -> Result<Principal, Failure> {
        match peer {
            Some(peer) => {
                peer.revocation.check()?;
                self.identity.check_agent(&peer.who)?;
                Ok(peer.who.clone())
            }
            None => self.identity.identify(token, self.clock.now_ms()),
        }
    }

    /// Serves a request from a caller that is already authenticated.
    pub async fn open_interaction(
        &self,
        principal: Principal,
        call: &Call,
        lineage: Lineage,
        base_url: &Address,
    ) -> Reply {
        self.open(principal, Credential::default(), call, lineage, base_url)
            .await
    }

    /// Like [`Self::open_interaction`], for a call that has waited for approval with its chain.
    pub(super) async fn resume(
        &self,
        principal: Principal,
        resumed: Option<Arc<Hop>>,
        held: Arc<HeldCall>,
        call: &Call,
        lineage: Lineage,
        base_url: &Address,
    ) -> Reply {
        let credential = Credential {
            resumed,
            held: Some(held),
            ..Credential::default()
        };
        self.open(principal, credential, call, lineage, base_url)
            .await
    }

    async fn open(
        &self,
        principal: Principal,
        credential: Credential,
        call: &Call,
        lineage: Lineage,
        base_url: &Address,
    ) -> Reply {
        if let Err(failure) = self.check_caller(&principal) {
            // Boxed, so that it does not enlarge every call's future.
            return Box::pin(self.refuse_at_rate(None, call, failure)).await;
        }
        self.start_interaction(principal, credential, call, lineage, None, base_url)
            .await
    }

    async fn start_interaction(
        &self,
        principal: Principal,
        credential: Credential,
        call: &Call,
        lineage: Lineage,
        caller_event: Option<String>,
        base_url: &Address,
    ) -> Reply {
        if let Err(failure) = self.control.check_caller(&principal) {
            // Boxed, so that it does not enlarge every call's future.
            return Box::pin(self.refuse_at_rate(Some(principal), call, failure)).await;
        }
        let (mut hop, mut presented) = self.find_chain(&principal, &credential, call).await;
        let (caller, declaring) =
            follow_up::inherit(self.delegation.role, principal, call, &mut presented);
        let call = declaring.as_deref().unwrap_or(call);
        let caller = conversation::find(
            &*self.catalog,
            self.delegation.role,
            caller,
            call,
            &mut hop,
            presented.conversation.as_deref(),
        );
        let constrained = chain::constrain(
            &self.delegation.settings,
            &*self.catalog,
            &mut hop,
            &caller,
            call,
        );
        let principal = chain::acting(&self.delegation, caller.clone(), &hop);
        hop.has_user_limit = self
            .budget
            .user_limit(&principal, self.clock.now_ms())
            .is_some();
        hop.has_own_references = self.delegation.role == Role::Outbound
            && owner::has_own_references(&*self.catalog, &principal, call);
        let mut interaction = self.begin(&principal, call, &hop);
        interaction.context.caller.lineage = lineage;
        interaction.context.caller.event = caller_event;
        interaction.context.caller.held.clone_from(&credential.held);
        chain::join(
            self.delegation.role,
            &mut interaction.context,
            (hop, caller),
            presented,
        );
        log_authenticated(&interaction.context, &principal, &credential);
        let mut ready = self
            .check_arrival(&mut interaction, credential, call)
            .and(constrained);
        let span = interaction.context.log_span();
        if let Some(subject) = principal.subject() {
            let context = &mut interaction.context;
            let noting =
                declared::note_subject(&*self.audit, &*self.control, context, subject, call);
            ready = ready.and(noting.await);
        }
        if let Err(failure) = ready {
            let code = failure.kind.code();
            span.in_scope(|| tracing::debug!(code, "refused a call before admission"));
            return interaction.finish(Err(failure)).await;
        }
        if let Operation::Infer(request) = &call.operation
            && !self.control.performs_all(self, &interaction.context, call)
            && let Some(inference) = self.control.inference()
        {
            return inference
                .serve(interaction, principal, call, request)
                .instrument(span)
                .await;
        }
        let performing = self.enforce_deadline(&mut interaction, call, base_url);
        match performing.instrument(span).await {
            Performed::Reply(reply) => reply,
            Performed::Events(events) => self.relay(interaction, events, call),
        }
    }

    fn begin(&self, principal: &Principal, call: &Call, hop: &Hop) -> Interaction {
        let input_hash = self.audit.input_hash(input(&call.operation));
        let principal = Some(principal.clone());
        let now_ms = self.clock.now_ms();
        let parent = hop.traceparent.as_deref();
        let random = self.random.as_ref();
        let context = AuditContext::open(call, parent, principal, input_hash, now_ms, random);
        Interaction::begin(self, context)
    }

    /// Gives a new interaction its credential. Fails if its session is stale, or its chain is refused.
    fn check_arrival(
        &self,
        interaction: &mut Interaction,
        credential: Credential,
        call: &Call,
    ) -> Result<(), Failure> {
        if let Some(activity) = &mut interaction.context.timing.activity
            && let Some(forwarded) = credential
                .peer
                .as_ref()
                .and_then(|peer| peer.activity.as_ref())
        {
            activity.clone_from(forwarded);
        }
        interaction.reflex_state.is_resumed = credential.held.is_some();
        let ready = if credential.is_stale {
            Err(interaction.refuse(shared_session::refusal(call)))
        } else {
            Ok(())
        };
        interaction.reauthorization =
            Reauthorization::of(self, &interaction.context, call, credential);
        match check_arriving(self.delegation.role, &interaction.context) {
            Ok(()) => ready,
            Err(refusal) => Err(interaction.refuse(refusal)),
        }
    }
}

fn log_authenticated(context: &AuditContext, principal: &Principal, credential: &Credential) {
    tracing::debug!(
        event = %context.event,
        caller_event = context.caller.caller_event(),
        held_event = context.caller.held_event(),
        approval = credential.held.as_ref().map(|held| held.approval.as_str()),
        method = context.action.method.label(),
        caller = &*principal.display_name(),
        kind = principal.kind().name(),
        credential = credential.name(),
        api_key = principal.api_key(),
        on_behalf_of = principal.chain().map(|chain| chain.origin.display_name()).as_deref(),
        invalid_chain = context.caller.presented.invalid.map(|invalid| invalid.code()),
        "authenticated a caller"
    );
}

/// The failure for a push notification whose secret matches no task.
pub fn unknown_webhook() -> Failure {
    let message = "unknown notification URL";
    Failure::new(FailureKind::Unauthenticated, message).hint(
        "a notification URL is valid for one task, and only while that task has a push \
             notification config",
    )
}

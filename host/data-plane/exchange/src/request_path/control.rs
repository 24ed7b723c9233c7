//! The port to the control plane, which serves the mesh's own operations. It is not in `ports`
//! because those operations call back into the exchange, to be authorized and audited like any
//! other call.

use super::interaction::Interaction;
use super::{AuditContext, Done, Exchange, Reply};
use futures_util::future::BoxFuture;
use kgents_codecs::Address;
use kgents_directory::Agent;
use kgents_ports::delegation::{OpenCall, Token, UserToken};
use kgents_ports::principal::Principal;
use kgents_ports::trace::TraceContext;
use kgents_ports::{Route, Upstream};
use kgents_types::{Call, Failure, InferenceCall, Message, Payload};
use std::sync::Arc;

/// A caller's request for push notifications about a task.
pub struct PushRequest<'a> {
    /// The caller.
    pub who: &'a Principal,
    /// The agent that runs the task.
    pub agent: &'a Arc<Agent>,
    /// The caller's push notification config.
    pub config: &'a Payload,
    /// The trace of the request.
    pub trace: &'a TraceContext,
}

/// Counters that grow with every change, for MCP clients that subscribe to resources.
#[derive(Clone, Copy, Debug, Default)]
pub struct ChangeCounts {
    /// Changes of agent health.
    pub health: u64,
    /// Emitted pheromones.
    pub pheromones: u64,
}

/// Calls language models.
pub trait Inference: Send + Sync {
    /// Admits, forwards and settles `call`, whose operation is `request`. It takes ownership of the
    /// interaction, because it must record the usage even after the caller has disconnected.
    fn serve<'a>(
        self: Arc<Self>,
        interaction: Interaction,
        principal: Principal,
        call: &'a Call,
        request: &'a InferenceCall,
    ) -> BoxFuture<'a, Reply>;
}

/// Serves cards, the REST API, built-in agents and push notifications.
pub trait ControlPlane: Send + Sync {
    /// Returns the document that `call` requests, if it can be read without authentication.
    fn public(&self, call: &Call, base_url: &Address) -> Option<Payload>;

    /// The owner of the task whose webhook has this secret, if there is one.
    fn webhook_owner(&self, secret: &str) -> Option<Principal>;

    /// Checks that this process takes requests from a caller at all. A refusal is audited only up to
    /// a rate, so that the caller cannot fill the audit log.
    ///
    /// # Errors
    /// The caller's response.
    fn check_caller(&self, _caller: &Principal) -> Result<(), Failure> {
        Ok(())
    }

    /// Whether this call goes to [`Self::perform`], whatever its operation is. A sidecar does this if
    /// only the nucleus can decide it.
    fn performs_all(&self, _exchange: &Exchange, _context: &AuditContext, _call: &Call) -> bool {
        false
    }

    /// The open call that a token refers to.
    fn find_call<'a>(
        &'a self,
        exchange: &'a Exchange,
        token: Token,
    ) -> BoxFuture<'a, Option<Arc<OpenCall>>> {
        Box::pin(exchange.delegation.calls.find(token))
    }

    /// Notes a call whose agent will get a token. Its intent is written next.
    fn call_opened(&self, _call: &Arc<OpenCall>) {}

    /// Notes that a task has finished, or when it was cancelled. Either ends its chains.
    fn task_ended(&self, _agent: &str, _task: &str, _cancelled_ms: Option<u64>) {}

    /// Notes the token with which a user has asked for their task.
    fn task_renewed(&self, _agent: &str, _task: &str, _user: &Principal, _token: &UserToken) {}

    /// In a sidecar: its own agent, and the client that reaches it.
    fn served(&self) -> Option<(Arc<dyn Upstream>, Arc<Agent>)> {
        None
    }

    /// The keys of data subjects.
    fn subjects(&self) -> Option<&kgents_audit::subjects::Subjects> {
        None
    }

    /// The calls that wait for approval. Only the nucleus has them.
    fn approvals(&self) -> Option<Arc<kgents_approvals::Approvals>> {
        None
    }

    /// Has the nucleus serve a call, if this process can relay to one.
    fn relay<'a>(
        &'a self,
        _exchange: &'a Exchange,
        _interaction: &'a mut Interaction,
        _call: &'a Call,
    ) -> Option<BoxFuture<'a, Result<Done, Failure>>> {
        None
    }

    /// The language model gateway. Without one, model calls go to [`Self::perform`].
    fn inference(&self) -> Option<Arc<dyn Inference>> {
        None
    }

    /// Performs an operation that is not simply forwarded to an agent: an admin operation, or
    /// anything that involves push notifications.
    fn perform<'a>(
        &'a self,
        exchange: &'a Exchange,
        interaction: &'a mut Interaction,
        principal: &'a Principal,
        call: &'a Call,
        base_url: &'a Address,
    ) -> BoxFuture<'a, Result<Done, Failure>>;

    /// Passes the message of `call` to the named built-in agent.
    fn builtin<'a>(
        &'a self,
        exchange: &'a Exchange,
        interaction: &'a mut Interaction,
        principal: &'a Principal,
        name: &'a str,
        message: &'a Message,
        call: &'a Call,
    ) -> BoxFuture<'a, Result<Done, Failure>>;

    /// Starts push notifications for the task in a response that arrived after its caller left.
    fn notify<'a>(
        &'a self,
        exchange: &'a Exchange,
        request: PushRequest<'a>,
        answer: &'a Payload,
    ) -> BoxFuture<'a, Result<(), Failure>>;

    /// Remembers the routing decision of audit event `event`, so that feedback can refer to it.
    fn routed(&self, event: &str, principal: &Principal, text: &str, route: &Route);

    /// The current change counters.
    fn changes(&self) -> ChangeCounts;
}

impl Exchange {
    /// Returns an exchange with some other ports. It shares the rest, the rate limits, the stream
    /// checks and the shutdown state with this one.
    #[must_use]
    pub fn with_ports(&self, replace: impl FnOnce(&mut super::Parts)) -> Self {
        let mut inner = super::Inner::clone(&self.0);
        replace(&mut inner.parts);
        Self(Arc::new(inner))
    }
}

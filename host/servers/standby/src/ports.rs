//! The other ports of an attempt. Each reads the view, asks the leader, or leaves the call to it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, ready};
use kgents_codecs::Address;
use kgents_directory::{Agent, Directory, QueryEmbedding, unknown};
use kgents_exchange::{
    AuditContext, ChangeCounts, ControlPlane, Done, Exchange, Inference, Interaction, PushRequest,
};
use kgents_ports::delegation::{OpenCall, Token, UserToken};
use kgents_ports::ownership::{Owned, TaskOwner};
use kgents_ports::principal::Principal;
use kgents_ports::{
    Budget, Catalog, Identity, InterceptedCall, Interceptor, LimitedCall, Reservation,
    ResponseRules, Route, RouteRequest, Router, RuleDenial, Throttled, Verdict,
};
use kgents_types::audit::RoutingMethod;
use kgents_types::{Call, Failure, FailureKind, Message, Operation, Payload, Target};

use crate::attempt::Attempt;
use crate::messages::{ChainChange, Note, Question, Request, Routed};

/// How often the token of an open stream is checked. Revocation is promised within five seconds.
const VERIFY_EVERY: Duration = Duration::from_secs(2);
/// How long a thread waits for the leader. The request is then tried again.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

impl Attempt {
    fn for_leader<'a, T: Send + 'a>(
        &self,
        reason: &'static str,
    ) -> BoxFuture<'a, Result<T, Failure>> {
        Box::pin(ready(Err(self.leave_to_leader(reason))))
    }

    /// Returns the last known state of the token, and has it checked again if that is due.
    fn check_token(&self, at_ms: Option<u64>) -> Result<(), Failure> {
        let mut credential = self.credential.lock();
        if credential.checked.elapsed() >= VERIFY_EVERY {
            credential.checked = Instant::now();
            let link = Arc::clone(&self.shared.link);
            let credential = Arc::clone(&self.credential);
            let token = self.tracker.basis.token.clone();
            self.shared.runtime.spawn(async move {
                let request = Request::Identify { token, at_ms };
                // A new leader cannot verify some tokens until it has loaded their issuer's keys.
                if let Some(Err(failure)) = link.ask_once::<Principal>(&request).await
                    && failure.kind != FailureKind::Unavailable
                {
                    credential.lock().failure = Some(failure);
                }
            });
        }
        credential.failure.clone().map_or(Ok(()), Err)
    }

    /// Ends the attempt if a reflex or a rate limit of the leader applies.
    fn leaders_rule(&self, agent: Option<&str>, seen: &InterceptedCall<'_>) -> Option<RuleDenial> {
        let rules = &self.shared.view.rules;
        let applies = match seen.call.operation {
            Operation::Infer(_) => rules.models_need_leader(seen.who),
            _ => rules.need_leader(agent, seen.who),
        };
        applies.then(|| RuleDenial {
            reflex: "leader".into(),
            reason: self
                .leave_to_leader("a reflex or a rate limit runs only at the leader")
                .message,
        })
    }
}

impl Identity for Attempt {
    fn identify(&self, token: Option<&str>, at_ms: u64) -> Result<Principal, Failure> {
        let basis = &self.tracker.basis;
        if token != basis.token.as_deref() {
            return Err(self.leave_to_leader("the call has a second token"));
        }
        self.check_token(Some(at_ms))?;
        Ok(basis.principal.clone())
    }

    fn check_api_key(&self, _id: &str, _now_ms: u64) -> Result<(), Failure> {
        self.check_token(None)
    }
}

impl Budget for Attempt {
    fn quote(&self, _principal: &Principal, agent: &Agent) -> Reservation {
        Reservation {
            tokens: agent.reserve_tokens(),
            ..Reservation::default()
        }
    }
}

impl Catalog for Attempt {
    fn directory(&self) -> Arc<Directory> {
        self.shared.view.directory.load_full()
    }

    fn question(&self, _text: &str) -> QueryEmbedding {
        self.leave_to_leader("only the leader has the encoder");
        QueryEmbedding::default()
    }

    fn has_encoder(&self) -> bool {
        false
    }

    fn encoder_failure(&self) -> Option<&'static str> {
        None
    }

    fn encoder(&self) -> Option<&str> {
        None
    }

    fn fallback(&self) -> Option<&str> {
        None
    }

    fn records(&self, caller: &str, task: &str) -> Result<Vec<TaskOwner>, Failure> {
        let key = (caller.to_owned(), task.to_owned());
        if let Some(owners) = self.owners.lock().get(&key) {
            return Ok(owners.clone());
        }
        let shared = &self.shared;
        let (caller, task) = key.clone();
        let request = Request::Owners { caller, task };
        let answered = shared.lookups.try_acquire().ok().and_then(|_permit| {
            let asking = async {
                tokio::time::timeout(LOOKUP_TIMEOUT, shared.link.ask_once(&request)).await
            };
            tokio::task::block_in_place(|| shared.runtime.block_on(asking)).ok()?
        });
        let owners: Vec<TaskOwner> = answered
            .ok_or_else(|| self.retry("the leader has not named the owners of a task"))??;
        self.owners.lock().insert(key, owners.clone());
        Ok(owners)
    }

    fn owned(&self, _caller: &str) -> Result<Owned, Failure> {
        Err(self.leave_to_leader("only the leader lists tasks"))
    }

    fn own(&self, owner: &TaskOwner) -> bool {
        self.note(Note::Owner(owner.clone()));
        true
    }
}

impl Router for Attempt {
    fn by_name(&self, name: &str) -> Result<(Arc<Agent>, RoutingMethod, f32), Failure> {
        let agent = self.directory().agent(name).cloned();
        Ok((
            agent.ok_or_else(|| unknown(name))?,
            RoutingMethod::Exact,
            1.0,
        ))
    }

    fn route<'a>(
        self: Arc<Self>,
        principal: &'a Principal,
        request: &'a RouteRequest<'a>,
    ) -> BoxFuture<'a, Result<Route, Failure>> {
        let question = Request::Route(Question {
            principal: principal.clone(),
            text: request.text.to_owned(),
            context: request.context.map(str::to_owned),
            rule: request
                .rule
                .map(|rule| (rule.name.to_owned(), rule.agent.to_owned())),
            event: request.event.to_owned(),
            without: request.without.map(str::to_owned),
            files: request.files.to_vec(),
        });
        Box::pin(async move {
            let routed: Option<Routed> = self.shared.link.ask(&question).await?;
            let routed = routed
                .ok_or_else(|| self.leave_to_leader("the mesh has agents of other clusters"))?;
            let route = routed.route(&self.directory());
            route.ok_or_else(|| self.retry("the view lacks the agent that the leader chose"))
        })
    }
}

impl Interceptor for Attempt {
    fn run_pre_route_rules(&self, seen: &InterceptedCall<'_>) -> Verdict {
        let agent = match &seen.call.target {
            Target::Agent(name) => Some(name.as_str()),
            Target::Mesh => None,
        };
        match self.leaders_rule(agent, seen) {
            None => self.shared.view.rules.reflexes.run_pre_route_rules(seen),
            Some(denial) => denial.into(),
        }
    }

    fn run_post_route_rules(
        &self,
        seen: &InterceptedCall<'_>,
        agent: &str,
        skill: Option<String>,
    ) -> Verdict {
        let reflexes = &self.shared.view.rules.reflexes;
        match self.leaders_rule(Some(agent), seen) {
            None => reflexes.run_post_route_rules(seen, agent, skill),
            Some(denial) => denial.into(),
        }
    }

    fn needs_tool(&self, who: &Principal, call: &Call, agent: &str) -> bool {
        self.shared.view.rules.reflexes.needs_tool(who, call, agent)
    }

    fn response_rules(
        &self,
        seen: &InterceptedCall<'_>,
        agent: Option<&str>,
    ) -> Option<Box<dyn ResponseRules>> {
        self.shared.view.rules.reflexes.response_rules(seen, agent)
    }

    /// A reflex that reads the skill runs at the leader.
    fn needs_skill(&self, _who: &Principal, _call: &Call, _agent: &str) -> bool {
        false
    }

    /// A call that a limit applies to has gone to the leader by now.
    fn check_rate_limit(
        &self,
        _call: LimitedCall<'_>,
        _caller: &Principal,
    ) -> Result<(), Throttled> {
        Ok(())
    }
}

impl ControlPlane for Attempt {
    fn public(&self, _call: &Call, _base_url: &Address) -> Option<Payload> {
        None
    }

    fn webhook_owner(&self, _secret: &str) -> Option<Principal> {
        self.leave_to_leader("only the leader has the webhooks");
        None
    }

    /// Only the leader has the account of a request's cap.
    fn performs_all(&self, _exchange: &Exchange, context: &AuditContext, call: &Call) -> bool {
        let hop = context.trace.hop.as_ref();
        let continues_task = matches!(
            &call.operation,
            Operation::SendMessage(message) | Operation::StreamMessage(message)
                if message.task_id.is_some()
        );
        continues_task
            || context.caller.presented.token.is_some()
            || hop.is_some_and(|hop| hop.account.is_some())
    }

    /// Drops the attempt at once, so that not even a refusal is decided without the chain.
    fn find_call<'a>(
        &'a self,
        _exchange: &'a Exchange,
        _token: Token,
    ) -> BoxFuture<'a, Option<Arc<OpenCall>>> {
        self.leave_to_leader("the call continues a chain");
        Box::pin(ready(None))
    }

    fn call_opened(&self, call: &Arc<OpenCall>) {
        self.announcer.lock().open(Arc::clone(call));
    }

    fn task_ended(&self, agent: &str, task: &str, cancelled_ms: Option<u64>) {
        self.announcer.lock().change_task(ChainChange::TaskEnded {
            agent: agent.to_owned(),
            task: task.to_owned(),
            cancelled_ms,
        });
    }

    fn task_renewed(&self, agent: &str, task: &str, user: &Principal, token: &UserToken) {
        self.announcer.lock().change_task(ChainChange::TaskRenewed {
            agent: agent.to_owned(),
            task: task.to_owned(),
            user: user.clone(),
            token: token.0.to_string(),
        });
    }

    fn subjects(&self) -> Option<&kgents_audit::subjects::Subjects> {
        self.leave_to_leader("only the leader has the keys of data subjects");
        None
    }

    fn approvals(&self) -> Option<Arc<kgents_approvals::Approvals>> {
        self.leave_to_leader("only the leader has the approvals");
        None
    }

    fn relay<'a>(
        &'a self,
        _exchange: &'a Exchange,
        _interaction: &'a mut Interaction,
        _call: &'a Call,
    ) -> Option<BoxFuture<'a, Result<Done, Failure>>> {
        Some(self.for_leader("the call has a task, a chain or a cap"))
    }

    fn inference(&self) -> Option<Arc<dyn Inference>> {
        Some(Arc::clone(&self.shared.inference))
    }

    fn perform<'a>(
        &'a self,
        _exchange: &'a Exchange,
        _interaction: &'a mut Interaction,
        _principal: &'a Principal,
        _call: &'a Call,
        _base_url: &'a Address,
    ) -> BoxFuture<'a, Result<Done, Failure>> {
        self.for_leader("the call is an operation of the mesh")
    }

    fn builtin<'a>(
        &'a self,
        _exchange: &'a Exchange,
        _interaction: &'a mut Interaction,
        _principal: &'a Principal,
        _name: &'a str,
        _message: &'a Message,
        _call: &'a Call,
    ) -> BoxFuture<'a, Result<Done, Failure>> {
        self.for_leader("the call is for a built-in agent")
    }

    fn notify<'a>(
        &'a self,
        _exchange: &'a Exchange,
        _request: PushRequest<'a>,
        _answer: &'a Payload,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        self.for_leader("the call asks for push notifications")
    }

    /// The leader has remembered the decision that it made.
    fn routed(&self, _event: &str, _principal: &Principal, _text: &str, _route: &Route) {}

    fn changes(&self) -> ChangeCounts {
        ChangeCounts::default()
    }
}

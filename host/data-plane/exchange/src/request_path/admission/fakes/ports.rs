//! The fake ports. By default each allows a call. A method that no step may use is unimplemented.

use super::{AGENT, agent};
use crate::request_path::{ChangeCounts, ControlPlane, Done, Exchange, Interaction, PushRequest};
use futures_util::future::BoxFuture;
use kgents_audit::{AgentAuditEvent, Intent};
use kgents_codecs::Address;
use kgents_directory::{
    Agent, Directory, Freshness, KeywordsOnly, QueryEmbedding, RefetchResult, unknown,
};
use kgents_ports::ownership::{Owned, TaskOwner, caller};
use kgents_ports::principal::Principal;
use kgents_ports::trace::TraceContext;
use kgents_ports::{
    Action, Answer, Audit, Budget, CallContext, Catalog, Effects, Identity, InterceptedCall,
    Interceptor, LimitedCall, LogPosition, Policy, PolicyDecision, PolicyRequest, Reservation,
    ResponseRules, Route, RouteRequest, Router, Throttled, Upstream, Verdict,
};
use kgents_types::audit::RoutingMethod;
use kgents_types::{Call, Failure, FailureKind, Message, Operation, Payload};
use parking_lot::Mutex;
use serde_json::json;
use smol_str::SmolStr;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

fn fail_if(condition: bool, kind: FailureKind) -> Result<(), Failure> {
    if condition {
        Err(Failure::new(kind, "refused by a fake"))
    } else {
        Ok(())
    }
}

/// Allows everything but one action, which the policy `no` forbids.
#[derive(Default)]
pub struct FakePolicy(pub Option<Action>);

impl Policy for FakePolicy {
    fn judge(
        &self,
        _: &Principal,
        requests: &[PolicyRequest<'_>],
    ) -> Result<Vec<PolicyDecision>, Failure> {
        let decide = |request: &PolicyRequest<'_>| {
            let allowed = Some(request.action) != self.0;
            PolicyDecision {
                allowed,
                policy: if allowed { "yes" } else { "no" }.into(),
                ..PolicyDecision::none()
            }
        };
        Ok(requests.iter().map(decide).collect())
    }

    fn generation(&self) -> u64 {
        unimplemented!()
    }

    fn digest(&self) -> [u8; 32] {
        unimplemented!()
    }
}

/// Has one agent, and these ownership records.
#[derive(Default)]
pub struct FakeCatalog(pub Vec<TaskOwner>);

impl Catalog for FakeCatalog {
    fn directory(&self) -> Arc<Directory> {
        let built = Directory::build(1, vec![Arc::new(agent())], &KeywordsOnly);
        Arc::new(built.unwrap().directory)
    }

    fn records(&self, caller: &str, task: &str) -> Result<Vec<TaskOwner>, Failure> {
        let is_wanted = |record: &&TaskOwner| record.caller == caller && record.task == task;
        Ok(self.0.iter().filter(is_wanted).cloned().collect())
    }

    fn question(&self, _: &str) -> QueryEmbedding {
        unimplemented!()
    }

    fn has_encoder(&self) -> bool {
        unimplemented!()
    }

    fn encoder_failure(&self) -> Option<&'static str> {
        unimplemented!()
    }

    fn encoder(&self) -> Option<&str> {
        unimplemented!()
    }

    fn fallback(&self) -> Option<&str> {
        unimplemented!()
    }

    fn owned(&self, _: &str) -> Result<Owned, Failure> {
        unimplemented!()
    }

    fn own(&self, _: &TaskOwner) -> bool {
        unimplemented!()
    }
}

/// Routes every message to the catalog's agent, or to none.
#[derive(Default)]
pub struct FakeRouter {
    pub finds_nobody: bool,
}

impl Router for FakeRouter {
    fn by_name(&self, name: &str) -> Result<(Arc<Agent>, RoutingMethod, f32), Failure> {
        if name == AGENT {
            Ok((Arc::new(agent()), RoutingMethod::Exact, 1.0))
        } else {
            Err(unknown(name))
        }
    }

    fn route<'a>(
        self: Arc<Self>,
        _: &'a Principal,
        _: &'a RouteRequest<'a>,
    ) -> BoxFuture<'a, Result<Route, Failure>> {
        Box::pin(ready(Ok(Route {
            agent: (!self.finds_nobody).then(|| Arc::new(agent())),
            method: RoutingMethod::Search,
            confidence: 0.5,
            is_pinned: false,
            fallback: false,
            reason: String::new(),
            alternatives: Vec::new(),
            instead_of: None,
            denied: None,
            ambiguous: Vec::new(),
            encoder: None,
            degraded: None,
        })))
    }
}

/// Gives the same verdict before and after routing.
#[derive(Default)]
pub struct FakeInterceptor {
    pub verdict: Verdict,
    pub throttled: Option<Throttled>,
}

impl Interceptor for FakeInterceptor {
    fn store_masked_values(
        &self,
    ) -> Option<futures_util::future::BoxFuture<'_, Result<(), Failure>>> {
        let failure = Failure::new(kgents_types::FailureKind::Unavailable, "the disk is full");
        Some(Box::pin(std::future::ready(Err(failure))))
    }

    fn run_pre_route_rules(&self, _: &InterceptedCall<'_>) -> Verdict {
        self.verdict.clone()
    }

    fn run_post_route_rules(&self, _: &InterceptedCall<'_>, _: &str, _: Option<String>) -> Verdict {
        self.verdict.clone()
    }

    fn needs_skill(&self, _: &Principal, _: &Call, _: &str) -> bool {
        false
    }

    fn needs_tool(&self, _: &Principal, _: &Call, _: &str) -> bool {
        false
    }

    fn check_rate_limit(&self, _: LimitedCall<'_>, _: &Principal) -> Result<(), Throttled> {
        self.throttled.clone().map_or(Ok(()), Err)
    }

    fn response_rules(
        &self,
        _: &InterceptedCall<'_>,
        _: Option<&str>,
    ) -> Option<Box<dyn ResponseRules>> {
        unimplemented!()
    }
}

#[derive(Default)]
pub struct FakeIdentity {
    pub is_user_removed: bool,
    pub is_key_revoked: bool,
}

impl Identity for FakeIdentity {
    fn check_user(&self, _: &Principal) -> Result<(), Failure> {
        fail_if(self.is_user_removed, FailureKind::Unauthenticated)
    }

    fn check_api_key(&self, _: &str, _: u64) -> Result<(), Failure> {
        fail_if(self.is_key_revoked, FailureKind::Unauthenticated)
    }

    fn identify(&self, _: Option<&str>, _: u64) -> Result<Principal, Failure> {
        unimplemented!()
    }
}

/// Quotes 500 tokens for every call.
pub struct FakeBudget;

impl Budget for FakeBudget {
    fn quote(&self, principal: &Principal, _: &Agent) -> Reservation {
        let account = SmolStr::from(caller(principal));
        Reservation {
            consumer: account.clone(),
            account,
            tokens: 500,
            cost_micros: 0,
            namespace: None,
            user_accounts: Vec::new(),
        }
    }
}

#[derive(Default)]
pub struct FakeAudit {
    /// The failure of every intent.
    pub refusal: Option<FailureKind>,
    /// The reservation of each intent.
    pub intents: Mutex<Vec<Option<Reservation>>>,
    /// Whether a call has waited for durability.
    pub was_awaited: AtomicBool,
}

impl Audit for FakeAudit {
    fn intend(&self, _: Intent, reservation: Option<Reservation>) -> Result<LogPosition, Failure> {
        if let Some(kind) = self.refusal {
            return Err(Failure::new(kind, "refused by a fake"));
        }
        self.intents.lock().push(reservation);
        Ok(LogPosition::START)
    }

    fn durable(&self, _: LogPosition) -> BoxFuture<'_, Result<(), Failure>> {
        self.was_awaited.store(true, Ordering::Relaxed);
        Box::pin(ready(Ok(())))
    }

    fn input_hash(&self, input: &[u8]) -> SmolStr {
        hex::encode(input).into()
    }

    fn conclude(&self, _: AgentAuditEvent, _: Effects) -> Result<LogPosition, Failure> {
        unimplemented!()
    }
}

/// Every server has the one tool `fold`.
#[derive(Default)]
pub struct FakeUpstream {
    pub needs_login: bool,
}

impl Upstream for FakeUpstream {
    fn check_connection(
        &self,
        _: &Agent,
        _: &Operation,
        _: &TraceContext,
    ) -> Result<Option<u64>, Failure> {
        fail_if(self.needs_login, FailureKind::Denied).map(|()| None)
    }

    fn offer(&self, _: &Agent) -> Option<Payload> {
        Some(Payload::of(&json!({ "tools": [{ "name": "fold" }] })))
    }

    fn read_offer<'a>(&'a self, agent: &'a Agent) -> BoxFuture<'a, Result<Payload, Failure>> {
        Box::pin(ready(Ok(self.offer(agent).unwrap())))
    }

    fn send_operation<'a>(
        &'a self,
        _: &'a Agent,
        _: &'a Operation,
        _: &'a CallContext<'a>,
    ) -> BoxFuture<'a, Result<Answer, Failure>> {
        unimplemented!()
    }

    fn admits(&self, _: &str) -> Result<(), Failure> {
        unimplemented!()
    }

    fn fetch_card<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Payload, Failure>> {
        unimplemented!()
    }

    fn fetch_newer<'a>(&'a self, _: &'a str, _: &'a Freshness) -> BoxFuture<'a, RefetchResult> {
        unimplemented!()
    }

    fn fetch_server<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Payload, Failure>> {
        unimplemented!()
    }

    fn offers(&self) -> u64 {
        unimplemented!()
    }

    fn offer_changed<'a>(&'a self, _: &'a Agent) -> BoxFuture<'a, ()> {
        unimplemented!()
    }

    fn keep_servers(&self, _: &[Arc<Agent>]) {
        unimplemented!()
    }

    fn release(&self, _: &str) {
        unimplemented!()
    }

    fn close_servers(&self) -> BoxFuture<'_, ()> {
        unimplemented!()
    }
}

/// Has no approvals, and forgets routing decisions.
pub struct FakeControl;

impl ControlPlane for FakeControl {
    fn routed(&self, _: &str, _: &Principal, _: &str, _: &Route) {}

    fn public(&self, _: &Call, _: &Address) -> Option<Payload> {
        unimplemented!()
    }

    fn webhook_owner(&self, _: &str) -> Option<Principal> {
        unimplemented!()
    }

    fn perform<'a>(
        &'a self,
        _: &'a Exchange,
        _: &'a mut Interaction,
        _: &'a Principal,
        _: &'a Call,
        _: &'a Address,
    ) -> BoxFuture<'a, Result<Done, Failure>> {
        unimplemented!()
    }

    fn builtin<'a>(
        &'a self,
        _: &'a Exchange,
        _: &'a mut Interaction,
        _: &'a Principal,
        _: &'a str,
        _: &'a Message,
        _: &'a Call,
    ) -> BoxFuture<'a, Result<Done, Failure>> {
        unimplemented!()
    }

    fn notify<'a>(
        &'a self,
        _: &'a Exchange,
        _: PushRequest<'a>,
        _: &'a Payload,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        unimplemented!()
    }

    fn changes(&self) -> ChangeCounts {
        unimplemented!()
    }
}

//! The ports that need a nucleus. A sidecar without one has no budgets, reflexes or trained
//! model, and refuses whatever needs the control plane or a signing key.

use futures_util::future::{BoxFuture, ready};
use kgents_a2a::Address;
use kgents_directory::Agent;
use kgents_exchange::exchange::{
    ChangeCounts, ControlPlane, Done, Exchange, Interaction, PushRequest,
};
use kgents_exchange::ports::{
    Budget, Identity, InterceptedCall, Interceptor, Reservation, Route, RuleDenial, SvidIssuer,
    Throttled, Verdict,
};
use kgents_exchange::principal::Principal;
use kgents_routing::model::{ModelSource, Overrides, TrainedModel};
use kgents_types::{Call, Failure, FailureKind, Message, Payload};
use std::sync::Arc;
use std::time::Duration;

/// Treats every caller on the loopback listener as the agent beside the sidecar.
pub struct LocalAgent(pub Principal);

impl Identity for LocalAgent {
    fn identify(&self, token: Option<&str>, _now_ms: u64) -> Result<Principal, Failure> {
        // Accepting any token would let a web page skip the origin check for tokenless calls.
        match token {
            None => Ok(self.0.clone()),
            Some(_) => Err(Failure::new(
                FailureKind::Unauthenticated,
                "the sidecar cannot verify tokens",
            )
            .hint("send the request without an `Authorization` header")),
        }
    }
}

/// Stands in for the nucleus.
pub struct NoNucleus;

impl Budget for NoNucleus {
    fn quote(&self, who: &Principal, _agent: &Agent) -> Reservation {
        let consumer = who.entity().to_owned();
        Reservation {
            account: consumer.clone(),
            consumer,
            tokens: 0,
        }
    }
}

impl Interceptor for NoNucleus {
    fn run_pre_route_rules(&self, _seen: &InterceptedCall<'_>) -> Verdict {
        Verdict::default()
    }

    fn run_post_route_rules(
        &self,
        _seen: &InterceptedCall<'_>,
        _agent: &str,
        _skill: Option<String>,
    ) -> Option<RuleDenial> {
        None
    }

    fn needs_skill(&self, _who: &Principal, _call: &Call, _agent: &str) -> bool {
        false
    }

    fn check_rate_limit(&self, _agent: &str, _caller: &Principal) -> Result<(), Throttled> {
        Ok(())
    }
}

impl ModelSource for NoNucleus {
    fn learnt(&self) -> Option<Arc<TrainedModel>> {
        None
    }

    fn rejections(&self) -> Arc<Overrides> {
        Arc::default()
    }

    fn says(&self) -> Arc<[u8; 32]> {
        Arc::default()
    }

    fn is_settled(&self) -> bool {
        true
    }
}

impl SvidIssuer for NoNucleus {
    fn svid_for(&self, _agent: &str, _ttl: Duration, _now_ms: u64) -> Result<String, String> {
        Err("the sidecar cannot issue a JWT-SVID".to_owned())
    }
}

impl ControlPlane for NoNucleus {
    fn public(&self, _call: &Call, _base_url: &Address) -> Option<Payload> {
        None
    }

    fn webhook_owner(&self, _secret: &str) -> Option<Principal> {
        None
    }

    fn perform<'a>(
        &'a self,
        _exchange: &'a Exchange,
        _it: &'a mut Interaction,
        _who: &'a Principal,
        _call: &'a Call,
        _base_url: &'a Address,
    ) -> BoxFuture<'a, Result<Done, Failure>> {
        unsupported()
    }

    fn builtin<'a>(
        &'a self,
        _exchange: &'a Exchange,
        _it: &'a mut Interaction,
        _who: &'a Principal,
        _agent: &'a str,
        _message: &'a Message,
    ) -> BoxFuture<'a, Result<Done, Failure>> {
        unsupported()
    }

    fn notify<'a>(
        &'a self,
        _exchange: &'a Exchange,
        _wanted: PushRequest<'a>,
        _answer: &'a Payload,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        unsupported()
    }

    fn routed(&self, _event: &str, _who: &Principal, _text: &str, _route: &Route) {}

    fn changes(&self) -> ChangeCounts {
        ChangeCounts::default()
    }
}

fn unsupported<'a, T: Send + 'a>() -> BoxFuture<'a, Result<T, Failure>> {
    let failure = Failure::new(
        FailureKind::Unsupported,
        "the sidecar only forwards calls to agents",
    )
    .hint("send this request to the nucleus");
    Box::pin(ready(Err(failure)))
}

//! Ports that refuse at the chosen steps, and hand calls over as those of a deployment do.

use super::super::world::{BUDGET, World};
use super::{Deployment, Step};
use futures_util::future::{BoxFuture, ready};
use kgents_approvals::Approvals;
use kgents_codecs::Address;
use kgents_directory::Agent;
use kgents_exchange::{
    ChangeCounts, ControlPlane, Done, Exchange, Inference, Interaction, PushRequest,
};
use kgents_ports::delegation::OpenCall;
use kgents_ports::principal::Principal;
use kgents_ports::{
    Action, Budget, DependsOn, Identity, InterceptedCall, Interceptor, LimitedCall, Policy,
    PolicyDecision, PolicyRequest, Reservation, ResponseRules, Route, RuleDenial, Throttled,
    Verdict,
};
use kgents_types::{Call, Failure, FailureKind, Message, Payload};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub const HANDED_OVER: &str = "handed over to the nucleus";
pub const NOT_SERVED: &str = "this port only takes calls to the sidecar's agent";

type Doing<'a, T> = BoxFuture<'a, Result<T, Failure>>;

pub struct Ports {
    steps: Vec<Step>,
    deployment: Deployment,
    pub caller: Principal,
    budget: Arc<dyn Budget>,
    approvals: Arc<Approvals>,
    models: Arc<dyn Inference>,
    has_used_permit: AtomicBool,
    has_opened_chain: AtomicBool,
}

impl Ports {
    pub fn new(
        world: &World,
        models: Arc<dyn Inference>,
        steps: &[Step],
        deployment: Deployment,
        caller: Principal,
    ) -> Self {
        Self {
            steps: steps.to_vec(),
            deployment,
            caller,
            budget: world.journal.clone(),
            approvals: world.services.approvals.clone(),
            models,
            has_used_permit: false.into(),
            has_opened_chain: false.into(),
        }
    }

    /// Whether the call was counted against the rate limits.
    pub fn has_used_permit(&self) -> bool {
        self.has_used_permit.load(Ordering::SeqCst)
    }

    pub fn has_opened_chain(&self) -> bool {
        self.has_opened_chain.load(Ordering::SeqCst)
    }

    fn refuses(&self, step: Step) -> bool {
        self.steps.contains(&step)
    }

    fn is_sidecar(&self) -> bool {
        matches!(
            self.deployment,
            Deployment::SidecarOutbound | Deployment::SidecarInbound
        )
    }

    fn denial(&self, step: Step, reflex: &str) -> Option<RuleDenial> {
        self.refuses(step).then(|| RuleDenial {
            reflex: reflex.into(),
            reason: "no".into(),
        })
    }

    fn elsewhere<'a, T: Send + 'a>(&self) -> Doing<'a, T> {
        let message = match self.deployment {
            Deployment::SidecarInbound => NOT_SERVED,
            _ => HANDED_OVER,
        };
        Box::pin(ready(Err(Failure::new(FailureKind::Unsupported, message))))
    }
}

impl Identity for Ports {
    fn identify(&self, _: Option<&str>, _: u64) -> Result<Principal, Failure> {
        if self.refuses(Step::Identity) {
            Err(Failure::new(FailureKind::Unauthenticated, "bad credential"))
        } else {
            Ok(self.caller.clone())
        }
    }
}

impl Policy for Ports {
    fn judge(
        &self,
        _: &Principal,
        requests: &[PolicyRequest<'_>],
    ) -> Result<Vec<PolicyDecision>, Failure> {
        if self.refuses(Step::PolicyOutage) {
            return Err(Failure::new(FailureKind::Unavailable, "policies are down"));
        }
        let decide = |request: &PolicyRequest<'_>| PolicyDecision {
            allowed: match request.action {
                Action::Invoke if request.item.is_some() => !self.refuses(Step::ItemPolicy),
                Action::Invoke | Action::Infer => !self.refuses(Step::Policy),
                Action::ActAlone => false,
                _ => true,
            },
            depends_on: if self.refuses(Step::ItemPolicy) {
                DependsOn::Item
            } else {
                DependsOn::Agent
            },
            approval: self.refuses(Step::Approval).then(|| "ask first".into()),
            ..PolicyDecision::none()
        };
        Ok(requests.iter().map(decide).collect())
    }

    fn generation(&self) -> u64 {
        0
    }

    fn digest(&self) -> [u8; 32] {
        [0; 32]
    }
}

impl Interceptor for Ports {
    fn run_pre_route_rules(&self, _: &InterceptedCall<'_>) -> Verdict {
        Verdict {
            refused: self.denial(Step::RequestReflex, "early"),
            ..Verdict::default()
        }
    }

    fn run_post_route_rules(&self, _: &InterceptedCall<'_>, _: &str, _: Option<String>) -> Verdict {
        Verdict {
            refused: self.denial(Step::TargetReflex, "late"),
            ..Verdict::default()
        }
    }

    fn needs_tool(&self, _: &Principal, _: &Call, _: &str) -> bool {
        false
    }

    fn response_rules(
        &self,
        _: &InterceptedCall<'_>,
        _: Option<&str>,
    ) -> Option<Box<dyn ResponseRules>> {
        None
    }

    fn needs_skill(&self, _: &Principal, _: &Call, _: &str) -> bool {
        false
    }

    fn check_rate_limit(&self, _: LimitedCall<'_>, _: &Principal) -> Result<(), Throttled> {
        self.has_used_permit.store(true, Ordering::SeqCst);
        if self.refuses(Step::RateLimit) {
            Err(Throttled {
                reflex: "limit".into(),
                wait: Duration::from_secs(1),
            })
        } else {
            Ok(())
        }
    }
}

impl Budget for Ports {
    fn quote(&self, principal: &Principal, agent: &Agent) -> Reservation {
        let tokens = if self.refuses(Step::Budget) {
            BUDGET + 1
        } else {
            1
        };
        Reservation {
            tokens,
            ..self.budget.quote(principal, agent)
        }
    }
}

impl ControlPlane for Ports {
    fn public(&self, _: &Call, _: &Address) -> Option<Payload> {
        None
    }

    fn webhook_owner(&self, _: &str) -> Option<Principal> {
        None
    }

    fn call_opened(&self, _: &Arc<OpenCall>) {
        self.has_opened_chain.store(true, Ordering::SeqCst);
    }

    fn approvals(&self) -> Option<Arc<Approvals>> {
        (!self.is_sidecar()).then(|| self.approvals.clone())
    }

    fn relay<'a>(
        &'a self,
        _: &'a Exchange,
        _: &'a mut Interaction,
        _: &'a Call,
    ) -> Option<Doing<'a, Done>> {
        matches!(
            self.deployment,
            Deployment::SidecarOutbound | Deployment::Standby
        )
        .then(|| self.elsewhere())
    }

    fn inference(&self) -> Option<Arc<dyn Inference>> {
        (!self.is_sidecar()).then(|| self.models.clone())
    }

    fn perform<'a>(
        &'a self,
        _: &'a Exchange,
        _: &'a mut Interaction,
        _: &'a Principal,
        _: &'a Call,
        _: &'a Address,
    ) -> Doing<'a, Done> {
        self.elsewhere()
    }

    fn builtin<'a>(
        &'a self,
        _: &'a Exchange,
        _: &'a mut Interaction,
        _: &'a Principal,
        _: &'a str,
        _: &'a Message,
        _: &'a Call,
    ) -> Doing<'a, Done> {
        self.elsewhere()
    }

    fn notify<'a>(&'a self, _: &'a Exchange, _: PushRequest<'a>, _: &'a Payload) -> Doing<'a, ()> {
        self.elsewhere()
    }

    fn routed(&self, _: &str, _: &Principal, _: &str, _: &Route) {}

    fn changes(&self) -> ChangeCounts {
        ChangeCounts::default()
    }
}

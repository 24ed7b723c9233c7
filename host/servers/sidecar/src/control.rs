//! The control plane port. Cards come from the replica. The outbound side relays all other
//! operations to the nucleus, and the inbound side refuses them.

use crate::chains::needs_nucleus;
use crate::outbound::Outbound;
use crate::relay_reason::RelayReason;
use crate::replica::Replica;
use futures_util::future::{BoxFuture, ready};
use kgents_codecs::Address;
use kgents_codecs::ai_catalog::{self, Listed};
use kgents_directory::Agent;
use kgents_exchange::{
    AuditContext, ChangeCounts, ControlPlane, Done, Exchange, Interaction, PushRequest,
};
use kgents_ports::affinity::Affinity;
use kgents_ports::principal::Principal;
use kgents_ports::{Answer, CallContext, CallOrigin, PolicyDecision, Route, Upstream, bug};
use kgents_types::{Call, Failure, FailureKind, Message, Operation, Payload, Target};
use kgents_upstream::dial::UpstreamClient;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use tracing::debug;

pub struct Control {
    /// The sidecar's identity.
    pub who: Principal,
    pub replica: Arc<Replica>,
    /// `None` on the inbound side.
    pub outbound: Option<Arc<Outbound>>,
    /// Calls the sidecar's agent.
    pub client: Arc<UpstreamClient>,
}

impl Control {
    fn leaves_its_tenant(&self, caller: &Principal, callee_namespace: Option<&str>) -> bool {
        let settings = self.replica.settings.load();
        let mesh_namespace = settings
            .as_ref()
            .and_then(|settings| settings.mesh_namespace.as_deref());
        caller.leaves_its_tenant(callee_namespace, mesh_namespace)
    }

    /// Whether a rule may act on a message here that is then routed to an agent behind the nucleus.
    /// The nucleus would run that rule again.
    fn may_run_rules_twice(&self, outbound: &Outbound, call: &Call) -> bool {
        let is_message = matches!(
            call.operation,
            Operation::SendMessage(_) | Operation::StreamMessage(_)
        );
        let is_relayed =
            |agent: &Arc<Agent>| !agent.is_builtin() && outbound.direct(&agent.name).is_none();
        call.target == Target::Mesh
            && is_message
            && self.replica.rules.outbound.may_change_or_record_messages()
            && self
                .replica
                .agents
                .directory
                .load()
                .agents()
                .any(is_relayed)
    }

    /// Why the nucleus must admit and route an outbound call, if it must.
    fn relay_reason(
        &self,
        exchange: &Exchange,
        context: &AuditContext,
        call: &Call,
    ) -> Option<RelayReason> {
        let outbound = self.outbound.as_ref()?;
        let link = &outbound.link;
        if context
            .caller
            .principal
            .as_ref()
            .is_some_and(|caller| caller.subject().is_some())
        {
            return Some(RelayReason::DataSubject);
        }
        if let Some(reason) = needs_nucleus(exchange, context, call, link.is_up()) {
            return Some(reason);
        }
        if self.may_run_rules_twice(outbound, call) && link.is_up() {
            return Some(RelayReason::RulesBeforeRouting);
        }
        let reflex = self.replica.rules.at_nucleus(None, &link.who)?;
        Some(RelayReason::Reflex(reflex))
    }

    async fn relay_call(
        &self,
        exchange: &Exchange,
        interaction: &mut Interaction,
        call: &Call,
    ) -> Result<Done, Failure> {
        let outbound = self.outbound.as_ref().ok_or_else(unsupported)?;
        interaction.set_decision(PolicyDecision {
            allowed: true,
            policy: "nucleus".into(),
            ..PolicyDecision::none()
        });
        exchange.intend(interaction).await?;
        debug!("relaying the operation to the nucleus");
        interaction.cancel_reflex_reports();
        let reply_headers = OnceLock::new();
        let about = CallContext {
            trace: &interaction.context().trace,
            extensions: call.extensions.as_deref(),
            activated: None,
            who: None,
            deadline: exchange.deadline(interaction),
            activity: interaction.context().timing.activity.as_ref(),
            is_routed: false,
            origin: Some(CallOrigin {
                reply_headers: Some(&reply_headers),
                event: &interaction.context().event,
                headers: &call.headers,
            }),
            affinity: Affinity::default(),
        };
        let answer = outbound
            .relay(call.target.clone(), &call.operation, &about)
            .await;
        interaction.set_reply_headers(reply_headers.into_inner().unwrap_or_default());
        Ok(match answer? {
            Answer::Once(payload) => Done::Once(payload),
            Answer::Events(events) => Done::Events(events),
        })
    }

    /// Builds the catalog from the agents that the nucleus lists, so that its URLs lead to this sidecar.
    async fn ai_catalog(
        &self,
        exchange: &Exchange,
        interaction: &mut Interaction,
        call: &Call,
        base_url: &Address,
    ) -> Result<Done, Failure> {
        let call = Call {
            operation: Operation::Rights,
            ..call.clone()
        };
        let Done::Once(rights) = self.relay_call(exchange, interaction, &call).await? else {
            return Err(bug());
        };
        let agents = rights.member("agents").ok_or_else(|| bug())?;
        let agents: Vec<Listed> = serde_json::from_slice(agents.as_bytes()).map_err(|_| bug())?;
        Ok(Done::Once(ai_catalog::catalog(base_url, &agents)))
    }

    fn card(
        &self,
        exchange: &Exchange,
        interaction: &mut Interaction,
        (who, call): (&Principal, &Call),
        base_url: &Address,
    ) -> Result<Done, Failure> {
        let agent = exchange.visible(interaction, who, &call.target)?;
        exchange.router.by_name(&agent.name)?;
        let card = agent.card.rewrite(base_url.of_agent(&agent.name));
        exchange.visible_card(who, &agent, card).map(Done::Once)
    }
}

impl ControlPlane for Control {
    fn public(&self, call: &Call, base_url: &Address) -> Option<Payload> {
        let is_own = self.outbound.is_some()
            && (&call.target, &call.operation) == (&Target::Mesh, &Operation::Card);
        let description = "An agent mesh, through this agent's sidecar.";
        is_own.then(|| {
            kgents_codecs::mesh_card(
                base_url.clone(),
                "kgents",
                description,
                env!("CARGO_PKG_VERSION"),
            )
        })
    }

    fn webhook_owner(&self, _secret: &str) -> Option<Principal> {
        None
    }

    /// Another tenant controls its own sidecar, so only the nucleus can charge and check its calls.
    fn check_caller(&self, caller: &Principal) -> Result<(), Failure> {
        if self.outbound.is_some() || !self.leaves_its_tenant(caller, self.who.namespace()) {
            return Ok(());
        }
        debug!(
            namespace = caller.namespace(),
            "refusing a direct call from another tenant"
        );
        let message = "this port takes no calls from the pods of another tenant";
        Err(Failure::new(FailureKind::Denied, message)
            .hint("send the call to your own sidecar, or to the nucleus"))
    }

    fn performs_all(&self, exchange: &Exchange, context: &AuditContext, call: &Call) -> bool {
        self.relay_reason(exchange, context, call)
            .inspect(|reason| debug!(%reason, "leaving the whole call to the nucleus"))
            .is_some()
    }

    fn served(&self) -> Option<(Arc<dyn Upstream>, Arc<Agent>)> {
        let agent = self.replica.agents.local.load_full()?;
        Some((self.client.clone(), agent))
    }

    fn relay<'a>(
        &'a self,
        exchange: &'a Exchange,
        interaction: &'a mut Interaction,
        call: &'a Call,
    ) -> Option<BoxFuture<'a, Result<Done, Failure>>> {
        self.outbound.as_ref()?;
        Some(Box::pin(self.relay_call(exchange, interaction, call)))
    }

    fn perform<'a>(
        &'a self,
        exchange: &'a Exchange,
        interaction: &'a mut Interaction,
        who: &'a Principal,
        call: &'a Call,
        base_url: &'a Address,
    ) -> BoxFuture<'a, Result<Done, Failure>> {
        match call.operation {
            Operation::Card => Box::pin(ready(self.card(
                exchange,
                interaction,
                (who, call),
                base_url,
            ))),
            Operation::Catalog => Box::pin(self.ai_catalog(exchange, interaction, call, base_url)),
            _ => Box::pin(self.relay_call(exchange, interaction, call)),
        }
    }

    fn builtin<'a>(
        &'a self,
        exchange: &'a Exchange,
        interaction: &'a mut Interaction,
        _who: &'a Principal,
        agent: &'a str,
        _message: &'a Message,
        call: &'a Call,
    ) -> BoxFuture<'a, Result<Done, Failure>> {
        let call = Call {
            target: Target::Agent(agent.to_owned()),
            ..call.clone()
        };
        Box::pin(async move { self.relay_call(exchange, interaction, &call).await })
    }

    fn notify<'a>(
        &'a self,
        _exchange: &'a Exchange,
        _wanted: PushRequest<'a>,
        _answer: &'a Payload,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(ready(Err(unsupported())))
    }

    fn routed(&self, _event: &str, _who: &Principal, _text: &str, _route: &Route) {}

    fn changes(&self) -> ChangeCounts {
        ChangeCounts {
            health: self.replica.agents.health_changes.load(Ordering::Relaxed),
            pheromones: 0,
        }
    }
}

fn unsupported() -> Failure {
    Failure::new(
        FailureKind::Unsupported,
        "this port only takes calls to the sidecar's agent",
    )
    .hint("send this request to your own sidecar, or to the nucleus")
}

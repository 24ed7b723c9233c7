//! The ports of the exchange that serves the sidecar's own agent.
//!
//! A call goes directly to the callee's sidecar, and is charged to the lease. If that is not
//! possible, the nucleus relays the call and applies reflexes, rate limits and the budget itself.

use crate::catalog::Memory;
use crate::leases::Leases;
use crate::link::Link;
use crate::relay_reason::RelayReason;
use crate::replica::Replica;
use futures_util::future::BoxFuture;
use kgents_codecs::card::declarations::SUBJECT_LABEL;
use kgents_directory::Agent;
use kgents_peer::call::{self, PeerCall};
use kgents_peer::items::EndpointItem;
use kgents_peer::receipt::free_of_charge;
use kgents_ports::affinity::ReplicaId;
use kgents_ports::ownership::caller;
use kgents_ports::principal::Principal;
use kgents_ports::{
    Answer, Budget, CallContext, Identity, InterceptedCall, Interceptor, LimitedCall, Reservation,
    ResponseRules, Throttled, Verdict,
};
use kgents_types::{Call, Failure, Operation, Payload, Target, approval_of_task};
use kgents_upstream::dial::AgentTransport;
use std::sync::Arc;
use tracing::debug;

pub struct Outbound {
    pub link: Arc<Link>,
    pub replica: Arc<Replica>,
    pub leases: Arc<Leases>,
    /// The owners of tasks and conversations that this side has cached.
    pub memory: Arc<Memory>,
}

impl Outbound {
    /// Has the nucleus perform an operation as the sidecar's agent.
    pub async fn relay(
        &self,
        target: Target,
        operation: &Operation,
        about: &CallContext<'_>,
    ) -> Result<Answer, Failure> {
        let link = &self.link;
        let has_parent = about
            .trace
            .hop
            .as_ref()
            .is_some_and(|hop| hop.parent.is_some());
        if !has_parent && about.trace.token.is_none() {
            link.reachability.wait_through_drain().await;
        }
        let call =
            PeerCall::new(target, operation, about).with_own_tasks(self.own_tasks(operation));
        let call = call.with_chain(&link.peers, &link.nucleus, about)?;
        let posting = Box::pin(link.post_call(kgents_peer::server::json(&call)));
        call::receive(&link.peers, &link.nucleus, posting, about).await
    }

    /// The tasks that an operation names, and that this sidecar remembers as its agent's.
    fn own_tasks(&self, operation: &Operation) -> Vec<String> {
        let mut tasks = match operation {
            Operation::SendMessage(message) | Operation::StreamMessage(message) => {
                let named = message.task_id.iter().chain(&message.reference_task_ids);
                named.cloned().collect()
            }
            Operation::GetTask(task)
            | Operation::CancelTask(task)
            | Operation::SubscribeToTask(task) => vec![task.task_id.clone()],
            Operation::PushConfig(push) => vec![push.task_id.clone()],
            _ => Vec::new(),
        };
        tasks.retain(|task| {
            let records = self.memory.records(&caller(&self.link.who), task);
            !records.is_empty() && approval_of_task(task).is_none()
        });
        tasks
    }

    /// The sidecars of an agent, or why its calls go through the nucleus.
    fn sidecars(&self, agent: &str) -> Result<Arc<EndpointItem>, RelayReason> {
        let agents = &self.replica.agents;
        let sidecars = agents.endpoints.read().get(agent).cloned();
        let sidecars = sidecars.ok_or(RelayReason::NoSidecar)?;
        let has_subject = |agent: &Arc<Agent>| agent.card.labels.contains_key(SUBJECT_LABEL);
        if agents
            .directory
            .load()
            .agent(agent)
            .is_some_and(has_subject)
        {
            return Err(RelayReason::DataSubject);
        }
        match self.replica.rules.at_nucleus(Some(agent), &self.link.who) {
            Some(reflex) => Err(RelayReason::Reflex(reflex)),
            None => Ok(sidecars),
        }
    }

    /// Whether the nucleus knows the receipts of free requests. An earlier one charges by no receipt.
    fn has_free_receipts(&self) -> bool {
        let settings = self.replica.settings.load();
        settings
            .as_ref()
            .is_some_and(|settings| settings.has_credit)
    }

    /// The sidecars of an agent, if it can be called directly.
    pub fn direct(&self, agent: &str) -> Option<Arc<EndpointItem>> {
        self.sidecars(agent).ok()
    }
}

impl Identity for Outbound {
    fn check_user(&self, user: &Principal) -> Result<(), Failure> {
        self.link.check_user(user)
    }

    /// The listener is on loopback and removes tokens, so every caller is the agent.
    fn identify(&self, _token: Option<&str>, _now_ms: u64) -> Result<Principal, Failure> {
        Ok(self.link.who.clone())
    }
}

impl Budget for Outbound {
    fn quote(&self, who: &Principal, agent: &Agent) -> Reservation {
        let account = self
            .direct(&agent.name)
            .map(|_| who.entity().to_owned())
            .unwrap_or_default();
        Reservation {
            account: account.into(),
            tokens: agent.reserve_tokens(),
            ..Reservation::default()
        }
    }

    fn replenish(&self, _payer: &Principal) -> Option<BoxFuture<'_, bool>> {
        self.leases.more_tokens()
    }
}

impl Interceptor for Outbound {
    fn run_pre_route_rules(&self, seen: &InterceptedCall<'_>) -> Verdict {
        match &seen.call.target {
            Target::Agent(name) if self.direct(name).is_none() => Verdict::default(),
            _ => self.replica.rules.outbound.run_pre_route_rules(seen),
        }
    }

    fn run_post_route_rules(
        &self,
        seen: &InterceptedCall<'_>,
        agent: &str,
        skill: Option<String>,
    ) -> Verdict {
        if self.direct(agent).is_none() {
            return Verdict {
                is_relayed: true,
                ..Verdict::default()
            };
        }
        self.replica
            .rules
            .outbound
            .run_post_route_rules(seen, agent, skill)
    }

    fn needs_skill(&self, who: &Principal, call: &Call, agent: &str) -> bool {
        self.replica.rules.outbound.needs_skill(who, call, agent)
    }

    fn needs_tool(&self, who: &Principal, call: &Call, agent: &str) -> bool {
        self.direct(agent).is_some() && self.replica.rules.outbound.needs_tool(who, call, agent)
    }

    fn response_rules(
        &self,
        seen: &InterceptedCall<'_>,
        agent: Option<&str>,
    ) -> Option<Box<dyn ResponseRules>> {
        self.direct(agent?)?;
        self.replica.rules.outbound.response_rules(seen, agent)
    }

    fn check_rate_limit(&self, call: LimitedCall<'_>, caller: &Principal) -> Result<(), Throttled> {
        let (LimitedCall::Message(agent) | LimitedCall::Tool { agent, .. }) = call else {
            return Ok(());
        };
        self.direct(agent).map_or(Ok(()), |_| {
            self.replica.rules.outbound.check_rate_limit(call, caller)
        })
    }

    fn replenish(&self, throttled: &Throttled) -> Option<BoxFuture<'_, bool>> {
        self.leases.more_permits(throttled)
    }
}

impl AgentTransport for Outbound {
    fn send_operation<'a>(
        &'a self,
        agent: &'a Agent,
        operation: &'a Operation,
        about: &'a CallContext<'a>,
    ) -> BoxFuture<'a, Result<Answer, Failure>> {
        let spends = match operation {
            Operation::Mcp(call) => call.acts(),
            operation => matches!(
                operation,
                Operation::SendMessage(_) | Operation::StreamMessage(_)
            ),
        };
        // The agent may have got a sidecar since this call was found to need no reservation.
        let is_paid = !spends
            || about
                .origin
                .is_some_and(|origin| self.leases.is_reserved(origin.event));
        let target = Target::Agent(agent.name.clone());
        let sidecars = match self.sidecars(&agent.name) {
            Ok(_) if !is_paid => Err(RelayReason::NotReserved),
            sidecars => sidecars,
        };
        let event = about.origin.map(|origin| origin.event);
        match sidecars {
            Ok(item) => Box::pin(async move {
                debug!(event, agent = %agent.name, "calling the agent's sidecar directly");
                let key = self.replica.receipt_key.load_full();
                let free =
                    (!spends && self.has_free_receipts()).then(|| free_of_charge(&agent.name));
                let call = PeerCall::new(target, operation, about)
                    .with_receipt(key.as_deref(), free.as_ref().unwrap_or(&agent.name));
                let peers = &self.link.peers;
                let to = &item.endpoint;
                let call = call.with_chain(peers, to, about)?;
                call::send_to_agent(peers, to, call::CALL, &call, operation, about).await
            }),
            Err(reason) => {
                debug!(event, agent = %agent.name, %reason, "relaying the call through the nucleus");
                Box::pin(self.relay(target, operation, about))
            }
        }
    }

    fn replicas(&self, agent: &Agent) -> Vec<ReplicaId> {
        let item = self.direct(&agent.name);
        item.map(|item| item.endpoint.replica_ids())
            .unwrap_or_default()
    }

    fn offer(&self, agent: &Agent) -> Option<Payload> {
        self.replica.agents.offers.read().get(&agent.name).cloned()
    }

    /// An offer changes with its agent's item, and so with the directory's revision.
    fn offers(&self) -> u64 {
        0
    }
}

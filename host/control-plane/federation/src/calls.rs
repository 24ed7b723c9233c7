//! Sends calls to the agents of other clusters, and checks calls from those clusters.

use crate::chains::{NO_CALLER, declare, without_baggage};
use crate::exports::is_exportable;
use crate::federation::Federation;
use crate::messages::{self, ClusterCall, Settlement};
use crate::retry::{Attempt, RETRY_DELAY};
use crate::rounds::with_peer_hint;
use crate::view::Member;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use kgents_directory::{Agent, unknown};
use kgents_exchange::Peer;
use kgents_peer::call::{self, PeerCall};
use kgents_peer::server::json;
use kgents_ports::delegation::{Amount, Token};
use kgents_ports::primary::Primary;
use kgents_ports::principal::{HomeCluster, Principal};
use kgents_ports::{Action, Answer, CallContext};
use kgents_replication::gossip::Reachability;
use kgents_types::audit::Reason;
use kgents_types::{Call, Failure, FailureKind, Operation, Payload, Target};
use kgents_upstream::dial::{AgentTransport, MtlsResponse};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Instant;

/// How often one trace may cross between clusters in a row.
const HOPS_MAX: u32 = 8;
/// The key of the hop count in `tracestate`, which the mesh and traced agents propagate.
const HOPS_KEY: &str = "kgents-hops=";

/// Sends calls to other clusters. The reference is weak to avoid a cycle through the upstream client.
pub(crate) struct ToClusters(pub Weak<Federation>);

/// Forwards registrations to the primary cluster.
struct ToPrimary {
    clusters: ToClusters,
    name: String,
}

impl ToClusters {
    async fn send(
        &self,
        cluster: &str,
        target: Target,
        operation: &Operation,
        context: &CallContext<'_>,
    ) -> Result<Answer, Failure> {
        let not_a_member = || {
            Failure::new(
                FailureKind::Unreachable,
                format!("`{cluster}` is not a member of the federation"),
            )
            .hint("see: kgents federation status")
            .undelivered()
        };
        let federation = self.0.upgrade().ok_or_else(not_a_member)?;
        let view = federation.view.load_full();
        let member = view.named(cluster).ok_or_else(not_a_member)?;
        let caller = context.who.filter(|caller| {
            caller.is_identified() && caller.trust_domain() == federation.settings.trust_domain
        });
        let caller = caller.ok_or_else(|| {
            Failure::new(
                FailureKind::Denied,
                "only callers with an identity of this cluster can call another cluster",
            )
        })?;
        let is_for_agent = matches!(target, Target::Agent(_));
        let mut call = PeerCall::new(target, &without_baggage(operation), context);
        Token::remove(&mut call.context().propagated);
        count_hop(&mut call.context().propagated)?;
        if context.origin.is_some() {
            declare(call.headers(), caller);
        }
        let chain = federation.chain_for(member, caller, context.trace)?;
        let hop = context.trace.hop.as_ref();
        let has_cap = hop.is_some_and(|hop| hop.account.is_some());
        if has_cap && chain.as_ref().is_some_and(|chain| chain.cap.is_some()) {
            // The share must stay reserved if this process crashes.
            let storing = federation.services.exchange.audit.chains_durable();
            storing.await.map_err(Failure::undelivered)?;
        }
        let message = ClusterCall::new(caller, chain, call);
        let body = json(&message);
        // An operator's command reports a cluster that does not answer, and does not wait for it.
        let posting: BoxFuture<'_, _> = if is_for_agent {
            Box::pin(federation.post_with_retries(member, body, context.is_routed))
        } else {
            Box::pin(
                federation
                    .peers
                    .post(&member.endpoint, messages::CALL, body),
            )
        };
        let answer = call::receive(&federation.peers, &member.endpoint, posting, context).await;
        let answer = answer.map_err(|failure| explain(member, caller, failure));
        let is_undelivered = answer.as_ref().is_err_and(|failure| failure.is_undelivered);
        if let Some(ticket) = context.trace.token.filter(|_| is_undelivered) {
            let used = Amount::default();
            federation.settle_share(member, &Settlement { ticket, used });
        }
        answer
    }
}

/// Rewords a member's failure for the caller.
fn explain(member: &Member, caller: &Principal, failure: Failure) -> Failure {
    let cluster = &member.name;
    let name = caller.display_name();
    let caller = caller.svid();
    match failure.kind {
        // The caller can already see the agent here, so a denial reveals nothing.
        FailureKind::UnknownAgent => Failure::new(
            FailureKind::Denied,
            format!("`{cluster}` does not let `{name}` use that agent"),
        )
        .hint(format!(
            "permit it in a policy of `{cluster}`, where the caller is `{caller}`"
        )),
        FailureKind::Denied if !failure.message.contains(&member.endpoint.id) => {
            let message = format!("`{cluster}` refused: {}", failure.message);
            // No policy lets a removed user in.
            let readmission = failure.hint.filter(|hint| hint.contains("readmit-user"));
            Failure::new(FailureKind::Denied, message).hint(readmission.unwrap_or_else(|| {
                format!("see the policies of `{cluster}`, where the caller is `{caller}`")
            }))
        }
        FailureKind::Malformed if failure.message.contains(NO_CALLER) => {
            let message = format!("`{cluster}` cannot apply this request's cap or enforcement");
            Failure::new(FailureKind::Unsupported, message)
                .hint(format!("upgrade kgents in `{cluster}`"))
                .undelivered()
        }
        FailureKind::Unavailable if failure.cause() == Some(kgents_types::Cause::Paused) => {
            Failure {
                message: format!("{} in `{cluster}`", failure.message),
                ..failure
            }
            .hint(format!(
                "an operator of `{cluster}` can end the pause with `kgents agents resume`"
            ))
        }
        _ => with_peer_hint(member, failure),
    }
}

impl AgentTransport for ToClusters {
    fn handles(&self, agent: &Agent) -> bool {
        agent.is_remote()
    }

    fn send_operation<'a>(
        &'a self,
        agent: &'a Agent,
        operation: &'a Operation,
        context: &'a CallContext<'a>,
    ) -> BoxFuture<'a, Result<Answer, Failure>> {
        Box::pin(self.send(
            &agent.cluster,
            Target::Agent(agent.home_name().to_owned()),
            operation,
            context,
        ))
    }

    fn offer(&self, agent: &Agent) -> Option<Payload> {
        self.0.upgrade()?.offers.0.read().get(&agent.name).cloned()
    }

    fn offers(&self) -> u64 {
        self.0
            .upgrade()
            .map_or(0, |federation| federation.offers.1.load(Ordering::Relaxed))
    }
}

impl Primary for ToPrimary {
    fn name(&self) -> &str {
        &self.name
    }

    fn forward<'a>(
        &'a self,
        target: Target,
        operation: &'a Operation,
        context: &'a CallContext<'a>,
    ) -> BoxFuture<'a, Result<Answer, Failure>> {
        Box::pin(self.clusters.send(&self.name, target, operation, context))
    }
}

impl Federation {
    /// Forwards an operation to another cluster on behalf of the caller. That cluster applies its own
    /// policies.
    pub async fn ask(
        self: &Arc<Self>,
        cluster: &str,
        operation: &Operation,
        context: &CallContext<'_>,
    ) -> Result<Answer, Failure> {
        let clusters = ToClusters(Arc::downgrade(self));
        clusters
            .send(cluster, Target::Mesh, operation, context)
            .await
    }

    /// Posts a call. Repeats it while it provably has not reached a member that may return.
    async fn post_with_retries(
        &self,
        member: &Member,
        body: Bytes,
        is_routed: bool,
    ) -> Result<MtlsResponse, Failure> {
        let began = Instant::now();
        loop {
            let posting = self
                .peers
                .post(&member.endpoint, messages::CALL, body.clone());
            let failure = match posting.await {
                Ok(response) => return Ok(response),
                Err(failure) => failure,
            };
            let attempt = Attempt {
                elapsed: began.elapsed(),
                cluster: self.reachability_of(member),
                is_routed,
            };
            if !attempt.is_repeated_after(&failure) {
                return Err(failure);
            }
            tracing::debug!(
                member = member.name,
                failure.message,
                "repeating a call that was not sent"
            );
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    fn reachability_of(&self, member: &Member) -> Reachability {
        let node = self.node.lock();
        node.cluster(&member.id)
            .map_or(Reachability::Expired, |peer| {
                peer.contact
                    .reachability(self.settings.timing, self.now_ms())
            })
    }

    /// Returns the primary cluster, if this cluster is a replica.
    pub fn primary(self: &Arc<Self>) -> Option<Arc<dyn Primary>> {
        let name = self
            .settings
            .primary
            .clone()
            .filter(|_| !self.is_primary())?;
        let clusters = ToClusters(Arc::downgrade(self));
        Some(Arc::new(ToPrimary { clusters, name }))
    }

    /// Whether other clusters may call this agent.
    pub(crate) fn exports(&self, agent: &Agent) -> Result<bool, Failure> {
        Ok(is_exportable(agent) && self.permits(Action::Export, &[agent])? == [true])
    }

    /// Checks a member's call, and decodes it with its caller and chain.
    pub(crate) async fn accept_call(
        self: &Arc<Self>,
        member: &Member,
        message: ClusterCall,
    ) -> Result<(Peer, Call), Failure> {
        let Some(mut chain) = message.chain else {
            return self.check_call(member, &message.caller.unwrap_or_default(), message.call);
        };
        // Opened first, so that a refusal also returns the share.
        let share = chain
            .cap
            .map(|cap| self.open_share(member, chain.ticket, cap));
        let caller = chain.callers.pop().unwrap_or_default();
        let (mut peer, mut call) = self.check_call(member, &caller.svid, message.call)?;
        let mut hop = self.continue_chain(member, chain).await?;
        hop.account = share.or(hop.account.take());
        caller.keep_class(&hop, &mut call.headers);
        peer.hop = Some(Ok(Arc::new(hop)));
        Ok((peer, call))
    }

    fn refuse_call(&self, member: &Member, svid: &str, target: &str, reason: Reason) {
        let operation = format!("a call from `{}`", member.name);
        tracing::debug!(member = member.name, target, %reason, "refusing a call from another cluster");
        self.services
            .exchange
            .refuse_peer(svid, target, &operation, reason);
    }

    /// The principal of a caller that a member names, if it is of that member's trust domain.
    pub(crate) fn visitor(&self, member: &Member, svid: &str) -> Result<Principal, Failure> {
        let principal = Principal::parse(svid, &self.settings.trust_domain).ok();
        let Some(principal) =
            principal.filter(|principal| principal.trust_domain() == member.trust_domain)
        else {
            self.refuse_call(member, &member.endpoint.id, "mesh", Reason::WrongIdentity);
            return Err(Failure::new(
                FailureKind::Denied,
                "a cluster speaks only for callers of its own trust domain",
            ));
        };
        Ok(principal.with_home_cluster(HomeCluster {
            name: member.name.clone(),
            region: member.details.region.clone(),
        }))
    }

    /// Checks that a member may make this call, and decodes the caller and the call.
    fn check_call(
        &self,
        member: &Member,
        caller: &str,
        mut call: PeerCall,
    ) -> Result<(Peer, Call), Failure> {
        let principal = self.visitor(member, caller)?;
        // Earlier releases pass on whatever an agent sends.
        Token::remove(&mut call.context().propagated);
        let (call, event) = call.decode(self.is_primary());
        let peer = Peer {
            who: principal,
            event,
            revocation: self.membership_check(member.id),
            activity: None,
            hop: None,
        };
        let call = call.map_err(|failure| match failure.kind {
            FailureKind::Unsupported => unsupported(&self.settings.cluster),
            _ => failure,
        })?;
        use {Operation as O, kgents_types::AdminOperation as A};
        let name = match (&call.target, &call.operation) {
            (Target::Mesh, O::Admin(admin))
                if matches!(
                    admin.operation,
                    A::GetStatus
                        | A::GetStats
                        | A::ListCalls
                        | A::ListCallRecords
                        | A::ListTrailFiles
                        | A::ReadTrailFile
                        | A::EraseSubject
                        | A::RemoveUser
                        | A::ReadmitUser
                ) =>
            {
                return Ok((peer, call));
            }
            (Target::Mesh, O::RegisterAgent(_)) => return Ok((peer, call)),
            (Target::Agent(name), O::SendMessage(message) | O::StreamMessage(message))
                if message.push.is_none() =>
            {
                name
            }
            (
                Target::Agent(name),
                O::GetTask(_)
                | O::CancelTask(_)
                | O::SubscribeToTask(_)
                | O::ListTasks(_)
                | O::Mcp(_)
                | O::RemoveAgent,
            ) => name,
            _ => return Err(unsupported(&self.settings.cluster)),
        };
        let directory = self.services.registry.directory();
        let agent = directory.agent(name).filter(|agent| is_exportable(agent));
        if !agent.map_or(Ok(false), |agent| self.exports(agent))? {
            self.refuse_call(
                member,
                peer.who.svid(),
                agent.map_or("mesh", |agent| &agent.name),
                Reason::NotExported,
            );
            return Err(unknown(name));
        }
        Ok((peer, call))
    }
}

fn unsupported(cluster: &str) -> Failure {
    Failure::new(
        FailureKind::Unsupported,
        format!("`{cluster}` does not take this request from other clusters"),
    )
    .hint("for registrations, set the same `federation.primary` there")
}

/// Adds one to the count in `tracestate`, and puts it first. Source: W3C Trace Context, 3.5.
fn count_hop(propagated: &mut Vec<(String, String)>) -> Result<(), Failure> {
    let states: Vec<_> = propagated
        .extract_if(.., |(name, _)| name == "tracestate")
        .collect();
    let members = states
        .iter()
        .flat_map(|(_, value)| value.split(','))
        .map(str::trim)
        .filter(|entry| !entry.is_empty());
    let (ours, others): (Vec<&str>, Vec<&str>) =
        members.partition(|entry| entry.starts_with(HOPS_KEY));
    let hops = ours
        .iter()
        .filter_map(|entry| entry.strip_prefix(HOPS_KEY)?.parse::<u32>().ok())
        .max()
        .unwrap_or(0);
    if hops >= HOPS_MAX {
        let message = format!(
            "the request has crossed between clusters {HOPS_MAX} times, so it is probably in a loop"
        );
        return Err(Failure::new(FailureKind::LoopDetected, message)
            .hint("find the agents that call each other, by the trace id in the audit trails"));
    }
    let ours = format!("{HOPS_KEY}{}", hops + 1);
    propagated.push((
        "tracestate".to_owned(),
        [&[ours.as_str()], others.as_slice()].concat().join(","),
    ));
    Ok(())
}

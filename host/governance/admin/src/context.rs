//! The context in which governance operations run: authorization, audit events, the clock, and
//! calls to the other clusters of a federation.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use kgents_audit::DecisionOutcome;
use kgents_config::MeshFile;
use kgents_directory::Agent;
use kgents_exchange::{Exchange, Interaction, Notice};
use kgents_ports::affinity::Affinity;
use kgents_ports::bug;
use kgents_ports::clock::Clock;
use kgents_ports::principal::Principal;
use kgents_ports::trace::TraceContext;
use kgents_ports::{Action, Answer, CallContext, Effects, PolicyDecision, PolicyRequest, Resource};
use kgents_storage_backend::State;
use kgents_types::audit::{ActionType, Method};
use kgents_types::caller::{KUBERNETES_PREFIX, PrincipalKind, nucleus_id};
use kgents_types::{AdminCall, Failure, FailureKind, Operation, Payload};
use kgents_upstream::dial::LoginServer;
use serde::de::DeserializeOwned;

pub use kgents_status::Peer;

/// The hint for a caller that [`AdminContext::administrator_decision`] denies.
pub const ADMINISTRATOR: &str = "it takes a user with the actions `audit`, `erase` and `overrule`, and `approve` for `Policy/*`";

/// How long another cluster may take for a change, such as an erasure.
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);

/// The other clusters of a federation.
pub trait Peers: Send + Sync {
    /// Lists the current members, without this cluster.
    fn members(&self) -> Vec<Peer>;

    /// Lists the trust domains of those members.
    fn trust_domains(&self) -> Vec<String>;

    /// Whether a cluster has left or was evicted.
    fn has_former_members(&self) -> bool;

    /// Sends an operation to a member's nucleus.
    fn call<'a>(
        &'a self,
        cluster: &'a str,
        operation: &'a Operation,
        context: &'a CallContext<'a>,
    ) -> BoxFuture<'a, Result<Answer, Failure>>;
}

/// An audit event that is not the outcome of a request, such as the expiry of records.
pub struct AdminEvent<'a> {
    /// `action.method` of the event.
    pub method: Method,
    /// `action.type` of the event.
    pub kind: ActionType,
    /// The SPIFFE ID of the caller that caused it; `None` for the nucleus.
    pub actor: Option<&'a str>,
    /// `action.target` of the event.
    pub target: &'a str,
    /// `action.operation` of the event.
    pub operation: &'a str,
}

/// The handles that every governance operation needs. Cheap to clone.
#[derive(Clone)]
pub struct AdminContext {
    /// Evaluates policies and records audit events.
    pub exchange: Exchange,
    /// The audit trail and the documents.
    pub state: State,
    trust_domain: Arc<str>,
    pub(crate) user_prefixes: Arc<[String]>,
    federation: Option<Arc<dyn Peers>>,
}

impl AdminContext {
    /// Creates a context. `federation` is `None` for a standalone cluster.
    pub fn new(
        exchange: Exchange,
        state: State,
        trust_domain: &str,
        user_prefixes: Vec<String>,
        federation: Option<Arc<dyn Peers>>,
    ) -> Self {
        Self {
            exchange,
            state,
            trust_domain: trust_domain.into(),
            user_prefixes: user_prefixes.into(),
            federation,
        }
    }

    /// Returns the mesh's time, in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        self.exchange.clock.now_ms()
    }

    /// Returns the mesh's clock.
    pub fn clock(&self) -> &dyn Clock {
        &*self.exchange.clock
    }

    /// Returns this cluster's name.
    pub fn cluster(&self) -> &str {
        &self.exchange.cluster
    }

    /// Returns the mesh's SPIFFE trust domain.
    pub fn trust_domain(&self) -> &str {
        &self.trust_domain
    }

    /// Returns the mesh's [`user_prefixes`].
    pub(crate) fn user_prefixes(&self) -> Vec<&str> {
        self.user_prefixes.iter().map(String::as_str).collect()
    }

    /// Returns the agent of this name, if it is an MCP server that needs each user's own login.
    pub(crate) fn login_server(&self, name: &str) -> Option<LoginServer> {
        LoginServer::of(self.exchange.catalog.directory().agent(name)?)
    }

    /// Returns those of the wanted agents that the caller may both see and call.
    pub(crate) fn usable_agents(
        &self,
        principal: &Principal,
        is_wanted: impl Fn(&Agent) -> bool,
    ) -> Result<Vec<Arc<Agent>>, Failure> {
        let directory = self.exchange.catalog.directory();
        let agents: Vec<_> = directory
            .agents()
            .filter(|agent| is_wanted(agent))
            .collect();
        let requests = agents.iter().flat_map(|agent| {
            [Action::List, Action::Invoke]
                .map(|action| PolicyRequest::new(action, Resource::Agent(agent)))
        });
        let decisions = self
            .exchange
            .evaluate_all(principal, &Vec::from_iter(requests))?;
        let usable = agents
            .iter()
            .zip(decisions.chunks(2))
            .filter(|(_, both)| both.iter().all(|decision| decision.allowed));
        Ok(usable.map(|(agent, _)| Arc::clone(agent)).collect())
    }

    /// Requires `action` on the mesh, and notes the decision in the interaction.
    pub fn authorize(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        action: Action,
    ) -> Result<(), Failure> {
        self.exchange.authorize(
            interaction,
            principal,
            PolicyRequest::new(action, Resource::Mesh),
            "the mesh",
        )
    }

    /// Evaluates a policy request without recording the decision.
    pub fn may(&self, principal: &Principal, request: PolicyRequest<'_>) -> Result<bool, Failure> {
        Ok(self
            .exchange
            .evaluate_all(principal, &[request])?
            .iter()
            .any(|decision| decision.allowed))
    }

    /// Decides whether the caller administers the mesh. The creator of a key can act as anyone, so
    /// no single action is enough: each of these is also given to narrower roles.
    pub fn administrator_decision(&self, principal: &Principal) -> Result<PolicyDecision, Failure> {
        if !is_local(principal) {
            return Ok(mesh_decision(false));
        }
        self.administrator_rights(principal)
    }

    /// Like [`Self::administrator_decision`], but a user of another cluster can pass too.
    pub(crate) fn administrator_rights(
        &self,
        principal: &Principal,
    ) -> Result<PolicyDecision, Failure> {
        if !principal.is_identified() || principal.kind() != PrincipalKind::User {
            return Ok(mesh_decision(false));
        }
        let requests = [
            PolicyRequest::new(Action::Audit, Resource::Mesh),
            PolicyRequest::new(Action::Erase, Resource::Mesh),
            PolicyRequest::new(Action::Overrule, Resource::Mesh),
            PolicyRequest::for_target(Action::Approve, "Policy/*"),
        ];
        let decisions = self.exchange.evaluate_all(principal, &requests)?;
        let denial = decisions.iter().find(|decision| !decision.allowed);
        // A missing decision denies.
        let deciding = denial.or_else(|| decisions.get(requests.len() - 1));
        Ok(deciding.cloned().unwrap_or_else(PolicyDecision::none))
    }

    /// Records an event durably, and returns its name.
    pub async fn record(&self, admin_event: AdminEvent<'_>) -> Result<String, Failure> {
        self.record_with_diff(admin_event, None).await
    }

    /// Like [`Self::record`], with the event's `action.diff`.
    pub(crate) async fn record_with_diff(
        &self,
        admin_event: AdminEvent<'_>,
        diff: Option<String>,
    ) -> Result<String, Failure> {
        let exchange = &self.exchange;
        let nucleus = nucleus_id(&self.trust_domain);
        let mut event = exchange.event(Notice {
            kind: admin_event.kind,
            svid: admin_event.actor.unwrap_or(&nucleus),
            target: admin_event.target,
            operation: admin_event.operation,
            outcome: DecisionOutcome::Allowed,
            reason: None,
        });
        event.spec.action.method = admin_event.method;
        event.spec.action.diff = diff;
        let name = event.metadata.name.to_string();
        exchange
            .audit
            .durable(exchange.audit.conclude(event, Effects::default())?)
            .await
            .map(|()| name)
    }

    /// Lists the other members of the federation.
    pub fn peers(&self) -> Vec<Peer> {
        self.federation
            .iter()
            .flat_map(|federation| federation.members())
            .collect()
    }

    /// Lists the names of the other members of the federation.
    pub fn peer_names(&self) -> Vec<String> {
        self.peers().into_iter().map(|peer| peer.cluster).collect()
    }

    /// Lists the trust domains of the other members of the federation.
    pub(crate) fn peer_trust_domains(&self) -> Vec<String> {
        let federation = self.federation.iter();
        federation.flat_map(|peers| peers.trust_domains()).collect()
    }

    /// Whether the federation has had members whose trust domains are no longer known.
    pub(crate) fn has_former_members(&self) -> bool {
        self.federation
            .iter()
            .any(|peers| peers.has_former_members())
    }

    /// Asks these clusters at once for a change, on behalf of the caller. Returns each one's name
    /// with its response.
    pub(crate) async fn change_on_peers<T: DeserializeOwned>(
        &self,
        trace: &TraceContext,
        principal: &Principal,
        clusters: Vec<String>,
        call: &AdminCall,
    ) -> Vec<(String, Result<T, Failure>)> {
        let asking = clusters.into_iter().map(|cluster| async move {
            let sending = self.send(trace, principal, &cluster, call.clone(), CHANGE_TIMEOUT);
            let response = sending.await.and_then(|payload| {
                serde_json::from_slice(payload.as_bytes()).map_err(unavailable)
            });
            (cluster, response)
        });
        join_all(asking).await
    }

    /// Performs an operation on another cluster, on behalf of the caller.
    pub async fn call_peer(
        &self,
        interaction: &Interaction,
        principal: &Principal,
        cluster: &str,
        call: AdminCall,
        timeout: Duration,
    ) -> Result<Payload, Failure> {
        let trace = &interaction.context().trace;
        self.send(trace, principal, cluster, call, timeout).await
    }

    async fn send(
        &self,
        trace: &TraceContext,
        principal: &Principal,
        cluster: &str,
        call: AdminCall,
        timeout: Duration,
    ) -> Result<Payload, Failure> {
        let federation = self
            .federation
            .as_ref()
            .ok_or_else(|| Failure::new(FailureKind::Refused, "this mesh is in no federation"))?;
        let context = CallContext {
            trace,
            extensions: None,
            activated: None,
            who: Some(principal),
            deadline: tokio::time::Instant::now() + timeout,
            activity: None,
            is_routed: false,
            origin: None,
            affinity: Affinity::default(),
        };
        match federation
            .call(cluster, &Operation::Admin(call), &context)
            .await?
        {
            Answer::Once(payload) => Ok(payload),
            Answer::Events(_) => Err(bug()),
        }
    }
}

/// The prefixes that a mesh's OAuth issuer and Kubernetes put before the names of users and groups.
pub fn user_prefixes(mesh: &MeshFile) -> Vec<String> {
    let oauth = mesh.oauth.iter().map(|oauth| oauth.prefix.clone());
    let kubernetes = mesh.kubernetes.iter().map(|_| KUBERNETES_PREFIX.to_owned());
    oauth.chain(kubernetes).collect()
}

/// The decision of a rule of the mesh itself, as opposed to a policy.
pub(crate) fn mesh_decision(allowed: bool) -> PolicyDecision {
    PolicyDecision {
        allowed,
        policy: "mesh".into(),
        ..PolicyDecision::none()
    }
}

/// Whether this cluster authenticated the caller.
pub(crate) fn is_local(principal: &Principal) -> bool {
    principal.is_identified() && principal.home_cluster().is_none()
}

/// Converts an I/O or storage error to an `Unavailable` failure.
pub fn unavailable(error: impl std::fmt::Display) -> Failure {
    Failure::new(FailureKind::Unavailable, error.to_string())
}

/// Formats a failure and its hint as one sentence.
pub fn sentence(failure: &Failure) -> String {
    failure.hint.as_ref().map_or_else(
        || failure.message.clone(),
        |hint| format!("{} ({hint})", failure.message),
    )
}

//! The hook through which agents are reached by way of a sidecar, instead of their card's URL.

use futures_util::future::{BoxFuture, ready};
use kgents_directory::Agent;
use kgents_engine::deciders::health::Outcome;
use kgents_ports::affinity::ReplicaId;
use kgents_ports::ownership::TaskOwner;
use kgents_ports::{Answer, CallContext};
use kgents_types::{Failure, FailureKind, Operation, Payload};

/// Takes over the calls to some agents. The methods are those of `Upstream` and `Probe`.
pub trait AgentTransport: Send + Sync {
    /// Whether this agent is reached through the detour.
    fn handles(&self, _agent: &Agent) -> bool {
        true
    }

    /// Sends an operation.
    fn send_operation<'a>(
        &'a self,
        agent: &'a Agent,
        operation: &'a Operation,
        call_context: &'a CallContext<'a>,
    ) -> BoxFuture<'a, Result<Answer, Failure>>;

    /// The agent's replicas; empty unless there are several.
    fn replicas(&self, _agent: &Agent) -> Vec<ReplicaId> {
        Vec::new()
    }

    /// Asks the agent's sidecars for the owners of a conversation. Only a nucleus does.
    fn unreported_owners<'a>(
        &'a self,
        _agent: &'a Agent,
        _context: &'a str,
    ) -> BoxFuture<'a, Result<Vec<TaskOwner>, Failure>> {
        Box::pin(ready(Ok(Vec::new())))
    }

    /// The cached tools, prompts and resources of an MCP server.
    fn offer(&self, agent: &Agent) -> Option<Payload>;

    /// A number that grows when an offer changes.
    fn offers(&self) -> u64;

    /// Fetches an MCP server's tools, prompts and resources.
    fn read_offer<'a>(&'a self, agent: &'a Agent) -> BoxFuture<'a, Result<Payload, Failure>> {
        let unknown = || Failure::new(FailureKind::Unavailable, "its tools are not known yet");
        Box::pin(ready(self.offer(agent).ok_or_else(unknown)))
    }

    /// Probes an agent. Only the nucleus does.
    fn probe<'a>(&'a self, _agent: &'a Agent) -> BoxFuture<'a, Outcome> {
        Box::pin(ready(Outcome::Unreachable))
    }
}

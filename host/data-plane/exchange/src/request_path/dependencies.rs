//! The input and output types of the exchange, and the ports it is built from.

use super::EventStream;
use super::control::ControlPlane;
use kgents_codecs::Address;
use kgents_ports::clock::Clock;
use kgents_ports::delegation::{Delegation, Hop, Invalid};
use kgents_ports::metrics::Metrics;
use kgents_ports::principal::Principal;
use kgents_ports::{Audit, Budget, Catalog, Identity, Policy, Random, Upstream};
use kgents_ports::{Interceptor, Router};
use kgents_types::{Call, Failure, Payload, ReplyHead};
use std::sync::Arc;
use std::time::Duration;

/// A request that a listener passes to the exchange.
pub struct InboundCall {
    /// The decoded call, or the decoding failure.
    pub call: Result<Call, Failure>,
    /// The caller's bearer token, if any.
    pub token: Option<String>,
    /// The caller, if mutual TLS authenticated it. The token is then ignored.
    pub peer: Option<Peer>,
    /// How callers reach this mesh, `http://host:port`, for cards.
    pub base_url: Address,
}

/// A caller with a verified X.509-SVID.
#[derive(Clone, Debug)]
pub struct Peer {
    /// The identity in its certificate.
    pub who: Principal,
    /// The audit event under which its sidecar records this call.
    pub event: Option<String>,
    /// Fails once the certificate is revoked, or its cluster is evicted.
    pub revocation: RevocationCheck,
    /// Receives the agent's keep-alives, if they are forwarded before the first event too.
    pub activity: Option<kgents_ports::activity::Activity>,
    /// The chain that it has proven for this call, with the earlier callers only.
    pub hop: Option<Result<Arc<Hop>, Invalid>>,
}

/// Checks whether the certificate of an open connection is still accepted.
#[derive(Clone)]
pub struct RevocationCheck(Arc<dyn Fn() -> Result<(), Failure> + Send + Sync>);

impl RevocationCheck {
    /// `check` runs for every request and stream event, so it must be cheap.
    pub fn new(check: impl Fn() -> Result<(), Failure> + Send + Sync + 'static) -> Self {
        Self(Arc::new(check))
    }

    /// Fails if the peer is no longer accepted.
    pub fn check(&self) -> Result<(), Failure> {
        self.0()
    }
}

impl std::fmt::Debug for RevocationCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RevocationCheck")
    }
}

/// The response to an [`InboundCall`].
pub struct Reply {
    /// For the `kgents-*` headers.
    pub head: ReplyHead,
    /// The result or the event stream.
    pub body: ReplyBody,
}

/// A unary or streamed response.
pub enum ReplyBody {
    /// A single result.
    Once(Result<Payload, Failure>),
    /// A stream of events.
    Events(EventStream),
}

/// The timeouts and the token limit of an interaction.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The timeout from arrival to the response, or to the first event of a stream.
    pub answer: Duration,
    /// The idle timeout between two events of a stream.
    pub idle: Duration,
    /// The most tokens that one call to an agent may reserve or be charged.
    pub claim_tokens_max: u64,
}

/// The ports and settings of the exchange.
#[derive(Clone)]
pub struct Parts {
    /// Authenticates callers.
    pub identity: Arc<dyn Identity>,
    /// Looks up agents, task owners and conversations.
    pub catalog: Arc<dyn Catalog>,
    /// Picks the agent.
    pub router: Arc<dyn Router>,
    /// Runs request reflexes.
    pub interceptor: Arc<dyn Interceptor>,
    /// Serves the mesh's own API and built-in agents.
    pub control: Arc<dyn ControlPlane>,
    /// Authorizes actions.
    pub policy: Arc<dyn Policy>,
    /// Quotes the tokens to reserve for a call.
    pub budget: Arc<dyn Budget>,
    /// Writes the audit log, and with it reservations and task ownership.
    pub audit: Arc<dyn Audit>,
    /// Calls agents.
    pub upstream: Arc<dyn Upstream>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Generates span and event ids.
    pub random: Arc<dyn Random>,
    /// Request metrics.
    pub metrics: Metrics,
    /// Timeouts and the token limit.
    pub limits: Limits,
    /// The chains of callers.
    pub delegation: Delegation,
    /// This cluster's name.
    pub cluster: String,
    /// Its region.
    pub region: Option<String>,
}

//! The input and output types of the exchange, and the ports it is built from.

use super::EventStream;
use super::control::ControlPlane;
use crate::clock::Clock;
use crate::metrics::Metrics;
use crate::ports::{Audit, Budget, Catalog, Identity, Policy, Random, Upstream};
use crate::ports::{Interceptor, Router};
use crate::principal::Principal;
use kgents_a2a::Address;
use kgents_types::{Call, Failure, Payload, ReplyHead};
use std::sync::Arc;
use std::time::Duration;

/// A request as a listener hands it over.
pub struct InboundCall {
    /// What the codec made of it, or why it refused.
    pub call: Result<Call, Failure>,
    /// The caller's bearer token, if one came.
    pub token: Option<String>,
    /// The caller, if it proved who it is by mutual TLS. The token is then ignored.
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
}

/// Tells whether the certificate of an open connection is still accepted.
#[derive(Clone)]
pub struct RevocationCheck(Arc<dyn Fn() -> Result<(), Failure> + Send + Sync>);

impl RevocationCheck {
    /// `check` runs for every request and stream event, so it must be cheap.
    pub fn new(check: impl Fn() -> Result<(), Failure> + Send + Sync + 'static) -> Self {
        Self(Arc::new(check))
    }

    /// Checks now.
    ///
    /// # Errors
    /// Why the peer is no longer accepted.
    pub fn check(&self) -> Result<(), Failure> {
        self.0()
    }
}

impl std::fmt::Debug for RevocationCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RevocationCheck")
    }
}

/// What goes back.
pub struct Reply {
    /// For the `kgents-*` headers.
    pub head: ReplyHead,
    /// The answer.
    pub body: ReplyBody,
}

/// An answer at once, or event by event.
pub enum ReplyBody {
    /// At once.
    Once(Result<Payload, Failure>),
    /// Event by event.
    Events(EventStream),
}

/// How long an interaction may take, and what it may claim.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// From arrival to the answer, or to the first event of a stream.
    pub answer: Duration,
    /// Between two events of a stream.
    pub idle: Duration,
    /// The most tokens that one call of an agent is charged, or reserves.
    pub claim_tokens_max: u64,
}

/// The ports and settings of the exchange.
#[derive(Clone)]
pub struct Parts {
    /// Who is calling?
    pub identity: Arc<dyn Identity>,
    /// Where could it go?
    pub evidence: Arc<dyn Catalog>,
    /// Picks the agent.
    pub router: Arc<dyn Router>,
    /// Runs request reflexes.
    pub interceptor: Arc<dyn Interceptor>,
    /// Serves what is asked of the mesh itself.
    pub control: Arc<dyn ControlPlane>,
    /// May they?
    pub policy: Arc<dyn Policy>,
    /// Who pays?
    pub budget: Arc<dyn Budget>,
    /// The trail, and what rides on it.
    pub audit: Arc<dyn Audit>,
    /// Calls agents.
    pub dial: Arc<dyn Upstream>,
    /// What time is it?
    pub clock: Arc<dyn Clock>,
    /// Ids of spans and events.
    pub random: Arc<dyn Random>,
    /// What is counted.
    pub metrics: Metrics,
    /// How long an interaction may take.
    pub limits: Limits,
    /// This cluster's name.
    pub cluster: String,
    /// Its region.
    pub region: Option<String>,
    /// Whether an intent must be durable before anything is done.
    pub strict: bool,
}

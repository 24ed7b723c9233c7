//! What comes to the exchange and goes from it, and what it works with.

use super::EventStream;
use crate::cards::Cards;
use crate::clock::Clock;
use crate::health::Health;
use crate::learning::Teacher;
use crate::own::Own;
use crate::pheromones::Pheromones;
use crate::ports::{Audit, Budget, Dial, Evidence, Identity, Policy, Random};
use crate::push::Push;
use crate::reflexes::Reflexes;
use crate::registry::Registry;
use crate::routing::Routing;
use crate::telemetry::Metrics;
use kgents_gateway::Address;
use kgents_gateway::call::{Call, Failure, Payload, ReplyHead};
use std::sync::Arc;
use std::time::Duration;

/// A request as a listener hands it over.
pub struct Arrival {
    /// What the codec made of it, or why it refused.
    pub call: Result<Call, Failure>,
    /// The caller's bearer token, if one came.
    pub token: Option<String>,
    /// How callers reach this mesh, `http://host:port`, for cards.
    pub base_url: Address,
}

/// What goes back.
pub struct Reply {
    /// For the `kgents-*` headers.
    pub head: ReplyHead,
    /// The answer.
    pub body: ReplyBody,
}

/// An answer at once, or event by event.
#[expect(
    clippy::large_enum_variant,
    reason = "one per call, and most calls use the large variant"
)]
pub enum ReplyBody {
    /// At once.
    Once(Result<Payload, Failure>),
    /// Event by event.
    Events(EventStream),
}

/// How long an interaction may take.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// From arrival to the answer, or to the first event of a stream.
    pub answer: Duration,
    /// Between two events of a stream.
    pub idle: Duration,
}

/// Everything the exchange works with: its ports, and the rooms of the mesh
/// that answer what is asked of the mesh itself.
pub struct Parts {
    /// Who is calling?
    pub identity: Arc<dyn Identity>,
    /// Where could it go?
    pub evidence: Arc<dyn Evidence>,
    /// May they?
    pub policy: Arc<dyn Policy>,
    /// Who pays?
    pub budget: Arc<dyn Budget>,
    /// The trail, and what rides on it.
    pub audit: Arc<dyn Audit>,
    /// Calls agents.
    pub dial: Arc<dyn Dial>,
    /// Whose cards are signed, and our signature.
    pub cards: Arc<Cards>,
    /// What time is it?
    pub clock: Arc<dyn Clock>,
    /// Ids of spans and events.
    pub random: Arc<dyn Random>,
    /// Where to?
    pub routing: Arc<Routing>,
    /// Registers agents and takes them out.
    pub registry: Arc<Registry>,
    /// Learns from the cards, and from what callers say of decisions.
    pub teacher: Arc<Teacher>,
    /// The mesh's own agents.
    pub own: Own,
    /// Signals between agents.
    pub pheromones: Arc<Pheromones>,
    /// What the probes say.
    pub health: Arc<Health>,
    /// Rules that see requests, and have things done themselves.
    pub reflexes: Arc<Reflexes>,
    /// Who is notified of which tasks.
    pub push: Arc<Push>,
    /// What is counted.
    pub metrics: Metrics,
    /// How long an interaction may take.
    pub limits: Limits,
    /// This cluster's name.
    pub cluster: String,
    /// Whether an intent must be durable before anything is done.
    pub strict: bool,
}

//! Handle of the router decider.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::bindings::router::exports::kgents::router::{contextual, conversing, routing, steering};
use super::remote::{Remote, RemoteClient};
use super::replacement::Replaceable;
use super::router::{
    Contender, Context, Decision, Evidence, Found, Locality, Located, Memory, Outcome, Question,
    Steered, Step, Tables, Turn,
};
use super::router_model::{LoadModelError, RouterModel};
use super::router_world::World;
use super::slot::{Instances, Slot};
use super::world::Interface;
use crate::artifact::{Artifact, Origin};
use crate::checksummed::Digest;
use crate::engine::Engine;
use crate::error::Error;

/// The router decider, local or remote.
#[derive(Clone)]
pub struct Router {
    pub(super) slot: Arc<Slot<World>>,
    remote: Option<RemoteClient>,
}

/// Wire format of a remote call.
#[derive(Serialize)]
enum Request<'a> {
    Decide {
        question: &'a Question,
        evidence: &'a Evidence,
    },
    DecideInContext {
        question: &'a Question,
        evidence: &'a Evidence,
        context: &'a Context,
    },
}

#[derive(Deserialize)]
enum Response {
    Decide(Step),
    DecideInContext(Outcome),
}

impl From<Response> for Outcome {
    fn from(response: Response) -> Self {
        match response {
            Response::DecideInContext(outcome) => outcome,
            Response::Decide(step) => Self {
                step,
                ambiguous: Vec::new(),
            },
        }
    }
}

impl Router {
    /// Loads the decider and fills its instance pool.
    pub fn load(engine: &Engine, artifact: &Artifact<'_>) -> Result<Self, Error> {
        let slot = Slot::load(engine, artifact, Instances::Pooled)?;
        Ok(Self { slot, remote: None })
    }

    /// Uses a remote decider for routing decisions. Sends no request yet.
    ///
    /// Models are still evaluated locally, and only their output is sent as evidence. A remote
    /// decider is stateless, so each request would otherwise carry megabytes of tables.
    #[must_use]
    pub fn with_remote(self, remote: Arc<dyn Remote>) -> Self {
        Self {
            remote: Some(RemoteClient::new("router", remote)),
            ..self
        }
    }

    /// Returns the remote decider, unless a replacement takes precedence.
    fn remote(&self) -> Option<&RemoteClient> {
        self.remote.as_ref().filter(|_| !self.slot.is_replaced())
    }

    /// Returns the decider, to replace it or to read its digest.
    pub fn replaceable(&self) -> &dyn Replaceable {
        &*self.slot
    }

    /// Returns the origin of its machine code.
    pub fn origin(&self) -> Origin {
        self.remote()
            .map_or_else(|| self.slot.origin(), |_| Origin::Remote)
    }

    /// Creates and drops an instance, to benchmark the cost of replacing one.
    pub fn instantiate(&self) -> Result<(), Error> {
        self.slot.instantiate()
    }

    /// Returns the digest of the replacement, or else of the built-in router.
    pub fn digest(&self) -> Digest {
        self.slot.digest()
    }

    /// Returns a routing decision, or the stage whose evidence is needed next.
    pub fn decide(&self, question: &Question, evidence: &Evidence) -> Result<Step, Error> {
        match self.remote() {
            None => self
                .slot
                .call(|guest: &routing::Guest, store| guest.call_decide(store, question, evidence)),
            Some(client) => {
                let response: Response = client.ask(&Request::Decide { question, evidence })?;
                Ok(Outcome::from(response).step)
            }
        }
    }

    /// Like [`Router::decide`], with a context. A router that does not have this function decides
    /// without the context.
    pub fn decide_in_context(
        &self,
        question: &Question,
        evidence: &Evidence,
        context: &Context,
    ) -> Result<Outcome, Error> {
        let outcome = match self.remote() {
            // The context affects only decisions that use the search.
            _ if evidence.search.is_none() => None,
            None if self.would_bypass_replacement::<contextual::Guest>() => None,
            None => self
                .slot
                .call_if_exported(|guest: &contextual::Guest, store| {
                    guest.call_decide_in_context(store, question, evidence, context)
                })?,
            Some(client) => {
                let request = Request::DecideInContext {
                    question,
                    evidence,
                    context,
                };
                let response: Option<Response> = client.ask_if_supported(&request)?;
                response.map(Outcome::from)
            }
        };
        outcome.map_or_else(
            || Ok(Response::Decide(self.decide(question, evidence)?).into()),
            Ok,
        )
    }

    /// Whether the built-in `I` would choose an agent although the replacement has an earlier
    /// function for that. `decide-turn` and `decide-in-context` are each a whole decision.
    fn would_bypass_replacement<I: Interface<World>>(&self) -> bool {
        let slot = &self.slot;
        let decides = slot.replaces::<routing::Guest>() || slot.replaces::<contextual::Guest>();
        decides && !slot.replaces::<I>()
    }

    /// Returns the log-odds that a message is a new request. `None` if the router keeps no memory of
    /// conversations.
    pub fn new_request(&self, text: &str) -> Result<Option<f32>, Error> {
        self.slot
            .call_if_exported(|guest: &conversing::Guest, store| {
                guest.call_new_request(store, text)
            })
    }

    /// Like [`Router::decide_in_context`], for a turn of a conversation. If the router has that
    /// function, it decides locally, unless the conversation has no agent and a stage accepts one.
    pub fn decide_turn(
        &self,
        question: &Question,
        evidence: &Evidence,
        context: &Context,
        turn: Option<&Turn>,
    ) -> Result<Outcome, Error> {
        let alone = || self.decide_in_context(question, evidence, context);
        let Some(turn) = turn.filter(|_| !self.would_bypass_replacement::<conversing::Guest>())
        else {
            return alone();
        };
        if !matches!(evidence.conversation, Some(Some(_))) {
            let outcome = alone()?;
            if matches!(&outcome.step, Step::Decided(decision) if !decision.fallback) {
                return Ok(outcome);
            }
        }
        let outcome = self
            .slot
            .call_if_exported(|guest: &conversing::Guest, store| {
                guest.call_decide_turn(store, question, evidence, context, turn)
            })?;
        outcome.map_or_else(alone, Ok)
    }

    /// Returns a conversation's memory after a turn. `current` is its agent before that turn.
    pub fn remember(
        &self,
        turn: &Turn,
        current: Option<&str>,
        found: &Found,
    ) -> Result<Option<Memory>, Error> {
        self.slot
            .call_if_exported(|guest: &conversing::Guest, store| {
                guest.call_remember(store, turn, current, found)
            })
    }

    /// Returns the parts of a text that may be a request about the rest of it.
    pub fn excerpts(&self, text: &str) -> Result<Vec<String>, Error> {
        let excerpts = self
            .slot
            .call_if_exported(|guest: &contextual::Guest, store| {
                guest.call_excerpts(store, text)
            })?;
        Ok(excerpts.unwrap_or_default())
    }

    /// Returns the index of the excerpt to route by, given the decisions for the whole text and for
    /// each of its [`excerpts`](Self::excerpts); `None` for the whole text.
    pub fn choose_excerpt(
        &self,
        text: &str,
        whole: &Decision,
        decisions: &[Decision],
    ) -> Result<Option<u32>, Error> {
        let chosen = self
            .slot
            .call_if_exported(|guest: &contextual::Guest, store| {
                guest.call_choose_excerpt(store, text, whole, decisions)
            })?;
        Ok(chosen.flatten())
    }

    /// Applies the preference for `cluster` to a decision among the agents of all clusters. `None`
    /// if the router does not have this function.
    pub fn localize(
        &self,
        question: &Question,
        decision: &Decision,
        cluster: &str,
        locality: Locality,
    ) -> Result<Option<Located>, Error> {
        self.slot
            .call_if_exported(|guest: &contextual::Guest, store| {
                guest.call_localize(store, question, decision, cluster, locality)
            })
    }

    /// Chooses among equivalent agents. `None` if the router does not have this function.
    pub fn steer(&self, contenders: &[Contender], accept: f32) -> Result<Option<Steered>, Error> {
        self.slot
            .call_if_exported(|guest: &steering::Guest, store| {
                guest.call_steer(store, contenders, accept)
            })
    }

    /// Loads a trained model into a new pool, and blocks until the pool is full. Models loaded
    /// earlier stay usable.
    pub fn model(&self, tables: &Tables) -> Result<RouterModel, LoadModelError> {
        RouterModel::load(&self.slot, tables)
    }
}

//! Handle of the router decider.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::remote::{Remote, RemoteClient};
use super::router::{
    Contender, Context, Decision, Evidence, Found, Locality, Located, Memory, Outcome, Question,
    Steered, Step, Tables, Turn,
};
use super::router_model::{Factory, LoadModelError, RouterModel};
use super::router_world::World;
use super::{Backing, Handle};
use crate::artifact::{Artifact, Origin};
use crate::engine::Engine;
use crate::error::Error;

/// The router decider, local or remote.
#[derive(Clone)]
pub struct Router {
    backing: Backing<World>,
    /// Runs the functions that a remote decider does not serve.
    local: Handle<World>,
    models: Arc<Factory>,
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
        let models = Arc::new(Factory::load(engine, artifact)?);
        let instantiate = {
            let models = Arc::clone(&models);
            move |store: &mut _| models.instantiate(store)
        };
        let handle = Handle::with_pool(engine, models.decider(), models.origin(), instantiate)?;
        Ok(Self {
            backing: Backing::Local(handle.clone()),
            local: handle,
            models,
        })
    }

    /// Uses a remote decider for routing decisions. Sends no request yet.
    ///
    /// Models are still evaluated locally, and only their output is sent as evidence. A remote
    /// decider is stateless, so each request would otherwise carry megabytes of tables.
    #[must_use]
    pub fn with_remote(self, remote: Arc<dyn Remote>) -> Self {
        Self {
            backing: Backing::Remote(RemoteClient::new("router", remote)),
            ..self
        }
    }

    /// Returns the origin of the machine code that makes routing decisions.
    pub fn origin(&self) -> Origin {
        self.backing.origin()
    }

    /// Creates and drops an instance, to benchmark the cost of replacing one.
    pub fn instantiate(&self) -> Result<(), Error> {
        self.backing.instantiate()
    }

    /// Returns a routing decision, or the stage whose evidence is needed next.
    pub fn decide(&self, question: &Question, evidence: &Evidence) -> Result<Step, Error> {
        match &self.backing {
            Backing::Local(handle) => handle
                .pool
                .call(|store, guest| guest.routing.call_decide(store, question, evidence)),
            Backing::Remote(client) => {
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
        let outcome = match &self.backing {
            // The context affects only decisions that use the search.
            _ if evidence.search.is_none() => None,
            Backing::Local(handle) => handle.pool.call(|store, guest| {
                let contextual = guest.contextual.as_ref();
                contextual
                    .map(|guest| guest.call_decide_in_context(store, question, evidence, context))
                    .transpose()
            })?,
            Backing::Remote(client) => {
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

    /// Returns the log-odds that a message is a new request. `None` if the router keeps no memory of
    /// conversations.
    pub fn new_request(&self, text: &str) -> Result<Option<f32>, Error> {
        self.local.pool.call(|store, guest| {
            let conversing = guest.conversing.as_ref();
            conversing
                .map(|guest| guest.call_new_request(store, text))
                .transpose()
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
        let Some(turn) = turn else {
            return alone();
        };
        if !matches!(evidence.conversation, Some(Some(_))) {
            let outcome = alone()?;
            if matches!(&outcome.step, Step::Decided(decision) if !decision.fallback) {
                return Ok(outcome);
            }
        }
        let outcome = self.local.pool.call(|store, guest| {
            let conversing = guest.conversing.as_ref();
            conversing
                .map(|guest| guest.call_decide_turn(store, question, evidence, context, turn))
                .transpose()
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
        self.local.pool.call(|store, guest| {
            let conversing = guest.conversing.as_ref();
            conversing
                .map(|guest| guest.call_remember(store, turn, current, found))
                .transpose()
        })
    }

    /// Returns the parts of a text that may be a request about the rest of it.
    pub fn excerpts(&self, text: &str) -> Result<Vec<String>, Error> {
        self.local
            .pool
            .call(|store, guest| match &guest.contextual {
                Some(guest) => guest.call_excerpts(store, text),
                None => Ok(Vec::new()),
            })
    }

    /// Returns the index of the excerpt to route by, given the decisions for the whole text and for
    /// each of its [`excerpts`](Self::excerpts); `None` for the whole text.
    pub fn choose_excerpt(
        &self,
        text: &str,
        whole: &Decision,
        decisions: &[Decision],
    ) -> Result<Option<u32>, Error> {
        self.local
            .pool
            .call(|store, guest| match &guest.contextual {
                Some(guest) => guest.call_choose_excerpt(store, text, whole, decisions),
                None => Ok(None),
            })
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
        self.local.pool.call(|store, guest| {
            let contextual = guest.contextual.as_ref();
            contextual
                .map(|guest| guest.call_localize(store, question, decision, cluster, locality))
                .transpose()
        })
    }

    /// Chooses among equivalent agents. `None` if the router does not have this function.
    pub fn steer(&self, contenders: &[Contender], accept: f32) -> Result<Option<Steered>, Error> {
        self.local.pool.call(|store, guest| {
            let steering = guest.steering.as_ref();
            steering
                .map(|guest| guest.call_steer(store, contenders, accept))
                .transpose()
        })
    }

    /// Loads a trained model into a new pool, and blocks until the pool is full. Models loaded
    /// earlier stay usable.
    pub fn model(&self, tables: &Tables) -> Result<RouterModel, LoadModelError> {
        self.models.model(tables)
    }
}

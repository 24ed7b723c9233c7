//! The operations of the REST API, with their requests, responses and errors.

mod governance;

use crate::admin::{AgentList, RegisteredAgent, RemovedAgent, ShownAgent};
use kgents_a2a::ingress;
use kgents_a2a::rest::{Question, SENSE_LIMIT_MAX};
use kgents_learning::learning::Given;
use kgents_learning::learning::feedback::FeedbackList;
use kgents_pheromone_store::{PheromoneList, ShownPheromone};
use kgents_reflex_host::reflexes::{ForgottenReflex, ReflexDetail, ReflexList};
use kgents_routing::routing::ShownDecision;
use kgents_types::FailureKind::{
    self, Denied, Internal, InvalidParams, Malformed, MediaType, Refused, TimedOut, TooLarge,
    Unauthenticated, Unavailable, UnknownAgent, UnknownMethod, Unreachable,
};
use kgents_types::{FeedbackDraft, InferenceApi, PheromoneDraft, Registration};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};

/// An agent card, which A2A defines.
const CARD: &str = "An A2A 1.0 agent card that also has the fields of A2A 0.3";
/// What an agent is called in a path.
const AGENT: &str = "The agent's name in this mesh";

/// One operation: a method of a path.
pub(super) struct Operation {
    /// As OpenAPI has it, in lower case.
    pub method: &'static str,
    /// With its parameter in braces.
    pub path: &'static str,
    /// Its name, in the audit trail and in metrics too.
    pub id: &'static str,
    /// What it is for, in a line.
    pub summary: &'static str,
    /// What the path's parameter is, where it has one.
    pub named: &'static str,
    /// Parameters of the query, as OpenAPI has them.
    pub query: Vec<Value>,
    /// What it takes.
    pub takes: Option<Body>,
    /// What it answers.
    pub answers: Body,
    /// Whether callers may keep the answer and ask whether it changed.
    pub is_cacheable: bool,
    /// How it may fail.
    pub failures: Vec<FailureKind>,
    /// Who may ask.
    pub access: Access,
}

/// What a body is.
pub(super) enum Body {
    /// JSON of a type of ours.
    Typed(fn(&mut SchemaGenerator) -> Schema),
    /// A JSON object that others define: in words.
    External(&'static str),
    /// Words.
    Text,
}

/// Who may ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// Everybody.
    Public,
    /// Who shows a token, as far as policies permit.
    Token,
    /// Who knows the path.
    Secret,
}

/// All of them, in the order of docs/api.md.
pub(super) fn all() -> impl Iterator<Item = Operation> {
    let groups = [
        cards(),
        agents(),
        signals(),
        reflexes(),
        governance::operations(),
        inference(),
        processes(),
    ];
    groups.into_iter().flatten()
}

fn cards() -> Vec<Operation> {
    vec![
        get("/.well-known/agent-card.json", "GetMeshCard")
            .is("Get the mesh's agent card")
            .answers(Body::External(CARD))
            .cacheable()
            .public(),
        get("/.well-known/jwks.json", "GetCardKeys")
            .is("Get the public keys that verify cards signed by the mesh")
            .answers(Body::External("A JSON Web Key Set (RFC 7517)"))
            .cacheable()
            .public(),
        get(
            "/.well-known/notifications-jwks.json",
            "GetNotificationKeys",
        )
        .is("Get the public keys that verify push notifications")
        .answers(Body::External("A JSON Web Key Set (RFC 7517)"))
        .cacheable()
        .public(),
        get("/.well-known/svid-jwks.json", "GetSvidKeys")
            .is("Get the public key that verifies tokens issued by the mesh")
            .answers(Body::External("A JSON Web Key Set (RFC 7517)"))
            .cacheable()
            .public(),
        get("/agents/{name}/.well-known/agent-card.json", "GetAgentCard")
            .is("Get an agent's card, with the mesh's URLs for it")
            .by(AGENT)
            .answers(Body::External(CARD))
            .cacheable()
            .fails(&[UnknownAgent]),
        get("/v1/openapi.json", "GetOpenApi")
            .is("Get this OpenAPI document")
            .answers(Body::External("An OpenAPI document"))
            .cacheable()
            .public(),
    ]
}

fn agents() -> Vec<Operation> {
    vec![
        post("/v1/route", "Route")
            .is("Route a question without calling the agent")
            .takes(typed::<Question>())
            .answers(typed::<ShownDecision<'static>>())
            .fails(&[Denied]),
        get("/v1/agents", "ListAgents")
            .is("List the agents visible to the caller")
            .answers(typed::<AgentList<'static>>()),
        post("/v1/agents", "RegisterAgent")
            .is("Register an agent, or replace its card")
            .takes(typed::<Registration>())
            .answers(typed::<RegisteredAgent<'static>>())
            .fails(&[Denied, Refused, Unreachable]),
        get("/v1/agents/{name}", "DescribeAgent")
            .is("Get an agent")
            .by(AGENT)
            .answers(typed::<ShownAgent<'static>>())
            .fails(&[UnknownAgent]),
        delete("/v1/agents/{name}", "RemoveAgent")
            .is("Remove an agent")
            .by(AGENT)
            .answers(typed::<RemovedAgent<'static>>())
            .fails(&[UnknownAgent, Denied, Refused]),
        get("/v1/agents/{name}/card", "GetOriginalCard")
            .is("Get an agent's original card, with its signatures")
            .by(AGENT)
            .answers(Body::External("The card, in its original A2A version"))
            .fails(&[UnknownAgent, UnknownMethod]),
    ]
}

fn signals() -> Vec<Operation> {
    vec![
        get("/v1/pheromones", "SensePheromones")
            .is("List the active pheromones visible to the caller")
            .filtered(sense())
            .answers(typed::<PheromoneList<'static>>())
            .fails(&[InvalidParams, Denied]),
        post("/v1/pheromones", "EmitPheromone")
            .is("Emit a pheromone: a decaying signal to other agents")
            .takes(typed::<PheromoneDraft>())
            .answers(typed::<ShownPheromone<'static>>())
            .fails(&[Denied]),
        get("/v1/router/feedback", "ListFeedback")
            .is("List routing feedback about agents visible to the caller")
            .answers(typed::<FeedbackList>())
            .fails(&[Denied]),
        post("/v1/router/feedback", "GiveFeedback")
            .is("Mark a routing decision as right or wrong, and name the correct agent")
            .takes(typed::<FeedbackDraft>())
            .answers(typed::<Given>())
            .fails(&[Denied, UnknownAgent, Refused]),
        delete("/v1/router/feedback/{id}", "UndoFeedback")
            .is("Delete routing feedback")
            .by("The `id` of the feedback")
            .answers(typed::<Given>())
            .fails(&[InvalidParams, Denied]),
    ]
}

fn reflexes() -> Vec<Operation> {
    vec![
        get("/v1/reflexes", "ListReflexes")
            .is("List reflexes and their status")
            .answers(typed::<ReflexList>())
            .fails(&[Denied]),
        get("/v1/reflexes/{name}", "DescribeReflex")
            .is("Get a reflex, with its recent runs and why it is idle")
            .by("The reflex's name")
            .answers(typed::<ReflexDetail>())
            .fails(&[InvalidParams, Denied]),
        delete("/v1/reflexes/{name}/memory", "ForgetReflex")
            .is("Clear a reflex's stored state")
            .by("The reflex's name; the reflex may already have been removed")
            .answers(typed::<ForgottenReflex>())
            .fails(&[InvalidParams, Denied]),
    ]
}

fn inference() -> Vec<Operation> {
    let body = || Body::External("As in the OpenAI API, whose form errors have too");
    let call = |path, api: InferenceApi, summary| {
        post(path, api.name())
            .is(summary)
            .takes(body())
            .answers(body())
            .fails(&[Denied, FailureKind::BudgetExhausted, Unreachable])
    };
    vec![
        call(
            "/v1/chat/completions",
            InferenceApi::Chat,
            "Create a chat completion",
        ),
        call(
            "/v1/responses",
            InferenceApi::Responses,
            "Create a model response",
        ),
        call(
            "/v1/embeddings",
            InferenceApi::Embeddings,
            "Create embeddings",
        ),
        get("/v1/models", InferenceApi::Models.name())
            .is("List the models that the caller may use")
            .answers(body()),
        get("/v1/models/{model}", InferenceApi::Model.name())
            .is("Get one of those models")
            .by("The model's name")
            .answers(body())
            .fails(&[UnknownAgent]),
    ]
}

/// What programs ask, not people.
fn processes() -> Vec<Operation> {
    vec![
        post("/v1/notifications/{secret}", "Notify")
            .is(
                "Webhook for agents: report an update to a task that has a push notification \
                 config",
            )
            .by("The secret that the mesh gave the agent for this task")
            .takes(Body::External("An A2A 1.0 `StreamResponse`, or a `Task`"))
            .answers(Body::External("An empty object"))
            .fails(&[Denied, UnknownAgent])
            .secret(),
        get(ingress::HEALTH_PATH, "GetHealth")
            .is("Check that the process is alive")
            .public(),
        get(ingress::READY_PATH, "GetReadiness")
            .is("Check that the mesh is ready to serve")
            .public()
            .fails(&[Unavailable]),
    ]
}

/// The parameters of `GET /v1/pheromones`.
fn sense() -> Vec<Value> {
    let parameter = |name: &str, about: &str, schema: Value| json!({ "name": name, "in": "query", "description": about, "schema": schema });
    let text = || json!({ "type": "string" });
    let share = json!({ "type": "number", "minimum": 0, "maximum": 1, "default": 0 });
    let count = json!({
        "type": "integer", "minimum": 1, "maximum": SENSE_LIMIT_MAX, "default": 100,
    });
    let meant = "Only pheromones that target this agent, and broadcasts";
    vec![
        parameter("type", "Only pheromones of this type", text()),
        parameter("target", meant, text()),
        parameter("min_intensity", "Minimum intensity", share),
        parameter("limit", "Maximum number of results, strongest first", count),
    ]
}

/// JSON of a type of ours.
fn typed<T: JsonSchema>() -> Body {
    Body::Typed(SchemaGenerator::subschema_for::<T>)
}

fn get(path: &'static str, id: &'static str) -> Operation {
    Operation {
        method: "get",
        path,
        id,
        summary: "",
        named: "",
        query: Vec::new(),
        takes: None,
        answers: Body::Text,
        is_cacheable: false,
        failures: vec![Unauthenticated, TimedOut, Unavailable, Internal],
        access: Access::Token,
    }
}

fn delete(path: &'static str, id: &'static str) -> Operation {
    Operation {
        method: "delete",
        ..get(path, id)
    }
}

fn post(path: &'static str, id: &'static str) -> Operation {
    Operation {
        method: "post",
        ..get(path, id)
    }
}

impl Operation {
    fn is(mut self, summary: &'static str) -> Self {
        self.summary = summary;
        self
    }

    fn by(mut self, named: &'static str) -> Self {
        self.named = named;
        self
    }

    fn filtered(mut self, query: Vec<Value>) -> Self {
        self.query = query;
        self
    }

    fn takes(mut self, body: Body) -> Self {
        self.takes = Some(body);
        self.fails(&[Malformed, InvalidParams, MediaType, TooLarge])
    }

    fn answers(mut self, body: Body) -> Self {
        self.answers = body;
        self
    }

    fn cacheable(mut self) -> Self {
        self.is_cacheable = true;
        self
    }

    fn fails(mut self, failures: &[FailureKind]) -> Self {
        self.failures.extend(failures);
        self
    }

    fn secret(mut self) -> Self {
        self.access = Access::Secret;
        self
    }

    /// Everybody may read it, and nothing is done for it that could fail.
    fn public(mut self) -> Self {
        self.access = Access::Public;
        self.failures.clear();
        self
    }
}

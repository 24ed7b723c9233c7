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

const CARD: &str = "An A2A 1.0 agent card that also has the fields of A2A 0.3";
/// The description of the `{name}` parameter of agent paths.
const AGENT: &str = "The agent's name in this mesh";

/// An HTTP method on a path.
pub(super) struct Operation {
    /// In lower case, as OpenAPI requires.
    pub method: &'static str,
    /// The path template, with its parameter in braces.
    pub path: &'static str,
    /// The `operationId`, which also names it in the audit trail and in metrics.
    pub id: &'static str,
    pub summary: &'static str,
    /// The description of the path parameter; empty if there is none.
    pub parameter_description: &'static str,
    /// The query parameters, as OpenAPI objects.
    pub query: Vec<Value>,
    /// The request body.
    pub request: Option<Body>,
    /// The body of a successful response.
    pub response: Body,
    /// Whether the response has an ETag.
    pub is_cacheable: bool,
    pub failures: Vec<FailureKind>,
    pub access: Access,
}

/// The type of a request or response body.
pub(super) enum Body {
    /// JSON with a schema that is derived from a Rust type.
    Typed(fn(&mut SchemaGenerator) -> Schema),
    /// A JSON object that is defined elsewhere, with a description.
    External(&'static str),
    /// Plain text.
    Text,
}

/// How an operation is authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// No authentication.
    Public,
    /// A bearer token, subject to policies.
    Token,
    /// A secret in the path.
    Secret,
}

/// Returns all operations, in the order of docs/reference/api.md.
pub(super) fn all() -> impl Iterator<Item = Operation> {
    let groups = [
        cards(),
        agents(),
        pheromones_and_feedback(),
        reflexes(),
        governance::operations(),
        inference(),
        webhooks_and_probes(),
    ];
    groups.into_iter().flatten()
}

fn cards() -> Vec<Operation> {
    vec![
        get("/.well-known/agent-card.json", "GetMeshCard")
            .summary("Get the mesh's agent card")
            .response(Body::External(CARD))
            .cacheable()
            .public(),
        get("/.well-known/jwks.json", "GetCardKeys")
            .summary("Get the public keys that verify cards signed by the mesh")
            .response(Body::External("A JSON Web Key Set (RFC 7517)"))
            .cacheable()
            .public(),
        get(
            "/.well-known/notifications-jwks.json",
            "GetNotificationKeys",
        )
        .summary("Get the public keys that verify push notifications")
        .response(Body::External("A JSON Web Key Set (RFC 7517)"))
        .cacheable()
        .public(),
        get("/.well-known/svid-jwks.json", "GetSvidKeys")
            .summary("Get the public key that verifies tokens issued by the mesh")
            .response(Body::External("A JSON Web Key Set (RFC 7517)"))
            .cacheable()
            .public(),
        get("/agents/{name}/.well-known/agent-card.json", "GetAgentCard")
            .summary("Get an agent's card, with the mesh's URLs for it")
            .path_parameter(AGENT)
            .response(Body::External(CARD))
            .cacheable()
            .fails(&[UnknownAgent]),
        get("/v1/openapi.json", "GetOpenApi")
            .summary("Get this OpenAPI document")
            .response(Body::External("An OpenAPI document"))
            .cacheable()
            .public(),
    ]
}

fn agents() -> Vec<Operation> {
    vec![
        post("/v1/route", "Route")
            .summary("Route a question without calling the agent")
            .request(typed::<Question>())
            .response(typed::<ShownDecision<'static>>())
            .fails(&[Denied]),
        get("/v1/agents", "ListAgents")
            .summary("List the agents visible to the caller")
            .response(typed::<AgentList<'static>>()),
        post("/v1/agents", "RegisterAgent")
            .summary("Register an agent, or replace its card")
            .request(typed::<Registration>())
            .response(typed::<RegisteredAgent<'static>>())
            .fails(&[Denied, Refused, Unreachable]),
        get("/v1/agents/{name}", "DescribeAgent")
            .summary("Get an agent")
            .path_parameter(AGENT)
            .response(typed::<ShownAgent<'static>>())
            .fails(&[UnknownAgent]),
        delete("/v1/agents/{name}", "RemoveAgent")
            .summary("Remove an agent")
            .path_parameter(AGENT)
            .response(typed::<RemovedAgent<'static>>())
            .fails(&[UnknownAgent, Denied, Refused]),
        get("/v1/agents/{name}/card", "GetOriginalCard")
            .summary("Get an agent's original card, with its signatures")
            .path_parameter(AGENT)
            .response(Body::External("The card, in its original A2A version"))
            .fails(&[UnknownAgent, UnknownMethod]),
    ]
}

fn pheromones_and_feedback() -> Vec<Operation> {
    vec![
        get("/v1/pheromones", "SensePheromones")
            .summary("List the active pheromones visible to the caller")
            .query_parameters(sense())
            .response(typed::<PheromoneList<'static>>())
            .fails(&[InvalidParams, Denied]),
        post("/v1/pheromones", "EmitPheromone")
            .summary("Emit a pheromone: a decaying signal to other agents")
            .request(typed::<PheromoneDraft>())
            .response(typed::<ShownPheromone<'static>>())
            .fails(&[Denied]),
        get("/v1/router/feedback", "ListFeedback")
            .summary("List routing feedback about agents visible to the caller")
            .response(typed::<FeedbackList>())
            .fails(&[Denied]),
        post("/v1/router/feedback", "GiveFeedback")
            .summary("Mark a routing decision as right or wrong, and name the correct agent")
            .request(typed::<FeedbackDraft>())
            .response(typed::<Given>())
            .fails(&[Denied, UnknownAgent, Refused]),
        delete("/v1/router/feedback/{id}", "UndoFeedback")
            .summary("Delete routing feedback")
            .path_parameter("The `id` of the feedback")
            .response(typed::<Given>())
            .fails(&[InvalidParams, Denied]),
    ]
}

fn reflexes() -> Vec<Operation> {
    vec![
        get("/v1/reflexes", "ListReflexes")
            .summary("List reflexes and their status")
            .response(typed::<ReflexList>())
            .fails(&[Denied]),
        get("/v1/reflexes/{name}", "DescribeReflex")
            .summary("Get a reflex, with its recent runs and why it is idle")
            .path_parameter("The reflex's name")
            .response(typed::<ReflexDetail>())
            .fails(&[InvalidParams, Denied]),
        delete("/v1/reflexes/{name}/memory", "ForgetReflex")
            .summary("Clear a reflex's stored state")
            .path_parameter("The reflex's name; the reflex may already have been removed")
            .response(typed::<ForgottenReflex>())
            .fails(&[InvalidParams, Denied]),
    ]
}

fn inference() -> Vec<Operation> {
    let body =
        || Body::External("As in the API of OpenAI or Anthropic, whose form errors have too");
    let call = |path, api: InferenceApi, summary| {
        post(path, api.name())
            .summary(summary)
            .request(body())
            .response(body())
            .fails(&[Denied, FailureKind::BudgetExhausted, Unreachable])
    };
    let stored = |operation: Operation| {
        operation
            .path_parameter("The response's id")
            .response(body())
            .fails(&[Denied, FailureKind::TaskNotFound, UnknownAgent, Unreachable])
    };
    #[rustfmt::skip]
    let mut operations = vec![
        call("/v1/chat/completions", InferenceApi::Chat, "Create a chat completion"),
        call("/v1/responses", InferenceApi::Responses, "Create a model response"),
        call("/v1/responses/compact", InferenceApi::Compact, "Compact a conversation"),
        call("/v1/responses/input_tokens", InferenceApi::InputTokens, "Count the input tokens of a response"),
        call("/v1/embeddings", InferenceApi::Embeddings, "Create embeddings"),
        call("/v1/messages", InferenceApi::Messages, "Create a message in Anthropic's API"),
        call("/v1/messages/count_tokens", InferenceApi::CountTokens, "Count the input tokens of such a message"),
    ];
    operations.extend([
        stored(get("/v1/responses/{id}", InferenceApi::GetResponse.name()))
            .summary("Get one of the caller's stored responses"),
        stored(delete(
            "/v1/responses/{id}",
            InferenceApi::DeleteResponse.name(),
        ))
        .summary("Delete one of the caller's stored responses"),
        stored(get(
            "/v1/responses/{id}/input_items",
            InferenceApi::ResponseItems.name(),
        ))
        .summary("List the input of a stored response"),
        get("/v1/models", InferenceApi::Models.name())
            .summary("List the models that the caller may use")
            .response(body()),
        get("/v1/models/{model}", InferenceApi::Model.name())
            .summary("Get one of those models")
            .path_parameter("The model's name")
            .response(body())
            .fails(&[UnknownAgent]),
    ]);
    operations
}

/// Webhooks and health probes.
fn webhooks_and_probes() -> Vec<Operation> {
    vec![
        post("/v1/notifications/{secret}", "Notify")
            .summary(
                "Webhook for agents: report an update to a task that has a push notification \
                 config",
            )
            .path_parameter("The secret that the mesh gave the agent for this task")
            .request(Body::External("An A2A 1.0 `StreamResponse`, or a `Task`"))
            .response(Body::External("An empty object"))
            .fails(&[Denied, UnknownAgent])
            .secret(),
        get(ingress::HEALTH_PATH, "GetHealth")
            .summary("Check that the process is alive")
            .public(),
        get(ingress::READY_PATH, "GetReadiness")
            .summary("Check that the mesh is ready to serve")
            .public()
            .fails(&[Unavailable]),
    ]
}

/// The parameters of `GET /v1/pheromones`.
fn sense() -> Vec<Value> {
    let parameter = |name: &str, description: &str, schema: Value| json!({ "name": name, "in": "query", "description": description, "schema": schema });
    let text = || json!({ "type": "string" });
    let intensity = json!({ "type": "number", "minimum": 0, "maximum": 1, "default": 0 });
    let count = json!({
        "type": "integer", "minimum": 1, "maximum": SENSE_LIMIT_MAX, "default": 100,
    });
    let target_description = "Only pheromones that target this agent, and broadcasts";
    vec![
        parameter("type", "Only pheromones of this type", text()),
        parameter("target", target_description, text()),
        parameter("min_intensity", "Minimum intensity", intensity),
        parameter("limit", "Maximum number of results, strongest first", count),
    ]
}

fn typed<T: JsonSchema>() -> Body {
    Body::Typed(SchemaGenerator::subschema_for::<T>)
}

fn get(path: &'static str, id: &'static str) -> Operation {
    Operation {
        method: "get",
        path,
        id,
        summary: "",
        parameter_description: "",
        query: Vec::new(),
        request: None,
        response: Body::Text,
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
    fn summary(mut self, summary: &'static str) -> Self {
        self.summary = summary;
        self
    }

    fn path_parameter(mut self, parameter_description: &'static str) -> Self {
        self.parameter_description = parameter_description;
        self
    }

    fn query_parameters(mut self, query: Vec<Value>) -> Self {
        self.query = query;
        self
    }

    fn request(mut self, body: Body) -> Self {
        self.request = Some(body);
        self.fails(&[Malformed, InvalidParams, MediaType, TooLarge])
    }

    fn response(mut self, body: Body) -> Self {
        self.response = body;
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

    /// Marks an operation that needs no authentication and cannot fail.
    fn public(mut self) -> Self {
        self.access = Access::Public;
        self.failures.clear();
        self
    }
}

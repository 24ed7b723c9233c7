//! Describes an operation of the REST API, and lists those that other specifications define.

use kgents_admin::api::{Empty, SchemaSource};
use kgents_codecs::{ErrorBody, ingress};
use kgents_types::FailureKind::{
    self, Denied, Internal, InvalidParams, Malformed, MediaType, TimedOut, TooLarge,
    Unauthenticated, Unavailable, UnknownAgent, Unreachable,
};
use kgents_types::{InferenceApi, InferenceCall};
use schemars::{Schema, SchemaGenerator, json_schema};
use serde_json::{Value, json};

/// An HTTP method on a path.
pub(super) struct Operation {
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
    /// The body of an error response.
    pub error: Body,
    /// Whether the response can be a stream of Server-Sent Events.
    pub can_stream: bool,
    /// The Cedar action on the mesh that the caller needs.
    pub action: Option<&'static str>,
    /// Whether the response has an ETag.
    pub is_cacheable: bool,
    pub failures: Vec<FailureKind>,
    pub access: Access,
}

/// The type of a request or response body.
pub(super) enum Body {
    /// JSON with a schema that is derived from a Rust type.
    Typed(SchemaSource),
    /// JSON that another specification defines, by the name of its schema in `external.json`.
    External(&'static str),
    /// An AI Catalog, which has a media type of its own.
    Catalog,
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

pub(super) fn cards() -> Vec<Operation> {
    vec![
        get("/.well-known/agent-card.json", "GetMeshCard")
            .summary("Get the mesh's agent card")
            .response(Body::External("AgentCard"))
            .cacheable()
            .public(),
        get("/.well-known/ai-catalog.json", "GetCatalog")
            .summary("List agents and MCP servers as an AI Catalog")
            .response(Body::Catalog),
        get("/.well-known/jwks.json", "GetCardKeys")
            .summary("Get the public keys that verify cards signed by the mesh")
            .response(Body::External("JsonWebKeySet"))
            .cacheable()
            .public(),
        get(
            "/.well-known/notifications-jwks.json",
            "GetNotificationKeys",
        )
        .summary("Get the public keys that verify push notifications")
        .response(Body::External("JsonWebKeySet"))
        .cacheable()
        .public(),
        get("/.well-known/svid-jwks.json", "GetSvidKeys")
            .summary("Get the public key that verifies tokens issued by the mesh")
            .response(Body::External("JsonWebKeySet"))
            .cacheable()
            .public(),
        get("/agents/{name}/.well-known/agent-card.json", "GetAgentCard")
            .summary("Get an agent's card, with the mesh's URLs for it")
            .path_parameter("The agent's name in this mesh")
            .response(Body::External("AgentCard"))
            .cacheable()
            .fails(&[UnknownAgent]),
        get("/v1/openapi.json", "GetOpenApi")
            .summary("Get this OpenAPI document")
            .response(Body::External("OpenApiDocument"))
            .cacheable()
            .public(),
    ]
}

pub(super) fn inference() -> Vec<Operation> {
    use InferenceApi as I;
    let base = |api: I, path, summary, response| Operation {
        error: Body::External("ModelError"),
        can_stream: matches!(api, I::Chat | I::Responses | I::Messages),
        ..operation(api.method(), path, api.name())
            .summary(summary)
            .response(Body::External(response))
    };
    let call = |api, path, summary, request, response| {
        base(api, path, summary, response)
            .request(Body::External(request))
            .fails(&[Denied, FailureKind::BudgetExhausted, Unreachable])
    };
    let parameter = |name| {
        let description = "Passed on to the provider";
        json!({ "name": name, "in": "query", "description": description, "schema": { "type": "string" } })
    };
    let stored = |api, path, summary, response| Operation {
        query: InferenceCall::QUERY.map(parameter).into(),
        ..base(api, path, summary, response)
            .path_parameter("The response's id")
            .fails(&[Denied, FailureKind::TaskNotFound, UnknownAgent, Unreachable])
    };
    #[rustfmt::skip]
    let operations = vec![
        call(I::Chat, "/v1/chat/completions", "Create a chat completion", "ChatCompletionRequest", "ChatCompletion"),
        call(I::Responses, "/v1/responses", "Create a model response", "ModelResponseRequest", "ModelResponse"),
        call(I::Compact, "/v1/responses/compact", "Compact a conversation", "ModelResponseRequest", "ModelResponse"),
        call(I::InputTokens, "/v1/responses/input_tokens", "Count the input tokens of a response", "ModelResponseRequest", "InputTokenCount"),
        call(I::Embeddings, "/v1/embeddings", "Create embeddings", "EmbeddingRequest", "EmbeddingList"),
        call(I::Messages, "/v1/messages", "Create a message in Anthropic's API", "ModelMessageRequest", "ModelMessage"),
        call(I::CountTokens, "/v1/messages/count_tokens", "Count the input tokens of a message in Anthropic's API", "ModelMessageRequest", "InputTokenCount"),
        stored(I::GetResponse, "/v1/responses/{id}", "Get one of the caller's stored responses", "ModelResponse"),
        stored(I::DeleteResponse, "/v1/responses/{id}", "Delete one of the caller's stored responses", "DeletedModelResponse"),
        stored(I::ResponseItems, "/v1/responses/{id}/input_items", "List the input of a stored response", "InputItemList"),
        base(I::Models, "/v1/models", "List the models that the caller may use", "ModelList"),
        base(I::Model, "/v1/models/{model}", "Get a model that the caller may use", "Model")
            .path_parameter("The model's name")
            .fails(&[UnknownAgent]),
    ];
    operations
}

/// Webhooks and health probes.
pub(super) fn webhooks_and_probes() -> Vec<Operation> {
    vec![
        operation("POST", "/v1/notifications/{secret}", "Notify")
            .summary(
                "Webhook for agents: report an update to a task that has a push notification \
                 config",
            )
            .path_parameter("The secret that the mesh gave the agent for this task")
            .request(Body::External("Notification"))
            .response(Body::Typed(SchemaGenerator::subschema_for::<Empty>))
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

/// Returns a reference to a schema of `external.json`.
pub(super) fn external_schema(name: &str) -> Schema {
    json_schema!({ "$ref": format!("#/components/schemas/{name}") })
}

fn get(path: &'static str, id: &'static str) -> Operation {
    operation("GET", path, id)
}

pub(super) fn operation(method: &'static str, path: &'static str, id: &'static str) -> Operation {
    Operation {
        method,
        path,
        id,
        summary: "",
        parameter_description: "",
        query: Vec::new(),
        request: None,
        response: Body::Text,
        error: Body::Typed(SchemaGenerator::subschema_for::<ErrorBody<'static>>),
        can_stream: false,
        action: None,
        is_cacheable: false,
        failures: vec![Unauthenticated, TimedOut, Unavailable, Internal],
        access: Access::Token,
    }
}

impl Operation {
    pub fn summary(mut self, summary: &'static str) -> Self {
        self.summary = summary;
        self
    }

    pub fn path_parameter(mut self, parameter_description: &'static str) -> Self {
        self.parameter_description = parameter_description;
        self
    }

    pub fn request(mut self, body: Body) -> Self {
        self.request = Some(body);
        self.fails(&[Malformed, InvalidParams, MediaType, TooLarge])
    }

    pub fn response(mut self, body: Body) -> Self {
        self.response = body;
        self
    }

    fn cacheable(mut self) -> Self {
        self.is_cacheable = true;
        self
    }

    pub fn fails(mut self, failures: &[FailureKind]) -> Self {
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

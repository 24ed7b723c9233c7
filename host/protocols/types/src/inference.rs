//! Requests to language models, in the APIs of OpenAI and Anthropic.

use serde::{Deserialize, Serialize};

use crate::payload::Payload;

/// The last event of a stream. Every other event is `{"chunk": …}`.
const END: &[u8] = br#"{"end":true}"#;

/// An endpoint of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum InferenceApi {
    /// `POST /v1/chat/completions`.
    Chat,
    /// `POST /v1/responses`.
    Responses,
    /// `POST /v1/embeddings`.
    Embeddings,
    /// `GET /v1/models`.
    Models,
    /// `GET /v1/models/{model}`. The body is the name as a JSON string.
    Model,
    /// `POST /v1/messages`.
    Messages,
    /// `POST /v1/messages/count_tokens`.
    CountTokens,
    /// `GET /v1/responses/{id}`. The body is the id as a JSON string.
    GetResponse,
    /// `DELETE /v1/responses/{id}`, with the same body.
    DeleteResponse,
    /// `GET /v1/responses/{id}/input_items`, with the same body.
    ResponseItems,
    /// `POST /v1/responses/compact`.
    Compact,
    /// `POST /v1/responses/input_tokens`.
    InputTokens,
}

impl InferenceApi {
    /// Every endpoint.
    pub const ALL: [Self; 12] = [
        Self::Chat,
        Self::Responses,
        Self::Embeddings,
        Self::Models,
        Self::Model,
        Self::Messages,
        Self::CountTokens,
        Self::GetResponse,
        Self::DeleteResponse,
        Self::ResponseItems,
        Self::Compact,
        Self::InputTokens,
    ];

    /// The endpoints whose path has no parameter.
    pub const FIXED: [Self; 8] = [
        Self::Chat,
        Self::Responses,
        Self::Embeddings,
        Self::Models,
        Self::Messages,
        Self::CountTokens,
        Self::Compact,
        Self::InputTokens,
    ];

    /// Its HTTP method.
    #[must_use]
    pub const fn method(self) -> &'static str {
        match self {
            Self::Models | Self::Model | Self::GetResponse | Self::ResponseItems => "GET",
            Self::DeleteResponse => "DELETE",
            Self::Chat
            | Self::Responses
            | Self::Embeddings
            | Self::Messages
            | Self::CountTokens
            | Self::Compact
            | Self::InputTokens => "POST",
        }
    }

    /// Its path below the base URL, up to any parameter.
    #[must_use]
    pub const fn path(self) -> &'static str {
        match self {
            Self::Chat => "chat/completions",
            Self::Responses | Self::GetResponse | Self::DeleteResponse | Self::ResponseItems => {
                "responses"
            }
            Self::Compact => "responses/compact",
            Self::InputTokens => "responses/input_tokens",
            Self::Messages => "messages",
            Self::CountTokens => "messages/count_tokens",
            Self::Embeddings => "embeddings",
            Self::Models | Self::Model => "models",
        }
    }

    /// Its name in audit events and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Chat => "CreateChatCompletion",
            Self::Responses => "CreateResponse",
            Self::Embeddings => "CreateEmbedding",
            Self::Models => "ListModels",
            Self::Model => "RetrieveModel",
            Self::Messages => "CreateMessage",
            Self::CountTokens => "CountMessageTokens",
            Self::GetResponse => "GetResponse",
            Self::DeleteResponse => "DeleteResponse",
            Self::ResponseItems => "ListResponseInputItems",
            Self::Compact => "CompactResponse",
            Self::InputTokens => "CountResponseInputTokens",
        }
    }

    /// Whether the endpoint only lists or describes models, without calling one.
    #[must_use]
    pub const fn is_listing(self) -> bool {
        matches!(self, Self::Models | Self::Model)
    }

    /// Whether the endpoint reads or deletes a stored response.
    #[must_use]
    pub const fn is_stored_response(self) -> bool {
        matches!(
            self,
            Self::GetResponse | Self::DeleteResponse | Self::ResponseItems
        )
    }

    /// Whether the endpoint belongs to Anthropic's API.
    #[must_use]
    pub const fn is_anthropic(self) -> bool {
        matches!(self, Self::Messages | Self::CountTokens)
    }
}

/// A request to a language model.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct InferenceCall {
    /// The endpoint.
    pub api: InferenceApi,
    /// The body as received.
    pub body: Payload,
    /// Whether the response is a stream.
    pub stream: bool,
    /// The caller's headers that are in [`Self::HEADERS`] or [`Self::SESSION_HEADERS`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<(String, String)>,
    /// The caller's query parameters that are in [`Self::QUERY`], decoded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub query: Vec<(String, String)>,
}

impl InferenceCall {
    /// The headers that reach a provider. Others could identify the caller, or select a project or
    /// an earlier response of the account that all callers share.
    pub const HEADERS: [&str; 5] = [
        "anthropic-beta",
        "anthropic-version",
        "openai-beta",
        "x-codex-beta-features",
        "x-openai-internal-codex-responses-lite",
    ];
    /// The headers in which clients name their session. A provider gets only a keyed hash of each.
    pub const SESSION_HEADERS: [&str; 7] = [
        "session-id",
        "session_id",
        "x-claude-code-session-id",
        "x-opencode-session",
        "x-session-affinity",
        "x-session-id",
        "x-task-id",
    ];
    /// The query parameters that reach a provider.
    pub const QUERY: [&str; 7] = [
        "after",
        "before",
        "beta",
        "include",
        "include[]",
        "limit",
        "order",
    ];

    /// A call without headers or query.
    #[must_use]
    pub fn new(api: InferenceApi, body: Payload) -> Self {
        let stream = body
            .member("stream")
            .is_some_and(|value| value.as_bytes() == "true");
        Self {
            api,
            body,
            stream,
            headers: Vec::new(),
            query: Vec::new(),
        }
    }

    /// The event that carries a provider's chunk, which must be JSON.
    #[must_use]
    pub fn chunk(json: &[u8]) -> Payload {
        Payload::trusted([br#"{"chunk":"#, json, b"}"].concat().into())
    }

    /// The event that ends a stream.
    #[must_use]
    pub fn end() -> Payload {
        Payload::trusted(END.into())
    }

    /// Whether an event ends its stream.
    #[must_use]
    pub fn is_end(event: &Payload) -> bool {
        event.as_bytes() == END
    }
}

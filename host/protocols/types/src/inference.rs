//! Requests of the OpenAI-compatible API.

use serde::{Deserialize, Serialize};

use crate::payload::Payload;

/// The last event of a stream. Every other event is `{"chunk": …}`.
const END: &[u8] = br#"{"end":true}"#;

/// An endpoint of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
}

impl InferenceApi {
    /// The endpoints whose path has no parameter.
    pub const FIXED: [Self; 4] = [Self::Chat, Self::Responses, Self::Embeddings, Self::Models];

    /// Its path below the base URL.
    #[must_use]
    pub const fn path(self) -> &'static str {
        match self {
            Self::Chat => "chat/completions",
            Self::Responses => "responses",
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
        }
    }

    /// Whether it only describes models, and calls none.
    #[must_use]
    pub const fn is_listing(self) -> bool {
        matches!(self, Self::Models | Self::Model)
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
}

impl InferenceCall {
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

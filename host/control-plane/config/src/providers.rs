//! `providers` in mesh.yaml.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::values::{HttpUrl, Span};

/// A server with an OpenAI-compatible API.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Provider {
    /// Its base URL, such as `https://api.openai.com/v1`.
    pub url: HttpUrl,
    /// The models that it serves; `*` matches any text.
    #[schemars(length(min = 1))]
    pub models: Vec<String>,
    /// A file with its API key, relative to the mesh folder. It is read again for each call.
    #[serde(default)]
    pub key_file: Option<String>,
    /// Of the providers of a model, the lowest is tried first; then by name.
    #[serde(default)]
    pub priority: u32,
    /// Prices by model; `*` matches any text, and the longest pattern wins.
    #[serde(default)]
    pub prices: BTreeMap<String, Price>,
    /// The output cap of a request that sets none; 4096 by default.
    #[serde(default)]
    #[schemars(range(min = 1))]
    pub max_output_tokens: Option<u32>,
    /// The field that caps a chat completion; by default `max_completion_tokens` for OpenAI and
    /// Azure, else `max_tokens`.
    #[serde(default)]
    pub cap_field: Option<CapField>,
    /// The input tokens reserved for a request with images, files or stored state; 128000 by default.
    #[serde(default)]
    pub context_tokens: Option<u32>,
    /// The time limit of a whole call; `10m` by default.
    #[serde(default)]
    pub timeout: Option<Span>,
    /// Request features to admit under a limit although the mesh cannot bound or price them, by the
    /// name in their refusal, such as `service_tier=priority`; `*` matches any text.
    #[serde(default)]
    pub features: BTreeMap<String, Feature>,
    /// Ids of files, vector stores, prompts and other stored state that every caller may use; `*`
    /// matches any text.
    #[serde(default)]
    pub shared_ids: Vec<String>,
}

/// The surcharge of a request feature; none by default.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Feature {
    /// Multiplies the model's prices.
    #[serde(default)]
    #[schemars(range(min = 0.0))]
    pub price_factor: Option<f64>,
    /// Money for each request, in the currency of `prices`.
    #[serde(default)]
    #[schemars(range(min = 0.0))]
    pub fee: f64,
}

/// The price of a million tokens, in a currency of your choice.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Price {
    /// For input.
    #[schemars(range(min = 0.0))]
    pub input: f64,
    /// For output.
    #[serde(default)]
    #[schemars(range(min = 0.0))]
    pub output: f64,
}

/// A field that caps the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CapField {
    /// The one that llama.cpp, Ollama and vLLM obey.
    MaxTokens,
    /// The one that OpenAI's reasoning models require.
    MaxCompletionTokens,
}

//! `providers` in mesh.yaml.

use std::collections::BTreeMap;

use kgents_types::resources::EnvValue;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::values::{HttpUrl, Label, Span};

/// A server of language models.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Provider {
    /// Its base URL, such as `https://api.openai.com/v1`. It may have a query. If its path ends in
    /// `/deployments`, as at Azure, the model's name is appended.
    pub url: HttpUrl,
    /// The region in which it processes requests, such as `eu-west-1`, for compliance reports and
    /// policies. Without one it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<Label>,
    /// The API that it speaks; `openai` by default.
    #[serde(default)]
    pub api: Option<Api>,
    /// The models that it serves; `*` matches any text.
    #[schemars(length(min = 1))]
    pub models: Vec<String>,
    /// A file with its API key, relative to the mesh folder. It is read again for each call.
    #[serde(default)]
    pub key_file: Option<String>,
    /// The header that carries the key. By default `x-api-key` for `api: anthropic`, `api-key` for
    /// an Azure deployment URL, else `authorization`.
    #[serde(default)]
    pub key_header: Option<KeyHeader>,
    /// Headers that it gets with every request, by name. A file is read again for each call.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, EnvValue>,
    /// A header in which it always gets a session id, whichever header the client uses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_header: Option<String>,
    /// Of the providers of a model, the lowest is tried first; then by name.
    #[serde(default)]
    pub priority: u32,
    /// Prices by model; `*` matches any text, and the longest pattern wins.
    #[serde(default)]
    pub prices: BTreeMap<String, Price>,
    /// The output cap of a request that sets none. By default it gets one only if the budget requires.
    #[serde(default)]
    #[schemars(range(min = 1))]
    pub max_output_tokens: Option<u32>,
    /// The most tokens that its models can generate in one answer, which a request without a cap
    /// reserves; 128000 by default.
    #[serde(default)]
    #[schemars(range(min = 1))]
    pub output_tokens: Option<u32>,
    /// The field that carries the cap of a chat completion. By default the caller's field is kept.
    #[serde(default)]
    pub cap_field: Option<CapField>,
    /// The input tokens reserved for a request with files, hosted tools or stored state of unknown
    /// size; 128000 by default.
    #[serde(default)]
    pub context_tokens: Option<u32>,
    /// The input tokens reserved for each image. By default 5000, and more where OpenAI counts more.
    #[serde(default)]
    pub image_tokens: Option<u32>,
    /// Whether the mesh asks for the usage of a chat stream if the caller does not; true by default.
    #[serde(default)]
    pub stream_usage: Option<bool>,
    /// How long a stream may take to its first token before the next provider is tried; by default
    /// the whole `timeout`.
    #[serde(default)]
    pub first_token_timeout: Option<Span>,
    /// The time limit of a call without a stream, and of each pause in a stream; `10m` by default.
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
    /// Money for each request, in the currency of `prices`. With `reservations: estimate`, a hosted
    /// tool's fee is for each use.
    #[serde(default)]
    #[schemars(range(min = 0.0))]
    pub fee: f64,
}

/// The price of a million tokens, in a currency of your choice.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Price {
    /// For input.
    #[schemars(range(min = 0.0))]
    pub input: f64,
    /// For output.
    #[serde(default)]
    #[schemars(range(min = 0.0))]
    pub output: f64,
    /// For input that is read from the provider's cache; `input` by default.
    #[serde(default)]
    #[schemars(range(min = 0.0))]
    pub cached_input: Option<f64>,
    /// For input that is written to the cache. By default `input`, times 1.25 with `api: anthropic`.
    #[serde(default)]
    #[schemars(range(min = 0.0))]
    pub cache_write: Option<f64>,
    /// For input that is written to the cache for an hour; twice `input` by default.
    #[serde(default)]
    #[schemars(range(min = 0.0))]
    pub cache_write_1h: Option<f64>,
    /// For reasoning; `output` by default.
    #[serde(default)]
    #[schemars(range(min = 0.0))]
    pub reasoning: Option<f64>,
    /// The factor of each service tier, such as `{priority: 2, flex: 0.5}`.
    #[serde(default)]
    #[schemars(extend("additionalProperties" = {"type": "number", "minimum": 0}))]
    pub service_tiers: BTreeMap<String, f64>,
}

/// The reservation mode for language model calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Reservations {
    /// The most that it can cost. A limit is a hard ceiling, and refuses what the mesh cannot price.
    #[default]
    WorstCase,
    /// An estimate of its input. Unknown fields pass, and calls in flight can overrun a limit.
    Estimate,
}

/// The API of a provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Api {
    /// Chat completions, responses and embeddings.
    OpenAi,
    /// Messages.
    Anthropic,
}

/// A header that carries a provider's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum KeyHeader {
    /// A bearer token.
    Authorization,
    /// Azure's header.
    ApiKey,
    /// Anthropic's header.
    XApiKey,
}

/// The models behind an alias, in the order in which they are tried.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Alias(#[schemars(length(min = 1))] pub Vec<String>);

/// A field that caps the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CapField {
    /// The one that llama.cpp, Ollama and vLLM obey.
    MaxTokens,
    /// The one that OpenAI's reasoning models require.
    MaxCompletionTokens,
}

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
    /// The provider's base URL, such as `https://api.openai.com/v1`. It may have a query string. If
    /// the path ends in `/deployments`, as at Azure, the mesh appends the model's name.
    pub url: HttpUrl,
    /// The region in which the provider processes requests, such as `eu-west-1`, for compliance
    /// reports and policies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<Label>,
    /// The provider's API; `openai` by default.
    #[serde(default)]
    pub api: Option<Api>,
    /// The names of the provider's models. `*` in a name matches any text.
    #[schemars(length(min = 1))]
    pub models: Vec<String>,
    /// A file with the provider's API key, relative to the mesh folder. It is read again for each
    /// call.
    #[serde(default)]
    pub key_file: Option<String>,
    /// The header that carries the key. By default `x-api-key` for `api: anthropic`, `api-key` for
    /// an Azure deployment URL, else `authorization`.
    #[serde(default)]
    pub key_header: Option<KeyHeader>,
    /// Headers to send with every request, by name. A value that comes from a file is read again
    /// for each call.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, EnvValue>,
    /// The header in which the provider expects a session id. The mesh always sends an id there,
    /// whichever header the client used for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_header: Option<String>,
    /// If several providers have a model, the one with the lowest number is tried first. Ties go by
    /// name.
    #[serde(default)]
    pub priority: u32,
    /// Prices for a million tokens, by model name. `*` in a name matches any text, and the longest
    /// matching name wins.
    #[serde(default)]
    pub prices: BTreeMap<String, Price>,
    /// The output limit that the mesh adds to a request that has none. By default the mesh adds a
    /// limit only if the budget requires one.
    #[serde(default)]
    #[schemars(range(min = 1))]
    pub max_output_tokens: Option<u32>,
    /// The most tokens that the provider's models can generate in one response; 128000 by default.
    /// A request without an output limit reserves this many.
    #[serde(default)]
    #[schemars(range(min = 1))]
    pub output_tokens: Option<u32>,
    /// The field in which the mesh sends the output limit of a chat completion. By default it keeps
    /// the caller's field.
    #[serde(default)]
    pub cap_field: Option<CapField>,
    /// The input tokens to reserve for a request whose size the mesh cannot see, because it uses
    /// files, hosted tools or stored state; 128000 by default.
    #[serde(default)]
    pub context_tokens: Option<u32>,
    /// The input tokens reserved for each image. By default 5000, and more where OpenAI counts more.
    #[serde(default)]
    pub image_tokens: Option<u32>,
    /// Whether the mesh asks the provider to report the token usage of a chat stream, even if the
    /// caller did not; true by default.
    #[serde(default)]
    pub stream_usage: Option<bool>,
    /// How long to wait for the first token of a stream before trying the next provider. By default
    /// the whole `timeout`.
    #[serde(default)]
    pub first_token_timeout: Option<Span>,
    /// The time limit of a call without a stream, and of each pause in a stream; `10m` by default.
    #[serde(default)]
    pub timeout: Option<Span>,
    /// Request features to allow although the mesh cannot tell what they cost, which a budget would
    /// otherwise refuse. Use the name from the error message, such as `service_tier=priority`. `*`
    /// matches any text.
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
    /// The factor by which the feature multiplies the model's prices.
    #[serde(default)]
    #[schemars(range(min = 0.0))]
    pub price_factor: Option<f64>,
    /// A fixed cost for each request with the feature, or for each use of a hosted tool.
    #[serde(default)]
    #[schemars(range(min = 0.0))]
    pub fee: f64,
}

/// The price of a million tokens, in a currency of your choice.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Price {
    /// The price of input tokens.
    #[schemars(range(min = 0.0))]
    pub input: f64,
    /// The price of output tokens.
    #[serde(default)]
    #[schemars(range(min = 0.0))]
    pub output: f64,
    /// The price of input that is read from the provider's cache. By default the `input` price.
    #[serde(default)]
    #[schemars(range(min = 0.0))]
    pub cached_input: Option<f64>,
    /// The price of input that is written to the cache. By default the `input` price, times 1.25
    /// with `api: anthropic`.
    #[serde(default)]
    #[schemars(range(min = 0.0))]
    pub cache_write: Option<f64>,
    /// The price of input that is written to the cache for an hour. By default twice the `input`
    /// price.
    #[serde(default)]
    #[schemars(range(min = 0.0))]
    pub cache_write_1h: Option<f64>,
    /// The same for twelve hours.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0.0))]
    pub cache_write_12h: Option<f64>,
    /// The price of audio input.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0.0))]
    pub audio_input: Option<f64>,
    /// The price of audio output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0.0))]
    pub audio_output: Option<f64>,
    /// The price of reasoning tokens. By default the `output` price.
    #[serde(default)]
    #[schemars(range(min = 0.0))]
    pub reasoning: Option<f64>,
    /// The factor by which each service tier multiplies the prices, such as `{priority: 2, flex:
    /// 0.5}`.
    #[serde(default)]
    #[schemars(extend("additionalProperties" = {"type": "number", "minimum": 0}))]
    pub service_tiers: BTreeMap<String, f64>,
    /// The prices of a call with a long prompt, such as `[{above: 200000, input: 6, output: 22.5}]`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub long_prompts: Vec<LongPrompt>,
}

/// The prices of all tokens of a call whose prompt is long. The model's other prices rise in the
/// same proportion as `input` or `output`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LongPrompt {
    /// They apply to a prompt of more tokens than this, cached ones included.
    pub above: u32,
    /// The price of input tokens.
    #[schemars(range(min = 0.0))]
    pub input: f64,
    /// The price of output tokens. By default the model's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0.0))]
    pub output: Option<f64>,
    /// The price of cached input, if it does not rise in proportion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0.0))]
    pub cached_input: Option<f64>,
    /// The price of cache writes, if it does not rise in proportion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0.0))]
    pub cache_write: Option<f64>,
}

/// How much of the budget a model call reserves while it runs. `kgents init` writes `estimate`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Reservations {
    /// The most that the call can cost. A budget is then a hard ceiling, and requests that the mesh
    /// cannot price are refused.
    #[default]
    WorstCase,
    /// An estimate of the call's input. Unknown request fields are allowed, and calls in flight can
    /// overrun a budget.
    Estimate,
}

/// The API of a provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Api {
    /// Chat completions, responses and embeddings.
    OpenAi,
    /// Anthropic's Messages API.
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

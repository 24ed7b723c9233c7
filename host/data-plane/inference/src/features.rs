//! The allowlist of request fields, values, tools and content that the mesh can bound and price.
//! Anything else is a feature. `candidates` decides what a budget limit means for it. Pure.
//!
//! Sources: the request types of OpenAI's and Anthropic's Python clients, and the sampling options
//! of vLLM, llama.cpp and Ollama.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::{Map, Value};

/// Fields that let a server generate beyond the output cap, or after the response has ended.
pub(crate) const REFUSED: [&str; 7] = [
    "background",
    "best_of",
    "n_predict",
    "n_cmpl",
    "num_predict",
    "options",
    "models",
];
/// The `fallbacks` that lets the provider choose. It names no model.
pub(crate) const DEFAULT_FALLBACKS: &str = "default";
/// Fields whose cost is bounded by the request size and the output cap, at the model's prices.
#[rustfmt::skip]
const FIELDS: &[&str] = &[
    // OpenAI
    "context_management", "conversation", "dimensions", "encoding_format", "frequency_penalty",
    "function_call", "functions", "image", "include", "instructions", "logit_bias", "logprobs",
    "max_completion_tokens", "max_output_tokens", "max_tokens", "max_tool_calls", "metadata",
    "model", "n", "parallel_tool_calls", "prediction", "presence_penalty", "previous_response_id",
    "prompt", "prompt_cache_key", "prompt_cache_retention", "reasoning_effort", "response_format",
    "safety_identifier", "seed", "stop", "storage_routing", "store", "stream", "stream_options",
    "temperature", "text", "tool_choice", "top_logprobs", "top_p", "truncation", "user",
    "verbosity",
    // Anthropic
    "container", "diagnostics", "output_config", "output_format", "safeguards", "stop_sequences",
    "thread",
    // Compatible servers
    "add_generation_prompt", "add_special_tokens", "cache_prompt", "chat_template_kwargs",
    "client_metadata", "continue_final_message", "echo", "enable_thinking", "grammar",
    "guided_choice", "guided_grammar", "guided_json", "guided_regex", "ignore_eos",
    "include_reasoning", "include_stop_str_in_output", "input_type", "json_schema", "keep_alive",
    "min_p", "mirostat", "mirostat_eta", "mirostat_tau", "output_dimension", "random_seed",
    "reasoning_format", "repeat_last_n", "repeat_penalty", "repetition_penalty", "safe_prompt",
    "skip_special_tokens", "stop_token_ids", "structured_outputs", "think", "thinking", "top_a",
    "top_k", "truncate", "truncate_prompt_tokens", "typical_p", "usage",
];
/// Fields that providers take as labels for their logs.
const LABELS: [&str; 3] = ["request_id", "session_id", "user_id"];
/// Fields that are priced separately.
const PRICED_FIELDS: [&str; 7] = [
    "access_programs",
    "audio",
    "inference_geo",
    "mcp_servers",
    "speed",
    "moderation",
    "web_search_options",
];
/// The tiers that cost at most the list price.
const SERVICE_TIERS: [&str; 5] = ["auto", "default", "flex", "standard", "standard_only"];
/// The starts of the features that make a call's tokens dearer, which its usage does not show.
#[rustfmt::skip]
const DEARER: [&str; 6] =
    ["audio", "content=", "inference_geo", "modalities=", "service_tier=", "speed"];
/// Fields that the allowlist inspects more closely.
#[rustfmt::skip]
const INSPECTED: [&str; 9] = [
    "fallbacks", "input", "messages", "modalities", "prompt_cache_options", "reasoning",
    "service_tier", "system", "tools",
];
#[rustfmt::skip]
const REASONING: [&str; 7] =
    ["context", "effort", "enabled", "exclude", "generate_summary", "max_tokens", "summary"];
/// Markers that write to a prompt cache, which costs more than ordinary input.
pub(crate) const CACHE_WRITES: [&str; 2] = ["cache_control", "prompt_cache_breakpoint"];
/// Tools that the provider defines and the caller runs.
const CLIENT_TOOLS: [&str; 4] = ["apply_patch", "computer", "local_shell", "tool_search"];
/// Tools that the provider runs. Their tokens are reserved as context, and their fees are unknown.
#[rustfmt::skip]
const HOSTED_TOOLS: [&str; 8] = [
    "clock", "code_interpreter", "file_search", "image_generation", "mcp",
    "programmatic_tool_calling", "shell", "web_search",
];
/// The same two kinds at Anthropic, which appends a date to each name.
const CLIENT_TOOL_FAMILIES: [&str; 4] = ["bash_", "computer_", "memory_", "text_editor_"];
#[rustfmt::skip]
const HOSTED_TOOL_FAMILIES: [&str; 5] =
    ["code_execution_", "mcp_toolset", "tool_search_tool_", "web_fetch_", "web_search_"];
/// Conversation item types, other than tool calls and tool outputs.
#[rustfmt::skip]
const ITEMS: [&str; 12] = [
    "additional_tools", "agent_message", "compaction", "compaction_trigger", "configuration_update",
    "item_reference", "mcp_approval_request", "mcp_approval_response", "mcp_list_tools", "message",
    "program", "reasoning",
];
/// Content that is billed as input tokens.
#[rustfmt::skip]
const PARTS: [&str; 26] = [
    "computer_screenshot", "file", "image", "image_url", "input_file", "input_image", "input_text",
    "output_text", "reasoning", "reasoning_text", "redacted_thinking", "refusal", "summary_text",
    "text", "thinking", "tool_use", "encrypted_content",
    // Anthropic; also any type that ends in `tool_result`
    "compaction", "container_upload", "document", "mcp_tool_use", "search_result",
    "server_tool_use", "tool_reference", "browser_state", "fallback",
];
/// Content whose tokens cost more than text.
const PRICED_PARTS: [&str; 4] = ["audio_url", "input_audio", "input_video", "video_url"];

/// The features that bring audio tokens into a call's input, and into its output.
#[rustfmt::skip]
pub(crate) const AUDIO_INPUT: [&str; 5] = [
    "audio", "content=audio_url", "content=input_audio", "content=input_video", "content=video_url",
];
pub(crate) const AUDIO_OUTPUT: [&str; 2] = ["audio", "modalities=audio"];
/// The start of a tool's feature.
pub(crate) const TOOL: &str = "tools=";
pub(crate) const IMAGE_TOOL: &str = "tools=image_generation";

/// How long a prompt is to be cached. A longer lifetime makes the write dearer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lifetime {
    /// The provider's default: five minutes at Anthropic, and thirty at OpenAI.
    #[default]
    Short,
    Hour,
    TwelveHours,
}

/// Why a feature is not on the allowlist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gap {
    /// Its tokens are bounded, but it is priced separately. A cost limit refuses it; with estimates,
    /// only if it [`is_dearer`].
    Unpriced,
    /// Its effect is unknown. Without estimates it is refused under a cost limit, and reserves a whole
    /// context under a token limit.
    Unknown,
    /// It lets the provider choose a model, which no policy has seen. It is always refused.
    Unauthorized,
}

/// What a request uses beyond plain text and images.
#[derive(Debug, Default)]
pub(crate) struct Features {
    /// The features that are not on the allowlist, as `FIELD` or `FIELD=VALUE`.
    pub gaps: BTreeMap<String, Gap>,
    /// Whether the provider may run a tool, whose results are input too.
    pub has_hosted_tool: bool,
    /// How many of the caller's tools the provider describes to the model in its own words.
    pub built_in_tools: u64,
    /// The longest for which any part is to be cached.
    pub cache_lifetime: Lifetime,
    /// The highest limit that the request sets on the uses of its hosted tools; 0 without one.
    pub tool_uses_max: u64,
    /// The model that the image tool is to use.
    pub image_model: Option<String>,
}

/// Whether the mesh gives a top-level field of this name a meaning.
pub(crate) fn is_known(name: &str) -> bool {
    [FIELDS, &REFUSED, &PRICED_FIELDS, &CACHE_WRITES, &INSPECTED]
        .iter()
        .any(|names| names.contains(&name))
}

/// Whether a feature with [`Gap::Unpriced`] changes the price of tokens whenever a request has it.
pub(crate) fn is_dearer(feature: &str) -> bool {
    DEARER.iter().any(|start| feature.starts_with(start))
}

impl Features {
    pub fn of(fields: &Map<String, Value>) -> Self {
        let mut found = Self::default();
        for (name, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
            found.field(name, value);
        }
        found
    }

    pub fn has_audio_input(&self) -> bool {
        AUDIO_INPUT.iter().any(|name| self.gaps.contains_key(*name))
    }

    pub fn has_audio_output(&self) -> bool {
        AUDIO_OUTPUT
            .iter()
            .any(|name| self.gaps.contains_key(*name))
    }

    pub fn has_cache_marker(&self) -> bool {
        CACHE_WRITES
            .iter()
            .any(|name| self.gaps.contains_key(*name))
    }

    fn field(&mut self, name: &str, value: &Value) {
        match name {
            "max_tool_calls" => self.limit_uses(value),
            "prompt_cache_options" => self.cache(name, value),
            "messages" | "input" => each(value).for_each(|item| self.item(name, item)),
            "system" => each(value).for_each(|part| self.part(part)),
            "tools" => each(value).for_each(|tool| self.tool(tool)),
            "service_tier" => self.value(name, value, &SERVICE_TIERS, Gap::Unpriced),
            "speed" if value == "standard" => {}
            "inference_geo" if value == "global" => {}
            "fallbacks" if value == DEFAULT_FALLBACKS => {
                self.value(name, value, &[], Gap::Unauthorized)
            }
            // A fallback may have options of its own.
            "fallbacks" => {
                let options = each(value).flat_map(members);
                options.for_each(|(key, value)| self.field(&key, value));
            }
            "modalities" => {
                each(value).for_each(|one| self.value(name, one, &["text"], Gap::Unpriced));
            }
            "reasoning" => {
                let is_plain = |key: &str, value: &Value| {
                    REASONING.contains(&key) || (key == "mode" && value == "standard")
                };
                for (key, _) in members(value).filter(|(key, value)| !is_plain(key, value)) {
                    self.add(format!("reasoning.{key}"), Gap::Unknown);
                }
            }
            _ if FIELDS.contains(&name) || LABELS.contains(&name) => {}
            _ if REFUSED.contains(&name) && *value == false => {}
            _ if CACHE_WRITES.contains(&name) => self.mark(name, value),
            _ if PRICED_FIELDS.contains(&name) => self.add(name.to_owned(), Gap::Unpriced),
            _ => self.add(name.to_owned(), Gap::Unknown),
        }
    }

    fn item(&mut self, field: &str, item: &Value) {
        let is_update = item
            .get("type")
            .is_some_and(|kind| kind == "configuration_update");
        let is_tool = |kind: &str| kind.ends_with("_call") || kind.ends_with("_output");
        for (key, value) in members(item) {
            match &*key {
                "type" if value.as_str().is_some_and(is_tool) => {}
                "type" => self.value(field, value, &ITEMS, Gap::Unknown),
                "content" | "output" => each(value).for_each(|part| self.part(part)),
                // The list of an MCP server's tools only describes them.
                "tools" if item.get("type").is_none_or(|kind| kind != "mcp_list_tools") => {
                    each(value).for_each(|tool| self.tool(tool));
                }
                "audio" => self.add(key.to_string(), Gap::Unpriced),
                "reasoning" | "service_tier" if is_update => self.field(&key, value),
                _ => self.mark(&key, value),
            }
        }
    }

    fn part(&mut self, part: &Value) {
        let is_tool_result = part.get("type").is_some_and(|kind| kind == "tool_result");
        for (key, value) in members(part) {
            match value.as_str().filter(|_| key == "type") {
                Some(kind) if PRICED_PARTS.contains(&kind) => {
                    self.add(format!("content={kind}"), Gap::Unpriced);
                }
                Some(kind) if kind.ends_with("tool_result") => {}
                Some(_) => self.value("content", value, &PARTS, Gap::Unknown),
                None if key == "content" && value.is_array() && is_tool_result => {
                    each(value).for_each(|part| self.part(part));
                }
                None => self.mark(&key, value),
            }
        }
    }

    fn tool(&mut self, tool: &Value) {
        // Anthropic's function tools have no type.
        if tool.get("type").is_none_or(Value::is_null) && tool.get("input_schema").is_none() {
            self.add("tools=untyped".to_owned(), Gap::Unknown);
        }
        let is_in =
            |families: &[&str], kind: &str| families.iter().any(|family| kind.starts_with(family));
        let is_image_tool = tool
            .get("type")
            .is_some_and(|kind| kind == "image_generation");
        let is_local = tool
            .pointer("/environment/type")
            .is_some_and(|kind| kind == "local");
        for (key, value) in members(tool) {
            match (&*key, value.as_str()) {
                ("type", Some("function" | "custom" | "namespace")) => {}
                ("type", Some("shell")) if is_local => self.built_in_tools += 1,
                ("type", Some(kind))
                    if CLIENT_TOOLS.contains(&kind) || is_in(&CLIENT_TOOL_FAMILIES, kind) =>
                {
                    self.built_in_tools += 1;
                }
                ("type", Some(kind))
                    if HOSTED_TOOLS.contains(&kind) || is_in(&HOSTED_TOOL_FAMILIES, kind) =>
                {
                    self.has_hosted_tool = true;
                    self.add(format!("tools={kind}"), Gap::Unpriced);
                }
                ("type", _) => {
                    self.has_hosted_tool = true;
                    self.value("tools", value, &[], Gap::Unknown);
                }
                ("max_uses", _) => self.limit_uses(value),
                ("model", Some(model)) if is_image_tool => {
                    self.image_model = Some(model.to_owned())
                }
                ("tools", _) => each(value).for_each(|tool| self.tool(tool)),
                _ => self.mark(&key, value),
            }
        }
    }

    fn mark(&mut self, key: &str, value: &Value) {
        if CACHE_WRITES.contains(&key) {
            self.cache(key, value);
        }
    }

    fn cache(&mut self, feature: &str, options: &Value) {
        for (_, ttl) in members(options).filter(|(key, _)| key == "ttl") {
            let lifetime = match ttl.as_str() {
                Some("5m" | "30m") => Lifetime::Short,
                Some("1h") => Lifetime::Hour,
                _ => Lifetime::TwelveHours,
            };
            self.cache_lifetime = self.cache_lifetime.max(lifetime);
        }
        self.add(feature.to_owned(), Gap::Unpriced);
    }

    fn limit_uses(&mut self, limit: &Value) {
        self.tool_uses_max = self.tool_uses_max.max(limit.as_u64().unwrap_or(0));
    }

    fn value(&mut self, name: &str, value: &Value, allowed: &[&str], gap: Gap) {
        match value.as_str() {
            Some(text) if allowed.contains(&text) => {}
            Some(text) => self.add(format!("{name}={text}"), gap),
            None => self.add(format!("{name}={value}"), gap),
        }
    }

    fn add(&mut self, name: String, gap: Gap) {
        self.gaps.insert(name, gap);
    }
}

/// The elements of an array, or else the value itself.
pub(crate) fn each(value: &Value) -> impl Iterator<Item = &Value> {
    let one = std::slice::from_ref(value);
    value.as_array().map_or(one, Vec::as_slice).iter()
}

/// The non-null members of an object. Names are case-folded, because Go servers ignore case.
pub(crate) fn members(value: &Value) -> impl Iterator<Item = (Cow<'_, str>, &Value)> {
    let all = value.as_object().into_iter().flatten();
    all.filter(|(_, value)| !value.is_null())
        .map(|(key, value)| (fold(key), value))
}

pub(crate) fn fold(key: &str) -> Cow<'_, str> {
    if key
        .bytes()
        .all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase())
    {
        key.into()
    } else {
        key.to_uppercase().to_lowercase().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn gaps(body: &Value) -> Vec<(String, Gap)> {
        let found = Features::of(body.as_object().unwrap());
        found.gaps.into_iter().collect()
    }

    #[test]
    fn the_requests_of_common_clients_are_on_the_allowlist() {
        let schema = json!({"type": "object", "properties": {"audio": {"type": "string"}}});
        for body in [
            json!({
                "model": "m", "n": 1, "seed": 1, "stop": ["x"], "service_tier": "auto", "top_k": 4,
                "modalities": ["text"], "audio": null, "background": false, "user": "u",
                "session_id": "s", "user_id": "u", "request_id": "r",
                "response_format": {"type": "json_schema", "json_schema": {"schema": schema}},
                "tools": [{"type": "function", "function": {"name": "f", "parameters": schema}}],
                "messages": [
                    {"role": "user", "content": [{"type": "text", "text": "hi"},
                        {"type": "image_url", "image_url": {"url": "data:,"}}]},
                    {"role": "assistant", "content": null, "audio": null, "annotations": [],
                        "tool_calls": [{"id": "c", "type": "function"}]},
                    {"role": "tool", "tool_call_id": "c", "content": "4"},
                ],
            }),
            json!({
                "model": "m", "include": ["reasoning.encrypted_content"], "store": false,
                "reasoning": {"effort": "low", "summary": "auto", "mode": "standard"},
                "tools": [{"type": "shell", "environment": {"type": "local"}}],
                "input": [
                    {"type": "reasoning", "id": "rs", "summary": []},
                    {"type": "function_call", "call_id": "c", "arguments": "{}"},
                    {"type": "function_call_output", "output": [{"type": "input_text"}]},
                ],
            }),
            json!({
                "model": "m", "system": [{"type": "text", "text": "s"}], "stop_sequences": ["x"],
                "tools": [{"name": "f", "input_schema": schema}, {"type": "bash_20250124"}],
                "messages": [{"content": [{"type": "tool_result", "content": [{"type": "image"}]}]}],
            }),
            json!({
                "safeguards": [{"type": "dangerous_tool_use"}], "speed": "standard",
                "diagnostics": {"previous_message_id": null}, "fallbacks": [{"model": "x", "max_tokens": 9}],
                "input": [
                    {"type": "compaction_trigger"},
                    {"type": "configuration_update", "reasoning": {"effort": "high"}},
                    {"type": "agent_message", "content": [{"type": "encrypted_content"}]},
                ],
            }),
            json!({"model": "m", "input": [[1, 2], [3]], "encoding_format": "base64"}),
        ] {
            assert_eq!(gaps(&body), [], "{body}");
        }
    }

    #[test]
    fn any_other_field_value_tool_or_content_is_named() {
        use Gap::{Unknown, Unpriced};
        let part = |part| json!({"messages": [{"content": [part]}]});
        let added = json!({"type": "additional_tools", "tools": [{"type": "mcp"}]});
        #[rustfmt::skip]
        let cases = [
            (json!({"service_tier": "priority"}), "service_tier=priority", Unpriced),
            (json!({"modalities": ["text", "audio"]}), "modalities=audio", Unpriced),
            (json!({"fallbacks": [{"model": "x", "speed": "fast"}]}), "speed", Unpriced),
            (json!({"fallbacks": "default"}), "fallbacks=default", Gap::Unauthorized),
            (json!({"web_search_options": {}}), "web_search_options", Unpriced),
            (json!({"tools": [{"type": "web_search"}]}), "tools=web_search", Unpriced),
            (json!({"input": [added]}), "tools=mcp", Unpriced),
            (part(json!({"type": "input_audio"})), "content=input_audio", Unpriced),
            (part(json!({"type": "text", "Type": "input_audio"})), "content=input_audio", Unpriced),
            (part(json!({"type": "text", "cache_control": {}})), "cache_control", Unpriced),
            (part(json!({"type": "hologram"})), "content=hologram", Unknown),
            (json!({"plugins": [{"id": "web"}]}), "plugins", Unknown),
            (json!({"reasoning": {"mode": "pro"}}), "reasoning.mode", Unknown),
            (json!({"tools": [{"type": "x_search"}]}), "tools=x_search", Unknown),
            (json!({"tools": [{"google_search": {}}]}), "tools=untyped", Unknown),
            (json!({"input": {"type": "memory"}}), "input=memory", Unknown),
        ];
        for (body, name, gap) in cases {
            assert_eq!(gaps(&body), [(name.to_owned(), gap)], "{body}");
        }
    }
}

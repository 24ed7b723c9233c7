//! The allowlist of request fields, values, tools and content that the mesh can bound and price.
//! Everything else is a feature that a limit refuses, unless the provider's settings admit it. Pure.
//!
//! Sources: the request types of OpenAI's Python client, and the sampling options of vLLM,
//! llama.cpp and Ollama.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

/// Fields by which a server would generate beyond the cap, or after the response has ended.
pub(crate) const REFUSED: [&str; 7] = [
    "background",
    "best_of",
    "n_predict",
    "n_cmpl",
    "num_predict",
    "options",
    "models",
];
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
/// Fields that have a price of their own.
const PRICED_FIELDS: [&str; 4] = [
    "access_programs",
    "audio",
    "moderation",
    "web_search_options",
];
/// `auto` is what a request without the field gets, and `flex` is cheaper.
const SERVICE_TIERS: [&str; 3] = ["auto", "default", "flex"];
#[rustfmt::skip]
const REASONING: [&str; 7] =
    ["context", "effort", "enabled", "exclude", "generate_summary", "max_tokens", "summary"];
/// Marks that write to a prompt cache, at more than the price of input.
const CACHE_WRITES: [&str; 2] = ["cache_control", "prompt_cache_breakpoint"];
/// Tools that the caller runs.
#[rustfmt::skip]
const CLIENT_TOOLS: [&str; 8] = [
    "apply_patch", "computer", "computer_use_preview", "custom", "function", "local_shell",
    "namespace", "tool_search",
];
/// Tools that the provider runs. Their tokens are reserved as context, and their fees are unknown.
#[rustfmt::skip]
const HOSTED_TOOLS: [&str; 11] = [
    "clock", "code_interpreter", "file_search", "image_generation", "mcp",
    "programmatic_tool_calling", "shell", "web_search", "web_search_2025_08_26",
    "web_search_preview", "web_search_preview_2025_03_11",
];
/// Items of a conversation, beside tools' calls and outputs.
#[rustfmt::skip]
const ITEMS: [&str; 9] = [
    "additional_tools", "compaction", "item_reference", "mcp_approval_request",
    "mcp_approval_response", "mcp_list_tools", "message", "program", "reasoning",
];
/// Content that is billed as input tokens.
#[rustfmt::skip]
const PARTS: [&str; 16] = [
    "computer_screenshot", "file", "image", "image_url", "input_file", "input_image", "input_text",
    "output_text", "reasoning", "reasoning_text", "redacted_thinking", "refusal", "summary_text",
    "text", "thinking", "tool_use",
];
/// Content whose tokens cost more than text.
const PRICED_PARTS: [&str; 4] = ["audio_url", "input_audio", "input_video", "video_url"];

/// Why a feature is not on the allowlist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gap {
    /// Its tokens are bounded, but it has a price of its own. A cost limit refuses it.
    Unpriced,
    /// Its effect is unknown. Every limit refuses it.
    Unknown,
}

/// The features of a request that are not on the allowlist, as `FIELD` or `FIELD=VALUE`.
#[derive(Debug, Default)]
pub(crate) struct Features(pub BTreeMap<String, Gap>);

impl Features {
    pub fn of(fields: &Map<String, Value>) -> Self {
        let mut found = Self::default();
        for (name, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
            found.field(name, value);
        }
        found
    }

    fn field(&mut self, name: &str, value: &Value) {
        match name {
            "messages" | "input" => each(value).for_each(|item| self.item(name, item)),
            "tools" => each(value).for_each(|tool| self.tool(tool)),
            "service_tier" => self.value(name, value, &SERVICE_TIERS, Gap::Unpriced),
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
            _ if FIELDS.contains(&name) => {}
            _ if REFUSED.contains(&name) && *value == false => {}
            _ if PRICED_FIELDS.contains(&name)
                || CACHE_WRITES.contains(&name)
                || name == "prompt_cache_options" =>
            {
                self.add(name.to_owned(), Gap::Unpriced);
            }
            _ => self.add(name.to_owned(), Gap::Unknown),
        }
    }

    fn item(&mut self, field: &str, item: &Value) {
        let is_tool = |kind: &str| kind.ends_with("_call") || kind.ends_with("_output");
        for (key, value) in members(item) {
            match key.as_str() {
                "type" if value.as_str().is_some_and(is_tool) => {}
                "type" => self.value(field, value, &ITEMS, Gap::Unknown),
                "content" | "output" => each(value).for_each(|part| self.part(part)),
                // The list of an MCP server's tools only describes them.
                "tools" if item.get("type").is_none_or(|kind| kind != "mcp_list_tools") => {
                    each(value).for_each(|tool| self.tool(tool));
                }
                "audio" => self.add(key, Gap::Unpriced),
                _ => self.mark(key),
            }
        }
    }

    fn part(&mut self, part: &Value) {
        for (key, value) in members(part) {
            match value.as_str().filter(|_| key == "type") {
                Some(kind) if PRICED_PARTS.contains(&kind) => {
                    self.add(format!("content={kind}"), Gap::Unpriced);
                }
                Some(_) => self.value("content", value, &PARTS, Gap::Unknown),
                None => self.mark(key),
            }
        }
    }

    fn tool(&mut self, tool: &Value) {
        if tool.get("type").is_none_or(Value::is_null) {
            self.add("tools=untyped".to_owned(), Gap::Unknown);
        }
        let is_local = tool
            .pointer("/environment/type")
            .is_some_and(|kind| kind == "local");
        for (key, value) in members(tool) {
            match (key.as_str(), value.as_str()) {
                ("type", Some("shell")) if is_local => {}
                ("type", Some(kind)) if HOSTED_TOOLS.contains(&kind) => {
                    self.add(format!("tools={kind}"), Gap::Unpriced);
                }
                ("type", _) => self.value("tools", value, &CLIENT_TOOLS, Gap::Unknown),
                ("tools", _) => each(value).for_each(|tool| self.tool(tool)),
                _ => self.mark(key),
            }
        }
    }

    fn mark(&mut self, key: String) {
        if CACHE_WRITES.contains(&key.as_str()) {
            self.add(key, Gap::Unpriced);
        }
    }

    fn value(&mut self, name: &str, value: &Value, allowed: &[&str], gap: Gap) {
        match value.as_str() {
            Some(text) if allowed.contains(&text) => {}
            Some(text) => self.add(format!("{name}={text}"), gap),
            None => self.add(format!("{name}={value}"), gap),
        }
    }

    fn add(&mut self, name: String, gap: Gap) {
        self.0.insert(name, gap);
    }
}

/// The elements of an array, or else the value itself.
pub(crate) fn each(value: &Value) -> impl Iterator<Item = &Value> {
    let one = std::slice::from_ref(value);
    value.as_array().map_or(one, Vec::as_slice).iter()
}

/// The members of an object that are not null. Names are folded, as servers in Go match them.
pub(crate) fn members(value: &Value) -> impl Iterator<Item = (String, &Value)> {
    let all = value.as_object().into_iter().flatten();
    all.filter(|(_, value)| !value.is_null())
        .map(|(key, value)| (fold(key), value))
}

pub(crate) fn fold(key: &str) -> String {
    key.to_uppercase().to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn gaps(body: &Value) -> Vec<(String, Gap)> {
        let found = Features::of(body.as_object().unwrap());
        found.0.into_iter().collect()
    }

    #[test]
    fn the_requests_of_common_clients_are_on_the_allowlist() {
        let schema = json!({"type": "object", "properties": {"audio": {"type": "string"}}});
        for body in [
            json!({
                "model": "m", "n": 1, "seed": 1, "stop": ["x"], "service_tier": "auto", "top_k": 4,
                "modalities": ["text"], "audio": null, "background": false, "user": "u",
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

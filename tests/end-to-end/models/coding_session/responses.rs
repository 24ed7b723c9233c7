//! The session in the Responses API, as Codex sends it: stateless, and without an output cap.

use serde_json::{Value, json};

use super::Api;
use super::provider::{Prices, Usage};
use super::script::{Tokenizer, Turn, instructions, parameters};
use crate::models::RESPONSES;

const TEXT_DELTA: &str = "response.output_text.delta";

pub struct Responses;

impl Api for Responses {
    const NAME: &str = "openai";
    const PATH: &str = RESPONSES;
    const CAP_FIELD: &str = "max_output_tokens";
    const LAST_EVENT: &str = "response.completed";
    const PRICES: Prices = Prices {
        input: 1.25,
        cached_input: 0.125,
        cache_write: 1.25,
        output: 10.0,
    };
    const TOKENIZER: Tokenizer = Tokenizer {
        letters_per_token: 9,
    };

    fn input(turn: &Turn) -> Value {
        let id = format!("own_{}", turn.number);
        if turn.is_tool_result {
            let call = format!("call_{}", turn.number - 1);
            json!({ "type": "function_call_output", "id": id, "call_id": call, "output": turn.input })
        } else {
            let content = json!([{ "type": "input_text", "text": turn.input }]);
            json!({ "type": "message", "id": id, "role": "user", "content": content })
        }
    }

    fn output(turn: &Turn) -> Vec<Value> {
        let id = |prefix: &str| format!("{prefix}_{}", turn.number);
        let reasoning = json!({
            "type": "reasoning", "id": id("rs"), "summary": [], "encrypted_content": turn.reasoning.blob,
        });
        let search = turn.search.as_ref().map(|_| {
            let action = json!({ "type": "search", "query": "parser timeout" });
            json!({ "type": "web_search_call", "id": id("ws"), "status": "completed", "action": action })
        });
        let message = json!({
            "type": "message", "id": id("msg"), "role": "assistant",
            "content": [{ "type": "output_text", "text": turn.text.concat() }],
        });
        let call = turn.call.as_ref().map(|arguments| {
            json!({
                "type": "function_call", "id": id("fc"), "call_id": id("call"),
                "name": "shell", "arguments": arguments.to_string(),
            })
        });
        let items = [Some(reasoning), search, Some(message), call];
        items.into_iter().flatten().collect()
    }

    fn request(turn: &Turn, history: &[Value]) -> Value {
        let shell = json!({ "type": "function", "name": "shell", "parameters": parameters() });
        let mut request = json!({
            "model": "gpt-coder", "stream": true, "store": false, "instructions": instructions(),
            "tools": [shell, { "type": "web_search" }], "tool_choice": "auto",
            "reasoning": { "effort": "medium" }, "include": ["reasoning.encrypted_content"],
            "prompt_cache_key": "session", "client_metadata": { "turn_id": turn.number.to_string() },
        });
        request["input"] = history.into();
        request
    }

    fn prompt(mut request: Value) -> Vec<Value> {
        let mut parts = vec![request["tools"].take(), request["instructions"].take()];
        parts.append(request["input"].as_array_mut().unwrap());
        parts
    }

    fn events(turn: &Turn, usage: &Usage) -> Vec<Value> {
        let id = format!("resp_{}", turn.number);
        let output = Self::output(turn);
        let created = json!({ "id": id, "status": "in_progress", "output": [], "usage": null });
        let mut events = vec![json!({ "type": "response.created", "response": created })];
        for item in &output {
            let begun = json!({ "type": item["type"], "id": item["id"], "status": "in_progress" });
            events.push(json!({ "type": "response.output_item.added", "item": begun }));
            let delta = |kind, text| json!({ "type": kind, "item_id": item["id"], "delta": text });
            if item["type"] == "message" {
                events.extend(turn.text.iter().map(|text| delta(TEXT_DELTA, json!(text))));
                if turn.is_interrupted {
                    return events;
                }
            } else if let Some(arguments) = item.get("arguments") {
                let kind = "response.function_call_arguments.delta";
                events.push(delta(kind, arguments.clone()));
            }
            events.push(json!({ "type": "response.output_item.done", "item": item }));
        }
        let input = usage.context() + usage.found;
        let usage = json!({
            "input_tokens": input, "input_tokens_details": { "cached_tokens": usage.cached },
            "output_tokens": usage.output, "total_tokens": input + usage.output,
            "output_tokens_details": { "reasoning_tokens": turn.reasoning.tokens.min(usage.output) },
        });
        let response = json!({ "id": id, "status": "completed", "output": output, "usage": usage });
        events.push(json!({ "type": Self::LAST_EVENT, "response": response }));
        events
    }

    fn is_text(event: &Value) -> bool {
        event["type"] == TEXT_DELTA
    }
}

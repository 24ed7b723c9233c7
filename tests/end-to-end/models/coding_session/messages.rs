//! The session in the Messages API, with a cache breakpoint that moves to the newest message.

use serde_json::{Value, json};

use super::Api;
use super::provider::{Prices, Usage};
use super::script::{Tokenizer, Turn, instructions, parameters};
use crate::models::MESSAGES;

pub struct Messages;

impl Api for Messages {
    const NAME: &str = "anthropic";
    const PATH: &str = MESSAGES;
    const CAP_FIELD: &str = "max_tokens";
    const LAST_EVENT: &str = "message_stop";
    const PRICES: Prices = Prices {
        input: 3.0,
        cached_input: 0.3,
        cache_write: 3.75,
        output: 15.0,
    };
    const TOKENIZER: Tokenizer = Tokenizer {
        letters_per_token: 5,
    };

    fn input(turn: &Turn) -> Value {
        let block = if turn.is_tool_result {
            let call = format!("toolu_{}", turn.number - 1);
            json!({ "type": "tool_result", "tool_use_id": call, "content": turn.input })
        } else {
            json!({ "type": "text", "text": turn.input })
        };
        json!({ "role": "user", "content": [block] })
    }

    fn output(turn: &Turn) -> Vec<Value> {
        vec![json!({ "role": "assistant", "content": blocks(turn) })]
    }

    fn request(_: &Turn, history: &[Value]) -> Value {
        let breakpoint = json!({ "type": "ephemeral" });
        let mut request = json!({
            "model": "claude-coder", "stream": true, "max_tokens": 32_000,
            "system": [{ "type": "text", "text": instructions(), "cache_control": breakpoint }],
            "tools": [
                { "name": "shell", "input_schema": parameters() },
                { "type": "web_search_20250305", "name": "web_search", "max_uses": 8 },
            ],
            "thinking": { "type": "adaptive" }, "metadata": { "user_id": "session" },
        });
        request["messages"] = history.into();
        request["messages"][history.len() - 1]["content"][0]["cache_control"] = breakpoint;
        request
    }

    fn prompt(mut request: Value) -> Vec<Value> {
        let mut parts = vec![request["tools"].take(), request["system"].take()];
        parts.append(request["messages"].as_array_mut().unwrap());
        let newest = parts.last_mut().unwrap()["content"][0].as_object_mut();
        let breakpoint = newest.unwrap().remove("cache_control");
        assert!(
            breakpoint.is_some(),
            "the mesh removed the cache breakpoint"
        );
        parts
    }

    fn events(turn: &Turn, usage: &Usage) -> Vec<Value> {
        let report = |input: u64, output: u64| {
            json!({
                "input_tokens": input, "cache_read_input_tokens": usage.cached,
                "cache_creation_input_tokens": usage.written, "output_tokens": output,
            })
        };
        let id = format!("msg_{}", turn.number);
        let message =
            json!({ "id": id, "role": "assistant", "content": [], "usage": report(0, 1) });
        let mut events = vec![json!({ "type": "message_start", "message": message })];
        for (index, block) in blocks(turn).into_iter().enumerate() {
            let (block, deltas) = split(turn, block);
            let is_cut = turn.is_interrupted && block["type"] == "text";
            events.push(
                json!({ "type": "content_block_start", "index": index, "content_block": block }),
            );
            for delta in deltas {
                events
                    .push(json!({ "type": "content_block_delta", "index": index, "delta": delta }));
            }
            if is_cut {
                return events;
            }
            events.push(json!({ "type": "content_block_stop", "index": index }));
        }
        let mut total = report(usage.found, usage.output);
        total["server_tool_use"] = json!({ "web_search_requests": usage.searches });
        let reason = turn.call.as_ref().map_or("end_turn", |_| "tool_use");
        events.push(
            json!({ "type": "message_delta", "delta": { "stop_reason": reason }, "usage": total }),
        );
        events.push(json!({ "type": Self::LAST_EVENT }));
        events
    }

    fn is_text(event: &Value) -> bool {
        event["delta"]["type"] == "text_delta"
    }
}

/// The content of the answer. Its thinking is omitted, and travels in the signature.
fn blocks(turn: &Turn) -> Vec<Value> {
    let mut blocks =
        vec![json!({ "type": "thinking", "thinking": "", "signature": turn.reasoning.blob })];
    if let Some(results) = &turn.search {
        let id = format!("srvtoolu_{}", turn.number);
        let query = json!({ "query": "parser timeout" });
        let page = json!({
            "type": "web_search_result", "url": "https://docs.example/parser", "encrypted_content": results.blob,
        });
        blocks.extend([
            json!({ "type": "server_tool_use", "id": id, "name": "web_search", "input": query }),
            json!({ "type": "web_search_tool_result", "tool_use_id": id, "content": [page] }),
        ]);
    }
    blocks.push(json!({ "type": "text", "text": turn.text.concat() }));
    if let Some(input) = &turn.call {
        let id = format!("toolu_{}", turn.number);
        blocks.push(json!({ "type": "tool_use", "id": id, "name": "shell", "input": input }));
    }
    blocks
}

/// Splits a block into the empty one that starts it in a stream, and its deltas.
fn split(turn: &Turn, mut block: Value) -> (Value, Vec<Value>) {
    let deltas = if let Some(signature) = block.get_mut("signature") {
        let signature = std::mem::replace(signature, json!(""));
        vec![json!({ "type": "signature_delta", "signature": signature })]
    } else if let Some(input) = block.get_mut("input") {
        let input = std::mem::replace(input, json!({}));
        vec![json!({ "type": "input_json_delta", "partial_json": input.to_string() })]
    } else if let Some(text) = block.get_mut("text") {
        *text = json!("");
        let delta = |text| json!({ "type": "text_delta", "text": text });
        turn.text.iter().map(delta).collect()
    } else {
        Vec::new()
    };
    (block, deltas)
}

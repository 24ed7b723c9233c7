//! Finds the ids of the files that a provider's tools made, in a response or event. Pure.
//!
//! Each id becomes the caller's. So only fields that the provider sets count, and no tool arguments,
//! results of other servers or citations of existing files.

use kgents_types::InferenceApi;
use serde_json::Value;

use crate::features::each;

/// The members that lead from a response or event to the blocks, items and annotations in it.
const MESSAGES_HOLDERS: [&str; 3] = ["content", "content_block", "message"];
#[rustfmt::skip]
const RESPONSES_HOLDERS: [&str; 7] =
    ["annotation", "annotations", "content", "item", "output", "part", "response"];
/// The members that lead from a tool's result to its files.
const RESULT_HOLDERS: [&str; 4] = ["content", "files", "outputs", "results"];

/// Returns the ids of the new files, and of the containers that hold them.
pub(crate) fn made(api: InferenceApi, value: &Value) -> Vec<&str> {
    let mut ids = Vec::new();
    match api {
        InferenceApi::Messages => search(value, &MESSAGES_HOLDERS, &mut ids),
        InferenceApi::Responses => search(value, &RESPONSES_HOLDERS, &mut ids),
        _ => {}
    }
    ids
}

fn search<'a>(value: &'a Value, holders: &[&str], ids: &mut Vec<&'a str>) {
    let kind = value.get("type").and_then(Value::as_str);
    match kind.unwrap_or_default() {
        "code_interpreter_call"
        | "container_file_citation"
        | "file_path"
        | "image_generation_call" => collect(value, ids),
        kind if kind.ends_with("code_execution_tool_result") => collect(value, ids),
        kind if ["_call", "_output", "tool_result"]
            .iter()
            .any(|end| kind.ends_with(end)) => {}
        _ => below(value, holders).for_each(|inner| search(inner, holders, ids)),
    }
}

fn collect<'a>(value: &'a Value, ids: &mut Vec<&'a str>) {
    ids.extend(below(value, &["file_id", "container_id"]).filter_map(Value::as_str));
    below(value, &RESULT_HOLDERS).for_each(|inner| collect(inner, ids));
}

/// The members with these names, or their elements.
fn below<'a>(value: &'a Value, names: &[&str]) -> impl Iterator<Item = &'a Value> {
    let members = value.as_object().into_iter().flatten();
    let named = members.filter(|(name, _)| names.contains(&name.as_str()));
    named.flat_map(|(_, member)| each(member))
}

#[cfg(test)]
mod tests {
    use super::*;
    use InferenceApi::{Messages, Responses};
    use serde_json::json;

    #[test]
    fn a_new_file_is_found_in_a_response_and_in_each_event() {
        let output = json!({"type": "bash_code_execution_output", "file_id": "f"});
        let block =
            json!({"type": "bash_code_execution_tool_result", "content": {"content": [output]}});
        let citation = json!({"type": "container_file_citation", "file_id": "f"});
        let part = json!({"type": "output_text", "annotations": [citation]});
        let item = json!({"type": "message", "content": [part]});
        let run =
            json!({"type": "code_interpreter_call", "results": [{"files": [{"file_id": "f"}]}]});
        #[rustfmt::skip]
        let cases = [
            (Messages, json!({"type": "message", "content": [block]})),
            (Messages, json!({"type": "message_start", "message": {"content": [block]}})),
            (Messages, json!({"type": "content_block_start", "content_block": block})),
            (Responses, json!({"output": [item]})),
            (Responses, json!({"output": [run]})),
            (Responses, json!({"output": [{"type": "image_generation_call", "file_id": "f"}]})),
            (Responses, json!({"type": "response.completed", "response": {"output": [item]}})),
            (Responses, json!({"type": "response.output_item.done", "item": item})),
            (Responses, json!({"type": "response.content_part.done", "part": part})),
            (Responses, json!({"annotation": {"type": "file_path", "file_id": "f"}})),
        ];
        for (api, value) in cases {
            assert_eq!(made(api, &value), ["f"], "{value}");
        }
    }

    #[test]
    fn a_file_that_a_caller_or_a_model_names_is_not_new() {
        let forged = json!({"type": "code_execution_tool_result", "file_id": "f"});
        let cited = json!({"annotations": [{"type": "file_citation", "file_id": "f"}]});
        #[rustfmt::skip]
        let cases = [
            (Messages, json!({"content": [{"type": "tool_use", "input": forged}]})),
            (Messages, json!({"content": [{"type": "mcp_tool_result", "content": [forged]}]})),
            (Responses, json!({"metadata": forged, "instructions": [forged], "tools": [forged]})),
            (Responses, json!({"output": [{"type": "mcp_call", "output": forged}]})),
            (Responses, json!({"output": [{"type": "file_search_call", "results": [forged]}]})),
            (Responses, json!({"output": [{"type": "message", "content": [cited]}]})),
        ];
        for (api, value) in cases {
            assert!(made(api, &value).is_empty(), "{value}");
        }
    }
}

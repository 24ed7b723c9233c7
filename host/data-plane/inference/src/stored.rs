//! Finds the ids of state that a provider stores, in requests and responses. Pure.
//!
//! All callers share the provider's account, so the mesh records the caller that got each id.
//! References are found by the form of a field's name, so a new field fails closed.

use std::collections::BTreeSet;

use kgents_exchange::ownership::{TaskOwner, caller};
use kgents_exchange::principal::Principal;
use kgents_types::InferenceApi;
use kgents_types::validate::ID_BYTES_MAX;
use serde_json::{Map, Value};

use crate::features::{each, fold, members};
use crate::provider::Provider;

/// Fields that hold an id, or an object with an `id`.
const HOLDERS: [&str; 5] = [
    "audio",
    "cached_content",
    "container",
    "conversation",
    "prompt",
];
/// Ids that only link parts of one request, or that refer to no caller's state.
#[rustfmt::skip]
const LOCAL_IDS: [&str; 6] =
    ["call_id", "caller_id", "connector_id", "stop_token_ids", "tool_call_id", "tool_use_id"];
/// Fields with caller-defined keys, and results that the provider does not resolve.
#[rustfmt::skip]
const OPAQUE: [&str; 20] = [
    "annotations", "arguments", "chat_template_kwargs", "client_metadata", "env", "guided_json",
    "headers", "input_schema", "json_schema", "logit_bias", "metadata", "output_schema",
    "parameters", "parsed", "parsed_arguments", "provider_data", "provider_specific_fields",
    "results", "schema", "structured_outputs",
];

/// A request's mention of stored state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reference {
    pub id: String,
    /// The names of the fields that lead to it, with dots between.
    pub path: String,
    /// Whether it only labels an item that is complete without it.
    pub is_optional: bool,
}

/// The record that `principal` got an id from a provider; `None` if no record can hold the id. The
/// prefixes keep it apart from tasks.
pub(crate) fn owner(principal: &Principal, provider: &Provider, id: &str) -> Option<TaskOwner> {
    let is_valid = (1..=ID_BYTES_MAX).contains(&id.len()) && !id.contains(char::is_control);
    is_valid.then(|| TaskOwner {
        agent: format!("provider/{}", provider.name),
        task: id.to_owned(),
        caller: format!("inference/{}", caller(principal)),
    })
}

/// All references of a request.
pub(crate) fn references(fields: &Map<String, Value>) -> BTreeSet<Reference> {
    let mut found = BTreeSet::new();
    for (key, value) in fields {
        visit(key, key, value, &mut found);
    }
    found
}

fn visit(path: &str, key: &str, value: &Value, found: &mut BTreeSet<Reference>) {
    if value.is_null() || OPAQUE.contains(&key) || LOCAL_IDS.contains(&key) {
        return;
    }
    let (is_id, is_holder) = (
        key.ends_with("_id") || key.ends_with("_ids"),
        HOLDERS.contains(&key),
    );
    for value in each(value) {
        if is_id || (is_holder && !value.is_object()) {
            note(path.to_owned(), value, false, found);
            continue;
        }
        if value.is_array() {
            visit(path, key, value, found);
        }
        let is_reference = members(value).any(|(name, kind)| {
            name == "type" && kind.as_str().is_some_and(|kind| kind.contains("reference"))
        });
        for (name, member) in members(value) {
            let below = format!("{path}.{name}");
            match name.as_str() {
                // The names of a prompt's variables are the caller's.
                _ if path == "prompt.variables" => visit(&below, "", member, found),
                // The arguments of a tool call.
                "input" if path == "messages.content" => {}
                "id" if is_holder || is_reference => note(below, member, false, found),
                "id" if path == "input" => note(below, member, is_complete(value), found),
                _ => visit(&below, &name, member, found),
            }
        }
    }
}

fn note(path: String, value: &Value, is_optional: bool, found: &mut BTreeSet<Reference>) {
    let id = id_of(value);
    if !id.is_empty() && !value.is_null() {
        found.insert(Reference {
            id,
            path,
            is_optional,
        });
    }
}

fn id_of(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

/// Whether an input item holds all its content. Clients make up ids for such items.
fn is_complete(item: &Value) -> bool {
    let has = |name| item.get(name).is_some_and(|value| !value.is_null());
    match item.get("type").and_then(Value::as_str) {
        None | Some("message") => has("role") && has("content"),
        Some("function_call") => has("arguments"),
        Some("custom_tool_call") => has("input"),
        Some("mcp_approval_response") => true,
        Some(kind) => kind.ends_with("_call_output") && has("output"),
    }
}

/// Removes these ids from the input items, so that the provider cannot resolve them.
pub(crate) fn remove_ids(fields: &mut Map<String, Value>, ids: &BTreeSet<String>) {
    fn remove(input: &mut Value, ids: &BTreeSet<String>) {
        match input {
            Value::Array(items) => items.iter_mut().for_each(|item| remove(item, ids)),
            Value::Object(item) => {
                item.retain(|key, value| fold(key) != "id" || !ids.contains(&id_of(value)));
            }
            _ => {}
        }
    }
    if let Some(input) = fields.get_mut("input").filter(|_| !ids.is_empty()) {
        remove(input, ids);
    }
}

/// The ids that a response or an event hands out. Only places that the provider fills count, since
/// a response also echoes what the caller sent.
pub(crate) fn issued(api: InferenceApi, value: &Value) -> Vec<&str> {
    fn at<'a>(value: &'a Value, pointers: &[&str]) -> Vec<&'a str> {
        let found = pointers.iter().filter_map(|one| value.pointer(one));
        found.filter_map(Value::as_str).collect()
    }
    if api != InferenceApi::Responses {
        let choices = value.get("choices").into_iter().flat_map(each);
        let audio = |choice| at(choice, &["/message/audio/id", "/delta/audio/id"]);
        return choices.flat_map(audio).collect();
    }
    let response = value.get("response").unwrap_or(value);
    let output = response.get("output").into_iter().flat_map(each);
    let of_item = |item| at(item, &["/id", "/container_id", "/environment/container_id"]);
    output
        .chain(value.get("item"))
        .flat_map(of_item)
        .chain(at(response, &["/id", "/conversation/id"]))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn found(body: &Value) -> Vec<(String, String, bool)> {
        let all = references(body.as_object().unwrap()).into_iter();
        all.map(|found| (found.id, found.path, found.is_optional))
            .collect()
    }

    #[test]
    fn every_way_to_name_stored_state_is_a_reference() {
        let item = |item| json!({"input": [item]});
        let tool = |tool| json!({"tools": [tool]});
        #[rustfmt::skip]
        let cases = [
            (json!({"previous_response_id": "x"}), "previous_response_id"),
            (json!({"conversation": "x"}), "conversation"),
            (json!({"conversation": {"id": "x"}}), "conversation.id"),
            (json!({"prompt": {"id": "x"}}), "prompt.id"),
            (json!({"prompt": {"variables": {"metadata": {"file_id": "x"}}}}), "prompt.variables.metadata.file_id"),
            (json!({"new": {"thread_id": "x"}}), "new.thread_id"),
            (json!({"input": {"id": "x"}}), "input.id"),
            (item(json!({"type": "item_reference", "id": "x"})), "input.id"),
            (item(json!({"ID": "x"})), "input.id"),
            (item(json!({"type": "reasoning", "id": "x", "summary": []})), "input.id"),
            (item(json!({"type": "message", "id": "x"})), "input.id"),
            (item(json!({"approval_request_id": "x"})), "input.approval_request_id"),
            (item(json!({"content": [{"type": "input_file", "file_id": "x"}]})), "input.content.file_id"),
            (tool(json!({"vector_store_ids": ["x"]})), "tools.vector_store_ids"),
            (tool(json!({"container": "x"})), "tools.container"),
            (tool(json!({"container": {"file_ids": ["x"]}})), "tools.container.file_ids"),
            (json!({"messages": [{"audio": {"id": "x"}}]}), "messages.audio.id"),
            (json!({"messages": [{"content": [{"file": {"file_id": "x"}}]}]}), "messages.content.file.file_id"),
        ];
        for (body, path) in cases {
            assert_eq!(found(&body), [("x".into(), path.into(), false)], "{body}");
        }
    }

    #[test]
    fn the_callers_own_names_are_no_references() {
        let schema = json!({"properties": {"user_id": {"type": "string"}}});
        let body = json!({
            "previous_response_id": null,
            "metadata": {"user_id": "u"},
            "prompt": {"variables": {"customer_id": "7"}},
            "audio": {"voice": "ash"},
            "text": {"format": {"schema": schema}},
            "tools": [{"function": {"parameters": schema}}, {"container": {"type": "auto"}}],
            "messages": [
                {"id": "m", "parsed": {"order_id": 1}, "content": [{"input": {"order_id": 1}}]},
                {"tool_calls": [{"id": "c", "function": {"parsed_arguments": {"order_id": 1}}}]},
                {"tool_call_id": "c"},
            ],
            "input": [{"type": "function_call_output", "call_id": "c", "output": "4"}],
        });
        assert_eq!(found(&body), []);
    }

    #[test]
    fn a_complete_item_can_go_without_its_id() {
        let mut body = json!({"input": [{"id": "x", "role": "user", "content": "hi"}]});
        assert_eq!(found(&body), [("x".into(), "input.id".into(), true)]);
        remove_ids(body.as_object_mut().unwrap(), &["x".to_owned()].into());
        assert_eq!(body, json!({"input": [{"role": "user", "content": "hi"}]}));
    }

    #[test]
    fn an_echo_of_the_request_hands_out_no_id() {
        let response = json!({
            "id": "resp", "previous_response_id": "a", "metadata": {"id": "b"},
            "output": [{"id": "item", "container_id": "box", "tools": [{"id": "c"}]}],
        });
        for value in [json!({"response": response}), response] {
            let ids = issued(InferenceApi::Responses, &value);
            assert_eq!(ids, ["item", "box", "resp"]);
        }
    }
}

//! Finds the ids of state that a provider stores, in requests and responses. Pure.
//!
//! All callers share the provider's account, so the mesh records which caller received each id.
//! References are detected by the pattern of the field's name, so a new field fails closed.

use std::collections::BTreeSet;

use kgents_ports::ownership::{TaskOwner, caller};
use kgents_ports::principal::Principal;
use kgents_types::validate::ID_BYTES_MAX;
use kgents_types::{InferenceApi, Payload};
use serde_json::{Map, Value};

use crate::features::{LABELS, each, fold, members};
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
const LOCAL_IDS: [&str; 7] = [
    "call_id", "caller_id", "connector_id", "stop_token_ids", "tool_call_id", "tool_id",
    "tool_use_id",
];
/// Fields with caller-defined keys, and results that the provider does not resolve.
#[rustfmt::skip]
const OPAQUE: [&str; 23] = [
    "annotations", "arguments", "chat_template_kwargs", "citations", "client_metadata", "env",
    "guided_json", "headers", "input_examples", "input_schema", "json_schema", "logit_bias",
    "metadata", "output_schema", "parameters", "parsed", "parsed_arguments", "parsed_output",
    "provider_data", "provider_specific_fields", "results", "schema", "structured_outputs",
];

/// A reference to stored state in a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reference {
    pub id: String,
    /// The dotted path of its field.
    pub path: String,
    /// Whether the id only labels a self-contained item, and can be removed.
    pub is_optional: bool,
    /// Whether the request holds the content too, so that the id adds no input.
    pub has_content: bool,
    /// Whether it labels an item that other providers may not understand, such as reasoning.
    pub prefers_issuer: bool,
}

/// Builds the ownership record for an id that a provider issued to `principal`; `None` if the id is
/// invalid. The prefixes keep these records separate from those of tasks.
pub(crate) fn owner(principal: &Principal, provider: &Provider, id: &str) -> Option<TaskOwner> {
    let is_valid = (1..=ID_BYTES_MAX).contains(&id.len()) && !id.contains(char::is_control);
    let agent = format!("provider/{}", provider.name);
    let caller = format!("inference/{}", caller(principal));
    is_valid.then(|| TaskOwner {
        on_behalf_of: kgents_ports::ownership::on_behalf_of(principal),
        ..TaskOwner::new(agent, id.to_owned(), caller)
    })
}

/// All references of a request.
pub(crate) fn references(fields: &Map<String, Value>) -> BTreeSet<Reference> {
    let mut found = BTreeSet::new();
    for (key, value) in fields {
        let is_label = LABELS.contains(&key.as_str()) && (value.is_string() || value.is_number());
        if !is_label {
            visit(key, &fold(key), value, &mut found);
        }
    }
    // A caller that stores nothing sends its whole history.
    let is_stateless = fields.get("store") == Some(&Value::Bool(false));
    let relaxed = |reference: Reference| Reference {
        is_optional: reference.is_optional || (is_stateless && reference.prefers_issuer),
        ..reference
    };
    found.into_iter().map(relaxed).collect()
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
            note(path.to_owned(), value, None, found);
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
                // The caller chooses the names of a prompt's variables.
                _ if path == "prompt.variables" => visit(&below, "", member, found),
                // The arguments of a tool call.
                "input" if path == "messages.content" => {}
                "id" if is_holder || is_reference => note(below, member, None, found),
                "id" if path == "input" => note(below, member, Some(value), found),
                _ => visit(&below, &name, member, found),
            }
        }
    }
}

/// `item` is the input item that the id labels, if it does.
fn note(path: String, value: &Value, item: Option<&Value>, found: &mut BTreeSet<Reference>) {
    let is_portable = item.is_some_and(is_complete);
    let has = |name: &str| {
        item.and_then(|item| item.get(name))
            .is_some_and(Value::is_string)
    };
    let has_content = is_portable || has("encrypted_content");
    let id = id_of(value);
    if !id.is_empty() && !value.is_null() {
        found.insert(Reference {
            id,
            path,
            is_optional: has_content,
            has_content,
            prefers_issuer: has("type") && !is_portable,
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

/// Removes these ids from the input items, so that the provider cannot resolve them. Everything
/// else keeps its order.
pub(crate) fn without_ids(input: &Payload, ids: &BTreeSet<String>) -> Payload {
    if input.as_bytes().starts_with(b"[") {
        let items = input.elements();
        let items: Vec<_> = items.iter().map(|item| without_ids(item, ids)).collect();
        return Payload::of(&items);
    }
    let Ok(item) = serde_json::from_slice::<Map<String, Value>>(input.as_bytes()) else {
        return input.clone();
    };
    let foreign = item
        .iter()
        .filter(|(key, value)| fold(key) == "id" && ids.contains(&id_of(value)));
    input.amended(
        &foreign
            .map(|(key, _)| (key.as_str(), None))
            .collect::<Vec<_>>(),
    )
}

/// The kind of state that an id names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Issued {
    /// A response, with all its input and output.
    Response,
    /// A part of a response's output.
    Item,
    /// State that later calls can add to, such as a container or a conversation.
    Growing,
}

/// Returns the ids that a response or event issues. Only fields that the provider sets count, since
/// a response also echoes the caller's input.
pub(crate) fn issued(api: InferenceApi, value: &Value) -> Vec<(&str, Issued)> {
    use Issued::{Growing, Item, Response};
    fn at<'a>(value: &'a Value, places: &[(&str, Issued)]) -> Vec<(&'a str, Issued)> {
        let id =
            |(pointer, kind): &(&str, Issued)| Some((value.pointer(pointer)?.as_str()?, *kind));
        places.iter().filter_map(id).collect()
    }
    if api == InferenceApi::Messages {
        let places = [
            "/container/id",
            "/message/container/id",
            "/delta/container/id",
        ];
        return at(value, &places.map(|pointer| (pointer, Growing)));
    }
    if api == InferenceApi::Compact {
        let output = value.get("output").into_iter().flat_map(each);
        let own = output.filter(|item| item.get("type").is_some_and(|kind| kind == "compaction"));
        return own.flat_map(|item| at(item, &[("/id", Item)])).collect();
    }
    if api != InferenceApi::Responses {
        let choices = value.get("choices").into_iter().flat_map(each);
        let audio = |choice| {
            at(
                choice,
                &[("/message/audio/id", Item), ("/delta/audio/id", Item)],
            )
        };
        return choices.flat_map(audio).collect();
    }
    let response = value.get("response").unwrap_or(value);
    let output = response.get("output").into_iter().flat_map(each);
    let places = [
        ("/id", Item),
        ("/container_id", Growing),
        ("/environment/container_id", Growing),
    ];
    output
        .chain(value.get("item"))
        .flat_map(|item| at(item, &places))
        .chain(at(
            response,
            &[("/id", Response), ("/conversation/id", Growing)],
        ))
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
            (json!({"new": {"session_id": "x"}}), "new.session_id"),
            (json!({"input": {"id": "x"}}), "input.id"),
            (json!({"store": false, "input": [{"id": "x"}]}), "input.id"),
            (json!({"store": false, "input": [{"type": "item_reference", "id": "x"}]}), "input.id"),
            (item(json!({"type": "item_reference", "id": "x", "encrypted_content": "e"})), "input.id"),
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
    fn caller_defined_keys_are_not_references() {
        let schema = json!({"properties": {"user_id": {"type": "string"}}});
        let body = json!({
            "previous_response_id": null, "session_id": "s", "user_id": 7, "request_id": "r",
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
    fn the_id_of_a_self_contained_item_can_be_removed() {
        let body = json!({"input": [{"id": "x", "role": "user", "content": "hi"}]});
        assert_eq!(found(&body), [("x".into(), "input.id".into(), true)]);
        let input = without_ids(&Payload::of(&body["input"]), &["x".to_owned()].into());
        assert_eq!(
            input,
            Payload::of(&json!([{"role": "user", "content": "hi"}]))
        );
    }

    #[test]
    fn an_echoed_id_does_not_count_as_issued() {
        let response = json!({
            "id": "resp", "previous_response_id": "a", "metadata": {"id": "b"},
            "output": [{"id": "item", "container_id": "box", "tools": [{"id": "c"}]}],
        });
        for value in [json!({"response": response}), response] {
            let ids = issued(InferenceApi::Responses, &value);
            assert_eq!(
                ids,
                [
                    ("item", Issued::Item),
                    ("box", Issued::Growing),
                    ("resp", Issued::Response)
                ]
            );
        }
    }
}

//! Finds the ids of state that a provider stores, in requests and responses. Pure.
//!
//! All callers share the provider's account, so the mesh records which caller received each id.
//! A field that is known to give access takes only the caller's own ids. Any other field that looks
//! like an id is a label, which takes all but another caller's.

use std::collections::BTreeSet;

use kgents_ports::ownership::{self, TaskOwner};
use kgents_ports::principal::Principal;
use kgents_types::json::Entries;
use kgents_types::validate::ID_BYTES_MAX;
use kgents_types::{InferenceApi, Payload};
use serde_json::{Map, Value};

use crate::features::{each, fold, is_known, members};
use crate::provider::Provider;

/// Fields that hold an id, or an object with an `id`.
const HOLDERS: [&str; 5] = [
    "audio",
    "cached_content",
    "container",
    "conversation",
    "prompt",
];
/// The ends of the fields that refer to stored state, before `_id` or `_ids`.
#[rustfmt::skip]
const STATE: [&str; 9] = [
    "approval_request", "collection", "container", "file", "memory_store", "previous_message",
    "response", "skill", "vector_store",
];
/// No provider issues a shorter id, and clients count their own from 1.
const LABEL_BYTES_MIN: usize = 6;
/// The path of the message whose thread a request continues.
pub(crate) const THREAD: &str = "thread.previous_message_id";
const PROVIDER_PREFIX: &str = "provider/";
/// Ids that only link parts of one request, or that refer to no caller's state.
#[rustfmt::skip]
const LOCAL_IDS: [&str; 7] = [
    "call_id", "caller_id", "connector_id", "stop_token_ids", "tool_call_id", "tool_id",
    "tool_use_id",
];
/// Fields with caller-defined keys, and results that the provider does not resolve.
#[rustfmt::skip]
pub(crate) const OPAQUE: [&str; 23] = [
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
    /// Whether its field is not known to give access, so that a client may have made it up.
    pub is_label: bool,
}

impl Reference {
    /// Whether it names the history that the request continues, all of which is input again.
    pub fn is_history(&self) -> bool {
        self.is_conversation() || ["previous_response_id", THREAD].contains(&self.path.as_str())
    }

    /// Whether it names a conversation, which grows under one id.
    pub fn is_conversation(&self) -> bool {
        matches!(self.path.as_str(), "conversation" | "conversation.id")
    }
}

/// Builds the ownership record for an id that a provider issued to `principal`; `None` if the id is
/// invalid. The prefixes keep these records separate from those of tasks.
pub(crate) fn owner(principal: &Principal, provider: &Provider, id: &str) -> Option<TaskOwner> {
    let agent = format!("{PROVIDER_PREFIX}{}", provider.name);
    is_valid(id).then(|| TaskOwner {
        on_behalf_of: ownership::on_behalf_of(principal),
        ..TaskOwner::new(agent, id.to_owned(), caller(principal))
    })
}

/// The caller's key in those records.
pub(crate) fn caller(principal: &Principal) -> String {
    format!("{}{}", ownership::INFERENCE, ownership::caller(principal))
}

/// The name of the provider in a record, if it is one of those.
pub(crate) fn provider_of(record: &TaskOwner) -> Option<&str> {
    record.agent.strip_prefix(PROVIDER_PREFIX)
}

pub(crate) fn is_valid(id: &str) -> bool {
    (1..=ID_BYTES_MAX).contains(&id.len()) && !id.contains(char::is_control)
}

/// All references of a request.
pub(crate) fn references(fields: &Map<String, Value>) -> BTreeSet<Reference> {
    let mut found = BTreeSet::new();
    for (key, value) in fields {
        visit(key, &fold(key), value, &mut found);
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
    let stem = key.strip_suffix("_id").or_else(|| key.strip_suffix("_ids"));
    let is_state = stem.is_some_and(|stem| {
        let before = |state| stem.strip_suffix(state);
        STATE
            .into_iter()
            .filter_map(before)
            .any(|rest| rest.is_empty() || rest.ends_with('_'))
    });
    let is_holder = HOLDERS.contains(&key);
    for value in each(value) {
        match value {
            _ if is_state || (is_holder && !value.is_object()) => {
                note(path.to_owned(), value, None, found);
            }
            Value::String(text) => label(path, key, text, found),
            Value::Array(_) => visit(path, key, value, found),
            _ => visit_members(path, is_holder, value, found),
        }
    }
}

fn visit_members(path: &str, is_holder: bool, value: &Value, found: &mut BTreeSet<Reference>) {
    let has_type = |is_it: fn(&str) -> bool| {
        members(value).any(|(name, kind)| name == "type" && kind.as_str().is_some_and(is_it))
    };
    for (name, member) in members(value) {
        let below = || [path, ".", &name].concat();
        match &*name {
            // The caller chooses the names of a prompt's variables.
            _ if path == "prompt.variables" => visit(&below(), "", member, found),
            // The arguments of a tool call.
            "input" if path == "messages.content" => {}
            "content" | "role" | "text" | "type" if member.is_string() => {}
            "skill_id" if has_type(|kind| kind == "anthropic") => {}
            "id" if is_holder || has_type(|kind| kind.contains("reference")) => {
                note(below(), member, None, found);
            }
            "id" if path == "input" => note(below(), member, Some(value), found),
            // It pairs a tool call with its result.
            "id" if matches!(path, "messages.content" | "messages.tool_calls") => {}
            _ => visit(&below(), &name, member, found),
        }
    }
}

/// Notes a text that may be an id: by its field's name, or because the mesh does not know the field.
fn label(path: &str, key: &str, text: &str, found: &mut BTreeSet<Reference>) {
    let is_id = || {
        let root = path.split('.').next().unwrap_or_default();
        key.ends_with("id") || key.ends_with("ids") || !is_known(root)
    };
    if text.len() >= LABEL_BYTES_MIN && is_valid(text) && !text.contains(' ') && is_id() {
        found.insert(Reference {
            id: text.to_owned(),
            path: path.to_owned(),
            is_optional: false,
            has_content: true,
            prefers_issuer: false,
            is_label: true,
        });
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
            is_optional: has_content,
            // Diagnostics only compare the request with that message's.
            has_content: has_content || path == "diagnostics.previous_message_id",
            path,
            is_label: false,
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
        Some(kind) if kind.ends_with("_call_output") => has("output"),
        Some("compaction" | "program" | "reasoning") => false,
        Some(kind) if kind.ends_with("_call") || kind.starts_with("mcp_") => false,
        Some("compaction_trigger") => true,
        // It has more than its type and id.
        Some(_) => members(item).count() > 2,
    }
}

/// Removes these ids from the input items, so that the provider cannot resolve them. Everything
/// else keeps its order.
pub(crate) fn without_ids(input: &Payload, ids: &BTreeSet<String>) -> Payload {
    if input.as_bytes().starts_with(b"[") {
        let items: Vec<_> = input
            .elements()
            .iter()
            .map(|item| without_ids(item, ids))
            .collect();
        let items: Vec<&[u8]> = items.iter().map(|item| &**item.as_bytes()).collect();
        return Payload::trusted([b"[", &*items.join(&b','), b"]"].concat().into());
    }
    let entries = serde_json::from_slice(input.as_bytes()).map_or(Vec::new(), |Entries(all)| all);
    let is_foreign =
        |raw: &str| serde_json::from_str(raw).is_ok_and(|id: Value| ids.contains(&id_of(&id)));
    let foreign = entries
        .iter()
        .filter(|(key, value)| fold(key) == "id" && is_foreign(value.get()));
    let changes: Vec<_> = foreign.map(|(key, _)| (&**key, None)).collect();
    if changes.is_empty() {
        input.clone()
    } else {
        input.amended(&changes)
    }
}

/// The kind of state that an id names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Issued {
    /// A response, with all its input and output.
    Response,
    /// A part of a response's output.
    Item,
    /// A conversation, to which each call adds its input and output.
    Conversation,
    /// A message outside a thread, a file or a container.
    Unsized,
}

/// Returns the ids that a response or event issues. Only fields that the provider sets count, since
/// a response also echoes the caller's input. `has_thread` is whether the request has one.
pub(crate) fn issued(api: InferenceApi, has_thread: bool, value: &Value) -> Vec<(&str, Issued)> {
    use Issued::{Conversation, Item, Response, Unsized};
    fn at<'a>(value: &'a Value, places: &[(&str, Issued)]) -> Vec<(&'a str, Issued)> {
        let id = |(pointer, kind): &(&str, Issued)| {
            Some((crate::lookup::at(value, pointer)?.as_str()?, *kind))
        };
        places.iter().filter_map(id).collect()
    }
    if api == InferenceApi::Messages {
        let message = if has_thread { Response } else { Unsized };
        let places = [
            ("/id", message),
            ("/message/id", message),
            ("/container/id", Unsized),
            ("/message/container/id", Unsized),
            ("/delta/container/id", Unsized),
        ];
        return at(value, &places);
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
        ("/container_id", Unsized),
        ("/environment/container_id", Unsized),
    ];
    output
        .chain(value.get("item"))
        .flat_map(|item| at(item, &places))
        .chain(at(
            response,
            &[("/id", Response), ("/conversation/id", Conversation)],
        ))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn found(body: &Value) -> Vec<(String, String, bool)> {
        let all = references(body.as_object().unwrap()).into_iter();
        all.filter(|found| !found.is_label)
            .map(|found| (found.id, found.path, found.is_optional))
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
            (json!({"new": {"earlier_response_id": "x"}}), "new.earlier_response_id"),
            (json!({"diagnostics": {"previous_message_id": "x"}}), "diagnostics.previous_message_id"),
            (json!({"thread": {"type": "continue", "previous_message_id": "x"}}), THREAD),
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
    fn other_ids_and_the_values_of_unknown_fields_are_labels() {
        let body = json!({
            "session_id": "label1", "new": {"thread_id": "label2", "resume": "label3", "note": "two words"},
            "input": [{"role": "user", "content": "content", "extra": {"turnId": "label4", "tab_id": "1"}}],
            "tools": [{"name": "function", "profile_id": "label5"}],
            "container": {"skills": [{"type": "anthropic", "skill_id": "slides"}]},
        });
        let all = references(body.as_object().unwrap());
        assert!(all.iter().all(|it| it.is_label), "{all:?}");
        let ids: Vec<_> = all.iter().map(|it| it.id.as_str()).collect();
        assert_eq!(ids, ["label1", "label2", "label3", "label4", "label5"]);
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
            let ids = issued(InferenceApi::Responses, false, &value);
            assert_eq!(
                ids,
                [
                    ("item", Issued::Item),
                    ("box", Issued::Unsized),
                    ("resp", Issued::Response)
                ]
            );
        }
    }
}

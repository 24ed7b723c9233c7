//! Where a text stands in a call: its names in data, its turn, and its section of a model's message.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use crate::json::Node;

/// A longer text is no name.
const NAME_BYTES_MAX: usize = 256;
/// The most tool calls of a stream whose names are kept.
const TOOL_CALLS_MAX: usize = 4096;
/// Words in the types of the Responses API's tool calls that the provider runs itself.
const HOSTED_TOOLS: [&str; 4] = ["mcp_", "web_search", "file_search", "code_interpreter"];
/// The name of what a tool definition has for the provider to log in with. Rules know it too.
pub(crate) const LOGIN_NAME: &str = "authorization";

/// Where a text stands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Source {
    /// Its key in data, and the name of its name/value pair or the flag before it.
    pub names: [Option<Arc<str>>; 2],
    /// Its section of a model's message.
    pub section: Section,
    /// In a model request: 0 outside the messages, 1 for the caller's first messages, 2 for the model's
    /// answer to them, and so on.
    pub turn: u32,
    /// In a model request: the number of its message, from 1.
    pub message: u32,
    /// Tells the tool calls of one document apart: the offset at which its section begins.
    pub call: u32,
}

/// A section of a model's message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Section {
    /// Any other text.
    #[default]
    Text,
    /// Thinking, or a summary of the conversation, that the provider signs.
    Thinking {
        /// Whether the signature is in the same block. In a stream it comes later.
        is_signed: bool,
        /// Whether it replaces the earlier messages.
        is_summary: bool,
    },
    /// A call of this tool, which the client runs. The name is empty if the model gave none.
    ToolCall(Arc<str>),
}

impl Source {
    /// Whether the text has the [`LOGIN_NAME`].
    pub(crate) fn is_login(&self) -> bool {
        self.names
            .iter()
            .flatten()
            .any(|name| &**name == LOGIN_NAME)
    }

    /// Whether the model wrote the text, in an earlier answer.
    pub(crate) const fn is_from_model(&self) -> bool {
        self.turn > 0 && self.turn.is_multiple_of(2)
    }
}

impl Section {
    /// The section that an object of a model's API begins. `key` is the member that holds it.
    pub(crate) fn of(object: Node<'_>, key: &str, kind: &str) -> Option<Self> {
        if matches!(kind, "thinking" | "thinking_delta" | "reasoning.text") {
            let is_signed = !object.word("signature").is_empty();
            return Some(Self::Thinking {
                is_signed,
                is_summary: false,
            });
        }
        if kind == "compaction" && !object.word("signature").is_empty() {
            return Some(Self::Thinking {
                is_signed: true,
                is_summary: true,
            });
        }
        let is_event = kind.starts_with("response.") && kind.contains("_call");
        let is_item = kind.ends_with("_call") && kind != "image_generation_call";
        let is_hosted = || HOSTED_TOOLS.iter().any(|word| kind.contains(word));
        let is_call = matches!(key, "function" | "custom" | "function_call")
            || matches!(kind, "tool_use" | "input_json_delta")
            || ((is_event || is_item) && !is_hosted());
        let name = || name(object.get("name")).or_else(|| is_item.then(|| kind.into()));
        is_call.then(|| Self::ToolCall(name().unwrap_or_default()))
    }
}

/// Returns a string that is short enough to be a name.
pub(crate) fn name(node: Option<Node<'_>>) -> Option<Arc<str>> {
    let text = node
        .filter(|node| node.raw().len() <= NAME_BYTES_MAX)?
        .string();
    text.filter(|text| !text.is_empty()).map(Arc::from)
}

/// Returns the name in an object such as `{"name": "DB_PASSWORD", "value": …}`.
pub(crate) fn pair_name(object: Node<'_>) -> Option<Arc<str>> {
    let mut members = object.members();
    let found = members.find(|(key, _)| ends_with_any(&key.text(), &["name", "key", "header"]));
    name(found.map(|(_, value)| value))
}

/// Whether `key` holds the value of a name/value pair, as `value` and `ParameterValue` do.
pub(crate) fn is_pair_value(key: &str) -> bool {
    ends_with_any(key, &["value", "values"])
}

fn ends_with_any(key: &str, endings: &[&str]) -> bool {
    let tail = |length| key.get(key.len().saturating_sub(length)..);
    endings
        .iter()
        .any(|ending| tail(ending.len()).is_some_and(|tail| tail.eq_ignore_ascii_case(ending)))
}

/// Returns the turn of a message or item that follows one of turn `previous`.
pub(crate) fn next_turn(previous: u32, item: Node<'_>) -> u32 {
    let kind = item.word("type");
    let is_from_model =
        item.word("role") == "assistant" || kind == "reasoning" || kind.ends_with("_call");
    previous + u32::from(is_from_model != previous.is_multiple_of(2))
}

/// The names of a stream's tool calls. Only the first event of a call has its name.
#[derive(Default)]
pub(crate) struct ToolNames(HashMap<(u64, u64), Arc<str>>);

impl ToolNames {
    /// Notes the names in an event. Returns the tool call of each range of it that belongs to one.
    pub fn read(&mut self, event: Node<'_>) -> Vec<(Range<usize>, Arc<str>)> {
        let Some(chunk) = event.get("chunk") else {
            return Vec::new();
        };
        let index = |node: Node<'_>, key| node.word(key).parse().unwrap_or(0);
        let mut calls = Vec::new();
        for choice in chunk.list("choices") {
            let delta = choice.get("delta").unwrap_or(choice);
            for call in delta.list("tool_calls").chain(delta.get("function_call")) {
                let holder = call.get("function").or(call.get("custom")).unwrap_or(call);
                let slot = (index(choice, "index"), index(call, "index"));
                calls.push((slot, call.span(), name(holder.get("name"))));
            }
        }
        if chunk.get("index").or(chunk.get("output_index")).is_some() {
            let item = chunk.get("content_block").or(chunk.get("item"));
            let own = item.and_then(|item| name(item.get("name").or(item.get("type"))));
            let slot = (index(chunk, "index"), index(chunk, "output_index"));
            calls.push((slot, chunk.span(), own));
        }
        let named = calls.into_iter().filter_map(|(slot, span, own)| {
            if let Some(own) = own.filter(|_| self.0.len() < TOOL_CALLS_MAX) {
                self.0.insert(slot, own);
            }
            Some((span, Arc::clone(self.0.get(&slot)?)))
        });
        named.collect()
    }
}

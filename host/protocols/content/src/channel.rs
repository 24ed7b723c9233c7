//! Finds the fields of an event that continue a text of earlier events, and the texts that the
//! event ends.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use kgents_types::InferenceApi;

use crate::Protocol;
use crate::json::{self, Node};

/// The paths of the texts in a chat delta, and in the elements of its lists.
const CHAT_TEXTS: [(Option<&str>, &[&str]); 10] = [
    (None, &["content"]),
    (None, &["refusal"]),
    (None, &["reasoning_content"]),
    (None, &["reasoning"]),
    (None, &["audio", "transcript"]),
    (None, &["function_call", "arguments"]),
    (Some("tool_calls"), &["function", "arguments"]),
    (Some("tool_calls"), &["custom", "input"]),
    (Some("reasoning_details"), &["text"]),
    (Some("reasoning_details"), &["summary"]),
];
/// The text fields of Anthropic's blocks, and the types of their deltas.
const ANTHROPIC_TEXTS: [(&str, &str); 3] = [
    ("text", "text_delta"),
    ("thinking", "thinking_delta"),
    ("partial_json", "input_json_delta"),
];

/// How a channel's text is scanned.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// As it arrives.
    Prose,
    /// As a document, once it is complete.
    Json,
    /// Separate messages that may be the tokens of one text. Each is scanned on its own, and again
    /// after the previous ones' tail. Nothing is held back.
    Messages,
}

/// A text that continues over several fields.
pub(crate) struct Channel {
    pub key: String,
    pub kind: Kind,
    pub frame: Frame,
}

/// The JSON around the string of an event that adds to a channel's text.
#[derive(Default)]
pub(crate) struct Frame {
    /// The start of the event, which all channels of an event share.
    pub head: Arc<str>,
    pub before: String,
    pub after: String,
}

impl Frame {
    fn new(head: &Arc<str>, before: String, after: &str) -> Self {
        let head = Arc::clone(head);
        let after = after.to_owned();
        Self {
            head,
            before,
            after,
        }
    }
}

/// An event's effect on the channels.
pub(crate) enum Step {
    /// Adds the fields that start at these offsets.
    Append(Channel, Vec<usize>),
    /// Ends the channels whose keys have this prefix.
    Close(String),
    /// Forgets a channel whose text is incomplete, and drops what is held of it.
    Abandon(String),
    /// The agent waits for the caller, who must get what is held.
    Release,
}

pub(crate) fn steps(protocol: Protocol, event: Node<'_>, is_last: bool) -> Vec<Step> {
    let mut steps = Steps(Vec::new());
    match (protocol, event.get("chunk")) {
        (Protocol::A2a, _) => steps.a2a(event, is_last),
        (Protocol::Model(InferenceApi::Chat), Some(chunk)) => steps.chat(chunk),
        (Protocol::Model(InferenceApi::Responses), Some(chunk)) => steps.responses(chunk),
        (Protocol::Model(InferenceApi::Messages), Some(chunk)) => steps.anthropic(chunk),
        _ => {}
    }
    steps.0
}

struct Steps(Vec<Step>);

impl Steps {
    fn append(&mut self, key: String, kind: Kind, frame: Frame, texts: &[Node<'_>]) {
        let offsets = texts.iter().map(|text| text.span().start).collect();
        self.0
            .push(Step::Append(Channel { key, kind, frame }, offsets));
    }

    fn close(&mut self, prefix: impl Into<String>) {
        self.0.push(Step::Close(prefix.into()));
    }

    fn chat(&mut self, chunk: Node<'_>) {
        let head = members(chunk, &["id", "object", "created", "model"]);
        let head = format!(r#"{{"chunk":{{{head}"choices":[{{"#).into();
        for choice in chunk.list("choices") {
            if let Some(delta) = choice.get("delta") {
                self.chat_delta(&head, index(choice), delta);
            }
            if !choice.word("finish_reason").is_empty() {
                self.close(format!("{}/", index(choice)));
            }
        }
    }

    fn chat_delta(&mut self, head: &Arc<str>, choice: u64, delta: Node<'_>) {
        for (list, path) in CHAT_TEXTS {
            let holders = list.into_iter().flat_map(|list| delta.list(list));
            for holder in holders.chain(list.is_none().then_some(delta)) {
                let Some(text) = holder.at(path) else {
                    continue;
                };
                let mut before = format!(r#""index":{choice},"finish_reason":null,"delta":{{"#);
                let mut after = "}".repeat(path.len() - 1);
                if let Some(list) = list {
                    let identity: &[&str] = match list {
                        "tool_calls" => &["index"],
                        _ => &["index", "type"],
                    };
                    before += &format!(r#""{list}":[{{{}"#, members(holder, identity));
                    after += "}]";
                }
                before += &format!(r#""{}":"#, path.join(r#"":{""#));
                let key = format!("{choice}/{}/{}", path.join("."), index(holder));
                let frame = Frame::new(head, before, &(after + "}}]}}"));
                self.append(key, kind(path.contains(&"arguments")), frame, &[text]);
            }
        }
    }

    fn responses(&mut self, chunk: Node<'_>) {
        let name = chunk.word("type");
        let item = chunk.get("output_index").or_else(|| chunk.get("item_id"));
        let mut key = format!("{}/", item.map_or("", Node::raw));
        key += &members(chunk, &["content_index", "summary_index"]);
        let delta = chunk.get("delta").filter(|delta| delta.is_string());
        if let (Some(stem), Some(delta)) = (name.strip_suffix(".delta"), delta) {
            let place = ["item_id", "output_index", "content_index", "summary_index"];
            let head = members(chunk, &["type", "sequence_number"]) + &members(chunk, &place);
            let logprobs = chunk.get("logprobs").map_or("", |_| r#""logprobs":[],"#);
            let head = format!(r#"{{"chunk":{{{head}{logprobs}"delta":"#).into();
            let frame = Frame::new(&head, String::new(), "}}");
            self.append(
                key + stem,
                kind(stem.ends_with("arguments")),
                frame,
                &[delta],
            );
        } else if name.ends_with(".done") {
            self.close(key);
        }
    }

    fn anthropic(&mut self, chunk: Node<'_>) {
        let index = index(chunk);
        let holder = match &*chunk.word("type") {
            "content_block_start" => chunk.get("content_block"),
            "content_block_delta" => chunk.get("delta"),
            "content_block_stop" => return self.close(format!("{index}/")),
            "message_delta" => return self.close(""),
            _ => None,
        };
        let Some(holder) = holder else { return };
        if holder.word("type") == "signature_delta" {
            self.close(format!("{index}/"));
        }
        for (name, delta) in ANTHROPIC_TEXTS {
            if let Some(text) = holder.get(name) {
                let head = r#"{"chunk":{"type":"content_block_delta","#.into();
                let before = format!(r#""index":{index},"delta":{{"type":"{delta}","{name}":"#);
                let key = format!("{index}/{name}");
                let frame = Frame::new(&head, before, "}}}");
                self.append(key, kind(name == "partial_json"), frame, &[text]);
            }
        }
    }

    fn a2a(&mut self, event: Node<'_>, is_last: bool) {
        if let Some(update) = event.get("artifactUpdate") {
            let Some(artifact) = update.get("artifact") else {
                return;
            };
            if update.word("append") != "true" {
                self.close(artifact_key(artifact));
            }
            self.artifact(artifact, &update_head(update, "taskId"));
            if update.word("lastChunk") == "true" {
                self.close(artifact_key(artifact));
            }
        } else if let Some(update) = event.get("statusUpdate") {
            self.state(update);
            if let Some(message) = update.at(&["status", "message"]) {
                self.message("stream", message);
            }
        } else if let Some(message) = event.get("message") {
            self.message("stream", message);
        } else if let Some(tasks) = event.get("tasks") {
            tasks.elements().for_each(|task| self.task(task, true));
        } else {
            self.task(event.get("task").unwrap_or(event), is_last);
        }
    }

    /// Closes every channel if the task has ended or waits. Returns whether it is still running.
    fn state(&mut self, holder: Node<'_>) -> bool {
        let state = holder.at(&["status", "state"]).map(Node::text);
        match state.unwrap_or_default().trim_start_matches("TASK_STATE_") {
            "SUBMITTED" | "WORKING" | "1" | "2" => return true,
            "UNSPECIFIED" | "0" | "" => {}
            "INPUT_REQUIRED" | "AUTH_REQUIRED" | "6" | "8" => {
                self.close("");
                self.0.push(Step::Release);
            }
            _ => self.close(""),
        }
        false
    }

    /// A snapshot, which replaces what the stream has sent of its artifacts.
    fn task(&mut self, task: Node<'_>, is_last: bool) {
        let is_running = self.state(task);
        let head = update_head(task, "id");
        for artifact in task.list("artifacts") {
            let key = artifact_key(artifact);
            self.0.push(Step::Abandon(key.clone()));
            self.artifact(artifact, &head);
            match (is_running, is_last) {
                (true, true) => self.0.push(Step::Abandon(key)),
                (true, false) => {}
                (false, _) => self.close(key),
            }
        }
        let status = task.at(&["status", "message"]);
        let mut last_id = None;
        for message in task.list("history") {
            self.message("history", message);
            last_id = message.get("messageId").map(Node::raw);
        }
        let is_new = |message: &Node<'_>| message.get("messageId").map(Node::raw) != last_id;
        if let Some(message) = status.filter(|message| is_running && is_new(message)) {
            self.message("history", message);
        }
        self.close("history");
    }

    /// Adjacent text parts are one text, which any other part ends.
    fn artifact(&mut self, artifact: Node<'_>, head: &Arc<str>) {
        let key = artifact_key(artifact);
        let id = members(artifact, &["artifactId"]);
        let texts: Vec<_> = artifact
            .list("parts")
            .map(|part| part.get("text"))
            .collect();
        let frame = || Frame::new(head, format!(r#"{id}"parts":[{{"text":"#), "}]}}}");
        let mut groups = texts.split(Option::is_none).peekable();
        while let Some(group) = groups.next() {
            let group: Vec<_> = group.iter().flatten().copied().collect();
            if !group.is_empty() {
                // Only a text that stays open can need an event of its own.
                let frame = groups.peek().map_or_else(frame, |_| Frame::default());
                self.append(key.clone(), Kind::Prose, frame, &group);
            }
            if groups.peek().is_some() {
                self.close(&*key);
            }
        }
    }

    /// An agent's message with a single text part may be a token of a longer text.
    fn message(&mut self, key: &str, message: Node<'_>) {
        let mut parts = message.list("parts");
        match (parts.next().and_then(|part| part.get("text")), parts.next()) {
            (Some(text), None) if message.word("role") != "ROLE_USER" => {
                self.append(key.into(), Kind::Messages, Frame::default(), &[text]);
            }
            _ => self.close(key),
        }
    }
}

/// The start of an `artifactUpdate` for the task that `holder` names in its member `id`.
fn update_head(holder: Node<'_>, id: &str) -> Arc<str> {
    let task = holder.get(id).map_or("\"\"", Node::raw);
    let context = members(holder, &["contextId"]);
    format!(r#"{{"artifactUpdate":{{"taskId":{task},{context}"append":true,"artifact":{{"#).into()
}

fn index(object: Node<'_>) -> u64 {
    object.word("index").parse().unwrap_or(0)
}

const fn kind(is_json: bool) -> Kind {
    if is_json { Kind::Json } else { Kind::Prose }
}

/// Quoted, so that no key is a prefix of another. A long id is hashed, because every step copies it.
fn artifact_key(artifact: Node<'_>) -> String {
    let id = artifact.word("artifactId");
    if id.len() <= 64 {
        return json::quote(&id);
    }
    let mut hasher = DefaultHasher::new();
    id.hash(&mut hasher);
    format!("#{:016x}", hasher.finish())
}

/// Copies the named members, each with a comma after it.
fn members(object: Node<'_>, names: &[&str]) -> String {
    let copy = |name: &&str| Some(format!(r#""{name}":{},"#, object.get(name)?.raw()));
    names.iter().filter_map(copy).collect()
}

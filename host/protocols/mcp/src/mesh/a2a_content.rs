//! Converts between A2A messages and MCP tool content.

use futures_util::StreamExt;
use kgents_types::artifact::{self, Content};
use kgents_types::{
    FailureKind, Message, Operation, Payload, ReplyHead, ResultMetadata, TaskState,
};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use super::{Answered, CallResponse, refusal};
use crate::ask::META;
use crate::exchange_adapter::failed_tool;
pub(super) use crate::exchange_adapter::tool_error;
use crate::fault::Fault;
use crate::object::{Object, Raw};

/// In a result's `_meta`: the responding agent, how it was chosen, and the audit event id.
const REPLY: &str = "io.kgents/reply";

/// A message to an agent.
#[derive(Debug, Default)]
pub(crate) struct AgentMessage {
    /// The text; may be empty if there is data.
    pub text: String,
    /// A JSON object.
    pub data: Option<Raw>,
    /// The task that it continues.
    pub task_id: Option<String>,
    /// The conversation that it belongs to.
    pub context_id: Option<String>,
    /// The requested skill.
    pub skill: Option<String>,
}

/// Builds an A2A `SendMessage` operation.
pub(crate) fn send_message(input: AgentMessage) -> Operation {
    let mut random = [0; 16];
    let _ = getrandom::fill(&mut random);
    let message_id = hex::encode(random);
    let mut parts = Vec::new();
    if !input.text.is_empty() || input.data.is_none() {
        parts.push(json!({ "text": input.text }));
    }
    let data = input.data.map(|raw| Payload::of(&raw));
    let mut parts: Vec<Object> = parts.iter().map(Object::of).collect();
    if let Some(data) = &data {
        let mut part = Object::default();
        part.set("data", data);
        parts.push(part);
    }
    let mut message = Object::of(&json!({ "messageId": message_id, "role": "ROLE_USER" }));
    message.set("parts", &parts);
    for (name, value) in [("taskId", &input.task_id), ("contextId", &input.context_id)] {
        if let Some(value) = value {
            message.set(name, value);
        }
    }
    if let Some(skill) = &input.skill {
        message.set("metadata", &json!({ "skillId": skill }));
    }
    let mut params = Object::default();
    params.set("message", &message);
    Operation::SendMessage(Message {
        params: Payload::of(&params),
        text: input.text,
        data,
        task_id: input.task_id,
        context_id: input.context_id,
        skill: input.skill,
        message_id,
        reference_task_ids: Vec::new(),
        push: None,
    })
}

/// Adds the mesh's reply metadata to a result, if there is any.
pub(super) fn with_reply_meta(mut result: Object, head: &ReplyHead) -> Object {
    if !head.event.is_empty() {
        let mut meta = result.object(META);
        meta.set(REPLY, &about(head));
        result.set(META, &meta);
    }
    result
}

/// Strips reply metadata, which only the mesh may set.
pub(super) fn without_reply_meta(mut result: Object) -> Object {
    let mut meta = result.object(META);
    if meta.remove(REPLY).is_some() {
        result.set(META, &meta);
    }
    result
}

/// Converts a reply to a tool result. Only an authentication failure is a protocol error.
pub(super) async fn result(replied: CallResponse) -> Result<Object, Fault> {
    let answer = match replied.body {
        Answered::Once(answer) => answer,
        Answered::Events(mut events) => match events.next().await {
            Some(event) => event,
            None => Err(super::unexpected()),
        },
    };
    let result = match answer {
        Ok(payload) => answered(&payload),
        Err(failure) if failure.kind == FailureKind::Unauthenticated => {
            return Err(refusal(&failure));
        }
        Err(failure) => failed_tool(&failure),
    };
    Ok(with_reply_meta(result, &replied.head))
}

fn about(head: &ReplyHead) -> serde_json::Value {
    serde_json::to_value(head).unwrap_or_default()
}

/// The content fields of an A2A response. Other fields are not shown to a model.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Answer<'a> {
    #[serde(borrow)]
    message: Option<MessageView<'a>>,
    #[serde(borrow)]
    task: Option<Task<'a>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct MessageView<'a> {
    #[serde(borrow)]
    parts: Vec<Part<'a>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Task<'a> {
    #[serde(borrow)]
    artifacts: Vec<MessageView<'a>>,
    #[serde(borrow)]
    status: Status<'a>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status<'a> {
    #[serde(borrow)]
    message: Option<MessageView<'a>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Part<'a> {
    text: Option<String>,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    raw: Option<String>,
    url: Option<String>,
    media_type: Option<String>,
    filename: Option<String>,
}

/// Converts an agent's response, or a JSON document from the mesh, to a tool result.
pub(super) fn answered(payload: &Payload) -> Object {
    let json = kgents_types::json::well_formed(payload.as_bytes());
    let text = std::str::from_utf8(&json).unwrap_or_default();
    let answer: Answer<'_> = serde_json::from_str(text).unwrap_or_default();
    let metadata = ResultMetadata::of(payload);
    let artifacts = answer.task.iter().flat_map(|task| &task.artifacts);
    let artifacts = artifacts
        .flat_map(|artifact| artifact::content(&artifact.parts, |part| part.text.as_deref()));
    let status = answer
        .task
        .as_ref()
        .and_then(|task| task.status.message.as_ref());
    let [message, status] = [answer.message.as_ref(), status].map(|message| {
        let parts = message.into_iter().flat_map(|message| &message.parts);
        parts.map(Content::Other)
    });
    let mut content = Vec::new();
    let mut structured = None;
    for piece in message.chain(artifacts).chain(status) {
        match piece {
            Content::Text(text) => content.push(json!({ "type": "text", "text": text })),
            Content::Other(part) => {
                if let Some(data) = part.data.filter(|data| data.get().starts_with('{')) {
                    structured.get_or_insert(data);
                }
                content.extend(block(part));
            }
        }
    }
    if answer.message.is_none() && answer.task.is_none() {
        // Include the document as text too, for models that ignore structured content.
        let document: Option<&RawValue> = serde_json::from_str(text).ok();
        structured = document.filter(|document| document.get().starts_with('{'));
        content.push(json!({ "type": "text", "text": text }));
    }
    content.extend(next_step(&metadata));
    let mut result = Object::of(&json!({
        "content": content,
        "isError": matches!(metadata.state, Some(TaskState::Failed | TaskState::Rejected)),
    }));
    if let Some(structured) = structured {
        result.set("structuredContent", structured);
    }
    result
}

/// Tells the caller how to continue an unfinished task.
fn next_step(metadata: &ResultMetadata) -> Option<serde_json::Value> {
    let state = metadata.state?;
    let task = metadata.task_id.as_deref()?;
    let what = if state.is_interrupted() {
        "The agent waits for an answer: call again with it and"
    } else if state.is_terminal() {
        return None;
    } else {
        "The agent is still at work: ask it later, with"
    };
    Some(json!({ "type": "text", "text": format!("({what} task_id `{task}`.)") }))
}

fn block(part: &Part<'_>) -> Option<serde_json::Value> {
    let kind = part.media_type.as_deref();
    if let Some(text) = &part.text {
        return Some(json!({ "type": "text", "text": text }));
    }
    if let Some(data) = part.data {
        return Some(json!({ "type": "text", "text": data.get() }));
    }
    let name = part.filename.as_deref().unwrap_or("file");
    if let Some(url) = &part.url {
        let mut link = Object::of(&json!({ "type": "resource_link", "uri": url, "name": name }));
        if let Some(kind) = kind {
            link.set("mimeType", kind);
        }
        return serde_json::to_value(link).ok();
    }
    let data = part.raw.as_ref()?;
    let kind = kind.unwrap_or("application/octet-stream");
    Some(match kind.split('/').next() {
        Some(group @ ("image" | "audio")) => {
            json!({ "type": group, "data": data, "mimeType": kind })
        }
        _ => json!({ "type": "resource", "resource": {
            "uri": format!("kgents://files/{name}"), "mimeType": kind, "blob": data,
        }}),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result_of(text: &'static str) -> serde_json::Value {
        let payload = Payload::parse(text.into()).unwrap();
        serde_json::to_value(answered(&payload)).unwrap()
    }

    #[test]
    fn an_answer_with_half_an_emoji_is_still_text() {
        let result = result_of(r#"{"message":{"parts":[{"text":"hi \ud83d"}]}}"#);
        assert_eq!(result["content"][0]["text"], "hi \u{fffd}");
    }

    #[test]
    fn every_kind_of_part_becomes_its_kind_of_content() {
        let result = result_of(
            r#"{"message":{"messageId":"1","role":"ROLE_AGENT","parts":[{"text":"hi"},{"data":{"n":1.0}},
            {"raw":"aGk=","mediaType":"image/png"},{"raw":"aGk=","mediaType":"text/csv","filename":"a.csv"},
            {"url":"https://x.example/a","filename":"a"}]}}"#,
        );
        let kinds: Vec<&str> = result["content"]
            .as_array()
            .unwrap()
            .iter()
            .map(|c| c["type"].as_str().unwrap())
            .collect();
        assert_eq!(
            kinds,
            ["text", "text", "image", "resource", "resource_link"]
        );
        assert_eq!(result["content"][4].get("mimeType"), None);
        assert_eq!(result["structuredContent"], json!({ "n": 1.0 }));
        assert_eq!(result["isError"], json!(false));
    }

    #[test]
    fn the_chunks_of_an_artifact_are_one_block_of_text() {
        let result = result_of(
            r#"{"task":{"artifacts":[{"parts":[{"text":"It is 1"},{"text":"250."}]},{"parts":[{"text":"Next"}]}]}}"#,
        );
        let blocks = ["It is 1250.", "Next"].map(|text| json!({ "type": "text", "text": text }));
        assert_eq!(result["content"], json!(blocks));
    }

    #[test]
    fn an_interrupted_task_explains_how_to_continue() {
        let result = result_of(
            r#"{"task":{"id":"t1","contextId":"c","status":{"state":"TASK_STATE_INPUT_REQUIRED",
            "message":{"messageId":"1","role":"ROLE_AGENT","parts":[{"text":"which year?"}]}}}}"#,
        );
        assert_eq!(result["content"][0]["text"], "which year?");
        assert!(
            result["content"][1]["text"]
                .as_str()
                .unwrap()
                .contains("task_id `t1`")
        );
    }

    #[test]
    fn a_failed_task_is_an_error_a_model_can_read() {
        let result = result_of(r#"{"task":{"id":"t1","status":{"state":"TASK_STATE_FAILED"}}}"#);
        assert_eq!(result["isError"], json!(true));
    }

    #[test]
    fn a_document_of_the_mesh_is_text_and_structure() {
        let result = result_of(r#"{"agent":"b-gent","confidence":0.9}"#);
        assert_eq!(result["structuredContent"]["agent"], "b-gent");
        assert!(
            result["content"][0]["text"]
                .as_str()
                .unwrap()
                .contains("b-gent")
        );
    }
}

//! Validates an agent's response and extracts its task id, state and token usage.
//! Source: A2A 1.0.1, SendMessageResponse, StreamResponse, Task.

mod members;
mod question;
mod usage;

use std::sync::Arc;

use bytes::Bytes;
use serde_json::value::RawValue;

use crate::failure::Failure;
use crate::json::members::Fault;
use crate::json::{self, ReadError};
use crate::payload::Payload;
use crate::task::TaskState;
use crate::validate::check_id;
use members::Response;
pub use usage::{ModelCall, UsageMeter};

/// The URI of the extension with which an agent reports token usage, as
/// `{"totalTokens": n}` in metadata.
pub const USAGE_EXTENSION: &str = "https://kgents.io/ext/usage/v1";

/// The fields that the mesh extracts from a response or stream event.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResultMetadata {
    /// The task it is about.
    pub task_id: Option<String>,
    /// The conversation.
    pub context_id: Option<String>,
    /// The task's state.
    pub state: Option<TaskState>,
    /// Whether this is the final event: a terminal state, or a plain message.
    pub terminal: bool,
    /// The total tokens that the agent reports: under [`USAGE_EXTENSION`], or
    /// else `usage` with `totalTokens` or `total_tokens`.
    pub tokens: Option<u64>,
    /// The usage of one model call, as Google ADK reports it. [`UsageMeter`] adds these up.
    pub model_call: Option<ModelCall>,
}

impl ResultMetadata {
    /// Extracts the metadata. An ambiguous or unrelated payload yields the default; the A2A codec
    /// has already rejected such responses from agents.
    #[must_use]
    pub fn of(payload: &Payload) -> Self {
        if let Some(known) = payload
            .metadata
            .as_ref()
            .and_then(|it| it.downcast_ref::<Self>())
        {
            return known.clone();
        }
        let Ok(text) = std::str::from_utf8(payload.as_bytes()) else {
            return Self::default();
        };
        let summary = read(text).map(|response| response.summary(usage::adk_model_call(text)));
        summary.unwrap_or_default()
    }

    /// Whether the agent asks the caller for something: by the task's state, or with a question mark
    /// near the end of the text in `payload`, which this is the metadata of.
    #[must_use]
    pub fn asks(&self, payload: &Payload) -> bool {
        self.state == Some(TaskState::InputRequired)
            || std::str::from_utf8(payload.as_bytes()).is_ok_and(question::is_asked)
    }
}

/// The expected shape of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// A task or a message: the response to SendMessage.
    Message,
    /// A stream event: a task, a message, a status update or an artifact update.
    Stream,
    /// A task by itself.
    Task,
    /// Not checked, because the mesh reads nothing from it.
    Any,
}

/// Why an agent's response does not have the expected shape. The message is for the caller.
#[derive(Debug, thiserror::Error)]
pub enum InvalidResponse {
    /// The response is not JSON.
    #[error("the response is not valid JSON: {0}")]
    Syntax(String),
    /// A field that the mesh reads is repeated, misspelt or of the wrong type.
    #[error("in the response, {}", .0.sentence())]
    Field(Fault),
    /// The response has other members than its method returns.
    #[error("the response must {0}")]
    Shape(&'static str),
    /// The named field lacks the task's id.
    #[error("the response must identify its task in `{0}`")]
    NoTaskId(&'static str),
    /// The task's id is not valid.
    #[error(transparent)]
    TaskId(Failure),
}

/// Checks that a response has the expected shape.
pub fn check(text: &str, shape: Shape) -> Result<(), InvalidResponse> {
    match shape {
        Shape::Any => Ok(()),
        _ => read_checked(text, shape).map(drop),
    }
}

/// Like [`check`], and returns the response with its metadata. `text` must borrow from `body`.
pub fn checked(body: &Bytes, text: &str, shape: Shape) -> Result<Payload, InvalidResponse> {
    let mut payload = Payload::trusted(body.slice_ref(text.as_bytes()));
    if shape != Shape::Any {
        let metadata = read_checked(text, shape)?.summary(usage::adk_model_call(text));
        payload.metadata = Some(Arc::new(metadata));
    }
    Ok(payload)
}

fn read_checked(text: &str, shape: Shape) -> Result<Response<'_>, InvalidResponse> {
    let response = read(text).map_err(|error| match error {
        ReadError::Syntax(detail) => InvalidResponse::Syntax(detail),
        ReadError::Fault(fault) => InvalidResponse::Field(fault),
    })?;
    let wrong = |expected| Err(InvalidResponse::Shape(expected));
    let updates = usize::from(response.has_status) + usize::from(response.has_artifact);
    let results = usize::from(response.has_task) + usize::from(response.has_message);
    match shape {
        Shape::Message if results != 1 || updates != 0 => {
            return wrong("contain exactly one of `task` and `message`");
        }
        Shape::Stream if results + updates != 1 => {
            return wrong(
                "contain exactly one of `task`, `message`, `statusUpdate`, `artifactUpdate`",
            );
        }
        Shape::Task if results + updates != 0 || !response.top_level_task.has_status => {
            return wrong("be a task with `id` and `status`");
        }
        _ => {}
    }
    let id = match shape {
        Shape::Task => Some(("id", response.top_level_task.id)),
        _ if response.has_task => Some(("task.id", response.task.id)),
        _ if response.has_status => Some(("statusUpdate.taskId", response.status.id)),
        _ if response.has_artifact => Some(("artifactUpdate.taskId", response.artifact.id)),
        _ => None,
    };
    let Some((field, raw)) = id else {
        return Ok(response);
    };
    let id = raw.and_then(json::string).unwrap_or_default();
    if id.is_empty() {
        return Err(InvalidResponse::NoTaskId(field));
    }
    check_id(field, &id).map_err(InvalidResponse::TaskId)?;
    Ok(response)
}

fn read(text: &str) -> Result<Response<'_>, ReadError> {
    let mut response = Response::default();
    json::read(text, &mut response)?;
    Ok(response)
}

impl<'de> Response<'de> {
    fn summary(&self, model_call: Option<ModelCall>) -> ResultMetadata {
        let (id, context, status, metadata) = if self.has_message {
            let message = &self.message;
            (message.id, message.context, None, message.metadata)
        } else if self.has_status {
            let update = &self.status;
            (
                update.id,
                update.context,
                Some(&update.status),
                update.metadata,
            )
        } else if self.has_artifact {
            let update = &self.artifact;
            (update.id, update.context, None, update.metadata)
        } else {
            let task = if self.has_task {
                &self.task
            } else {
                &self.top_level_task
            };
            (task.id, task.context, Some(&task.status), task.metadata)
        };
        let state = status
            .and_then(|status| status.state)
            .and_then(TaskState::of);
        ResultMetadata {
            task_id: owned(id),
            context_id: owned(context),
            state,
            terminal: self.has_message || state.is_some_and(TaskState::is_terminal),
            tokens: metadata
                .and_then(usage::total)
                .or_else(|| usage::total(status?.metadata?)),
            model_call,
        }
    }
}

fn owned(raw: Option<&RawValue>) -> Option<String> {
    raw.and_then(json::string)
        .filter(|text| !text.is_empty())
        .map(|text| text.into_owned())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn of(text: &str) -> ResultMetadata {
        ResultMetadata::of(&Payload::parse(Bytes::copy_from_slice(text.as_bytes())).unwrap())
    }

    fn summary(
        task: &str,
        context: &str,
        state: Option<TaskState>,
        tokens: Option<u64>,
    ) -> ResultMetadata {
        let some = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
        ResultMetadata {
            task_id: some(task),
            context_id: some(context),
            state,
            terminal: state.is_some_and(TaskState::is_terminal),
            tokens,
            model_call: None,
        }
    }

    #[test]
    fn facts_are_read_from_every_shape() {
        use TaskState::*;
        let cases = [
            (
                r#"{"task":{"id":"t","contextId":"c","status":{"state":"TASK_STATE_COMPLETED"},
                    "metadata":{"https://kgents.io/ext/usage/v1":{"totalTokens":42.0},"usage":{"total_tokens":1}}}}"#,
                summary("t", "c", Some(Completed), Some(42)),
            ),
            (
                r#"{"id":"t","contextId":"c","status":{"state":3,"message":{"messageId":"m",
                    "metadata":{"usage":{"total_tokens":7}}}},"history":[{"taskId":"other"}]}"#,
                summary("t", "c", Some(Completed), Some(7)),
            ),
            (
                r#"{"statusUpdate":{"taskId":"t","contextId":"c","status":{"state":"TASK_STATE_WORKING"},
                    "metadata":{"usage":{"totalTokens":9}}}}"#,
                summary("t", "c", Some(Working), Some(9)),
            ),
            (
                r#"{"artifactUpdate":{"taskId":"t","contextId":"c","artifact":{"artifactId":"a","parts":[]}}}"#,
                summary("t", "c", None, None),
            ),
            (
                r#"{"message":{"messageId":"m","role":"ROLE_AGENT","parts":[],"contextId":"c"}}"#,
                ResultMetadata {
                    terminal: true,
                    ..summary("", "c", None, None)
                },
            ),
            (
                r#"{"task":{"id":"t","status":{"state":"TASK_STATE_INPUT_REQUIRED"},"metadata":{"usage":-1}}}"#,
                summary("t", "", Some(InputRequired), None),
            ),
            (
                r#"{"task":{"id":"t","task_id":"x"}}"#,
                summary("t", "", None, None),
            ),
            (r#"{"task":{"id":"t","id":"x"}}"#, ResultMetadata::default()),
            (r#"[1]"#, ResultMetadata::default()),
            (
                r#"{"task":{"id":"t","status":{"state":"NEW"},"metadata":{"usage":{"totalTokens":-3}}}}"#,
                summary("t", "", None, None),
            ),
            (
                r#"{"task":{"id":"t","metadata":{"Usage":{"totalTokens":3}}}}"#,
                summary("t", "", None, None),
            ),
        ];
        for (text, expected) in cases {
            assert_eq!(of(text), expected, "{text}");
        }
    }

    #[test]
    fn a_response_of_the_wrong_shape_is_refused_with_the_reason() {
        let task = r#"{"task":{"id":"t","status":{}}}"#;
        let update = r#"{"statusUpdate":{"taskId":"t","status":{}}}"#;
        check(task, Shape::Message).unwrap();
        check(task, Shape::Stream).unwrap();
        check(update, Shape::Stream).unwrap();
        check(r#"{"id":"t","status":{}}"#, Shape::Task).unwrap();
        for (text, shape, word) in [
            (update, Shape::Message, "exactly one"),
            ("{}", Shape::Message, "exactly one"),
            ("{}", Shape::Stream, "exactly one"),
            (r#"{"task":null}"#, Shape::Stream, "exactly one"),
            (
                r#"{"task":{"id":"t"},"message":{}}"#,
                Shape::Message,
                "exactly one",
            ),
            (
                r#"{"task":{"id":"t"},"message":{}}"#,
                Shape::Stream,
                "exactly one",
            ),
            (r#"{"task":7}"#, Shape::Stream, "`task` must be an object"),
            (r#"{"task":{"id":""}}"#, Shape::Stream, "`task.id`"),
            (
                r#"{"statusUpdate":{}}"#,
                Shape::Stream,
                "`statusUpdate.taskId`",
            ),
            (
                r#"{"artifactUpdate":{}}"#,
                Shape::Stream,
                "`artifactUpdate.taskId`",
            ),
            (
                r#"{"status_update":{"taskId":"t"}}"#,
                Shape::Stream,
                "`status_update` could be mistaken",
            ),
            (
                r#"{"task":{"id":"t","id":"u"}}"#,
                Shape::Message,
                "`task.id` is given twice",
            ),
            (
                r#"{"task":{"id":"a\nb"}}"#,
                Shape::Message,
                "control character",
            ),
            (task, Shape::Task, "`id` and `status`"),
            (r#"{"id":"t"}"#, Shape::Task, "`id` and `status`"),
            ("null", Shape::Task, "must be an object"),
        ] {
            let error = check(text, shape).unwrap_err();
            assert!(error.to_string().contains(word), "{text}: {error}");
        }
    }
}

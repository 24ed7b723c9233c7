//! Translates requests and responses between A2A 1.0 and 0.3.
//!
//! Reading order: `form` (field mappings), `v03` (mappings for JSON-RPC), `v03_rest` (for
//! HTTP+JSON), `part`, `push` and `history` (special cases), `loss` (reports dropped fields).
//!
//! Invariants: unknown fields are kept verbatim wherever the receiver accepts them. Every
//! dropped field is reported. Recursion depth is bounded by A2A's schema, not by the input.

mod form;
mod history;
mod loss;
mod part;
mod push;
#[cfg(test)]
mod tests;
mod v03;
mod v03_rest;

use std::borrow::Cow;

use bytes::Bytes;
use kgents_types::json::members::Fault;
use kgents_types::{Dialect, Operation, Payload, PushVerb};
use serde::{Deserialize, Serialize};

use form::{Direction, Translation};
pub(crate) use history::{wants_no_history, without_history};
pub use loss::{TRANSLATION_EXTENSION, note_losses};

/// The type of an A2A request or response object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Object {
    /// `SendMessageRequest`.
    Send,
    /// `GetTaskRequest`, `CancelTaskRequest`, `SubscribeToTaskRequest`.
    TaskQuery,
    /// A request to get or delete one push configuration.
    PushQuery,
    /// A request to list a task's push configurations.
    PushListing,
    /// A request to create a push configuration.
    PushCreate,
    /// `SendMessageResponse` and `StreamResponse`.
    Outcome,
    /// `Task`.
    Task,
    /// `TaskPushNotificationConfig` as an answer.
    PushConfig,
    /// `ListTaskPushNotificationConfigsResponse`.
    PushConfigs,
    /// An empty response.
    Nothing,
    /// An object that needs no translation, such as an agent card, which serves all dialects.
    Same,
}

/// The objects of an operation's request and of its response.
pub(crate) const fn objects(operation: &Operation) -> (Object, Object) {
    match operation {
        Operation::SendMessage(_) | Operation::StreamMessage(_) => (Object::Send, Object::Outcome),
        Operation::SubscribeToTask(_) => (Object::TaskQuery, Object::Outcome),
        Operation::GetTask(_) | Operation::CancelTask(_) => (Object::TaskQuery, Object::Task),
        Operation::PushConfig(push) => match push.verb {
            PushVerb::Create => (Object::PushCreate, Object::PushConfig),
            PushVerb::Get => (Object::PushQuery, Object::PushConfig),
            PushVerb::List => (Object::PushListing, Object::PushConfigs),
            PushVerb::Delete => (Object::PushQuery, Object::Nothing),
        },
        _ => (Object::Same, Object::Same),
    }
}

/// The methods of A2A 0.3, with their 1.0 names and request types.
const METHODS: [(&str, &str, Object); 10] = [
    ("message/send", "SendMessage", Object::Send),
    ("message/stream", "SendStreamingMessage", Object::Send),
    ("tasks/get", "GetTask", Object::TaskQuery),
    ("tasks/cancel", "CancelTask", Object::TaskQuery),
    ("tasks/resubscribe", "SubscribeToTask", Object::TaskQuery),
    (
        "tasks/pushNotificationConfig/set",
        "CreateTaskPushNotificationConfig",
        Object::PushCreate,
    ),
    (
        "tasks/pushNotificationConfig/get",
        "GetTaskPushNotificationConfig",
        Object::PushQuery,
    ),
    (
        "tasks/pushNotificationConfig/list",
        "ListTaskPushNotificationConfigs",
        Object::PushListing,
    ),
    (
        "tasks/pushNotificationConfig/delete",
        "DeleteTaskPushNotificationConfig",
        Object::PushQuery,
    ),
    (
        "agent/getAuthenticatedExtendedCard",
        "GetExtendedAgentCard",
        Object::Same,
    ),
];

/// Returns the 1.0 name and the request type of a 0.3 method.
pub(crate) fn current_method(old: &str) -> Option<(&'static str, Object)> {
    let mut methods = METHODS.iter();
    methods
        .find(|(name, ..)| *name == old)
        .map(|(_, new, object)| (*new, *object))
}

/// Returns the 0.3 name of a 1.0 method, if 0.3 has it.
pub(crate) fn old_method(current: &str) -> Option<&'static str> {
    let mut methods = METHODS.iter();
    methods
        .find(|(_, new, _)| *new == current)
        .map(|(old, ..)| *old)
}

/// An object translated to another dialect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Translated {
    /// The object's bytes.
    pub bytes: Bytes,
    /// The fields that the dialect cannot represent, as `object.member`.
    pub lost: Vec<String>,
}

/// Translates an object from `dialect` to A2A 1.0, and attaches the original bytes. `text` must
/// borrow from `body`. Values of the wrong shape are left unchanged, for the decoder to report.
///
/// # Errors
/// A member that is renamed or moved is ambiguous.
pub(crate) fn read(
    dialect: Dialect,
    object: Object,
    body: &Bytes,
    text: &str,
) -> Result<Payload, Fault> {
    let original = || body.slice_ref(text.as_bytes());
    let mut translation = Translation::new(Direction::Current);
    let json = match dialect {
        Dialect::Json | Dialect::Protobuf => return Ok(Payload::trusted(original())),
        Dialect::Json03 => v03::translate(&mut translation, object, text),
        Dialect::Rest03 => v03_rest::translate(&mut translation, object, text),
    };
    if let Some(fault) = translation.fault {
        return Err(fault);
    }
    let json = Bytes::from(json.into_owned());
    Ok(Payload::trusted(json).translated_from(dialect, original()))
}

/// Translates an A2A 1.0 object to `dialect`. If it arrived in that dialect, its original bytes are
/// returned.
#[must_use]
pub fn write(dialect: Dialect, object: Object, payload: &Payload) -> Translated {
    let mut translation = Translation::new(Direction::Old);
    let unchanged = |bytes: &Bytes| Translated {
        bytes: bytes.clone(),
        lost: Vec::new(),
    };
    if let Some(bytes) = payload.in_dialect(dialect) {
        return unchanged(bytes);
    }
    // Every payload is UTF-8.
    let text = std::str::from_utf8(payload.as_bytes()).unwrap_or("null");
    let json = match dialect {
        Dialect::Json | Dialect::Protobuf => return unchanged(payload.as_bytes()),
        Dialect::Json03 => v03::translate(&mut translation, object, text),
        Dialect::Rest03 => v03_rest::translate(&mut translation, object, text),
    };
    let bytes = match json {
        Cow::Borrowed(same) if same.len() == text.len() => payload.as_bytes().clone(),
        json => Bytes::from(json.into_owned()),
    };
    Translated {
        bytes,
        lost: translation.lost,
    }
}

/// Translates a response to `dialect`, and lists any dropped fields in its metadata.
pub(crate) fn answer(dialect: Dialect, object: Object, payload: &Payload) -> Bytes {
    let written = write(dialect, object, payload);
    if written.lost.is_empty() {
        return written.bytes;
    }
    write(
        dialect,
        object,
        &note_losses(object, payload, &written.lost),
    )
    .bytes
}

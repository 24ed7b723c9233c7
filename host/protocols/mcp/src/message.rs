//! JSON-RPC 2.0 messages. Fields are kept as raw JSON.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::fault::{self, Fault};
use crate::object::{Object, Raw};

/// The notification method for a changed resource.
pub(crate) const UPDATED: &str = "notifications/resources/updated";

/// The maximum batch size; each message may be a separate call.
const BATCH_MAX: usize = 64;

/// A request id: a string or an integer, kept as raw JSON.
#[derive(Clone, Debug, Serialize)]
#[serde(transparent)]
pub struct Id(Raw);

/// A JSON-RPC message.
#[derive(Clone, Debug)]
pub enum Message {
    /// A message that expects a response.
    Request {
        /// Matches the response to this request.
        id: Id,
        /// The method name.
        method: String,
        /// The parameters.
        params: Object,
    },
    /// A message that expects no response.
    Notification {
        /// The method name.
        method: String,
        /// The parameters.
        params: Object,
    },
    /// A response.
    Response {
        /// The request id; absent in an error about an unparsable request.
        id: Option<Id>,
        /// The result or error.
        outcome: Result<Object, Fault>,
    },
}

/// An invalid message.
#[derive(Clone, Debug)]
pub struct InvalidMessage {
    /// The request id, if it could be read.
    pub id: Option<Id>,
    /// What is wrong with it.
    pub fault: Fault,
}

impl InvalidMessage {
    fn without_id(code: i64, message: String) -> Self {
        Self {
            id: None,
            fault: Fault::new(code, message),
        }
    }
}

impl Id {
    /// Creates a numeric id.
    #[must_use]
    pub fn number(number: u64) -> Option<Self> {
        serde_json::value::to_raw_value(&number).ok().map(Self)
    }

    /// Returns the id as raw JSON, suitable as a map key.
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.0.get()
    }

    /// Accepts a string or an integer; `null` is not a valid id.
    fn of(raw: &RawValue) -> Option<Self> {
        let text = raw.get();
        let is_id = text.starts_with('"')
            || (text.starts_with(|c: char| c == '-' || c.is_ascii_digit())
                && !text.contains(['.', 'e', 'E']));
        is_id.then(|| Self(raw.to_owned()))
    }
}

#[derive(Deserialize)]
struct Envelope<'a> {
    #[serde(borrow)]
    jsonrpc: Option<std::borrow::Cow<'a, str>>,
    /// `Some` even for `null`, to distinguish it from an absent id.
    #[serde(borrow, default, deserialize_with = "given")]
    id: Option<&'a RawValue>,
    #[serde(borrow)]
    method: Option<std::borrow::Cow<'a, str>>,
    #[serde(borrow)]
    params: Option<&'a RawValue>,
    #[serde(borrow)]
    result: Option<&'a RawValue>,
    #[serde(borrow)]
    error: Option<&'a RawValue>,
}

fn given<'a, D: serde::Deserializer<'a>>(from: D) -> Result<Option<&'a RawValue>, D::Error> {
    <&RawValue>::deserialize(from).map(Some)
}

impl Message {
    /// Reads one message. A lone surrogate becomes U+FFFD, so that policies, reflexes and the
    /// receiver read the same text.
    ///
    /// # Errors
    /// [`InvalidMessage`] if the body is not JSON, is nested too deeply, is a batch, or is not a
    /// JSON-RPC 2.0 message.
    pub fn read(body: &[u8]) -> Result<Self, InvalidMessage> {
        let body = &*kgents_types::json::well_formed(body);
        let text = text(body)?;
        if is_batch(body) {
            let message = "batches are not supported; send one message at a time";
            return Err(InvalidMessage::without_id(
                fault::INVALID_REQUEST,
                message.to_owned(),
            ));
        }
        let envelope: Envelope<'_> = serde_json::from_str(text).map_err(|error| {
            let code = if error.is_data() {
                fault::INVALID_REQUEST
            } else {
                fault::PARSE
            };
            InvalidMessage::without_id(code, format!("invalid JSON-RPC message: {error}"))
        })?;
        envelope.message()
    }

    /// Reads the messages of a batch.
    ///
    /// # Errors
    /// [`InvalidMessage`] if [`Message::read`] rejects any message, or if the batch is empty or too
    /// large.
    pub fn read_all(body: &[u8]) -> Result<Vec<Self>, InvalidMessage> {
        let messages: Vec<&RawValue> = serde_json::from_str(text(body)?).map_err(|error| {
            InvalidMessage::without_id(fault::PARSE, format!("invalid JSON-RPC batch: {error}"))
        })?;
        if messages.is_empty() || messages.len() > BATCH_MAX {
            let message = format!("a batch must have 1 to {BATCH_MAX} messages");
            return Err(InvalidMessage::without_id(fault::INVALID_REQUEST, message));
        }
        let messages = messages.into_iter();
        messages
            .map(|message| Self::read(message.get().as_bytes()))
            .collect()
    }
}

/// Whether the body is a JSON array.
#[must_use]
pub fn is_batch(body: &[u8]) -> bool {
    body.trim_ascii_start().starts_with(b"[")
}

fn text(body: &[u8]) -> Result<&str, InvalidMessage> {
    kgents_types::json::text(body).map_err(|detail| {
        InvalidMessage::without_id(fault::PARSE, format!("invalid JSON: {detail}"))
    })
}

impl Envelope<'_> {
    fn message(self) -> Result<Message, InvalidMessage> {
        let id = self.id.and_then(Id::of);
        let fail = |id: &Option<Id>, message: &str| InvalidMessage {
            id: id.clone(),
            fault: Fault::new(fault::INVALID_REQUEST, message),
        };
        if self.jsonrpc.as_deref() != Some("2.0") {
            return Err(fail(&id, "`jsonrpc` must be \"2.0\""));
        }
        let Some(method) = self.method else {
            return match (self.result, self.error) {
                (Some(result), None) => {
                    let outcome =
                        object(result).map_err(|e| fail(&id, &format!("`result`: {e}")))?;
                    let outcome = Ok(outcome);
                    Ok(Message::Response { id, outcome })
                }
                (None, Some(error)) => {
                    let error = serde_json::from_str(error.get())
                        .map_err(|_| fail(&id, "`error` must have `code` and `message`"))?;
                    let outcome = Err(error);
                    Ok(Message::Response { id, outcome })
                }
                _ => Err(fail(&id, "`method` is missing")),
            };
        };
        let params = match self.params.map(object) {
            None => Object::default(),
            Some(Ok(params)) => params,
            Some(Err(error)) => {
                let fault = Fault::params(format!("`params`: {error}"));
                return Err(InvalidMessage { id, fault });
            }
        };
        let method = method.into_owned();
        match (self.id, id) {
            (None, _) => Ok(Message::Notification { method, params }),
            (Some(_), Some(id)) => Ok(Message::Request { id, method, params }),
            (Some(_), None) => Err(fail(&None, "`id` must be a string or an integer")),
        }
    }
}

fn object(raw: &RawValue) -> Result<Object, serde_json::Error> {
    serde_json::from_str(raw.get())
}

/// Serializes a message. Falls back to `null`, which none of these types can trigger.
fn serialize<T: Serialize>(message: &T) -> Bytes {
    serde_json::to_vec(message).map_or_else(|_| Bytes::from_static(b"null"), Bytes::from)
}

/// Encodes the response to the request `id`.
#[must_use]
pub fn response(id: Option<&Id>, outcome: &Result<Object, Fault>) -> Bytes {
    #[derive(Serialize)]
    struct Response<'a> {
        jsonrpc: &'static str,
        // Omitted if unknown, because clients reject a `null` id.
        #[serde(skip_serializing_if = "Option::is_none")]
        id: Option<&'a Id>,
        #[serde(skip_serializing_if = "Option::is_none")]
        result: Option<&'a Object>,
        #[serde(skip_serializing_if = "Option::is_none")]
        error: Option<&'a Fault>,
    }
    serialize(&Response {
        jsonrpc: "2.0",
        id,
        result: outcome.as_ref().ok(),
        error: outcome.as_ref().err(),
    })
}

/// Encodes a request, or a notification if `id` is `None`.
#[must_use]
pub fn request(id: Option<&Id>, method: &str, params: &Object) -> Bytes {
    #[derive(Serialize)]
    struct Request<'a> {
        jsonrpc: &'static str,
        #[serde(skip_serializing_if = "Option::is_none")]
        id: Option<&'a Id>,
        method: &'a str,
        #[serde(skip_serializing_if = "Object::is_empty")]
        params: &'a Object,
    }
    serialize(&Request {
        jsonrpc: "2.0",
        id,
        method,
        params,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn code(text: &str) -> i64 {
        Message::read(text.as_bytes()).unwrap_err().fault.code
    }

    #[test]
    fn invalid_messages_get_the_matching_error_code() {
        let deep = format!(
            r#"{{"jsonrpc":"2.0","id":1,"method":"a","params":{}1{}}}"#,
            "[".repeat(200),
            "]".repeat(200)
        );
        for (text, expected) in [
            ("", fault::PARSE),
            ("{", fault::PARSE),
            (deep.as_str(), fault::PARSE),
            (
                r#"[{"jsonrpc":"2.0","id":1,"method":"ping"}]"#,
                fault::INVALID_REQUEST,
            ),
            (r#"{"id":1,"method":"ping"}"#, fault::INVALID_REQUEST),
            (
                r#"{"jsonrpc":"2.0","id":null,"method":"ping"}"#,
                fault::INVALID_REQUEST,
            ),
            (
                r#"{"jsonrpc":"2.0","id":1.5,"method":"ping"}"#,
                fault::INVALID_REQUEST,
            ),
            (
                r#"{"jsonrpc":"2.0","id":1,"id":2,"method":"ping"}"#,
                fault::INVALID_REQUEST,
            ),
            (r#"{"jsonrpc":"2.0","id":1}"#, fault::INVALID_REQUEST),
            (
                r#"{"jsonrpc":"2.0","id":1,"method":"a","params":[1]}"#,
                fault::INVALID_PARAMS,
            ),
            (
                r#"{"jsonrpc":"2.0","id":1,"method":"a","params":{"b":1,"b":2}}"#,
                fault::INVALID_PARAMS,
            ),
        ] {
            assert_eq!(code(text), expected, "{text}");
        }
    }

    #[test]
    fn a_request_keeps_its_raw_id_and_members() {
        let text =
            r#"{"jsonrpc":"2.0","id":"7","method":"tools/call","params":{"name":"a","x":1.50}}"#;
        let Ok(Message::Request { id, method, params }) = Message::read(text.as_bytes()) else {
            panic!("expected a request");
        };
        assert_eq!(id.as_str(), "\"7\"");
        assert_eq!(request(Some(&id), &method, &params), text);
        let answer = response(Some(&id), &Err(Fault::method("x")));
        assert!(matches!(
            Message::read(&answer),
            Ok(Message::Response {
                id: Some(_),
                outcome: Err(_)
            })
        ));
    }

    #[test]
    fn an_error_for_an_unknown_request_omits_the_id() {
        let answer = response(None, &Err(Fault::new(fault::PARSE, "no")));
        assert_eq!(
            answer,
            r#"{"jsonrpc":"2.0","error":{"code":-32700,"message":"no"}}"#
        );
    }

    proptest! {
        #[test]
        fn any_envelope_is_read_or_refused(
            fields in prop::collection::btree_map(
                "id|method|params|result|error",
                r#"null|1|-1\.5|"ping"|\[\]|\{\}|\{"code":1,"message":"m"\}"#,
                0..5,
            ),
        ) {
            let mut text = r#"{"jsonrpc":"2.0""#.to_owned();
            for (key, value) in fields {
                text += &format!(r#","{key}":{value}"#);
            }
            text.push('}');
            if let Err(unread) = Message::read(text.as_bytes()) {
                prop_assert_ne!(unread.fault.code, fault::PARSE, "{}", text);
            }
            let _ = Message::read_all(format!("[{text}]").as_bytes());
        }
    }
}

//! Encodes A2A 1.0 messages as JSON-RPC requests.

use serde::Serialize;
use serde_json::value::RawValue;

/// The value of the `A2A-Version` header. Source: A2A 1.0.
pub const A2A_VERSION: &str = "1.0";

/// A message to an agent.
#[derive(Clone, Debug)]
pub struct Message<'a> {
    /// The text part.
    pub text: &'a str,
    /// A data part: JSON, sent as it was written.
    pub data: Option<&'a RawValue>,
    /// The task that the message continues.
    pub reply_to: Option<&'a ReplyTo>,
    /// The message id.
    pub id: MessageId,
    /// Whether to use SendStreamingMessage.
    pub stream: bool,
}

/// A task that waits for a reply.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReplyTo {
    /// The task's id.
    pub task_id: String,
    /// Its conversation, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub context_id: Option<String>,
}

/// A message id that is unique on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageId(String);

impl MessageId {
    /// Builds an id from the time, the process id and a per-process sequence `number`.
    pub fn new(now_ms: u64, process: u32, number: u32) -> Self {
        Self(format!("cli-{now_ms:x}-{process:x}-{number:x}"))
    }
}

#[derive(Serialize)]
struct Request<'a> {
    jsonrpc: &'static str,
    id: u32,
    method: &'static str,
    params: Params<'a>,
}

#[derive(Serialize)]
struct Params<'a> {
    message: Body<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Body<'a> {
    message_id: &'a str,
    role: &'static str,
    parts: Vec<Part<'a>>,
    #[serde(flatten)]
    reply_to: Option<&'a ReplyTo>,
}

#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum Part<'a> {
    Text(&'a str),
    Data(&'a RawValue),
}

impl Message<'_> {
    /// The JSON-RPC request.
    pub fn to_json(&self) -> Vec<u8> {
        let mut parts = vec![Part::Text(self.text)];
        parts.extend(self.data.map(Part::Data));
        let request = Request {
            jsonrpc: "2.0",
            id: 1,
            method: if self.stream {
                "SendStreamingMessage"
            } else {
                "SendMessage"
            },
            params: Params {
                message: Body {
                    message_id: &self.id.0,
                    role: "ROLE_USER",
                    parts,
                    reply_to: self.reply_to,
                },
            },
        };
        // Serializing these types cannot fail.
        serde_json::to_vec(&request).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_encoded_as_a2a_1_0() {
        let data = serde_json::value::to_raw_value(&serde_json::json!({"n": 1})).unwrap();
        let message = Message {
            text: "allocate",
            data: Some(&data),
            reply_to: None,
            id: MessageId::new(255, 16, 1),
            stream: false,
        };
        assert_eq!(
            String::from_utf8(message.to_json()).unwrap(),
            concat!(
                r#"{"jsonrpc":"2.0","id":1,"method":"SendMessage","params":{"message":{"#,
                r#""messageId":"cli-ff-10-1","role":"ROLE_USER","#,
                r#""parts":[{"text":"allocate"},{"data":{"n":1}}]}}}"#
            )
        );
    }
}

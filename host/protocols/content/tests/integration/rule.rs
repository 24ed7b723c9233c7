//! A rule that redacts `\b(?:key-|9999)[0-9]{4,}`, and builders for calls and events.

use kgents_content::{Delivery, Edits, Protocol, Redaction, ResponseFilter, Text};
use kgents_types::{
    Call, InferenceApi, InferenceCall, McpCall, Message, Operation, Payload, Target,
};
use serde_json::Value;

pub const SECRET: &str = "key-12345678";
/// Needs escapes, and is longer than one byte a character.
pub const MASK: &str = "<\"é\">";
pub const CHAT: Protocol = Protocol::Model(InferenceApi::Chat);
pub const RESPONSES: Protocol = Protocol::Model(InferenceApi::Responses);
pub const MESSAGES: Protocol = Protocol::Model(InferenceApi::Messages);

pub fn edits(text: &Text) -> Edits {
    let mut edits = Edits::default();
    let bytes = text.text.as_bytes();
    for part in &text.parts {
        for start in part.scan_from..part.end {
            if start > part.start && bytes[start as usize - 1].is_ascii_alphanumeric() {
                continue;
            }
            let rest = &bytes[start as usize..part.end as usize];
            let (prefix, tail) = rest.split_at(rest.len().min(4));
            if !b"key-".starts_with(prefix) && !b"9999".starts_with(prefix) {
                continue;
            }
            let digits = tail.iter().take_while(|it| it.is_ascii_digit()).count();
            if digits == tail.len() && part.is_open {
                edits.holds.push(start);
            }
            if digits >= 4 {
                edits
                    .redactions
                    .push(redaction(start, start + 4 + digits as u32));
            }
        }
    }
    edits
}

pub fn redaction(start: u32, end: u32) -> Redaction {
    let replacement = MASK.to_owned();
    Redaction {
        start,
        end,
        replacement,
    }
}

pub fn payload(json: &str) -> Payload {
    Payload::parse(json.to_owned().into()).unwrap()
}

pub fn source(payload: &Payload) -> String {
    String::from_utf8(payload.as_bytes().to_vec()).unwrap()
}

pub fn value(payload: &Payload) -> Value {
    serde_json::from_slice(payload.as_bytes()).unwrap()
}

/// A template before and after redaction. `$` is a secret in text, `%` one in JSON inside a string,
/// and `^` a secret that is protocol structure.
pub fn fill(template: &str) -> (String, String) {
    let template = template.replace('^', SECRET);
    let masked = template.replace('$', r#"<\"é\">"#);
    (
        template.replace(['$', '%'], SECRET),
        masked.replace('%', r#"<\\\"é\\\">"#),
    )
}

pub fn call(operation: Operation) -> Call {
    Call {
        target: Target::Mesh,
        tenant: None,
        operation,
        traceparent: None,
        propagated: Vec::new(),
        extensions: None,
        headers: Vec::new(),
    }
}

pub fn request(protocol: Protocol, json: &str) -> Call {
    let params = payload(json);
    call(match protocol {
        Protocol::A2a => {
            let parts = params.member("message").and_then(|it| it.member("parts"));
            let parts = parts.map(|parts| parts.elements()).unwrap_or_default();
            Operation::SendMessage(Message {
                text: String::new(),
                data: parts.iter().find_map(|part| part.member("data")),
                task_id: None,
                context_id: None,
                skill: None,
                message_id: "m".to_owned(),
                reference_task_ids: Vec::new(),
                push: Some(payload(r#"{"url":"u"}"#)),
                params,
            })
        }
        Protocol::Mcp => Operation::Mcp(McpCall {
            method: "tools/call".to_owned(),
            params,
            client: Payload::EMPTY,
            session: String::new(),
            mirrored: Vec::new(),
            is_changed: false,
        }),
        Protocol::Model(api) => Operation::Infer(InferenceCall::new(api, params)),
    })
}

pub fn body(call: &Call) -> &Payload {
    match &call.operation {
        Operation::SendMessage(message) => &message.params,
        Operation::Mcp(mcp) => &mcp.params,
        Operation::Infer(infer) => &infer.body,
        other => panic!("{other:?} has no body"),
    }
}

pub fn redacted(call: &Call) -> Call {
    let text = kgents_content::request_text(call).unwrap();
    kgents_content::redact_request(call, &edits(&text).redactions).unwrap()
}

pub fn push(filter: &mut ResponseFilter, event: &Value, is_last: bool) -> Vec<Value> {
    let sent = filter.push(Payload::of(event), is_last, &mut |text, _| Ok(edits(&text)));
    sent.unwrap().iter().map(value).collect()
}

/// Filters a stream whose last event ends it.
pub fn stream(protocol: Protocol, delivery: Delivery, events: &[Value]) -> Vec<Value> {
    let mut filter = ResponseFilter::new(protocol, delivery);
    let each = events.iter().enumerate();
    each.flat_map(|(index, event)| push(&mut filter, event, index + 1 == events.len()))
        .collect()
}

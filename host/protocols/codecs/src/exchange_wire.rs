//! Wire format of `POST /v1/exchange`, version 1: a gateway's request, and the nucleus's
//! response in JSON lines. See docs/internals/gateway-protocol.md.
//!
//! A line carries the exact bytes of the agent's response. If those contain line feeds, the line
//! is wrapped as a string in another one: `{"line": "…"}`.

use std::borrow::Cow;

use bytes::{Bytes, BytesMut};
use kgents_types::{Call, Failure, FailureKind, Payload, ReplyHead};
use memchr::memchr;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

/// The endpoint's path on the nucleus.
pub const PATH: &str = "/v1/exchange";
/// The version of this format.
pub const VERSION: u32 = 1;
/// The content type of the response.
pub const LINES: &str = "application/x-ndjson";
/// The size limit of a line. An agent's response is at most 16 MiB, and escaping it as a string
/// may double that.
pub const LINE_BYTES_MAX: usize = 33 * 1024 * 1024;
/// The allowance for a request's escaped path, query, token and extensions.
const HEAD_BYTES_MAX: usize = 512 * 1024;

/// A decoded call that a gateway forwards. Holds the caller's token, so it has no `Debug`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExchangeRequest {
    /// Version of this format: 1.
    pub version: u32,
    /// The caller's bearer token, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// How the caller reaches the gateway, for the URLs in cards.
    pub base_url: String,
    /// The decoded request.
    pub call: Call,
}

/// The field that requests of all versions share.
#[derive(Deserialize)]
struct Versioned {
    version: u32,
}

impl ExchangeRequest {
    /// Creates a request in the current version.
    #[must_use]
    pub fn new(token: Option<String>, base_url: String, call: Call) -> Self {
        Self {
            version: VERSION,
            token,
            base_url,
            call,
        }
    }

    /// The body of the request.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        Payload::of(self).as_bytes().clone()
    }

    /// Parses a request body. If parsing fails and the body declares another version, the error
    /// reports the version rather than a field.
    ///
    /// # Errors
    /// `InvalidParams`, naming the member.
    pub fn read(body: &[u8]) -> Result<Self, Failure> {
        let unsupported = |version: u32| {
            let message = format!("unsupported `version` {version}");
            Failure::new(FailureKind::InvalidParams, message).hint("use version 1")
        };
        if !is_object(body) {
            let message = "the body must be a single JSON object";
            return Err(Failure::new(FailureKind::InvalidParams, message));
        }
        match serde_json::from_slice::<Self>(body) {
            Ok(request) if request.version == VERSION => Ok(request),
            Ok(request) => Err(unsupported(request.version)),
            Err(error) => match serde_json::from_slice::<Versioned>(body) {
                Ok(claim) if claim.version != VERSION => Err(unsupported(claim.version)),
                _ => Err(Failure::new(FailureKind::InvalidParams, error.to_string())),
            },
        }
    }

    /// Returns the size limit of a forwarded call, given the limit of callers' bodies. The call holds
    /// the raw body, plus a copy of its text and data.
    #[must_use]
    pub const fn bytes_max(body_max: usize) -> usize {
        body_max.saturating_mul(2).saturating_add(HEAD_BYTES_MAX)
    }

    /// Like [`Self::bytes_max`], where the call may be one of a language model.
    #[must_use]
    pub fn bytes_max_with_models(body_max: usize) -> usize {
        Self::bytes_max(body_max).max(model_bytes_max(body_max).saturating_add(HEAD_BYTES_MAX))
    }
}

/// Returns the body size limit of a model call, which may hold images and files: eight times the
/// limit of other bodies, up to 64 MiB. By default that is Anthropic's 32 MiB.
#[must_use]
pub fn model_bytes_max(body_max: usize) -> usize {
    body_max.saturating_mul(8).min(64 << 20).max(body_max)
}

/// A line that readers ignore. It keeps the connection open, but does not prove the agent is alive.
pub const PING: &[u8] = b"{\"ping\":true}\n";

const END: &[u8] = br#"{"end":true}"#;

/// One line of a response.
#[derive(Clone, Debug, PartialEq)]
pub enum Line {
    /// Always the first line.
    Head {
        /// The values of the `kgents-*` headers. An empty `event` means that none are sent.
        head: ReplyHead,
        /// Whether a stream follows instead of a unary response.
        stream: bool,
    },
    /// The unary response.
    Answer(Payload),
    /// An event of a stream.
    Event(Payload),
    /// A failure. It replaces the unary response, or ends a stream.
    Failure(Failure),
    /// A keep-alive.
    Heartbeat,
    /// Always the last line.
    End,
}

/// An invalid response from the nucleus.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// A line exceeds the size limit.
    #[error("a line exceeds {bytes_max} bytes")]
    TooLarge {
        /// The limit.
        bytes_max: usize,
    },
    /// A line is not a JSON object of this format.
    #[error("a line is malformed")]
    NotALine,
    /// A line is not allowed at this point.
    #[error("a line is out of order")]
    OutOfOrder,
    /// The response ended without an `End` line.
    #[error("the response was truncated")]
    CutOff,
}

#[derive(Serialize)]
struct HeadLine<'a> {
    head: &'a ReplyHead,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    stream: bool,
}

#[derive(Serialize)]
struct FailureLine<'a> {
    failure: &'a Failure,
}

/// The fields of any line. Unknown fields are ignored.
#[derive(Deserialize)]
struct Members<'a> {
    #[serde(default)]
    head: Option<ReplyHead>,
    #[serde(default)]
    stream: bool,
    #[serde(borrow, default, deserialize_with = "present")]
    answer: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "present")]
    event: Option<&'a RawValue>,
    #[serde(default)]
    failure: Option<Box<Failure>>,
    #[serde(default)]
    heartbeat: bool,
    #[serde(default)]
    end: bool,
    #[serde(borrow, default)]
    line: Option<Cow<'a, str>>,
}

/// Deserializes `null` as a present value instead of `None`.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(Some)
}

impl Line {
    /// The line, with its line feed.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        Self::encode_all(std::slice::from_ref(self))
    }

    /// The lines, each with its line feed.
    #[must_use]
    pub fn encode_all(lines: &[Self]) -> Bytes {
        let size = |line: &Self| match line {
            Self::Answer(payload) | Self::Event(payload) => payload.as_bytes().len() + 16,
            Self::Head { .. } | Self::Failure(_) => 256,
            Self::Heartbeat | Self::End => 24,
        };
        let mut bytes = Vec::with_capacity(lines.iter().map(size).sum());
        for line in lines {
            let start = bytes.len();
            line.write(&mut bytes);
            if memchr(b'\n', bytes.get(start..).unwrap_or_default()).is_some() {
                let text = Payload::of(&String::from_utf8_lossy(&bytes.split_off(start)));
                write_member("line", &text, &mut bytes);
            }
            bytes.push(b'\n');
        }
        bytes.into()
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        // Neither type can fail to serialize.
        match self {
            Self::Head { head, stream } => {
                let stream = *stream;
                let _ = serde_json::to_writer(bytes, &HeadLine { head, stream });
            }
            Self::Failure(failure) => _ = serde_json::to_writer(bytes, &FailureLine { failure }),
            Self::Answer(payload) => write_member("answer", payload, bytes),
            Self::Event(payload) => write_member("event", payload, bytes),
            Self::Heartbeat => bytes.extend_from_slice(br#"{"heartbeat":true}"#),
            Self::End => bytes.extend_from_slice(END),
        }
    }

    /// Parses a line. Returns `None` for a kind of line that this version does not know.
    pub fn decode(line: &Bytes) -> Result<Option<Self>, WireError> {
        if line == END {
            return Ok(Some(Self::End));
        }
        let members = members(line)?;
        let Some(inner) = members.line else {
            return Ok(Self::of(line, members));
        };
        let inner = Bytes::from(inner.into_owned());
        let members = self::members(&inner)?;
        Ok(Self::of(&inner, members))
    }

    fn of(line: &Bytes, members: Members<'_>) -> Option<Self> {
        let payload = |raw: &RawValue| Payload::trusted(line.slice_ref(raw.get().as_bytes()));
        let Members { head, stream, .. } = members;
        if let Some(head) = head {
            return Some(Self::Head { head, stream });
        }
        if let Some(answer) = members.answer {
            return Some(Self::Answer(payload(answer)));
        }
        if let Some(event) = members.event {
            return Some(Self::Event(payload(event)));
        }
        if let Some(failure) = members.failure {
            return Some(Self::Failure(*failure));
        }
        if members.end {
            return Some(Self::End);
        }
        members.heartbeat.then_some(Self::Heartbeat)
    }
}

fn members(line: &Bytes) -> Result<Members<'_>, WireError> {
    if !is_object(line) {
        return Err(WireError::NotALine);
    }
    // Checked once, so that serde_json does not check each string.
    let text = str::from_utf8(line).map_err(|_| WireError::NotALine)?;
    serde_json::from_str(text).map_err(|_| WireError::NotALine)
}

/// Whether the JSON starts as an object. serde would also read an array as a struct.
fn is_object(json: &[u8]) -> bool {
    json.trim_ascii_start().starts_with(b"{")
}

fn write_member(name: &str, value: &Payload, bytes: &mut Vec<u8>) {
    for part in [b"{\"", name.as_bytes(), b"\":", value.as_bytes(), b"}"] {
        bytes.extend_from_slice(part);
    }
}

/// Splits a body into lines, regardless of chunk boundaries.
#[derive(Debug)]
pub struct Lines {
    bytes_max: usize,
    /// INVARIANT: holds no line feed.
    partial: BytesMut,
}

impl Lines {
    /// Creates a reader with a size limit per line.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            partial: BytesMut::new(),
        }
    }

    /// Processes a chunk, and calls `each` for every line that it completes. Empty and unknown lines
    /// are skipped.
    ///
    /// # Errors
    /// `TooLarge` or `NotALine`; reading cannot continue after either.
    pub fn feed(&mut self, mut chunk: &[u8], mut each: impl FnMut(Line)) -> Result<(), WireError> {
        self.partial.reserve(chunk.len().min(self.bytes_max));
        loop {
            let end = memchr(b'\n', chunk);
            let (line, rest) = chunk.split_at(end.unwrap_or(chunk.len()));
            if self.partial.len() + line.len() > self.bytes_max {
                let bytes_max = self.bytes_max;
                return Err(WireError::TooLarge { bytes_max });
            }
            self.partial.extend_from_slice(line);
            let Some((_, rest)) = rest.split_first() else {
                return Ok(());
            };
            let complete = self.partial.split().freeze();
            if !complete.trim_ascii().is_empty()
                && let Some(line) = Line::decode(&complete)?
            {
                each(line);
            }
            chunk = rest;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use kgents_types::{AgentError, Operation, Target};

    /// The request of docs/internals/gateway-protocol.md.
    const DOCUMENTED: &str = r#"{"version":1,"token":"eyJ…","base_url":"https://mesh.example",
        "call":{"target":{"agent":"echo"},"operation":{"send_message":{
        "params":{"message":{"messageId":"m1","role":"ROLE_USER","parts":[{"text":"hello"}]}},
        "text":"hello","data":null,"task_id":null,"context_id":null,"message_id":"m1"}},
        "traceparent":null}}"#;

    fn payload(text: &str) -> Payload {
        Payload::parse(Bytes::copy_from_slice(text.as_bytes())).unwrap()
    }

    fn head() -> ReplyHead {
        ReplyHead {
            event: "evt-1".into(),
            agent: Some("echo".into()),
            ..ReplyHead::default()
        }
    }

    fn lines(chunks: &[&[u8]]) -> (Vec<Line>, Result<(), WireError>) {
        let mut reader = Lines::new(200);
        let mut lines = Vec::new();
        for chunk in chunks {
            if let Err(error) = reader.feed(chunk, |line| lines.push(line)) {
                return (lines, Err(error));
            }
        }
        (lines, Ok(()))
    }

    #[test]
    fn the_documented_request_is_read() {
        let request =
            ExchangeRequest::read(DOCUMENTED.as_bytes()).unwrap_or_else(|e| panic!("{e}"));
        assert_eq!(request.version, VERSION);
        assert_eq!(request.call.operation.name(), "SendMessage");
    }

    #[test]
    fn a_gateway_request_round_trips() {
        for token in [None, Some("eyJ".to_owned())] {
            let call = Call {
                target: Target::Mesh,
                operation: Operation::Card,
                tenant: None,
                traceparent: None,
                propagated: Vec::new(),
                extensions: Some("https://e.example/1".into()),
                headers: vec![("x-team".into(), "blue".into())],
            };
            let sent = ExchangeRequest::new(token, "http://m.example".into(), call);
            assert!(ExchangeRequest::read(&sent.to_bytes()).is_ok_and(|read| read == sent));
        }
    }

    #[test]
    fn an_unknown_field_is_refused() {
        let more = DOCUMENTED.replacen("\"version\"", "\"sudo\":true,\"version\"", 1);
        let failure = ExchangeRequest::read(more.as_bytes()).err().unwrap();
        assert!(failure.message.contains("`sudo`"), "{}", failure.message);
    }

    #[test]
    fn another_version_is_reported_before_any_field_error() {
        let later = DOCUMENTED.replacen("\"version\":1", "\"version\":2", 1);
        for body in [r#"{"version":2}"#, r#"{"version":2,"calls":[]}"#, &later] {
            let failure = ExchangeRequest::read(body.as_bytes()).err().unwrap();
            assert_eq!(failure.message, "unsupported `version` 2", "{body}");
        }
        let failure = ExchangeRequest::read(br#"{"version":1}"#).err().unwrap();
        assert!(
            failure.message.contains("`base_url`"),
            "{}",
            failure.message
        );
    }

    #[test]
    fn a_json_array_is_not_a_request() {
        let list = r#"[1,null,"http://m.example",{"target":"mesh","operation":"card","traceparent":null}]"#;
        let failure = ExchangeRequest::read(list.as_bytes()).err().unwrap();
        assert_eq!(failure.message, "the body must be a single JSON object");
    }

    #[test]
    fn every_line_matches_the_documentation() {
        let failure = Failure::new(FailureKind::Denied, "no");
        let cases = [
            (
                Line::Head {
                    head: head(),
                    stream: false,
                },
                r#"{"head":{"event":"evt-1","agent":"echo","fallback":false}}"#,
            ),
            (
                Line::Head {
                    head: ReplyHead::default(),
                    stream: true,
                },
                r#"{"head":{"event":"","fallback":false},"stream":true}"#,
            ),
            (
                Line::Answer(payload(r#"{"b": 1.0, "a":1,"b":2}"#)),
                r#"{"answer":{"b": 1.0, "a":1,"b":2}}"#,
            ),
            (Line::Answer(payload("null")), r#"{"answer":null}"#),
            (Line::Event(payload("[1]")), r#"{"event":[1]}"#),
            (
                Line::Failure(failure),
                r#"{"failure":{"kind":"denied","message":"no"}}"#,
            ),
            (Line::Heartbeat, r#"{"heartbeat":true}"#),
            (Line::End, r#"{"end":true}"#),
            (
                Line::Answer(payload("{\n\"a\":\"b\"\r\n}")),
                r#"{"line":"{\"answer\":{\n\"a\":\"b\"\r\n}}"}"#,
            ),
        ];
        for (line, text) in cases {
            assert_eq!(line.encode(), format!("{text}\n"));
            assert_eq!(lines(&[&line.encode()]), (vec![line], Ok(())), "{text}");
        }
    }

    #[test]
    fn an_agents_own_formatting_survives_inside_a_failure_too() {
        let mut failure = Failure::new(FailureKind::Agent, "oh")
            .fact("a", "b")
            .hint("c");
        failure.agent_error = Some(Box::new(AgentError {
            code: 7,
            data: Some(payload("[\n 1 ]")),
        }));
        let line = Line::Failure(failure);
        let bytes = line.encode();
        assert_eq!(bytes.iter().filter(|byte| **byte == b'\n').count(), 1);
        assert_eq!(lines(&[&bytes]), (vec![line], Ok(())));
    }

    #[test]
    fn unknown_lines_are_skipped_and_malformed_ones_are_errors() {
        let check = |text: &str, expected: Result<&[Line], WireError>| {
            let (got, ended) = lines(&[text.as_bytes()]);
            let got = ended.map(|()| got);
            assert_eq!(got.as_deref().map_err(|e| *e), expected, "{text:?}");
        };
        check(
            "{\"news\":1}\n\n \r\n{\"end\":true,\"x\":{}}\r\n",
            Ok(&[Line::End]),
        );
        check("{\"end\":false}\n{\"line\":\"{}\"}\n", Ok(&[]));
        check("{\"line\":\"{\\\"line\\\":\\\"{}\\\"}\"}\n", Ok(&[]));
        check("{\"end\":true}", Ok(&[]));
        for nonsense in [
            "nonsense\n",
            "null\n",
            "[]\n",
            "[{\"event\":\"e\"}]\n",
            "{\"end\":1}\n",
            "{\"head\":7}\n",
            "{\"failure\":{\"kind\":\"odd\",\"message\":\"\"}}\n",
            "{\"end\":true,\"end\":true}\n",
            "{\"line\":\"x\"}\n",
            "\u{feff}{\"end\":true}\n",
        ] {
            check(nonsense, Err(WireError::NotALine));
        }
        let long = format!("{{\"answer\":\"{}\"}}", "a".repeat(200));
        check(&long, Err(WireError::TooLarge { bytes_max: 200 }));
    }

    proptest! {
        #[test]
        fn no_request_body_causes_a_panic(
            at in any::<prop::sample::Index>(),
            with in "[\\PC]{0,6}",
        ) {
            let at = at.index(DOCUMENTED.len());
            if let (Some(before), Some(after)) = (DOCUMENTED.get(..at), DOCUMENTED.get(at..)) {
                let _ = ExchangeRequest::read(before.as_bytes());
                let _ = ExchangeRequest::read(format!("{before}{with}{after}").as_bytes());
            }
        }

        #[test]
        fn every_chunking_gives_the_same_lines(
            pieces in prop::collection::vec(
                prop::sample::select(vec![
                    "{\"head\":{\"event\":\"e\"}}", "{\"answer\":[1, 2]}", "{\"event\":{}}",
                    "{\"line\":\"{\\\"event\\\":[\\n]}\"}", "{\"end\":true}", "{\"heartbeat\":true}",
                    "\n", "\n", "\n", "\r\n", " ", "{", "é", "{\"event\":\"é\"}",
                    "{\"answer\":\"long enough to be beyond the bound when it comes twice or three times over, and over\"}",
                ]),
                0..30,
            ),
            cuts in prop::collection::vec(0_usize..400, 0..20),
        ) {
            let text: String = pieces.concat();
            let bytes = text.as_bytes();
            let mut cuts: Vec<usize> = cuts.into_iter().map(|cut| cut.min(bytes.len())).collect();
            cuts.sort_unstable();
            let mut chunks = Vec::new();
            let mut from = 0;
            for cut in cuts.into_iter().chain([bytes.len()]) {
                chunks.push(&bytes[from..cut]);
                from = cut;
            }
            let single: Vec<&[u8]> = bytes.chunks(1).collect();
            let complete = lines(&[bytes]);
            prop_assert_eq!(&lines(&chunks), &complete);
            prop_assert_eq!(&lines(&single), &complete);
        }

        /// Any response of an agent is forwarded byte for byte.
        #[test]
        fn a_response_is_forwarded_unchanged(
            text in "[ \n\r\t]{0,3}(\"[a-zé\\\\n ]{0,9}\"|[0-9]{1,5}|\\[[ \n]{0,3}(1|null|\\{[\n ]{0,2}\\})?\\])[ \n]{0,3}",
        ) {
            if let Ok(payload) = Payload::parse(Bytes::from(text)) {
                for line in [Line::Answer(payload.clone()), Line::Event(payload)] {
                    let trimmed = |line: &Line| match line {
                        Line::Answer(p) | Line::Event(p) => p.as_bytes().trim_ascii().to_vec(),
                        _ => Vec::new(),
                    };
                    let (read, ended) = lines(&[&line.encode()]);
                    prop_assert_eq!(ended, Ok(()));
                    prop_assert_eq!(read.len(), 1);
                    prop_assert_eq!(trimmed(&read[0]), trimmed(&line));
                }
            }
        }
    }
}

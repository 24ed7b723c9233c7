//! Closed-loop load generator on keep-alive connections. It implements minimal HTTP/1.1,
//! because it shares the CPU with the mesh, and checks every response.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::agent;
use crate::timing::nanoseconds;

/// The end of a chunked body.
const LAST_CHUNK: &[u8] = b"\r\n0\r\n\r\n";
/// Buffer size for one response.
const ANSWER_BYTES: usize = 16 * 1024;

/// A serialized request.
#[derive(Clone)]
pub struct Target {
    /// The server, `127.0.0.1:PORT`.
    pub authority: String,
    /// The whole request, head and body.
    request: Arc<[u8]>,
    /// Text that every response body must contain.
    answer: &'static str,
    /// The offset of [`SERIAL`] in the request.
    serial_at: Option<usize>,
}

/// Text in a request that is replaced by a new number of the same length each time.
pub const SERIAL: &str = "##########";

/// A JSON-RPC request with a text message.
pub const MESSAGE: &str = r#"{"jsonrpc":"2.0","id":"5d3a","method":"SendMessage","params":{"message":{"messageId":"0b6f6b1e-3c1e-4b0e-8f43-9d8a3f8d2a11","role":"ROLE_USER","parts":[{"text":"how many tokens does the translation team have left?"}]}}}"#;
const ANSWERED: &str = r#""result":"#;
const A2A_VERSION: &str = "A2A-Version: 1.0\r\n";
const PASSWORD: &str = "made-up-1";
const MCP_VERSION: &str = "2026-07-28";

fn bearer(token: Option<&str>) -> String {
    token.map_or_else(String::new, |token| {
        format!("Authorization: Bearer {token}\r\n")
    })
}

impl Target {
    /// Posts [`MESSAGE`] to a path, with an optional bearer token.
    pub fn message(authority: &str, path: &str, token: Option<&str>) -> Self {
        let headers = bearer(token) + A2A_VERSION;
        Self::post(authority, path, &headers, MESSAGE)
    }

    /// Posts a question for the mesh to route. The response must be [`agent`]'s.
    pub fn question(authority: &str, token: &str, text: &str) -> Self {
        let message =
            json!({ "messageId": "m-routed", "role": "ROLE_USER", "parts": [{ "text": text }] });
        let body = json!({ "jsonrpc": "2.0", "id": 1, "method": "SendMessage", "params": { "message": message } });
        let headers = bearer(Some(token)) + A2A_VERSION;
        Self {
            answer: r#""messageId":"m-routed""#,
            ..Self::post(authority, "/", &headers, &body.to_string())
        }
    }

    /// Calls a tool of [`agent`] at the mesh's MCP endpoint.
    pub fn tool_call(authority: &str, token: &str, tool: &str) -> Self {
        let headers = format!(
            "{}Accept: application/json, text/event-stream\r\n\
             MCP-Protocol-Version: {MCP_VERSION}\r\nMcp-Method: tools/call\r\nMcp-Name: {tool}\r\n",
            bearer(Some(token))
        );
        let meta = json!({
            "io.modelcontextprotocol/protocolVersion": MCP_VERSION,
            "io.modelcontextprotocol/clientCapabilities": {},
        });
        let params = json!({ "name": tool, "arguments": { "query": "order 42" }, "_meta": meta });
        let body = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params });
        Self {
            answer: agent::TOOL_RESULT,
            ..Self::post(authority, "/mcp", &headers, &body.to_string())
        }
    }

    /// Asks a model of [`agent`] for a streamed answer to `turns` messages of about 1 KB.
    pub fn completion(authority: &str, token: &str, model: &str, turns: usize) -> Self {
        Self::chat(authority, token, model, turns, "")
    }

    /// Like [`Self::completion`], with a password in each message. The answer has the password only
    /// if a rule masked and restored it.
    pub fn masked_completion(authority: &str, token: &str, model: &str, turns: usize) -> Self {
        let url = format!("It connects to postgres://app:{PASSWORD}@db/app");
        Self {
            answer: PASSWORD,
            ..Self::chat(authority, token, model, turns, &url)
        }
    }

    fn chat(authority: &str, token: &str, model: &str, turns: usize, ending: &str) -> Self {
        let text = "Read the file, and run its tests. ".repeat(29) + ending;
        let messages = vec![json!({ "role": "user", "content": text }); turns];
        let body = json!({ "model": model, "stream": true, "messages": messages }).to_string();
        Self {
            answer: r#""finish_reason":"stop""#,
            ..Self::post(authority, agent::COMPLETIONS, &bearer(Some(token)), &body)
        }
    }

    /// Each line of `headers` ends with CRLF.
    fn post(authority: &str, path: &str, headers: &str, body: &str) -> Self {
        let length = body.len();
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: {authority}\r\n{headers}\
             Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        Self {
            authority: authority.to_owned(),
            serial_at: request.find(SERIAL),
            request: request.into_bytes().into(),
            answer: ANSWERED,
        }
    }

    /// A GET whose response must contain `answer`.
    pub fn get(authority: &str, path: &str, answer: &'static str) -> Self {
        let request = format!("GET {path} HTTP/1.1\r\nHost: {authority}\r\n\r\n");
        Self {
            authority: authority.to_owned(),
            request: request.into_bytes().into(),
            answer,
            serial_at: None,
        }
    }

    /// The bytes to send next.
    fn next_request(&self) -> Cow<'_, [u8]> {
        static SENT: AtomicU64 = AtomicU64::new(0);
        let Some(at) = self.serial_at else {
            return Cow::Borrowed(&self.request);
        };
        let number = SENT.fetch_add(1, Ordering::Relaxed);
        let width = SERIAL.len();
        let mut request = self.request.to_vec();
        request.splice(at..at + width, format!("{number:0width$}").into_bytes());
        Cow::Owned(request)
    }
}

/// When a round of load ends.
#[derive(Clone, Copy)]
pub enum StopCondition {
    /// After this duration.
    Time(Duration),
    /// After this many requests.
    Requests(u64),
}

/// The result of one round.
#[derive(Default)]
pub struct Round {
    /// How long it took.
    pub took: Duration,
    /// The latency of each request, in nanoseconds.
    pub nanoseconds: Vec<u32>,
}

/// Open connections to one target.
pub struct Load {
    target: Target,
    connections: Vec<Connection>,
}

impl Load {
    /// Opens the connections.
    pub async fn open(target: &Target, connections: usize) -> Result<Self> {
        let mut open = Vec::with_capacity(connections);
        for _ in 0..connections {
            open.push(Connection::open(&target.authority).await?);
        }
        Ok(Self {
            target: target.clone(),
            connections: open,
        })
    }

    /// Sends requests on all connections. Fails at the first wrong response or broken connection.
    pub async fn run(&mut self, until: StopCondition) -> Result<Round> {
        let began = Instant::now();
        let left = Arc::new(AtomicU64::new(match until {
            StopCondition::Time(_) => u64::MAX,
            StopCondition::Requests(requests) => requests,
        }));
        let end = match until {
            StopCondition::Time(time) => began.checked_add(time),
            StopCondition::Requests(_) => None,
        };
        let mut running = JoinSet::new();
        for connection in self.connections.drain(..) {
            let target = self.target.clone();
            let left = Arc::clone(&left);
            running.spawn(connection.work(target, left, end));
        }
        let mut round = Round::default();
        while let Some(ended) = running.join_next().await {
            let (connection, spent) = ended??;
            self.connections.push(connection);
            round.nanoseconds.extend(spent);
        }
        round.took = began.elapsed();
        Ok(round)
    }
}

struct Connection {
    stream: TcpStream,
    buffer: Vec<u8>,
}

impl Connection {
    async fn open(authority: &str) -> Result<Self> {
        let stream = TcpStream::connect(authority)
            .await
            .with_context(|| format!("cannot connect to {authority}"))?;
        stream.set_nodelay(true)?;
        Ok(Self {
            stream,
            buffer: Vec::with_capacity(ANSWER_BYTES),
        })
    }

    async fn work(
        mut self,
        target: Target,
        left: Arc<AtomicU64>,
        end: Option<Instant>,
    ) -> Result<(Self, Vec<u32>)> {
        let mut spent = Vec::new();
        loop {
            let began = Instant::now();
            if end.is_some_and(|end| began >= end) || !take_one(&left) {
                return Ok((self, spent));
            }
            self.stream.write_all(&target.next_request()).await?;
            let body = self.answer().await?;
            let contained = body
                .windows(target.answer.len())
                .any(|part| part == target.answer.as_bytes());
            ensure!(
                contained,
                "a wrong answer: {}",
                String::from_utf8_lossy(body)
            );
            spent.push(nanoseconds(began.elapsed()));
        }
    }

    /// Reads one response and returns its body.
    async fn answer(&mut self) -> Result<&[u8]> {
        self.buffer.clear();
        let (start, end) = loop {
            let read = self.stream.read_buf(&mut self.buffer).await?;
            ensure!(read > 0, "the connection was closed before an answer");
            let Some((start, length)) = head(&self.buffer)? else {
                continue;
            };
            let end = match length {
                Some(length) => start.saturating_add(length),
                // Chunks are not decoded: the expected text is too short to span two.
                None if self.buffer.ends_with(LAST_CHUNK) => self.buffer.len(),
                None => continue,
            };
            if self.buffer.len() >= end {
                break (start, end);
            }
        };
        self.buffer
            .get(start..end)
            .context("an answer that ends early")
    }
}

/// Decrements the remaining requests. False if none is left.
fn take_one(left: &AtomicU64) -> bool {
    left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| {
        left.checked_sub(1)
    })
    .is_ok()
}

/// Parses a response head into the body's offset and its length, which is `None` if chunked.
/// Returns `None` while the head is incomplete.
fn head(bytes: &[u8]) -> Result<Option<(usize, Option<usize>)>> {
    let Some(end) = bytes.windows(4).position(|four| four == b"\r\n\r\n") else {
        return Ok(None);
    };
    let head = String::from_utf8_lossy(bytes.get(..end).unwrap_or_default()).into_owned();
    if !head.starts_with("HTTP/1.1 200 ") {
        let rest = String::from_utf8_lossy(bytes.get(end..).unwrap_or_default()).into_owned();
        bail!("a wrong answer: {head}{rest}");
    }
    let value = |wanted: &str| {
        head.lines().find_map(|line| {
            let (name, value) = line.split_once(':')?;
            name.eq_ignore_ascii_case(wanted).then(|| value.trim())
        })
    };
    let length = match (value("content-length"), value("transfer-encoding")) {
        (Some(length), _) => Some(length.parse()?),
        (None, Some("chunked")) => None,
        (None, _) => bail!("an answer without a length: {head}"),
    };
    Ok(Some((end.saturating_add(4), length)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_head_gives_the_body_offset_and_length() {
        assert_eq!(head(b"HTTP/1.1 200 OK\r\nContent-").unwrap(), None);
        let complete = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";
        assert_eq!(head(complete).unwrap(), Some((38, Some(2))));
        let chunked = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n";
        assert_eq!(head(chunked).unwrap(), Some((47, None)));
    }

    #[test]
    fn a_serial_makes_each_request_new_and_keeps_its_length() {
        let target = Target::question("mesh", "token", &format!("ticket {SERIAL}"));
        let first = target.next_request();
        let second = target.next_request();
        assert_ne!(first, second);
        assert_eq!([first.len(), second.len()], [target.request.len(); 2]);
    }

    #[test]
    fn an_error_status_is_reported() {
        let error = head(b"HTTP/1.1 401 Unauthorized\r\n\r\nno").unwrap_err();
        assert!(error.to_string().contains("401"), "{error}");
        assert!(head(b"HTTP/1.1 200 OK\r\n\r\n").is_err());
    }
}

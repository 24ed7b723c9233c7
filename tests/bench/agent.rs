//! A minimal upstream agent. It parses the JSON-RPC request and echoes the text as a
//! message or a completed task. It is also an MCP server and a model provider. It runs single-threaded in its own process, so its CPU time
//! is not counted as the mesh's.

use std::convert::Infallible;
use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Either, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::net::TcpListener;

/// The subcommand that runs this program as the agent.
pub const COMMAND: &str = "agent";
/// The agent's name on its card.
pub const NAME: &str = "fast";
/// The interface that responds with messages.
pub const MESSAGES: &str = "/messages";
/// The interface that responds with a new completed task.
pub const TASKS: &str = "/tasks";
/// The path of an MCP server with one tool, `lookup`.
pub const MCP: &str = "/mcp";
/// The text that the tool returns.
pub const TOOL_RESULT: &str = "shipped on Monday";
/// The path of a provider's chat completions, which are always streamed.
pub const COMPLETIONS: &str = "/v1/chat/completions";
/// The provider's model that answers with one token.
pub const SHORT_MODEL: &str = "short";
/// The provider's model that answers with [`LONG_TOKENS`], each in an event of its own.
pub const LONG_MODEL: &str = "long";
/// The length of that model's answer.
pub const LONG_TOKENS: u64 = 1000;
/// The provider's model that sends [`PACED_TOKENS`] one by one, as a real model does.
pub const PACED_MODEL: &str = "paced";
const PACED_TOKENS: u64 = 300;
const TOKEN_INTERVAL: Duration = Duration::from_millis(10);

/// A whole response body, or a paced one.
type Body = Either<Full<Bytes>, UnsyncBoxBody<Bytes, Infallible>>;

/// The agent's process, killed on drop.
pub struct Agent {
    child: Child,
    /// The agent exits when this pipe closes, even if this process is killed.
    _alive: ChildStdin,
    /// Where it listens, `127.0.0.1:PORT`.
    pub authority: String,
}

impl Agent {
    /// Spawns the agent and waits for its address.
    pub fn start() -> Result<Self> {
        let program = std::env::current_exe()?;
        let mut command = Command::new(program);
        command.arg(COMMAND);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start the agent")?;
        let alive = child.stdin.take().context("the agent has no stdin")?;
        let stdout = child.stdout.take().context("the agent has no stdout")?;
        let mut authority = String::new();
        BufReader::new(stdout).read_line(&mut authority)?;
        let authority = authority.trim().to_owned();
        Ok(Self {
            child,
            _alive: alive,
            authority,
        })
    }

    /// The body of `POST /v1/agents` that registers it under `name`.
    pub fn registration(&self, name: &str) -> Result<Value> {
        let card: Value = serde_json::from_str(&card_of(name, &self.authority, MESSAGES))?;
        Ok(json!({ "name": name, "card": card, "probe": false }))
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Serves requests until stdin closes.
pub fn serve() -> Result<()> {
    std::thread::spawn(|| {
        let _ = std::io::stdin().read(&mut [0]);
        std::process::exit(0);
    });
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let authority = listener.local_addr()?.to_string();
        println!("{authority}");
        loop {
            let (socket, _) = listener.accept().await?;
            socket.set_nodelay(true)?;
            let authority = authority.clone();
            let service = service_fn(move |request| answer(request, authority.clone()));
            let connection = hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(socket), service);
            tokio::spawn(connection);
        }
    })
}

#[derive(Deserialize)]
struct Rpc<'a> {
    #[serde(borrow)]
    id: &'a RawValue,
    method: &'a str,
    #[serde(borrow)]
    params: Params<'a>,
}

#[derive(Deserialize)]
struct Params<'a> {
    #[serde(borrow)]
    message: Message<'a>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Message<'a> {
    #[serde(borrow)]
    message_id: &'a RawValue,
    #[serde(borrow)]
    parts: &'a RawValue,
}

async fn answer(
    request: Request<Incoming>,
    authority: String,
) -> Result<Response<Body>, Infallible> {
    let tasks = request.uri().path() == TASKS;
    let is_mcp = request.uri().path() == MCP;
    let is_completion = request.uri().path() == COMPLETIONS;
    if is_mcp && request.method() != Method::POST {
        return Ok(reply(StatusCode::METHOD_NOT_ALLOWED, String::new()));
    }
    if request.method() != Method::POST {
        return Ok(reply(StatusCode::OK, card(&authority)));
    }
    let body = match request.into_body().collect().await {
        Ok(body) => body.to_bytes(),
        Err(_) => return Ok(reply(StatusCode::BAD_REQUEST, String::new())),
    };
    if is_completion {
        return Ok(completion(&body));
    }
    if is_mcp {
        return Ok(mcp(
            &serde_json::from_slice::<Value>(&body).unwrap_or_default()
        ));
    }
    Ok(match serde_json::from_slice::<Rpc<'_>>(&body) {
        Ok(rpc) if rpc.method == "SendMessage" => reply(StatusCode::OK, result(&rpc, tasks)),
        _ => reply(StatusCode::BAD_REQUEST, String::new()),
    })
}

#[derive(Deserialize)]
struct Completion<'a> {
    model: &'a str,
}

/// Responds with events as OpenAI writes them, all at once unless the model is paced. The answer
/// repeats the first masked value of the request.
fn completion(body: &[u8]) -> Response<Body> {
    let model = serde_json::from_slice(body).map_or("", |request: Completion<'_>| request.model);
    let tokens = match model {
        LONG_MODEL => LONG_TOKENS,
        PACED_MODEL => PACED_TOKENS,
        _ => 1,
    };
    let event = |choices: Value, usage: Value| {
        let chunk = json!({
            "id": "chatcmpl-7Xq2Lm9Rt4Vb8Nc1Zd5Hf3Jk6Pw0", "object": "chat.completion.chunk",
            "created": 1_765_463_452, "model": "measured", "choices": choices, "usage": usage,
        });
        format!("data: {chunk}\n\n")
    };
    let choice = |delta: Value, reason: Value| {
        let choice =
            json!({ "index": 0, "delta": delta, "logprobs": null, "finish_reason": reason });
        event(json!([choice]), Value::Null)
    };
    let usage = json!({ "prompt_tokens": body.len() / 4, "completion_tokens": tokens });
    let masked = memchr::memmem::find(body, b"MASKED_").and_then(|at| {
        let mut words = body.get(at..)?.split(|byte| *byte == b'@');
        let content = String::from_utf8_lossy(words.next()?);
        Some(choice(json!({ "content": content }), Value::Null))
    });
    let events = [
        masked.unwrap_or_default(),
        choice(json!({ "content": " token" }), Value::Null).repeat(tokens as usize),
        choice(json!({}), json!("stop")),
        event(json!([]), usage),
        "data: [DONE]\n\n".to_owned(),
    ];
    let events = events.concat();
    let mut response = if model == PACED_MODEL {
        Response::new(paced(&events))
    } else {
        reply(StatusCode::OK, events)
    };
    let kind = header::HeaderValue::from_static("text/event-stream");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

/// Sends each event after a pause.
fn paced(events: &str) -> Body {
    let events: Vec<String> = events.split_inclusive("\n\n").map(str::to_owned).collect();
    let frames = stream::iter(events).then(|event| async {
        tokio::time::sleep(TOKEN_INTERVAL).await;
        Ok(Frame::data(Bytes::from(event)))
    });
    Either::Right(StreamBody::new(frames).boxed_unsync())
}

/// Responds as a stateless server of MCP 2025-06-18.
fn mcp(request: &Value) -> Response<Body> {
    let Some(id) = request.get("id") else {
        return reply(StatusCode::ACCEPTED, String::new());
    };
    let result = match request.get("method").and_then(Value::as_str) {
        Some("initialize") => json!({
            "protocolVersion": "2025-06-18",
            "capabilities": { "tools": {} },
            "serverInfo": { "name": NAME, "version": "1" },
        }),
        Some("ping") => json!({}),
        Some("tools/list") => json!({ "tools": [{
            "name": "lookup",
            "description": "Finds an order by its number",
            "inputSchema": { "type": "object", "properties": { "query": { "type": "string" } } },
        }] }),
        Some("tools/call") => json!({ "content": [{ "type": "text", "text": TOOL_RESULT }] }),
        _ => return reply(StatusCode::BAD_REQUEST, String::new()),
    };
    let response = json!({ "jsonrpc": "2.0", "id": id, "result": result });
    reply(StatusCode::OK, response.to_string())
}

fn result(rpc: &Rpc<'_>, tasks: bool) -> String {
    let Message { message_id, parts } = &rpc.params.message;
    let result = if tasks {
        static TASK: AtomicU64 = AtomicU64::new(0);
        let task = TASK.fetch_add(1, Ordering::Relaxed);
        format!(
            r#"{{"task":{{"id":"task-{task}","contextId":"context-{task}","status":{{"state":"TASK_STATE_COMPLETED"}},"artifacts":[{{"artifactId":"answer","parts":{parts}}}]}}}}"#
        )
    } else {
        format!(r#"{{"message":{{"messageId":{message_id},"role":"ROLE_AGENT","parts":{parts}}}}}"#)
    };
    format!(r#"{{"jsonrpc":"2.0","id":{},"result":{result}}}"#, rpc.id)
}

fn card(authority: &str) -> String {
    card_of(NAME, authority, MESSAGES)
}

/// A card with this name whose interface is at `path`.
pub fn card_of(name: &str, authority: &str, path: &str) -> String {
    json!({
        "name": name,
        "description": "Answers the words it was sent.",
        "version": "1.0.0",
        "supportedInterfaces": [{
            "url": format!("http://{authority}{path}"),
            "protocolBinding": "JSONRPC",
            "protocolVersion": "1.0",
        }],
        "capabilities": {},
        "defaultInputModes": ["text/plain"],
        "defaultOutputModes": ["text/plain"],
        "skills": [{
            "id": "repeat",
            "name": "Repeat",
            "description": "Repeats what it is told",
            "tags": ["measurement"],
        }],
    })
    .to_string()
}

fn reply(status: StatusCode, body: String) -> Response<Body> {
    let mut response = Response::new(Either::Left(Full::new(Bytes::from(body))));
    *response.status_mut() = status;
    let json = header::HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

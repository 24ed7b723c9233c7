//! A minimal agent for the A2A TCK, driven by `scripts.json`. It speaks only JSON-RPC, so the mesh
//! in front must provide the other bindings, push notifications and task ownership.

mod tasks;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use tasks::{Refusal, Script, Tasks};

/// The header that lists a caller's extensions.
const EXTENSIONS: &str = "a2a-extensions";

const NO_STREAMS: Refusal = Refusal(-32004, "UNSUPPORTED_OPERATION", "this agent has no streams");
const NO_METHOD: Refusal = Refusal(-32601, "METHOD_NOT_FOUND", "there is no such method");
const EXTENSION_REQUIRED: Refusal = Refusal(
    -32008,
    "EXTENSION_SUPPORT_REQUIRED",
    "that takes an extension which is not in `A2A-Extensions`",
);

type Body = UnsyncBoxBody<Bytes, Infallible>;

/// A unary or streamed result.
enum Answer {
    Once(Value),
    Events(BoxStream<'static, Value>),
}

/// The agent, on a free port of 127.0.0.1 until it is dropped.
pub struct Scripted {
    /// The agent's base URL, which also serves its card.
    pub url: String,
    _runtime: Runtime,
}

impl Scripted {
    /// Starts the agent with this name.
    pub fn start(name: &str, streams: bool) -> Result<Self> {
        let scripts: BTreeMap<String, Script> =
            serde_json::from_str(include_str!("../scripts.json")).context("scripts.json")?;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"))?;
        let url = format!("http://{}", listener.local_addr()?);
        let agent = Arc::new(Agent {
            card: card(name, &url, streams, &scripts),
            streams,
            scripts,
            tasks: Mutex::default(),
        });
        runtime.spawn(serve(listener, agent));
        Ok(Self {
            url,
            _runtime: runtime,
        })
    }
}

struct Agent {
    card: Value,
    streams: bool,
    scripts: BTreeMap<String, Script>,
    tasks: Mutex<Tasks>,
}

fn card(name: &str, url: &str, streams: bool, scripts: &BTreeMap<String, Script>) -> Value {
    let needed = scripts.values().filter_map(|script| script.needs.as_ref());
    let extensions: Vec<Value> = needed
        .map(|uri| json!({"uri": uri, "required": true}))
        .collect();
    let description = "Does what the id of a message asks for.";
    json!({
        "name": name,
        "description": description,
        "version": "1.0.0",
        "supportedInterfaces": [{
            "url": format!("{url}/rpc"), "protocolBinding": "JSONRPC", "protocolVersion": "1.0",
        }],
        "capabilities": {"streaming": streams, "extensions": extensions},
        "defaultInputModes": ["text/plain"],
        "defaultOutputModes": ["text/plain"],
        "skills": [{"id": "conform", "name": "Conform", "description": description, "tags": ["conformance"]}],
    })
}

async fn serve(listener: TcpListener, agent: Arc<Agent>) {
    while let Ok((socket, _)) = listener.accept().await {
        let agent = Arc::clone(&agent);
        let service = service_fn(move |request| respond(Arc::clone(&agent), request));
        tokio::spawn(async move {
            let connection = Builder::new(TokioExecutor::new());
            // A caller that disconnects is not an error.
            let _ = connection
                .serve_connection(TokioIo::new(socket), service)
                .await;
        });
    }
}

async fn respond(
    agent: Arc<Agent>,
    request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    if request.method() == Method::GET {
        return Ok(json_response(&agent.card));
    }
    let extensions = request.headers().get(EXTENSIONS).cloned();
    let extensions = extensions
        .as_ref()
        .and_then(|extensions| extensions.to_str().ok());
    let body = request.into_body().collect().await;
    let body = body.map(|body| body.to_bytes()).unwrap_or_default();
    let rpc: Value = serde_json::from_slice(&body).unwrap_or_default();
    let id = rpc.get("id").cloned().unwrap_or_default();
    let method = rpc.get("method").and_then(Value::as_str);
    let params = rpc.get("params").unwrap_or(&Value::Null);
    let answer = agent
        .answer(
            method.unwrap_or_default(),
            params,
            extensions.unwrap_or_default(),
        )
        .await;
    Ok(match answer {
        Ok(Answer::Once(result)) => {
            json_response(&json!({"jsonrpc": "2.0", "id": id, "result": result}))
        }
        Ok(Answer::Events(events)) => {
            let frames = events.map(move |event| {
                let event = json!({"jsonrpc": "2.0", "id": id, "result": event});
                Ok(Frame::data(Bytes::from(format!("data: {event}\n\n"))))
            });
            reply("text/event-stream", StreamBody::new(frames).boxed_unsync())
        }
        Err(Refusal(code, reason, message)) => {
            let info = json!({"@type": "type.googleapis.com/google.rpc.ErrorInfo",
                              "reason": reason, "domain": "a2a-protocol.org"});
            let error = json!({"code": code, "message": message, "data": [info]});
            json_response(&json!({"jsonrpc": "2.0", "id": id, "error": error}))
        }
    })
}

fn json_response(body: &Value) -> Response<Body> {
    reply(
        "application/json",
        Full::new(Bytes::from(body.to_string())).boxed_unsync(),
    )
}

fn reply(kind: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

impl Agent {
    async fn answer(
        self: &Arc<Self>,
        method: &str,
        params: &Value,
        extensions: &str,
    ) -> Result<Answer, Refusal> {
        let id = params.get("id").and_then(Value::as_str).unwrap_or_default();
        let task = match method {
            "SendMessage" | "SendStreamingMessage" => {
                return self
                    .message(params, extensions, method == "SendStreamingMessage")
                    .await;
            }
            "SubscribeToTask" => return self.follow(id),
            "ListTasks" => {
                let tasks = self.tasks().all();
                return Ok(Answer::Once(json!({
                    "tasks": tasks, "nextPageToken": "", "pageSize": tasks.len(), "totalSize": tasks.len(),
                })));
            }
            "GetTask" => self.tasks().get(id)?,
            "CancelTask" => self.tasks().cancel(id)?,
            _ => return Err(NO_METHOD),
        };
        let task = task.with_history(length(params));
        Ok(Answer::Once(json!(task)))
    }

    async fn message(
        self: &Arc<Self>,
        params: &Value,
        extensions: &str,
        streams: bool,
    ) -> Result<Answer, Refusal> {
        if streams && !self.streams {
            return Err(NO_STREAMS);
        }
        let message = params.get("message").unwrap_or(&Value::Null);
        let message_id = message.get("messageId").and_then(Value::as_str);
        let script = self.script(message_id.unwrap_or_default());
        let needs = script.needs.as_deref();
        if needs.is_some_and(|uri| !extensions.contains(uri)) {
            return Err(EXTENSION_REQUIRED);
        }
        if let Some(words) = &script.reply {
            let context = message.get("contextId").cloned();
            let reply = json!({"message": {
                "messageId": "reply", "role": "ROLE_AGENT", "parts": [{"text": words}],
                "contextId": context.unwrap_or_else(|| json!("context")),
            }});
            return Ok(if streams {
                Answer::Events(stream::iter([reply]).boxed())
            } else {
                Answer::Once(reply)
            });
        }
        let id = self.tasks().take(message)?;
        let events = if streams {
            Some(self.follow(&id)?)
        } else {
            None
        };
        let working = Arc::clone(self).work(id.clone(), script);
        let configuration = params.get("configuration").unwrap_or(&Value::Null);
        let returns_immediately =
            configuration.get("returnImmediately") == Some(&Value::Bool(true));
        if returns_immediately || streams {
            tokio::spawn(working);
        } else {
            working.await;
        }
        if let Some(events) = events {
            return Ok(events);
        }
        let task = self.tasks().get(&id)?;
        let task = task.with_history(length(configuration));
        Ok(Answer::Once(json!({"task": task})))
    }

    /// The script whose key is the longest prefix of the message id.
    fn script(&self, message_id: &str) -> Script {
        let scripts = self.scripts.iter();
        let matching = scripts.filter(|(prefix, _)| message_id.starts_with(prefix.as_str()));
        let longest = matching.max_by_key(|(prefix, _)| prefix.len());
        longest.map_or_else(Script::default, |(_, script)| script.clone())
    }

    async fn work(self: Arc<Self>, id: String, script: Script) {
        self.tasks().enter(&id, "TASK_STATE_WORKING", None);
        tokio::time::sleep(Duration::from_secs_f64(script.pause)).await;
        let mut tasks = self.tasks();
        tasks.produce(&id, &script.parts);
        let state = script.state.as_deref().unwrap_or("TASK_STATE_COMPLETED");
        tasks.enter(&id, state, script.says.as_deref());
    }

    /// Streams a task and then its updates.
    fn follow(&self, id: &str) -> Result<Answer, Refusal> {
        if !self.streams {
            return Err(NO_STREAMS);
        }
        let (task, events) = self.tasks().follow(id)?;
        let events = stream::unfold(events, |mut events| async move {
            let event = events.recv().await?;
            Some((event, events))
        });
        let initial = stream::iter([json!({"task": task})]);
        Ok(Answer::Events(initial.chain(events).boxed()))
    }

    fn tasks(&self) -> MutexGuard<'_, Tasks> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The requested history length. ProtoJSON allows two spellings.
fn length(params: &Value) -> Option<usize> {
    let value = params.get("historyLength").or(params.get("history_length"));
    usize::try_from(value?.as_u64()?).ok()
}

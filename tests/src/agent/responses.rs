//! The mock agent's responses, in each binding.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::Response;
use hyper::body::Frame;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use serde_json::{Value, json};

use super::{ReceivedRequest, State};

/// A response body.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

/// The request's binding, with the id to echo.
#[derive(Clone)]
enum Responder {
    Rpc { id: Value },
    Rest,
}

/// A parsed request.
enum Operation {
    Message {
        text: String,
        streams: bool,
    },
    GetTask(String),
    CancelTask(String),
    ListTasks,
    Subscribe(String),
    /// Creates a push notification config: the task id and the webhook URL.
    Hook(String, String),
    ExtendedCard,
    Unknown,
}

/// Counts the caller as disconnected if dropped before `finish`.
struct Waiting(Option<Arc<State>>);

impl Waiting {
    fn new(state: &Arc<State>) -> Self {
        Self(Some(Arc::clone(state)))
    }

    fn finish(mut self) {
        self.0 = None;
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if let Some(state) = &self.0 {
            state.abandoned.fetch_add(1, Ordering::SeqCst);
        }
    }
}

/// Builds the response to an A2A request.
pub async fn respond_to(state: &Arc<State>, seen: &ReceivedRequest) -> Response<Body> {
    if seen.line.starts_with("POST /lf.a2a.v1.A2AService/") {
        return grpc(state.raw.lock().unwrap().clone());
    }
    let (responder, operation) = parse_request(seen);
    let (text, streams) = match operation {
        Operation::Message { text, streams } => (text, streams),
        Operation::GetTask(id) => return responder.task(state, &id),
        Operation::CancelTask(id) => {
            let mut tasks = state.tasks.lock().unwrap();
            if let Some((_, task_state)) = tasks.iter_mut().find(|(other, _)| *other == id) {
                *task_state = "TASK_STATE_CANCELED";
            }
            drop(tasks);
            return responder.task(state, &id);
        }
        Operation::ListTasks if state.options.has_optional_features => {
            return responder.tasks(state);
        }
        Operation::Subscribe(id) => return responder.follow(state, &id),
        Operation::Hook(id, url) if state.options.has_optional_features => {
            let config = json!({"taskId": id, "id": "h", "url": url});
            state.hooks.lock().unwrap().push((id, url));
            return responder.result(&config.to_string());
        }
        Operation::ExtendedCard if state.options.has_optional_features => {
            let mut card = state.card();
            card["description"] = json!("For those it knows.");
            return responder.result(&card.to_string());
        }
        Operation::ListTasks
        | Operation::Hook(..)
        | Operation::ExtendedCard
        | Operation::Unknown => {
            return responder.error(-32601, 404, "METHOD_NOT_FOUND", "what?");
        }
    };
    let (word, rest) = text.split_once(' ').unwrap_or((&text, ""));
    let result = match word {
        "begin" => json!({"task": begin(state)}).to_string(),
        "stream" if streams => return responder.stream(state, begin(state), true),
        "count" if streams => return responder.count(state, rest),
        "linger" if streams => return responder.stream(state, begin(state), false),
        "break" => return truncated_response(),
        "garbage" => return plain(200, "<html>I am not an agent</html>"),
        "fail" => {
            return responder.error(-32042, 418, "OUT_OF_PAPER", "the printer is out of paper");
        }
        "raw" => String::from_utf8(state.raw.lock().unwrap().clone()).unwrap(),
        "hang" => {
            let _waiting = Waiting::new(state);
            std::future::pending::<()>().await;
            return truncated_response();
        }
        "hold" => {
            let waiting = Waiting::new(state);
            state.gate.acquire().await.unwrap().forget();
            waiting.finish();
            message(&text, rest.parse().ok())
        }
        "use" => message(&text, rest.parse().ok()),
        _ => message(&text, None),
    };
    if streams {
        responder.events(stream::iter([result]).boxed())
    } else {
        responder.result(&result)
    }
}

fn parse_request(seen: &ReceivedRequest) -> (Responder, Operation) {
    let body: Value = serde_json::from_slice(&seen.body).unwrap_or_default();
    let path = seen.line.split(['?', ' ']).nth(1).unwrap_or_default();
    if path == "/rpc" {
        let id = body["id"].clone();
        let operation = parse_method(body["method"].as_str().unwrap_or_default(), &body["params"]);
        return (Responder::Rpc { id }, operation);
    }
    let path = path.trim_start_matches("/rest");
    let operation = match path.strip_prefix("/v1").unwrap_or(path) {
        "/message:send" => parse_method("SendMessage", &body),
        "/message:stream" => parse_method("SendStreamingMessage", &body),
        "/tasks" => Operation::ListTasks,
        "/extendedAgentCard" => Operation::ExtendedCard,
        path => match path.strip_prefix("/tasks/") {
            Some(rest) => parse_task_path(rest, &body),
            None => Operation::Unknown,
        },
    };
    (Responder::Rest, operation)
}

/// Parses the path after `/tasks/`.
fn parse_task_path(rest: &str, body: &Value) -> Operation {
    if rest.ends_with("/pushNotificationConfigs") {
        return parse_method("CreateTaskPushNotificationConfig", body);
    }
    match rest.rsplit_once(':') {
        Some((id, "cancel")) => Operation::CancelTask(id.to_owned()),
        Some((id, "subscribe")) => Operation::Subscribe(id.to_owned()),
        _ => Operation::GetTask(rest.to_owned()),
    }
}

fn parse_method(method: &str, params: &Value) -> Operation {
    let id = || params["id"].as_str().unwrap_or_default().to_owned();
    let text = || {
        let text = params.pointer("/message/parts/0/text");
        let text = text.or_else(|| params.pointer("/message/content/0/text"));
        text.and_then(Value::as_str).unwrap_or_default().to_owned()
    };
    match method {
        "SendMessage" | "message/send" => Operation::Message {
            text: text(),
            streams: false,
        },
        "SendStreamingMessage" | "message/stream" => Operation::Message {
            text: text(),
            streams: true,
        },
        "GetTask" => Operation::GetTask(id()),
        "CancelTask" => Operation::CancelTask(id()),
        "ListTasks" => Operation::ListTasks,
        "SubscribeToTask" => Operation::Subscribe(id()),
        "GetExtendedAgentCard" => Operation::ExtendedCard,
        "CreateTaskPushNotificationConfig" => {
            let text = |name: &str| params[name].as_str().unwrap_or_default().to_owned();
            Operation::Hook(text("taskId"), text("url"))
        }
        _ => Operation::Unknown,
    }
}

fn begin(state: &State) -> Value {
    let mut tasks = state.tasks.lock().unwrap();
    let id = format!("{}-task-{}", state.options.name, tasks.len());
    tasks.push((id.clone(), "TASK_STATE_WORKING"));
    task(&id, "TASK_STATE_WORKING")
}

fn task(id: &str, state: &str) -> Value {
    json!({"id": id, "contextId": "c-1", "status": {"state": state}, "kept": {"by": "agent"}})
}

fn message(text: &str, tokens: Option<u64>) -> String {
    let mut message = json!({"messageId": "a-1", "role": "ROLE_AGENT", "parts": [{"text": text}]});
    if let Some(tokens) = tokens {
        message["metadata"] = json!({"https://kgents.io/ext/usage/v1": {"totalTokens": tokens}});
    }
    json!({ "message": message }).to_string()
}

impl Responder {
    fn wrap(&self, result: &str) -> String {
        match self {
            Self::Rpc { id } => format!(r#"{{"jsonrpc":"2.0","id":{id},"result":{result}}}"#),
            Self::Rest => result.to_owned(),
        }
    }

    fn result(&self, result: &str) -> Response<Body> {
        json(&self.wrap(result))
    }

    fn task(&self, state: &State, id: &str) -> Response<Body> {
        let tasks = state.tasks.lock().unwrap();
        match tasks.iter().find(|(other, _)| other == id) {
            Some((id, state)) => self.result(&task(id, state).to_string()),
            None => self.error(-32001, 404, "TASK_NOT_FOUND", "no such task"),
        }
    }

    fn error(&self, code: i64, status: u16, reason: &str, text: &str) -> Response<Body> {
        let info = json!({"@type": "type.googleapis.com/google.rpc.ErrorInfo", "reason": reason,
                          "domain": "agents.example"});
        match self {
            Self::Rpc { id } => {
                let error = json!({"code": code, "message": text, "data": [info]});
                json(&json!({"jsonrpc": "2.0", "id": id, "error": error}).to_string())
            }
            Self::Rest => {
                let error = json!({"code": status, "status": "UNKNOWN", "message": text, "details": [info]});
                let mut response = json(&json!({ "error": error }).to_string());
                *response.status_mut() = status.try_into().unwrap();
                response
            }
        }
    }

    fn tasks(&self, state: &State) -> Response<Body> {
        let all = state.tasks.lock().unwrap();
        let tasks: Vec<Value> = all.iter().map(|(id, state)| task(id, state)).collect();
        let page =
            json!({"tasks": tasks, "nextPageToken": "", "pageSize": 100, "totalSize": tasks.len()});
        self.result(&page.to_string())
    }

    /// Streams an open task until it ends.
    fn follow(&self, state: &Arc<State>, id: &str) -> Response<Body> {
        let tasks = state.tasks.lock().unwrap().clone();
        match tasks.iter().find(|(other, _)| other == id) {
            Some((id, now)) => self.stream(state, task(id, now), true),
            None => self.error(-32001, 404, "TASK_NOT_FOUND", "no such task"),
        }
    }

    /// Streams a new task, which ends only if `ends` is set.
    fn stream(&self, state: &Arc<State>, new_task: Value, ends: bool) -> Response<Body> {
        let id = new_task["id"].as_str().unwrap_or_default().to_owned();
        let status = |state: &str| json!({"statusUpdate": {"taskId": id, "contextId": "c-1", "status": {"state": state}}});
        let artifact = json!({"artifactUpdate": {"taskId": id, "contextId": "c-1", "artifact":
            {"artifactId": "a", "parts": [{"text": "half of it"}]}, "kept": true}});
        let rest = [
            status("TASK_STATE_WORKING"),
            artifact,
            status("TASK_STATE_COMPLETED"),
        ];
        let rest: Vec<String> = rest.iter().map(Value::to_string).collect();
        let first = stream::iter([json!({ "task": new_task }).to_string()]);
        let waiting = Some(Waiting::new(state));
        let held = stream::unfold(
            (Arc::clone(state), rest.into_iter(), waiting),
            move |(state, mut rest, mut waiting)| async move {
                if !ends {
                    std::future::pending::<()>().await;
                }
                let event = rest.next()?;
                state.gate.acquire().await.unwrap().forget();
                if rest.len() == 0
                    && let Some(waiting) = waiting.take()
                {
                    waiting.finish();
                }
                Some((event, (state, rest, waiting)))
            },
        );
        self.events(first.chain(held).boxed())
    }

    /// Streams a task whose events have the mark and a sequence number.
    fn count(&self, state: &Arc<State>, arguments: &str) -> Response<Body> {
        let (count, mark) = arguments.split_once(' ').unwrap();
        let count: usize = count.parse().unwrap();
        let mark = mark.to_owned();
        let new_task = begin(state);
        let id = new_task["id"].clone();
        let first = json!({ "task": new_task }).to_string();
        let last = json!({"statusUpdate": {"taskId": id, "contextId": "c-1",
            "status": {"state": "TASK_STATE_COMPLETED"}}});
        let counting = Arc::clone(state);
        let marks = (0..count).map(move |number| {
            counting.counted.fetch_add(1, Ordering::SeqCst);
            let artifact =
                json!({"artifactId": "a", "parts": [{"text": format!("{mark} {number}")}]});
            json!({"artifactUpdate": {"taskId": id, "contextId": "c-1", "artifact": artifact}})
                .to_string()
        });
        let state = Arc::clone(state);
        let released = stream::once(async move {
            state.gate.acquire().await.unwrap().forget();
            stream::iter(marks.chain([last.to_string()]))
        });
        self.events(stream::iter([first]).chain(released.flatten()).boxed())
    }

    fn events(&self, events: stream::BoxStream<'static, String>) -> Response<Body> {
        let responder = self.clone();
        let frames = events.map(move |event| {
            let event = format!("data: {}\n\n", responder.wrap(&event));
            Ok(Frame::data(Bytes::from(event)))
        });
        respond(
            "text/event-stream",
            BodyExt::boxed_unsync(StreamBody::new(frames)),
        )
    }
}

/// A response whose body fails after its first bytes.
fn truncated_response() -> Response<Body> {
    let prefix = stream::iter([Ok(Frame::data(Bytes::from_static(b"{\"jsonrpc\":")))]);
    let broken = stream::once(async {
        // Yield, so that the server flushes the first bytes before the error.
        tokio::task::yield_now().await;
        Err(io::Error::other("broken off"))
    });
    let body = StreamBody::new(prefix.chain(broken));
    respond("application/json", BodyExt::boxed_unsync(body))
}

/// A framed gRPC message with an OK status.
fn grpc(message: Vec<u8>) -> Response<Body> {
    let status = HeaderMap::from_iter([(
        HeaderName::from_static("grpc-status"),
        HeaderValue::from_static("0"),
    )]);
    let frames = [Frame::data(Bytes::from(message)), Frame::trailers(status)];
    let body = StreamBody::new(stream::iter(frames.map(Ok)));
    respond("application/grpc+proto", BodyExt::boxed_unsync(body))
}

/// The webhook receiver's response for this path.
pub fn hook(path: &str) -> Response<Body> {
    match path {
        "/hook/away" => {
            let mut response = plain(307, "over there");
            let location = "/hook/elsewhere".parse().unwrap();
            response.headers_mut().insert("location", location);
            response
        }
        "/hook/endless" => {
            let more = stream::repeat_with(|| Ok(Frame::data(Bytes::from(vec![b'x'; 65_536]))));
            respond("text/plain", BodyExt::boxed_unsync(StreamBody::new(more)))
        }
        _ => json("{}"),
    }
}

/// A 200 JSON response, with headers that the mesh must not forward.
pub fn json(text: &str) -> Response<Body> {
    let body = Full::from(text.to_owned()).map_err(|never| match never {});
    let mut response = respond("application/json", body.boxed_unsync());
    for (name, value) in [
        ("kgents-event", "evt-forged"),
        ("kgents-agent", "somebody-else"),
        ("set-cookie", "of=the-agent"),
    ] {
        response.headers_mut().insert(name, value.parse().unwrap());
    }
    response
}

/// A plain-text response.
pub fn plain(status: u16, text: &str) -> Response<Body> {
    let body = Full::from(text.to_owned()).map_err(|never| match never {});
    let mut response = respond("text/html", body.boxed_unsync());
    *response.status_mut() = status.try_into().unwrap();
    response
}

fn respond(content_type: &str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert("content-type", content_type.parse().unwrap());
    response
}

//! A client and a server over in-memory HTTP. The caller sees the same behaviour in both
//! protocol eras.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use kgents_mcp::ask::{self, Ask, Client, Event, Events, Service};
use kgents_mcp::legacy::Serving;
use kgents_mcp::remote::{Http, HttpWire, Remote, Sending};
use kgents_mcp::{Body, Endpoint, Fault, Object, Reply, Request, exchange_adapter, fault};
use serde_json::{Value, json};
use tokio::sync::Notify;

/// Notified when the `forever` tool is cancelled.
static CANCELLED: Notify = Notify::const_new();

struct CancelGuard;

impl Drop for CancelGuard {
    fn drop(&mut self) {
        CANCELLED.notify_one();
    }
}

/// A server with tools that ask for input, report progress, stream, or never finish.
struct Tools;

impl Service for Tools {
    fn answer(&self, ask: Ask) -> Events {
        let name = ask.name().unwrap_or_default();
        match (ask.method.as_str(), name.as_str()) {
            ("server/discover", _) => ask::once(Ok(Object::of(&json!({
                "supportedVersions": ["2026-07-28"], "capabilities": { "tools": {} },
                "_meta": { "io.modelcontextprotocol/serverInfo": { "name": "tools", "version": "1" } },
            })))),
            ("tools/call", "greet") => {
                let answers = ask.params.object("inputResponses");
                let content = answers.object("who").object("content");
                ask::once(Ok(match content.text("name") {
                    Some(name) => text_result(&format!("hello {name}")),
                    None => Object::of(&json!({
                        "resultType": "input_required",
                        "inputRequests": { "who": { "method": "elicitation/create", "params": { "message": "who?" } } },
                        "requestState": "state",
                    })),
                }))
            }
            ("tools/call", "work") => {
                let token = ask.meta().remove("progressToken").unwrap();
                let half = Event::Notification {
                    method: "notifications/progress".into(),
                    params: Object::of(
                        &json!({ "progressToken": token, "progress": 0.5, "own": [1.0] }),
                    ),
                };
                let done = Event::End(Ok(text_result("done")));
                stream::iter([half, done]).boxed()
            }
            ("tools/call", "stream") => {
                let done = Event::End(Ok(text_result("done")));
                stream::iter([Event::Opened, done]).boxed()
            }
            ("tools/call", "forever") => {
                let notification = Event::Notification {
                    method: "notifications/begun".into(),
                    params: Object::default(),
                };
                let guard = CancelGuard;
                let working = async move {
                    let _guard = guard;
                    std::future::pending().await
                };
                stream::iter([notification])
                    .chain(stream::once(working))
                    .boxed()
            }
            ("subscriptions/listen", _) => stream::pending().boxed(),
            (other, _) => ask::once(Err(Fault::method(other))),
        }
    }
}

fn text_result(text: &str) -> Object {
    Object::of(&json!({ "content": [{ "type": "text", "text": text }], "vendor": { "n": 1.0 } }))
}

/// An in-memory connection to [`Tools`]. With `is_old`, it rejects modern requests.
struct Connection {
    endpoint: Arc<Endpoint>,
    is_old: bool,
    sent: Arc<AtomicUsize>,
}

impl Http for Connection {
    fn send(
        &self,
        method: Method,
        mut headers: HeaderMap,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Sending, Fault>> {
        self.sent.fetch_add(1, Ordering::SeqCst);
        let endpoint = Arc::clone(&self.endpoint);
        let is_old = self.is_old;
        Box::pin(async move {
            headers.insert("host", HeaderValue::from_static("localhost"));
            let is_new = headers
                .get("mcp-protocol-version")
                .is_some_and(|v| v == "2026-07-28");
            if is_old && is_new {
                return Ok(Sending {
                    status: StatusCode::BAD_REQUEST,
                    headers: HeaderMap::new(),
                    body: stream::iter([Ok(Bytes::from_static(b"what?"))]).boxed(),
                });
            }
            let request = Request {
                method: &method,
                headers: &headers,
                authority: None,
            };
            let reply = match endpoint.admit(request) {
                Err(reply) => *reply,
                Ok(()) => {
                    let serving = Serving {
                        caller: "ada".into(),
                        agent: None,
                        service: Arc::new(Tools),
                    };
                    endpoint.answer(request, &body, serving).await
                }
            };
            Ok(Sending {
                status: reply.status,
                headers: reply.headers,
                body: match reply.body {
                    Body::Whole(body) => stream::iter([Ok(body)]).boxed(),
                    Body::Stream(pieces) => pieces.map(Ok).boxed(),
                },
            })
        })
    }
}

fn remote(is_old: bool) -> (Remote, Arc<AtomicUsize>) {
    let sent = Arc::default();
    let connection = Connection {
        endpoint: Arc::default(),
        is_old,
        sent: Arc::clone(&sent),
    };
    (
        Remote::new(Arc::new(HttpWire::new(Arc::new(connection)))),
        sent,
    )
}

/// A server that gets replaced by a legacy one, which rejects modern requests with JSON-RPC errors.
struct Replaced {
    connection: Connection,
    is_old: Arc<AtomicBool>,
}

impl Http for Replaced {
    fn send(
        &self,
        method: Method,
        headers: HeaderMap,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Sending, Fault>> {
        let version = headers.get("mcp-protocol-version");
        if !self.is_old.load(Ordering::SeqCst) || version.is_none_or(|v| v != "2026-07-28") {
            return self.connection.send(method, headers, body);
        }
        let refusal = br#"{"jsonrpc":"2.0","id":null,"error":{"code":-32000,"message":"what?"}}"#;
        Box::pin(async move {
            Ok(Sending {
                status: StatusCode::BAD_REQUEST,
                headers: HeaderMap::new(),
                body: stream::iter([Ok(Bytes::from_static(refusal))]).boxed(),
            })
        })
    }
}

/// A remote server behind the exchange's encoding.
struct ViaExchange(Remote);

impl Service for ViaExchange {
    fn answer(&self, ask: Ask) -> Events {
        let ask = exchange_adapter::ask(&exchange_adapter::call(ask));
        let carry = |event| exchange_adapter::event(exchange_adapter::piece(event));
        self.0.answer(ask).map(carry).boxed()
    }
}

/// Posts a request of 2026-07-28.
async fn post(
    endpoint: &Endpoint,
    method: &str,
    mut params: Value,
    service: Arc<dyn Service>,
) -> Reply {
    let version = "2026-07-28";
    params["_meta"] = json!({ "io.modelcontextprotocol/protocolVersion": version,
        "io.modelcontextprotocol/clientCapabilities": {} });
    let mut headers = HeaderMap::new();
    headers.insert("mcp-protocol-version", HeaderValue::from_static(version));
    headers.insert("mcp-method", HeaderValue::from_str(method).unwrap());
    if let Some(name) = params["name"].as_str() {
        headers.insert("mcp-name", HeaderValue::from_str(name).unwrap());
    }
    let body = json!({ "jsonrpc": "2.0", "id": 7, "method": method, "params": params });
    let request = Request {
        method: &Method::POST,
        headers: &headers,
        authority: None,
    };
    let caller = "ada".into();
    let body = Bytes::from(body.to_string());
    let serving = Serving {
        caller,
        agent: None,
        service,
    };
    endpoint.answer(request, &body, serving).await
}

fn call(name: &str, more: &Value) -> Ask {
    let mut params = Object::of(more);
    params.set("name", &name);
    Ask {
        method: "tools/call".into(),
        params,
        client: Client {
            capabilities: Object::of(&json!({ "elicitation": {} })),
            ..Client::default()
        },
        ..Ask::default()
    }
}

async fn answer(remote: &Remote, ask: Ask) -> (Vec<Value>, Result<Value, i64>) {
    let mut notifications = Vec::new();
    let mut events = remote.answer(ask);
    loop {
        match events.next().await.unwrap() {
            Event::Opened => {}
            Event::Notification { method, params } => {
                notifications.push(json!({ "method": method, "params": params }));
            }
            Event::End(outcome) => {
                let outcome = outcome.map(|result| serde_json::to_value(result).unwrap());
                return (notifications, outcome.map_err(|fault| fault.code));
            }
        }
    }
}

#[tokio::test]
async fn an_input_request_round_trips_through_the_client() {
    for is_old in [false, true] {
        let (remote, _) = remote(is_old);
        let (_, input_required) = answer(&remote, call("greet", &json!({}))).await;
        let input_required = input_required.unwrap();
        assert_eq!(
            input_required["resultType"], "input_required",
            "old: {is_old}"
        );
        let requests = input_required["inputRequests"].as_object().unwrap();
        let (key, request) = requests.iter().next().unwrap();
        assert_eq!(request["method"], "elicitation/create");
        assert_eq!(request["params"]["message"], "who?");
        let retry = json!({
            "requestState": input_required["requestState"],
            "inputResponses": { key: { "action": "accept", "content": { "name": "ada" } } },
        });
        let (_, result) = answer(&remote, call("greet", &retry)).await;
        let result = result.unwrap();
        assert_eq!(result["content"][0]["text"], "hello ada", "old: {is_old}");
        assert_eq!(
            result["vendor"]["n"],
            json!(1.0),
            "unknown fields are preserved"
        );
    }
}

/// A server that declares only the modern revision, but may also support sessions.
struct Undeclared {
    connection: Connection,
    has_sessions: bool,
    /// The number of `initialize` requests.
    initialize_count: Arc<AtomicUsize>,
}

impl Http for Undeclared {
    fn send(
        &self,
        method: Method,
        headers: HeaderMap,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Sending, Fault>> {
        let request: Value = serde_json::from_slice(&body).unwrap_or_default();
        let mut response = json!({ "jsonrpc": "2.0", "id": request["id"] });
        match request["method"].as_str() {
            Some("server/discover") => {
                response["result"] =
                    json!({ "supportedVersions": ["2026-07-28"], "capabilities": {} });
            }
            Some("initialize") => {
                self.initialize_count.fetch_add(1, Ordering::SeqCst);
                if self.has_sessions {
                    return self.connection.send(method, headers, body);
                }
                response["error"] = json!({ "code": fault::METHOD_NOT_FOUND, "message": "what?" });
            }
            _ => return self.connection.send(method, headers, body),
        }
        let answer = Sending {
            status: StatusCode::OK,
            headers: HeaderMap::new(),
            body: stream::iter([Ok(Bytes::from(response.to_string()))]).boxed(),
        };
        Box::pin(async move { Ok(answer) })
    }
}

#[tokio::test]
async fn undeclared_session_support_is_probed_once() {
    // A legacy server sends one request at a time, under the fixed key `request`.
    for (has_sessions, name, initializations) in [(true, "request", 2), (false, "who", 1)] {
        let initialize_count = Arc::<AtomicUsize>::default();
        let connection = Connection {
            endpoint: Arc::default(),
            is_old: false,
            sent: Arc::default(),
        };
        let server = Undeclared {
            connection,
            has_sessions,
            initialize_count: Arc::clone(&initialize_count),
        };
        let remote = Remote::new(Arc::new(HttpWire::new(Arc::new(server))));
        for _ in 0..2 {
            let mut ask = call("greet", &json!({}));
            ask.client.is_legacy = true;
            let (_, input_required) = answer(&remote, ask).await;
            let input_required = input_required.unwrap();
            let method = &input_required["inputRequests"][name]["method"];
            assert_eq!(method, "elicitation/create");
        }
        assert_eq!(initialize_count.load(Ordering::SeqCst), initializations);
    }
}

#[tokio::test]
async fn progress_comes_before_the_end() {
    for is_old in [false, true] {
        let (remote, _) = remote(is_old);
        let meta = json!({ "_meta": { "progressToken": "t" } });
        let (notifications, result) = answer(&remote, call("work", &meta)).await;
        assert_eq!(notifications.len(), 1, "old: {is_old}");
        assert_eq!(notifications[0]["params"]["progressToken"], "t");
        assert_eq!(notifications[0]["params"]["own"], json!([1.0]));
        assert_eq!(result.unwrap()["content"][0]["text"], "done");
    }
}

#[tokio::test]
async fn a_disconnect_cancels_the_server_request() {
    for is_old in [false, true] {
        let (remote, _) = remote(is_old);
        let mut events = remote.answer(call("forever", &json!({})));
        let mut event = events.next().await;
        if let Some(Event::Opened) = event {
            event = events.next().await;
        }
        assert!(matches!(event, Some(Event::Notification { .. })));
        drop(events);
        CANCELLED.notified().await;
    }
}

#[tokio::test]
async fn the_era_is_detected_once() {
    for (is_old, setup_requests) in [(false, 1), (true, 3)] {
        let (remote, sent) = remote(is_old);
        let meta = json!({ "_meta": { "progressToken": "t" } });
        for calls in 1..4 {
            let _ = answer(&remote, call("work", &meta)).await;
            assert_eq!(
                sent.load(Ordering::SeqCst),
                setup_requests + calls,
                "old: {is_old}"
            );
        }
    }
}

#[tokio::test]
async fn the_era_is_detected_again_after_a_downgrade() {
    let is_old = Arc::new(AtomicBool::new(false));
    let connection = Connection {
        endpoint: Arc::default(),
        is_old: false,
        sent: Arc::default(),
    };
    let replaced = Replaced {
        connection,
        is_old: Arc::clone(&is_old),
    };
    let remote = Remote::new(Arc::new(HttpWire::new(Arc::new(replaced))));
    let discover = || Ask {
        method: "server/discover".into(),
        ..Ask::default()
    };
    assert!(answer(&remote, discover()).await.1.is_ok());
    is_old.store(true, Ordering::SeqCst);
    assert!(answer(&remote, discover()).await.1.is_err());
    let meta = json!({ "_meta": { "progressToken": "t" } });
    let (_, result) = answer(&remote, call("work", &meta)).await;
    assert_eq!(result.unwrap()["content"][0]["text"], "done");
}

#[tokio::test]
async fn closing_the_endpoint_completes_subscriptions() {
    let endpoint = Endpoint::default();
    endpoint.close();
    let params = json!({ "notifications": {} });
    let reply = post(&endpoint, "subscriptions/listen", params, Arc::new(Tools)).await;
    let Body::Whole(body) = reply.body else {
        panic!("expected a complete body, not a stream");
    };
    let end: Value = serde_json::from_slice(&body).unwrap();
    assert_eq!(end["result"]["resultType"], "complete");
    let subscription = "io.modelcontextprotocol/subscriptionId";
    assert_eq!(end["result"]["_meta"][subscription], 7);
}

#[tokio::test]
async fn the_response_streams_only_if_the_server_streams() {
    let endpoint = Endpoint::default();
    for (tool, expected) in [("greet", None), ("stream", Some("done"))] {
        let (remote, _) = remote(false);
        let params = json!({ "name": tool });
        let reply = post(
            &endpoint,
            "tools/call",
            params,
            Arc::new(ViaExchange(remote)),
        )
        .await;
        let streamed = match reply.body {
            Body::Whole(_) => None,
            Body::Stream(pieces) => Some(pieces.collect::<Vec<Bytes>>().await.concat()),
        };
        let Some(text) = expected else {
            assert_eq!(streamed, None, "{tool}");
            continue;
        };
        let streamed = String::from_utf8(streamed.unwrap()).unwrap();
        assert!(streamed.contains(text), "{tool}: {streamed}");
        assert_eq!(reply.headers["content-type"], "text/event-stream");
    }
}

/// A server whose first tool response breaks off mid-event. With `has_ids`, it can be resumed.
struct Truncating {
    has_ids: bool,
}

impl Http for Truncating {
    fn send(
        &self,
        method: Method,
        headers: HeaderMap,
        _: Bytes,
    ) -> BoxFuture<'static, Result<Sending, Fault>> {
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let response = match (header("mcp-method"), header("last-event-id")) {
            (Some("server/discover"), _) => {
                "data: {\"jsonrpc\":\"2.0\",\"id\":1,\"result\":{\"supportedVersions\":[\"2026-07-28\"]}}\n\n"
            }
            (_, Some("1")) if method == Method::GET => {
                "id: 2\ndata: {\"jsonrpc\":\"2.0\",\"id\":2,\"result\":{\"content\":[]}}\n\n"
            }
            (_, Some(_)) => "",
            _ if self.has_ids => {
                "id: 1\nretry: 1\ndata:\n\nid: 2\ndata: {\"jsonrpc\":\"2.0\",\"id\":2,"
            }
            _ => "data: {\"jsonrpc\":\"2.0\",\"id\":2,",
        };
        let kind = HeaderValue::from_static("text/event-stream");
        let answer = Sending {
            status: StatusCode::OK,
            headers: HeaderMap::from_iter([(http::header::CONTENT_TYPE, kind)]),
            body: stream::iter([Ok(Bytes::from_static(response.as_bytes()))]).boxed(),
        };
        Box::pin(async move { Ok(answer) })
    }
}

#[tokio::test]
async fn a_truncated_event_is_resumed_or_fails() {
    for (has_ids, expected) in [
        (true, Ok(json!({ "content": [] }))),
        (false, Err(fault::INTERNAL)),
    ] {
        let remote = Remote::new(Arc::new(HttpWire::new(Arc::new(Truncating { has_ids }))));
        let (notifications, result) = answer(&remote, call("work", &json!({}))).await;
        assert_eq!(
            (notifications, result),
            (Vec::new(), expected),
            "ids: {has_ids}"
        );
    }
}

/// A server that responds with the wrong request id, as JSON or as a stream.
struct WrongId {
    streams: bool,
}

impl Http for WrongId {
    fn send(
        &self,
        _: Method,
        headers: HeaderMap,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Sending, Fault>> {
        let request: Value = serde_json::from_slice(&body).unwrap();
        let is_call = headers["mcp-method"] == "tools/call";
        let id = if is_call {
            json!(99)
        } else {
            request["id"].clone()
        };
        let result = json!({ "supportedVersions": ["2026-07-28"], "content": [] });
        let response = json!({ "jsonrpc": "2.0", "id": id, "result": result });
        let (kind, response) = if self.streams {
            ("text/event-stream", format!("data: {response}\n\n"))
        } else {
            ("application/json", response.to_string())
        };
        let kind = HeaderValue::from_static(kind);
        let answer = Sending {
            status: StatusCode::OK,
            headers: HeaderMap::from_iter([(http::header::CONTENT_TYPE, kind)]),
            body: stream::iter([Ok(Bytes::from(response))]).boxed(),
        };
        Box::pin(async move { Ok(answer) })
    }
}

#[tokio::test]
async fn a_result_with_the_wrong_id_is_rejected() {
    for streams in [false, true] {
        let remote = Remote::new(Arc::new(HttpWire::new(Arc::new(WrongId { streams }))));
        let (_, result) = answer(&remote, call("work", &json!({}))).await;
        assert_eq!(result, Err(fault::INTERNAL), "streams: {streams}");
    }
}

#[tokio::test]
async fn a_request_state_of_another_caller_or_call_is_rejected() {
    let (remote, _) = remote(true);
    let (_, input_required) = answer(&remote, call("greet", &json!({}))).await;
    let state = input_required.unwrap()["requestState"].clone();
    let given = json!({ "requestState": state });
    let mut stolen = call("greet", &given);
    stolen.client.session = "mallory".into();
    // The owner cannot use it for another tool or other arguments either.
    let mut changed = call("greet", &given);
    changed.params.set("arguments", &json!({ "amount": 1 }));
    for wrong in [stolen, call("work", &given), changed] {
        let (_, refused) = answer(&remote, wrong).await;
        assert_eq!(refused.unwrap_err(), fault::INVALID_PARAMS);
    }
}

#[tokio::test]
async fn an_unknown_method_returns_method_not_found() {
    for is_old in [false, true] {
        let (remote, _) = remote(is_old);
        let ask = Ask {
            method: "tools/lisst".into(),
            ..Ask::default()
        };
        let (_, refused) = answer(&remote, ask).await;
        assert_eq!(
            refused.unwrap_err(),
            fault::METHOD_NOT_FOUND,
            "old: {is_old}"
        );
    }
}

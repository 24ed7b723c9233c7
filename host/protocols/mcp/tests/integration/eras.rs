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

/// Tells when work that has no end is given up.
static GIVEN_UP: Notify = Notify::const_new();

struct GivenUp;

impl Drop for GivenUp {
    fn drop(&mut self) {
        GIVEN_UP.notify_one();
    }
}

/// A server with a tool that wants to know something first, and one that takes its time.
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
                    Some(name) => said(&format!("hello {name}")),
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
                let done = Event::End(Ok(said("done")));
                stream::iter([half, done]).boxed()
            }
            ("tools/call", "stream") => {
                let done = Event::End(Ok(said("done")));
                stream::iter([Event::Opened, done]).boxed()
            }
            ("tools/call", "forever") => {
                let begun = Event::Notification {
                    method: "notifications/begun".into(),
                    params: Object::default(),
                };
                let given_up = GivenUp;
                let working = async move {
                    let _given_up = given_up;
                    std::future::pending().await
                };
                stream::iter([begun]).chain(stream::once(working)).boxed()
            }
            ("subscriptions/listen", _) => stream::pending().boxed(),
            (other, _) => ask::once(Err(Fault::method(other))),
        }
    }
}

fn said(text: &str) -> Object {
    Object::of(&json!({ "content": [{ "type": "text", "text": text }], "vendor": { "n": 1.0 } }))
}

/// A connection to it. An old server does not know what newer clients send.
struct Line {
    endpoint: Arc<Endpoint>,
    is_old: bool,
    sent: Arc<AtomicUsize>,
}

impl Http for Line {
    fn send(
        &self,
        method: Method,
        mut headers: HeaderMap,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Sending, Fault>> {
        self.sent.fetch_add(1, Ordering::SeqCst);
        let (endpoint, is_old) = (Arc::clone(&self.endpoint), self.is_old);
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
                    let to = Serving {
                        caller: "ada".into(),
                        service: Arc::new(Tools),
                    };
                    endpoint.answer(request, &body, to).await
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
    let line = Line {
        endpoint: Arc::default(),
        is_old,
        sent: Arc::clone(&sent),
    };
    (Remote::new(Arc::new(HttpWire::new(Arc::new(line)))), sent)
}

/// A server that an older one replaces, which refuses in the protocol's words.
struct Replaced {
    line: Line,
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
            return self.line.send(method, headers, body);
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

/// A server elsewhere, as the exchange leads to it.
struct Through(Remote);

impl Service for Through {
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
    let to = Serving { caller, service };
    endpoint.answer(request, &body, to).await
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
    let mut told = Vec::new();
    let mut events = remote.answer(ask);
    loop {
        match events.next().await.unwrap() {
            Event::Opened => {}
            Event::Notification { method, params } => {
                told.push(json!({ "method": method, "params": params }));
            }
            Event::End(outcome) => {
                let outcome = outcome.map(|result| serde_json::to_value(result).unwrap());
                return (told, outcome.map_err(|fault| fault.code));
            }
        }
    }
}

#[tokio::test]
async fn a_question_reaches_the_client_and_its_answer_the_server() {
    for is_old in [false, true] {
        let (remote, _) = remote(is_old);
        let (_, asked) = answer(&remote, call("greet", &json!({}))).await;
        let asked = asked.unwrap();
        assert_eq!(asked["resultType"], "input_required", "old: {is_old}");
        let requests = asked["inputRequests"].as_object().unwrap();
        let (key, request) = requests.iter().next().unwrap();
        assert_eq!(request["method"], "elicitation/create");
        assert_eq!(request["params"]["message"], "who?");
        let again = json!({
            "requestState": asked["requestState"],
            "inputResponses": { key: { "action": "accept", "content": { "name": "ada" } } },
        });
        let (_, result) = answer(&remote, call("greet", &again)).await;
        let result = result.unwrap();
        assert_eq!(result["content"][0]["text"], "hello ada", "old: {is_old}");
        assert_eq!(
            result["vendor"]["n"],
            json!(1.0),
            "what nobody knows survives"
        );
    }
}

/// A server that does not say that it speaks earlier revisions, and may.
struct Modest {
    line: Line,
    has_sessions: bool,
    /// How often it was to begin a session.
    begun: Arc<AtomicUsize>,
}

impl Http for Modest {
    fn send(
        &self,
        method: Method,
        headers: HeaderMap,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Sending, Fault>> {
        let asked: Value = serde_json::from_slice(&body).unwrap_or_default();
        let mut said = json!({ "jsonrpc": "2.0", "id": asked["id"] });
        match asked["method"].as_str() {
            Some("server/discover") => {
                said["result"] = json!({ "supportedVersions": ["2026-07-28"], "capabilities": {} });
            }
            Some("initialize") => {
                self.begun.fetch_add(1, Ordering::SeqCst);
                if self.has_sessions {
                    return self.line.send(method, headers, body);
                }
                said["error"] = json!({ "code": fault::METHOD_NOT_FOUND, "message": "what?" });
            }
            _ => return self.line.send(method, headers, body),
        }
        let answer = Sending {
            status: StatusCode::OK,
            headers: HeaderMap::new(),
            body: stream::iter([Ok(Bytes::from(said.to_string()))]).boxed(),
        };
        Box::pin(async move { Ok(answer) })
    }
}

#[tokio::test]
async fn whether_a_server_has_sessions_is_tried_where_it_does_not_say_so() {
    // In a session it asks one thing at a time, which has no name.
    for (has_sessions, name, beginnings) in [(true, "request", 2), (false, "who", 1)] {
        let begun = Arc::<AtomicUsize>::default();
        let line = Line {
            endpoint: Arc::default(),
            is_old: false,
            sent: Arc::default(),
        };
        let modest = Modest {
            line,
            has_sessions,
            begun: Arc::clone(&begun),
        };
        let remote = Remote::new(Arc::new(HttpWire::new(Arc::new(modest))));
        for _ in 0..2 {
            let mut ask = call("greet", &json!({}));
            ask.client.is_legacy = true;
            let (_, asked) = answer(&remote, ask).await;
            let asked = asked.unwrap();
            let method = &asked["inputRequests"][name]["method"];
            assert_eq!(method, "elicitation/create");
        }
        assert_eq!(begun.load(Ordering::SeqCst), beginnings);
    }
}

#[tokio::test]
async fn progress_comes_before_the_end() {
    for is_old in [false, true] {
        let (remote, _) = remote(is_old);
        let meta = json!({ "_meta": { "progressToken": "t" } });
        let (told, result) = answer(&remote, call("work", &meta)).await;
        assert_eq!(told.len(), 1, "old: {is_old}");
        assert_eq!(told[0]["params"]["progressToken"], "t");
        assert_eq!(told[0]["params"]["own"], json!([1.0]));
        assert_eq!(result.unwrap()["content"][0]["text"], "done");
    }
}

#[tokio::test]
async fn whoever_hangs_up_has_the_server_stop() {
    for is_old in [false, true] {
        let (remote, _) = remote(is_old);
        let mut events = remote.answer(call("forever", &json!({})));
        let mut begun = events.next().await;
        if let Some(Event::Opened) = begun {
            begun = events.next().await;
        }
        assert!(matches!(begun, Some(Event::Notification { .. })));
        drop(events);
        GIVEN_UP.notified().await;
    }
}

#[tokio::test]
async fn which_era_a_server_speaks_is_found_out_once() {
    for (is_old, beginning) in [(false, 1), (true, 3)] {
        let (remote, sent) = remote(is_old);
        let meta = json!({ "_meta": { "progressToken": "t" } });
        for calls in 1..4 {
            let _ = answer(&remote, call("work", &meta)).await;
            assert_eq!(
                sent.load(Ordering::SeqCst),
                beginning + calls,
                "old: {is_old}"
            );
        }
    }
}

#[tokio::test]
async fn a_server_that_speaks_an_older_revision_again_is_understood() {
    let is_old = Arc::new(AtomicBool::new(false));
    let line = Line {
        endpoint: Arc::default(),
        is_old: false,
        sent: Arc::default(),
    };
    let replaced = Replaced {
        line,
        is_old: Arc::clone(&is_old),
    };
    let remote = Remote::new(Arc::new(HttpWire::new(Arc::new(replaced))));
    let introduce = || Ask {
        method: "server/discover".into(),
        ..Ask::default()
    };
    assert!(answer(&remote, introduce()).await.1.is_ok());
    is_old.store(true, Ordering::SeqCst);
    assert!(answer(&remote, introduce()).await.1.is_err());
    let meta = json!({ "_meta": { "progressToken": "t" } });
    let (_, result) = answer(&remote, call("work", &meta)).await;
    assert_eq!(result.unwrap()["content"][0]["text"], "done");
}

#[tokio::test]
async fn who_listens_is_told_when_the_server_closes() {
    let endpoint = Endpoint::default();
    endpoint.close();
    let wanted = json!({ "notifications": {} });
    let reply = post(&endpoint, "subscriptions/listen", wanted, Arc::new(Tools)).await;
    let Body::Whole(body) = reply.body else {
        panic!("a stream");
    };
    let end: Value = serde_json::from_slice(&body).unwrap();
    assert_eq!(end["result"]["resultType"], "complete");
    let subscription = "io.modelcontextprotocol/subscriptionId";
    assert_eq!(end["result"]["_meta"][subscription], 7);
}

#[tokio::test]
async fn a_client_is_answered_in_the_way_that_the_server_chose() {
    let endpoint = Endpoint::default();
    for (tool, expected) in [("greet", None), ("stream", Some("done"))] {
        let (remote, _) = remote(false);
        let params = json!({ "name": tool });
        let reply = post(&endpoint, "tools/call", params, Arc::new(Through(remote))).await;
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

/// A server whose first answer to a tool's call ends within an event. One that gives events
/// ids says the rest to who has the last whole one.
struct Cut {
    has_ids: bool,
}

impl Http for Cut {
    fn send(
        &self,
        method: Method,
        headers: HeaderMap,
        _: Bytes,
    ) -> BoxFuture<'static, Result<Sending, Fault>> {
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let said = match (header("mcp-method"), header("last-event-id")) {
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
            body: stream::iter([Ok(Bytes::from_static(said.as_bytes()))]).boxed(),
        };
        Box::pin(async move { Ok(answer) })
    }
}

#[tokio::test]
async fn an_answer_that_is_cut_within_an_event_comes_whole_or_not_at_all() {
    for (has_ids, expected) in [
        (true, Ok(json!({ "content": [] }))),
        (false, Err(fault::INTERNAL)),
    ] {
        let remote = Remote::new(Arc::new(HttpWire::new(Arc::new(Cut { has_ids }))));
        let (told, result) = answer(&remote, call("work", &json!({}))).await;
        assert_eq!((told, result), (Vec::new(), expected), "ids: {has_ids}");
    }
}

/// A server that answers another request than the one it is asked, whole or as a stream.
struct Astray {
    streams: bool,
}

impl Http for Astray {
    fn send(
        &self,
        _: Method,
        headers: HeaderMap,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Sending, Fault>> {
        let asked: Value = serde_json::from_slice(&body).unwrap();
        let is_call = headers["mcp-method"] == "tools/call";
        let id = match is_call {
            true => json!(99),
            false => asked["id"].clone(),
        };
        let result = json!({ "supportedVersions": ["2026-07-28"], "content": [] });
        let said = json!({ "jsonrpc": "2.0", "id": id, "result": result });
        let (kind, said) = match self.streams {
            true => ("text/event-stream", format!("data: {said}\n\n")),
            false => ("application/json", said.to_string()),
        };
        let kind = HeaderValue::from_static(kind);
        let answer = Sending {
            status: StatusCode::OK,
            headers: HeaderMap::from_iter([(http::header::CONTENT_TYPE, kind)]),
            body: stream::iter([Ok(Bytes::from(said))]).boxed(),
        };
        Box::pin(async move { Ok(answer) })
    }
}

#[tokio::test]
async fn a_result_of_another_request_is_none_of_this_one() {
    for streams in [false, true] {
        let remote = Remote::new(Arc::new(HttpWire::new(Arc::new(Astray { streams }))));
        let (_, result) = answer(&remote, call("work", &json!({}))).await;
        assert_eq!(result, Err(fault::INTERNAL), "streams: {streams}");
    }
}

#[tokio::test]
async fn a_state_of_something_else_is_refused() {
    let (remote, _) = remote(true);
    let (_, asked) = answer(&remote, call("greet", &json!({}))).await;
    let state = asked.unwrap()["requestState"].clone();
    let given = json!({ "requestState": state });
    let mut stolen = call("greet", &given);
    stolen.client.session = "mallory".into();
    // And one's own is of no use to another tool, or with other arguments.
    let mut changed = call("greet", &given);
    changed.params.set("arguments", &json!({ "amount": 1 }));
    for wrong in [stolen, call("work", &given), changed] {
        let (_, refused) = answer(&remote, wrong).await;
        assert_eq!(refused.unwrap_err(), fault::INVALID_PARAMS);
    }
}

#[tokio::test]
async fn a_method_that_is_not_there_is_told_so() {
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

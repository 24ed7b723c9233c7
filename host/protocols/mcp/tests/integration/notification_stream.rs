//! Notifications that a legacy server sends on its session's standalone stream during a call.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use kgents_mcp::ask::{Ask, Client, Event, Events, Service};
use kgents_mcp::remote::{Http, HttpWire, Remote, Sending};
use kgents_mcp::{Fault, Object};
use serde_json::{Value, json};
use tokio::sync::{Notify, mpsc};

/// The id of the server's request to the client.
const SERVER_REQUEST_ID: u64 = 500;

/// A server that sends a message on the standalone stream before its tool responds.
#[derive(Default)]
struct Server {
    /// The message to send; `None` closes the stream instead.
    outgoing: Option<Value>,
    /// Notified when the tool is called.
    called: Arc<Notify>,
    /// Notified when the tool may respond.
    may_respond: Arc<Notify>,
    /// How often the standalone stream was opened.
    opened: AtomicUsize,
}

impl Http for Server {
    fn send(
        &self,
        method: Method,
        _: HeaderMap,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Sending, Fault>> {
        let called = Arc::clone(&self.called);
        let may_respond = Arc::clone(&self.may_respond);
        if method == Method::GET {
            self.opened.fetch_add(1, Ordering::SeqCst);
            let state = (self.outgoing.clone(), called, may_respond);
            let messages = stream::unfold(state, |(outgoing, called, may_respond)| async move {
                called.notified().await;
                let Some(message) = &outgoing else {
                    may_respond.notify_one();
                    return None;
                };
                Some((event(message), (outgoing, called, may_respond)))
            });
            return Box::pin(async move { Ok(streamed(messages.boxed())) });
        }
        let received: Value = serde_json::from_slice(&body).unwrap_or_default();
        let mut answer = json!({ "jsonrpc": "2.0", "id": received["id"] });
        match received["method"].as_str() {
            Some("initialize") => {
                answer["result"] = json!({
                    "protocolVersion": "2025-11-25", "capabilities": { "logging": {} },
                });
            }
            Some("tools/call") => {
                answer["result"] = json!({ "content": [] });
                return Box::pin(async move {
                    called.notify_one();
                    may_respond.notified().await;
                    // Send the head first, so that the client reads both streams.
                    let answer = async move {
                        tokio::task::yield_now().await;
                        event(&answer)
                    };
                    Ok(streamed(stream::once(answer).boxed()))
                });
            }
            None if received["id"] == SERVER_REQUEST_ID => may_respond.notify_one(),
            _ => answer["error"] = json!({ "code": -32601, "message": "what?" }),
        }
        let session = HeaderValue::from_static("1");
        let sending = Sending {
            status: StatusCode::OK,
            headers: HeaderMap::from_iter([("mcp-session-id".parse().unwrap(), session)]),
            body: stream::iter([Ok(Bytes::from(answer.to_string()))]).boxed(),
        };
        Box::pin(async move { Ok(sending) })
    }
}

fn event(message: &Value) -> Result<Bytes, Fault> {
    Ok(Bytes::from(format!("data: {message}\n\n")))
}

fn streamed(body: BoxStream<'static, Result<Bytes, Fault>>) -> Sending {
    let kind = HeaderValue::from_static("text/event-stream");
    Sending {
        status: StatusCode::OK,
        headers: HeaderMap::from_iter([(header::CONTENT_TYPE, kind)]),
        body,
    }
}

fn remote(outgoing: Option<Value>) -> (Arc<Server>, Remote) {
    let server = Arc::new(Server {
        outgoing,
        ..Server::default()
    });
    let http = Arc::clone(&server) as Arc<dyn Http>;
    (server, Remote::new(Arc::new(HttpWire::new(http))))
}

/// Calls a tool as a legacy client with these capabilities and no standalone stream.
fn events(remote: &Remote, capabilities: &Value, params: &Value) -> Events {
    remote.answer(Ask {
        method: "tools/call".into(),
        params: Object::of(params),
        client: Client {
            capabilities: Object::of(capabilities),
            is_legacy: true,
            lacks_standalone_stream: true,
            ..Client::default()
        },
        ..Ask::default()
    })
}

/// Returns the result of a call by a client that supports roots.
async fn call(remote: &Remote, params: Value) -> Value {
    let mut events = events(remote, &json!({ "roots": {} }), &params);
    match events.next().await.unwrap() {
        Event::End(Ok(result)) => serde_json::to_value(result).unwrap(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn standalone_requests_reach_the_caller() {
    let server_request =
        json!({ "jsonrpc": "2.0", "id": SERVER_REQUEST_ID, "method": "roots/list" });
    let (server, remote) = remote(Some(server_request));
    for _ in 0..2 {
        let received = call(&remote, json!({ "name": "look" })).await;
        assert_eq!(received["inputRequests"]["request"]["method"], "roots/list");
        let retry = json!({
            "name": "look",
            "requestState": received["requestState"],
            "inputResponses": { "request": { "roots": [] } },
        });
        let done = call(&remote, retry).await;
        assert_eq!(done["content"], json!([]));
    }
    assert_eq!(server.opened.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn a_closed_stream_is_reopened_for_the_next_call() {
    let (server, remote) = remote(None);
    for opened in 1..=2 {
        let done = call(&remote, json!({ "name": "look" })).await;
        assert_eq!(done["content"], json!([]));
        assert_eq!(server.opened.load(Ordering::SeqCst), opened);
    }
}

#[tokio::test]
async fn standalone_logs_reach_a_client_without_capabilities() {
    let log = json!({ "level": "info", "data": "looking" });
    let messages = json!({ "jsonrpc": "2.0", "method": "notifications/message", "params": log });
    let (server, remote) = remote(Some(messages));
    server.may_respond.notify_one();
    let mut events = events(&remote, &json!({}), &json!({ "name": "look" }));
    let Some(Event::Notification { params, .. }) = events.next().await else {
        panic!("expected a notification before the response");
    };
    assert_eq!(params.text("data").as_deref(), Some("looking"));
    assert!(matches!(events.next().await, Some(Event::End(Ok(_)))));
}

/// A server whose standalone streams the test controls.
#[derive(Default)]
struct ScriptedServer {
    /// One stream per session; the session id is the index.
    channels: Mutex<Vec<Channel>>,
    /// Notified when the `wait` tool, which never responds, is called.
    called: Notify,
    /// Notified when the client rejects a server request.
    refused: Notify,
    /// How many sessions clients have ended.
    ended: AtomicUsize,
}

type Channel = (
    mpsc::UnboundedSender<Value>,
    Option<mpsc::UnboundedReceiver<Value>>,
);

impl ScriptedServer {
    fn push(&self, session: usize, message: Value) {
        // An ended session's stream has no reader.
        let _ = self.channels.lock().unwrap()[session].0.send(message);
    }

    /// Waits until the client has read the stream, by sending a request that it rejects.
    async fn flush(&self, session: usize) {
        self.push(session, server_request());
        self.refused.notified().await;
    }
}

impl Http for ScriptedServer {
    fn send(
        &self,
        method: Method,
        headers: HeaderMap,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Sending, Fault>> {
        let session = headers.get("mcp-session-id");
        let session = session.map(|id| id.to_str().unwrap().parse::<usize>().unwrap());
        if method == Method::DELETE {
            self.ended.fetch_add(1, Ordering::SeqCst);
        }
        if method == Method::GET {
            let mut messages = self.channels.lock().unwrap()[session.unwrap()]
                .1
                .take()
                .unwrap();
            let messages = stream::poll_fn(move |context| messages.poll_recv(context));
            let messages = messages.map(|message| event(&message)).boxed();
            return Box::pin(async move { Ok(streamed(messages)) });
        }
        let received: Value = serde_json::from_slice(&body).unwrap_or_default();
        let mut answer = json!({ "jsonrpc": "2.0", "id": received["id"] });
        let mut response_headers = HeaderMap::new();
        match received["method"].as_str() {
            Some("initialize") => {
                let (to, from) = mpsc::unbounded_channel();
                let mut channels = self.channels.lock().unwrap();
                response_headers.insert("mcp-session-id", HeaderValue::from(channels.len()));
                channels.push((to, Some(from)));
                let capabilities = json!({ "logging": {}, "tools": { "listChanged": false } });
                answer["result"] = json!({
                    "protocolVersion": "2025-11-25", "capabilities": capabilities,
                });
            }
            Some("tools/call") if received["params"]["name"] == "wait" => {
                self.called.notify_one();
                return Box::pin(std::future::pending());
            }
            Some("tools/call") if received["params"]["name"] == "tell" => {
                answer["result"] = json!({ "content": [] });
                let notifications = notifications().into_iter().chain([answer]);
                let notifications: Vec<_> = notifications.map(|message| event(&message)).collect();
                return Box::pin(async move { Ok(streamed(stream::iter(notifications).boxed())) });
            }
            Some("tools/call") if received["params"]["name"] == "log" => {
                self.push(session.unwrap(), notifications().remove(0));
                answer["result"] = json!({ "content": [] });
            }
            Some("tools/call") => answer["result"] = json!({ "content": [], "session": session }),
            Some("resources/subscribe") => answer["result"] = json!({}),
            None if received["id"] == SERVER_REQUEST_ID => self.refused.notify_one(),
            _ => answer["error"] = json!({ "code": -32601, "message": "what?" }),
        }
        let sending = Sending {
            status: StatusCode::OK,
            headers: response_headers,
            body: stream::iter([Ok(Bytes::from(answer.to_string()))]).boxed(),
        };
        Box::pin(async move { Ok(sending) })
    }
}

fn notification(what: &str, params: Value) -> Value {
    let method = format!("notifications/{what}");
    json!({ "jsonrpc": "2.0", "method": method, "params": params })
}

/// The notifications that the `tell` tool sends before its response.
fn notifications() -> Vec<Value> {
    let logs = ["info", "warning", "error"];
    let logs = logs.map(|level| notification("message", json!({ "level": level, "data": "" })));
    let updated = notification("resources/updated", json!({ "uri": "file:///x" }));
    let changed = notification("tools/list_changed", json!({}));
    logs.into_iter().chain([updated, changed]).collect()
}

fn server_request() -> Value {
    json!({ "jsonrpc": "2.0", "id": SERVER_REQUEST_ID, "method": "roots/list" })
}

fn scripted_server() -> (Arc<ScriptedServer>, Remote) {
    let server = Arc::new(ScriptedServer::default());
    let http = Arc::clone(&server) as Arc<dyn Http>;
    (server, Remote::new(Arc::new(HttpWire::new(http))))
}

/// Calls a tool as a modern client that supports roots and wants all log levels.
fn modern(remote: &Remote, user: &str, tool: &str) -> Events {
    logged(remote, user, tool, Some("debug"))
}

/// Like [`modern`], with this minimum log level.
fn logged(remote: &Remote, user: &str, tool: &str, level: Option<&str>) -> Events {
    remote.answer(Ask {
        method: "tools/call".into(),
        params: Object::of(&json!({ "name": tool })),
        client: Client {
            capabilities: Object::of(&json!({ "roots": {} })),
            log_level: level.and_then(|level| serde_json::value::to_raw_value(level).ok()),
            session: user.to_owned(),
            lacks_standalone_stream: true,
            ..Client::default()
        },
        ..Ask::default()
    })
}

/// Calls a tool and returns the session that answered. Fails on any notification.
async fn session_of(remote: &Remote, user: &str) -> Value {
    match modern(remote, user, "look").next().await {
        Some(Event::End(Ok(result))) => result.read("session").unwrap(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn requests_for_an_abandoned_call_reach_no_other_call() {
    let (server, remote) = scripted_server();
    let mut abandoned = modern(&remote, "user/ada/", "wait");
    tokio::select! {
        event = abandoned.next() => panic!("{event:?}"),
        () = server.called.notified() => {}
    }
    assert_eq!(session_of(&remote, "user/ada/").await, 1, "meanwhile");
    drop(abandoned);
    server.push(0, server_request());
    assert_eq!(session_of(&remote, "user/ada/").await, 1, "afterwards");
}

#[tokio::test]
async fn late_notifications_reach_no_other_call() {
    let (server, remote) = scripted_server();
    assert_eq!(session_of(&remote, "user/ada/").await, 0);
    let log = json!({ "level": "error", "data": "a secret" });
    server.push(0, notification("message", log));
    server.flush(0).await;
    assert_eq!(
        session_of(&remote, "user/ada/").await,
        0,
        "the session is reused"
    );
    for session in 1..=2 {
        assert_eq!(
            session_of(&remote, "/").await,
            session,
            "an anonymous client gets a new session"
        );
    }
}

#[tokio::test]
async fn a_call_gets_logs_at_its_level_and_no_change_notifications() {
    let (_, remote) = scripted_server();
    for (requested, expected) in [
        (None, ""),
        (Some("error"), "error"),
        (Some("notice"), "warning error"),
    ] {
        let mut events = logged(&remote, "user/ada/", "tell", requested);
        let mut levels = Vec::new();
        while let Some(Event::Notification { method, params }) = events.next().await {
            levels.push(params.text("level").unwrap_or(method));
        }
        assert_eq!(levels.join(" "), expected, "{requested:?}");
    }
}

#[tokio::test]
async fn the_last_log_message_precedes_the_response() {
    let (_, remote) = scripted_server();
    let events = modern(&remote, "user/ada/", "log").count().await;
    assert_eq!(events, 2);
}

#[tokio::test]
async fn close_ends_all_upstream_sessions() {
    let (server, remote) = scripted_server();
    for (session, user) in ["user/ada/", "user/bob/"].into_iter().enumerate() {
        assert_eq!(session_of(&remote, user).await, session);
    }
    // A session with an unanswered input request must end too.
    let mut unanswered = modern(&remote, "user/eve/", "wait");
    let asking = async {
        server.called.notified().await;
        server.push(2, server_request());
    };
    let (received, ()) = tokio::join!(unanswered.next(), asking);
    assert!(matches!(received, Some(Event::End(Ok(_)))));
    remote.close().await;
    assert_eq!(server.ended.load(Ordering::SeqCst), 3);
}

#[tokio::test]
async fn a_list_change_sent_to_one_caller_is_detected() {
    let (server, remote) = scripted_server();
    let changed = || Box::pin(remote.lists_changed());
    // This client has no capabilities and wants no log.
    let call = Ask {
        method: "tools/call".into(),
        params: Object::of(&json!({ "name": "look" })),
        client: Client {
            lacks_standalone_stream: true,
            ..Client::default()
        },
        ..Ask::default()
    };
    let answered = remote.answer(call).next().await;
    assert!(matches!(answered, Some(Event::End(Ok(_)))));
    let mut beside = changed();
    assert!(beside.as_mut().now_or_never().is_none());
    server.push(0, notification("tools/list_changed", json!({})));
    server.flush(0).await;
    assert!(beside.now_or_never().is_some(), "on the standalone stream");

    let mut within = changed();
    assert!(within.as_mut().now_or_never().is_none());
    let events = modern(&remote, "user/ada/", "tell");
    assert!(events.count().await > 0);
    assert!(within.now_or_never().is_some(), "in a response stream");
}

#[tokio::test]
async fn list_changes_from_all_sessions_are_delivered_once() {
    let (server, remote) = scripted_server();
    assert_eq!(session_of(&remote, "user/ada/").await, 0);
    let requested = json!({ "toolsListChanged": true, "promptsListChanged": true });
    let mut subscription = remote.answer(Ask {
        method: "subscriptions/listen".into(),
        params: Object::of(&json!({ "notifications": requested })),
        ..Ask::default()
    });
    let mut next = async || match subscription.next().await {
        Some(Event::Notification { method, .. }) => method,
        other => panic!("{other:?}"),
    };
    assert_eq!(next().await, "notifications/subscriptions/acknowledged");
    for (list, sessions) in [("tools", 0..1), ("prompts", 0..2), ("tools", 1..2)] {
        let changed = notification(&format!("{list}/list_changed"), json!({}));
        for session in sessions {
            server.push(session, notification("resources/list_changed", json!({})));
            server.push(session, changed.clone());
        }
        assert_eq!(changed["method"], next().await);
    }
}

#[tokio::test]
async fn a_legacy_client_subscribes_in_the_session_of_its_calls() {
    let (server, remote) = scripted_server();
    let requested = json!({ "notifications": { "resourceSubscriptions": ["file:///x"] } });
    let mut subscription = remote.answer(Ask {
        method: "subscriptions/listen".into(),
        params: Object::of(&requested),
        client: Client {
            is_legacy: true,
            lacks_standalone_stream: true,
            ..Client::default()
        },
        ..Ask::default()
    });
    let mut next = async || match subscription.next().await {
        Some(Event::Notification { method, .. }) => method,
        other => panic!("{other:?}"),
    };
    assert_eq!(next().await, "notifications/subscriptions/acknowledged");
    // The call still gets the log, through the session's only stream.
    let mut call = events(&remote, &json!({}), &json!({ "name": "log" }));
    assert!(matches!(
        call.next().await,
        Some(Event::Notification { .. })
    ));
    assert_eq!(server.channels.lock().unwrap().len(), 1);
    server.push(
        0,
        notification("resources/updated", json!({ "uri": "file:///x" })),
    );
    assert_eq!(next().await, "notifications/resources/updated");
}

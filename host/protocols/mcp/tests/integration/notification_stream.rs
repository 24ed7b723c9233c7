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

/// The id of its question.
const QUESTION: u64 = 500;

/// A server that says something on that stream before the answer of its tool begins.
#[derive(Default)]
struct Server {
    /// What it says; nothing where it ends the stream instead.
    says: Option<Value>,
    /// When its tool is called.
    called: Arc<Notify>,
    /// When the tool may answer.
    told: Arc<Notify>,
    /// How often the session's own stream was opened.
    opened: AtomicUsize,
}

impl Http for Server {
    fn send(
        &self,
        method: Method,
        _: HeaderMap,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Sending, Fault>> {
        let (called, told) = (Arc::clone(&self.called), Arc::clone(&self.told));
        if method == Method::GET {
            self.opened.fetch_add(1, Ordering::SeqCst);
            let own = (self.says.clone(), called, told);
            let said = stream::unfold(own, |(says, called, told)| async move {
                called.notified().await;
                let Some(message) = &says else {
                    told.notify_one();
                    return None;
                };
                Some((event(message), (says, called, told)))
            });
            return Box::pin(async move { Ok(streamed(said.boxed())) });
        }
        let asked: Value = serde_json::from_slice(&body).unwrap_or_default();
        let mut answer = json!({ "jsonrpc": "2.0", "id": asked["id"] });
        match asked["method"].as_str() {
            Some("initialize") => {
                answer["result"] = json!({
                    "protocolVersion": "2025-11-25", "capabilities": { "logging": {} },
                });
            }
            Some("tools/call") => {
                answer["result"] = json!({ "content": [] });
                return Box::pin(async move {
                    called.notify_one();
                    told.notified().await;
                    // Its head comes first, so that both streams are read.
                    let answer = async move {
                        tokio::task::yield_now().await;
                        event(&answer)
                    };
                    Ok(streamed(stream::once(answer).boxed()))
                });
            }
            None if asked["id"] == QUESTION => told.notify_one(),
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

fn remote(says: Option<Value>) -> (Arc<Server>, Remote) {
    let server = Arc::new(Server {
        says,
        ..Server::default()
    });
    let http = Arc::clone(&server) as Arc<dyn Http>;
    (server, Remote::new(Arc::new(HttpWire::new(http))))
}

/// A call of somebody who can do this, and has no stream to the server.
fn events(remote: &Remote, capabilities: &Value, params: &Value) -> Events {
    remote.answer(Ask {
        method: "tools/call".into(),
        params: Object::of(params),
        client: Client {
            capabilities: Object::of(capabilities),
            is_legacy: true,
            hears_in_calls: true,
            ..Client::default()
        },
        ..Ask::default()
    })
}

/// What comes of a call of somebody who can be asked.
async fn call(remote: &Remote, params: Value) -> Value {
    let mut events = events(remote, &json!({ "roots": {} }), &params);
    match events.next().await.unwrap() {
        Event::End(Ok(result)) => serde_json::to_value(result).unwrap(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn what_a_server_asks_beside_its_answer_reaches_who_calls() {
    let question = json!({ "jsonrpc": "2.0", "id": QUESTION, "method": "roots/list" });
    let (server, remote) = remote(Some(question));
    for _ in 0..2 {
        let asked = call(&remote, json!({ "name": "look" })).await;
        assert_eq!(asked["inputRequests"]["request"]["method"], "roots/list");
        let again = json!({
            "name": "look",
            "requestState": asked["requestState"],
            "inputResponses": { "request": { "roots": [] } },
        });
        let done = call(&remote, again).await;
        assert_eq!(done["content"], json!([]));
    }
    assert_eq!(server.opened.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn a_stream_that_ends_while_a_call_is_under_way_is_opened_again_for_the_next() {
    let (server, remote) = remote(None);
    for opened in 1..=2 {
        let done = call(&remote, json!({ "name": "look" })).await;
        assert_eq!(done["content"], json!([]));
        assert_eq!(server.opened.load(Ordering::SeqCst), opened);
    }
}

#[tokio::test]
async fn what_a_server_logs_beside_its_answer_reaches_who_can_be_asked_nothing() {
    let log = json!({ "level": "info", "data": "looking" });
    let said = json!({ "jsonrpc": "2.0", "method": "notifications/message", "params": log });
    let (server, remote) = remote(Some(said));
    server.told.notify_one();
    let mut events = events(&remote, &json!({}), &json!({ "name": "look" }));
    let Some(Event::Notification { params, .. }) = events.next().await else {
        panic!("nothing was told before the end");
    };
    assert_eq!(params.text("data").as_deref(), Some("looking"));
    assert!(matches!(events.next().await, Some(Event::End(Ok(_)))));
}

/// A server that says in each session what a test has it say there.
#[derive(Default)]
struct Talker {
    /// By session, whose names are their places here.
    lines: Mutex<Vec<Line>>,
    /// When the tool is called that never answers.
    called: Notify,
    /// When a question of its own was refused.
    refused: Notify,
    /// How many sessions clients have ended.
    ended: AtomicUsize,
}

type Line = (
    mpsc::UnboundedSender<Value>,
    Option<mpsc::UnboundedReceiver<Value>>,
);

impl Talker {
    fn say(&self, session: usize, message: Value) {
        // Of a session that has ended nobody reads the stream.
        let _ = self.lines.lock().unwrap()[session].0.send(message);
    }

    /// Asks in a session where nobody is to be asked: all that it has said there is read by then.
    async fn is_heard(&self, session: usize) {
        self.say(session, question());
        self.refused.notified().await;
    }
}

impl Http for Talker {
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
            let mut said = self.lines.lock().unwrap()[session.unwrap()]
                .1
                .take()
                .unwrap();
            let said = stream::poll_fn(move |context| said.poll_recv(context));
            let said = said.map(|message| event(&message)).boxed();
            return Box::pin(async move { Ok(streamed(said)) });
        }
        let asked: Value = serde_json::from_slice(&body).unwrap_or_default();
        let mut answer = json!({ "jsonrpc": "2.0", "id": asked["id"] });
        let mut begun = HeaderMap::new();
        match asked["method"].as_str() {
            Some("initialize") => {
                let (to, from) = mpsc::unbounded_channel();
                let mut lines = self.lines.lock().unwrap();
                begun.insert("mcp-session-id", HeaderValue::from(lines.len()));
                lines.push((to, Some(from)));
                let capabilities = json!({ "logging": {}, "tools": { "listChanged": false } });
                answer["result"] = json!({
                    "protocolVersion": "2025-11-25", "capabilities": capabilities,
                });
            }
            Some("tools/call") if asked["params"]["name"] == "wait" => {
                self.called.notify_one();
                return Box::pin(std::future::pending());
            }
            Some("tools/call") if asked["params"]["name"] == "tell" => {
                answer["result"] = json!({ "content": [] });
                let told = told().into_iter().chain([answer]);
                let told: Vec<_> = told.map(|message| event(&message)).collect();
                return Box::pin(async move { Ok(streamed(stream::iter(told).boxed())) });
            }
            Some("tools/call") if asked["params"]["name"] == "log" => {
                self.say(session.unwrap(), told().remove(0));
                answer["result"] = json!({ "content": [] });
            }
            Some("tools/call") => answer["result"] = json!({ "content": [], "session": session }),
            Some("resources/subscribe") => answer["result"] = json!({}),
            None if asked["id"] == QUESTION => self.refused.notify_one(),
            _ => answer["error"] = json!({ "code": -32601, "message": "what?" }),
        }
        let sending = Sending {
            status: StatusCode::OK,
            headers: begun,
            body: stream::iter([Ok(Bytes::from(answer.to_string()))]).boxed(),
        };
        Box::pin(async move { Ok(sending) })
    }
}

fn notification(what: &str, params: Value) -> Value {
    let method = format!("notifications/{what}");
    json!({ "jsonrpc": "2.0", "method": method, "params": params })
}

/// What it tells before it answers.
fn told() -> Vec<Value> {
    let logs = ["info", "warning", "error"];
    let logs = logs.map(|level| notification("message", json!({ "level": level, "data": "" })));
    let updated = notification("resources/updated", json!({ "uri": "file:///x" }));
    let changed = notification("tools/list_changed", json!({}));
    logs.into_iter().chain([updated, changed]).collect()
}

fn question() -> Value {
    json!({ "jsonrpc": "2.0", "id": QUESTION, "method": "roots/list" })
}

fn talker() -> (Arc<Talker>, Remote) {
    let server = Arc::new(Talker::default());
    let http = Arc::clone(&server) as Arc<dyn Http>;
    (server, Remote::new(Arc::new(HttpWire::new(http))))
}

/// A call of a client of 2026-07-28 that can be asked and wants the whole log.
fn modern(remote: &Remote, user: &str, tool: &str) -> Events {
    logged(remote, user, tool, Some("debug"))
}

/// Such a call with the log from this level on.
fn logged(remote: &Remote, user: &str, tool: &str, level: Option<&str>) -> Events {
    remote.answer(Ask {
        method: "tools/call".into(),
        params: Object::of(&json!({ "name": tool })),
        client: Client {
            capabilities: Object::of(&json!({ "roots": {} })),
            log_level: level.and_then(|level| serde_json::value::to_raw_value(level).ok()),
            session: user.to_owned(),
            hears_in_calls: true,
            ..Client::default()
        },
        ..Ask::default()
    })
}

/// The session in which such a call is answered, of which nothing else comes.
async fn session_of(remote: &Remote, user: &str) -> Value {
    match modern(remote, user, "look").next().await {
        Some(Event::End(Ok(result))) => result.read("session").unwrap(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_question_about_a_call_that_was_given_up_reaches_no_other() {
    let (server, remote) = talker();
    let mut given_up = modern(&remote, "user/ada/", "wait");
    tokio::select! {
        event = given_up.next() => panic!("{event:?}"),
        () = server.called.notified() => {}
    }
    assert_eq!(session_of(&remote, "user/ada/").await, 1, "meanwhile");
    drop(given_up);
    server.say(0, question());
    assert_eq!(session_of(&remote, "user/ada/").await, 1, "afterwards");
}

#[tokio::test]
async fn what_a_server_says_after_its_answer_reaches_no_other_call() {
    let (server, remote) = talker();
    assert_eq!(session_of(&remote, "user/ada/").await, 0);
    let log = json!({ "level": "error", "data": "a secret" });
    server.say(0, notification("message", log));
    server.is_heard(0).await;
    assert_eq!(session_of(&remote, "user/ada/").await, 0, "it is kept");
    for session in 1..=2 {
        assert_eq!(session_of(&remote, "/").await, session, "of the anonymous");
    }
}

#[tokio::test]
async fn a_call_is_told_what_its_client_wants_of_the_log_and_nothing_that_is_subscribed_to() {
    let (_, remote) = talker();
    for (wanted, expected) in [
        (None, ""),
        (Some("error"), "error"),
        (Some("notice"), "warning error"),
    ] {
        let mut events = logged(&remote, "user/ada/", "tell", wanted);
        let mut levels = Vec::new();
        while let Some(Event::Notification { method, params }) = events.next().await {
            levels.push(params.text("level").unwrap_or(method));
        }
        assert_eq!(levels.join(" "), expected, "{wanted:?}");
    }
}

#[tokio::test]
async fn the_last_line_of_the_log_comes_before_the_answer_that_is_read_first() {
    let (_, remote) = talker();
    let events = modern(&remote, "user/ada/", "log").count().await;
    assert_eq!(events, 2);
}

#[tokio::test]
async fn no_session_is_left_at_a_server_that_is_used_no_more() {
    let (server, remote) = talker();
    for (session, user) in ["user/ada/", "user/bob/"].into_iter().enumerate() {
        assert_eq!(session_of(&remote, user).await, session);
    }
    // Nor one whose question nobody has answered.
    let mut unanswered = modern(&remote, "user/eve/", "wait");
    let asking = async {
        server.called.notified().await;
        server.say(2, question());
    };
    let (asked, ()) = tokio::join!(unanswered.next(), asking);
    assert!(matches!(asked, Some(Event::End(Ok(_)))));
    remote.close().await;
    assert_eq!(server.ended.load(Ordering::SeqCst), 3);
}

#[tokio::test]
async fn a_list_has_changed_where_a_server_says_so_to_one_caller_alone() {
    let (server, remote) = talker();
    let changed = || Box::pin(remote.lists_changed());
    // Of a client that can do nothing and wants no log.
    let call = Ask {
        method: "tools/call".into(),
        params: Object::of(&json!({ "name": "look" })),
        client: Client {
            hears_in_calls: true,
            ..Client::default()
        },
        ..Ask::default()
    };
    let answered = remote.answer(call).next().await;
    assert!(matches!(answered, Some(Event::End(Ok(_)))));
    let mut beside = changed();
    assert!(beside.as_mut().now_or_never().is_none());
    server.say(0, notification("tools/list_changed", json!({})));
    server.is_heard(0).await;
    assert!(beside.now_or_never().is_some(), "beside an answer");

    let mut within = changed();
    assert!(within.as_mut().now_or_never().is_none());
    let events = modern(&remote, "user/ada/", "tell");
    assert!(events.count().await > 0);
    assert!(within.now_or_never().is_some(), "within an answer");
}

#[tokio::test]
async fn who_listens_hears_once_of_a_list_in_whichever_sessions_that_is_said() {
    let (server, remote) = talker();
    assert_eq!(session_of(&remote, "user/ada/").await, 0);
    let wanted = json!({ "toolsListChanged": true, "promptsListChanged": true });
    let mut heard = remote.answer(Ask {
        method: "subscriptions/listen".into(),
        params: Object::of(&json!({ "notifications": wanted })),
        ..Ask::default()
    });
    let mut next = async || match heard.next().await {
        Some(Event::Notification { method, .. }) => method,
        other => panic!("{other:?}"),
    };
    assert_eq!(next().await, "notifications/subscriptions/acknowledged");
    for (list, sessions) in [("tools", 0..1), ("prompts", 0..2), ("tools", 1..2)] {
        let changed = notification(&format!("{list}/list_changed"), json!({}));
        for session in sessions {
            server.say(session, notification("resources/list_changed", json!({})));
            server.say(session, changed.clone());
        }
        assert_eq!(changed["method"], next().await);
    }
}

#[tokio::test]
async fn an_older_client_watches_in_the_session_of_its_calls() {
    let (server, remote) = talker();
    let wanted = json!({ "notifications": { "resourceSubscriptions": ["file:///x"] } });
    let mut heard = remote.answer(Ask {
        method: "subscriptions/listen".into(),
        params: Object::of(&wanted),
        client: Client {
            is_legacy: true,
            hears_in_calls: true,
            ..Client::default()
        },
        ..Ask::default()
    });
    let mut next = async || match heard.next().await {
        Some(Event::Notification { method, .. }) => method,
        other => panic!("{other:?}"),
    };
    assert_eq!(next().await, "notifications/subscriptions/acknowledged");
    // The call still hears the log, on the one stream that the session has.
    let mut call = events(&remote, &json!({}), &json!({ "name": "log" }));
    assert!(matches!(
        call.next().await,
        Some(Event::Notification { .. })
    ));
    assert_eq!(server.lines.lock().unwrap().len(), 1);
    server.say(
        0,
        notification("resources/updated", json!({ "uri": "file:///x" })),
    );
    assert_eq!(next().await, "notifications/resources/updated");
}

//! Handles one request of a session.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt};
use http::StatusCode;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::session::{Handler, Session, Subscription, Subscriptions};
use crate::ask::{self, Ask, Event, INPUT_REQUIRED, RESULT_TYPE};
use crate::backoff::Backoff;
use crate::fault::{self, Fault};
use crate::message::{self, Id};
use crate::modern::{self, ACKNOWLEDGED, LISTEN};
use crate::object::Object;
use crate::reply::ReplyMessage;

/// The maximum number of input rounds per request.
const ROUNDS_MAX: usize = 32;
/// The timeout for client input, long enough for a person to reply.
const INPUT_TIMEOUT: Duration = Duration::from_secs(600);
/// The delay before retrying a request without input, and before resubscribing.
const PAUSE: Duration = Duration::from_millis(200);
/// How long `resources/subscribe` waits for the service's acknowledgement.
const ACK_TIMEOUT: Duration = Duration::from_secs(5);
/// Messages buffered for a slow client before backpressure applies.
const BUFFER: usize = 16;

/// Handles a request. Work continues after a disconnect, because legacy clients cancel explicitly.
pub(super) fn pieces(
    session: Arc<Session>,
    id: Id,
    method: String,
    params: Object,
    handler: Handler,
) -> BoxStream<'static, ReplyMessage> {
    if let Some(outcome) = handle_locally(&session, &method, &params) {
        return stream::iter([last(&id, &outcome)]).boxed();
    }
    let (sender, receiver) = mpsc::channel(BUFFER);
    let cancelled = session.run(&id);
    tokio::spawn(async move {
        let ask = Ask {
            method,
            params,
            client: session.client(),
            mirrored: Vec::new(),
        };
        let working = async {
            match ask.method.as_str() {
                "resources/subscribe" => watch(&session, &ask.params, true).await,
                "resources/unsubscribe" => watch(&session, &ask.params, false).await,
                _ => work(&session, ask, handler, &sender).await,
            }
        };
        tokio::select! {
            outcome = working => {
                let _ = sender.send(last(&id, &outcome)).await;
            }
            // A cancelled request gets no response.
            _ = cancelled => {}
        }
    });
    received(receiver)
}

fn received(receiver: mpsc::Receiver<ReplyMessage>) -> BoxStream<'static, ReplyMessage> {
    stream::unfold(receiver, |mut receiver| async move {
        Some((receiver.recv().await?, receiver))
    })
    .boxed()
}

/// Handles the methods that need no service.
fn handle_locally(
    session: &Session,
    method: &str,
    params: &Object,
) -> Option<Result<Object, Fault>> {
    Some(match method {
        "ping" => Ok(Object::default()),
        "logging/setLevel" => match params.get("level") {
            Some(requested) => ask::level(requested).map(|level| {
                session.state.set_log_level(level);
                Object::default()
            }),
            None => Err(Fault::params("`level` is missing")),
        },
        // These exist only in the modern revision.
        "server/discover" | LISTEN => Err(Fault::method(method)),
        method if method.starts_with("tasks/") => Err(Fault::method(method)),
        _ => return None,
    })
}

/// Subscribes to or unsubscribes from a resource. If the client has a notification stream, waits
/// until the subscription is active or rejected.
async fn watch(session: &Session, params: &Object, on: bool) -> Result<Object, Fault> {
    let uri = params.text("uri");
    let uri = uri.ok_or_else(|| Fault::params("`uri` is missing"))?;
    let changes = session.watch(uri.clone(), on).ok_or_else(|| {
        Fault::params("`uri` is too long, or this session has too many subscriptions")
    })?;
    if !session.listens() {
        return Ok(Object::default());
    }
    match refusal(session, changes, &uri).await {
        Some(why) if on => {
            session.forget(&uri);
            Err(why)
        }
        _ => Ok(Object::default()),
    }
}

/// Waits for the acknowledgement of subscription revision `changes`. Returns the error if `uri`
/// was rejected.
async fn refusal(session: &Session, changes: u64, uri: &str) -> Option<Fault> {
    let mut acknowledgements = session.acknowledged.subscribe();
    let latest = acknowledgements.wait_for(|acknowledged| {
        let acknowledged = acknowledged.as_ref();
        acknowledged.is_some_and(|acknowledged| acknowledged.changes >= changes)
    });
    let acknowledged = timeout(ACK_TIMEOUT, latest).await.ok()?.ok()?;
    match &acknowledged.as_ref()?.agreed {
        Err(fault) => Some(fault.clone()),
        Ok(agreed) if agreed.iter().any(|agreed| agreed == uri) => None,
        Ok(_) => {
            let message = "this resource does not support subscriptions";
            Some(Fault::params(message).data(&serde_json::json!({ "uri": uri })))
        }
    }
}

async fn work(
    session: &Session,
    mut ask: Ask,
    mut handler: Handler,
    sender: &mpsc::Sender<ReplyMessage>,
) -> Result<Object, Fault> {
    for _ in 0..ROUNDS_MAX {
        let mut events = handler.service.answer(ask.clone());
        let mut result = loop {
            match events.next().await {
                Some(Event::Opened) => {}
                Some(Event::Notification { method, params }) => {
                    let _ = sender
                        .send(ReplyMessage::Message(message::request(
                            None, &method, &params,
                        )))
                        .await;
                }
                // A server has lost its session. The status tells the client to start over.
                Some(Event::End(Err(fault)))
                    if fault.code == fault::SESSION_LOST && session.state.has_ended() =>
                {
                    session.close_streams();
                    return Err(Fault::session_lost());
                }
                Some(Event::End(outcome)) => {
                    break outcome.map_err(|fault| to_legacy_fault(&ask.method, fault))?;
                }
                None => {
                    return Err(Fault::new(
                        fault::INTERNAL,
                        "the response ended unexpectedly",
                    ));
                }
            }
        };
        if !requires_input(&result) {
            for name in [RESULT_TYPE, "ttlMs", "cacheScope"] {
                result.remove(name);
            }
            // Legacy revisions allow only an object here.
            let structured = result.get("structuredContent");
            if structured.is_some_and(|structured| !structured.get().starts_with('{')) {
                result.remove("structuredContent");
            }
            if ask.method == "tools/list" {
                drop_non_object_output_schemas(&mut result);
            }
            return Ok(result);
        }
        add_client_input(session, &mut ask, result, sender).await?;
        // The client may have sent a fresh token with its input.
        handler.renew(session);
    }
    let message = format!("the request still required input after {ROUNDS_MAX} rounds");
    Err(Fault::new(fault::INTERNAL, message))
}

/// Removes non-object output schemas, because legacy clients reject a list that has one.
fn drop_non_object_output_schemas(listed: &mut Object) {
    let mut tools: Vec<Object> = listed.read("tools").unwrap_or_default();
    let is_other =
        |tool: &&mut Object| tool.object("outputSchema").text("type").as_deref() != Some("object");
    let others = tools.iter_mut().filter(is_other);
    if others
        .filter_map(|tool| tool.remove("outputSchema"))
        .count()
        > 0
    {
        listed.set("tools", &tools);
    }
}

fn requires_input(result: &Object) -> bool {
    result.text(RESULT_TYPE).as_deref() == Some(INPUT_REQUIRED)
}

/// Collects the input that the service requires and adds it to the request.
async fn add_client_input(
    session: &Session,
    ask: &mut Ask,
    mut input_required: Object,
    sender: &mpsc::Sender<ReplyMessage>,
) -> Result<(), Fault> {
    let requests = input_required.object("inputRequests");
    if requests.is_empty() {
        tokio::time::sleep(PAUSE).await;
        ask.params.remove("inputResponses");
    } else {
        let responses = gather(session, &requests, sender).await?;
        ask.params.set("inputResponses", &responses);
    }
    match input_required.remove("requestState") {
        Some(state) => ask.params.set("requestState", &state),
        None => drop(ask.params.remove("requestState")),
    }
    Ok(())
}

/// Sends all input requests to the client, then waits for every response.
async fn gather(
    session: &Session,
    requests: &Object,
    sender: &mpsc::Sender<ReplyMessage>,
) -> Result<Object, Fault> {
    let mut waiting = Vec::new();
    for (key, request) in requests.iter() {
        let request: Object = serde_json::from_str(request.get())
            .map_err(|_| Fault::new(fault::INTERNAL, "the server sent an invalid input request"))?;
        let method = request.text("method").unwrap_or_default();
        let params = request.object("params");
        let (id, answer) = session
            .ask()
            .ok_or_else(|| Fault::new(fault::INTERNAL, "cannot send a request to the client"))?;
        let piece = ReplyMessage::Message(message::request(Some(&id), &method, &params));
        if sender.send(piece).await.is_err() {
            return Err(Fault::new(fault::INTERNAL, "the client disconnected"));
        }
        waiting.push((key.to_owned(), answer));
    }
    let mut responses = Object::default();
    for (key, answer) in waiting {
        responses.set(&key, &answer_of(answer, sender).await?);
    }
    Ok(responses)
}

async fn answer_of(
    answer: oneshot::Receiver<Result<Object, Fault>>,
    sender: &mpsc::Sender<ReplyMessage>,
) -> Result<Object, Fault> {
    let gone = || Fault::new(fault::INTERNAL, "the client disconnected");
    tokio::select! {
        answered = timeout(INPUT_TIMEOUT, answer) => match answered {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(gone()),
            Err(_) => Err(Fault::new(fault::INTERNAL, "timed out waiting for the client")),
        },
        () = sender.closed() => Err(gone()),
    }
}

/// Maps a missing resource to its legacy error code.
fn to_legacy_fault(method: &str, mut fault: Fault) -> Fault {
    let is_about_uri = fault
        .data
        .as_ref()
        .is_some_and(|data| data.get().contains("\"uri\""));
    if method == "resources/read" && fault.code == fault::INVALID_PARAMS && is_about_uri {
        fault.code = fault::RESOURCE_NOT_FOUND;
    }
    fault
}

fn last(id: &Id, outcome: &Result<Object, Fault>) -> ReplyMessage {
    // Before 2026-07-28, JSON-RPC errors use HTTP 200.
    let status = match outcome {
        Err(fault) => fault.status.unwrap_or(StatusCode::OK),
        Ok(_) => StatusCode::OK,
    };
    ReplyMessage::Last(status, message::response(Some(id), outcome))
}

/// Streams the session's change notifications until it ends.
pub(super) fn changes(session: Arc<Session>) -> BoxStream<'static, ReplyMessage> {
    let (sender, receiver) = mpsc::channel(BUFFER);
    // Subscribe before spawning, so the next request already sees the stream as open.
    let mut ended = session.ended.subscribe();
    tokio::spawn(async move {
        tokio::select! {
            () = listen(&session, &sender) => {}
            _ = ended.wait_for(|ended| *ended) => {}
            () = sender.closed() => {}
        }
    });
    received(receiver)
}

async fn listen(session: &Session, sender: &mpsc::Sender<ReplyMessage>) {
    let mut watched = session.watched.subscribe();
    let mut backoff = Backoff::new();
    loop {
        session.acknowledged.send_replace(None);
        let Subscriptions { uris, changes } = watched.borrow_and_update().clone();
        let requested = serde_json::json!({
            "toolsListChanged": true,
            "promptsListChanged": true,
            "resourcesListChanged": true,
            "resourceSubscriptions": uris,
        });
        let mut params = Object::default();
        params.set("notifications", &requested);
        let ask = Ask {
            method: LISTEN.to_owned(),
            params,
            client: session.client(),
            mirrored: Vec::new(),
        };
        let following = async {
            let is_authenticated = follow(session, ask, changes, sender).await;
            let continues = is_authenticated && !session.state.has_ended();
            if continues {
                backoff.wait().await;
            }
            continues
        };
        tokio::select! {
                    continues = following => if continues { continue; } else {
        // The client must reconnect with a fresh token, or start a new session.
        return;
        },
                    changed = watched.changed() => if changed.is_err() {
                        return;
                    }
                }
        // Debounces bursts of subscriptions, and lets a server that allows one stream per
        // session notice that the old one closed.
        tokio::time::sleep(PAUSE).await;
    }
}

/// Forwards the service's notifications and input requests to the client. Returns false when the
/// caller's token is no longer valid.
async fn follow(
    session: &Session,
    mut ask: Ask,
    changes: u64,
    sender: &mpsc::Sender<ReplyMessage>,
) -> bool {
    let acknowledged = |agreed| {
        session
            .acknowledged
            .send_replace(Some(Subscription { changes, agreed }))
    };
    'anew: loop {
        let service = session.service();
        let mut events = service.answer(ask.clone());
        let input_required = loop {
            match events.next().await {
                Some(Event::Opened) => {}
                Some(Event::Notification { method, params }) if method == ACKNOWLEDGED => {
                    acknowledged(Ok(modern::agreed(&params)));
                }
                Some(Event::Notification { method, params }) => {
                    session.touch();
                    let piece = ReplyMessage::Message(message::request(None, &method, &params));
                    if sender.send(piece).await.is_err() {
                        return true;
                    }
                }
                Some(Event::End(Ok(result))) if requires_input(&result) => break result,
                // The client may have sent a fresh token since.
                Some(Event::End(Err(fault))) if fault.is_unauthenticated() => {
                    if Arc::ptr_eq(&service, &session.service()) {
                        return false;
                    } else {
                        continue 'anew;
                    }
                }
                Some(Event::End(Err(fault))) if session.acknowledged.borrow().is_none() => {
                    acknowledged(Err(fault));
                    return true;
                }
                Some(Event::End(_)) | None => return true,
            }
        };
        if add_client_input(session, &mut ask, input_required, sender)
            .await
            .is_err()
        {
            return true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_non_object_output_schema_is_dropped() {
        let tool = |kind: &str| json!({ "name": kind, "outputSchema": { "type": kind } });
        let mut listed = Object::of(&json!({ "tools": [tool("object"), tool("array")] }));
        drop_non_object_output_schemas(&mut listed);
        let expected = json!([tool("object"), { "name": "array" }]);
        assert_eq!(listed.read("tools"), Some(expected));
    }
}

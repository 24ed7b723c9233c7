//! Handles one request of a session.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt};
use http::StatusCode;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::session::{Session, Subscription, Subscriptions};
use crate::ask::{self, Ask, Event, INPUT_REQUIRED, RESULT_TYPE, Service};
use crate::backoff::Backoff;
use crate::fault::{self, Fault};
use crate::message::{self, Id};
use crate::modern::{self, ACKNOWLEDGED, LISTEN};
use crate::object::Object;
use crate::reply::Piece;

/// How often one request may want to know more.
const ROUNDS_MAX: usize = 32;
/// How long a client has to answer: people do.
const PATIENCE: Duration = Duration::from_secs(600);
/// Before a request is repeated that was to be repeated without answers, and before a
/// service is listened to for something else.
const PAUSE: Duration = Duration::from_millis(200);
/// How long a client waits, at most, for what it watches to be listened to.
const HEARD_WITHIN: Duration = Duration::from_secs(5);
/// Messages that wait for a client that reads slowly; then the service waits too.
const AHEAD: usize = 16;

/// Answers a request. What is begun is finished though the client hangs up: it cancels in
/// so many words, and until it does, it may want that done.
pub(super) fn pieces(
    session: Arc<Session>,
    id: Id,
    method: String,
    params: Object,
    service: Arc<dyn Service>,
) -> BoxStream<'static, Piece> {
    if let Some(outcome) = own(&session, &method, &params) {
        return stream::iter([last(&id, &outcome)]).boxed();
    }
    let (to, from) = mpsc::channel(AHEAD);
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
                _ => work(&session, ask, service, &to).await,
            }
        };
        tokio::select! {
            outcome = working => {
                let _ = to.send(last(&id, &outcome)).await;
            }
            // Whoever cancelled wants no answer.
            _ = cancelled => {}
        }
    });
    received(from)
}

fn received(from: mpsc::Receiver<Piece>) -> BoxStream<'static, Piece> {
    stream::unfold(
        from,
        |mut from| async move { Some((from.recv().await?, from)) },
    )
    .boxed()
}

/// What concerns the session alone.
fn own(session: &Session, method: &str, params: &Object) -> Option<Result<Object, Fault>> {
    Some(match method {
        "ping" => Ok(Object::default()),
        "logging/setLevel" => match params.get("level") {
            Some(wanted) => ask::level(wanted).map(|level| {
                session.set_level(level);
                Object::default()
            }),
            None => Err(Fault::params("`level` is missing")),
        },
        // Of the revision that has no sessions.
        "server/discover" | LISTEN => Err(Fault::method(method)),
        method if method.starts_with("tasks/") => Err(Fault::method(method)),
        _ => return None,
    })
}

/// Begins or ends to watch a resource. A client that listens is answered once it is told of all
/// changes from then on, or learns why it is not.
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

/// Waits until the service is listened to for what is watched after so many changes; why it tells
/// nothing of a resource, if so.
async fn refusal(session: &Session, changes: u64, uri: &str) -> Option<Fault> {
    let mut hearing = session.heard.subscribe();
    let latest = hearing.wait_for(|heard| {
        let heard = heard.as_ref();
        heard.is_some_and(|heard| heard.changes >= changes)
    });
    let heard = timeout(HEARD_WITHIN, latest).await.ok()?.ok()?;
    match &heard.as_ref()?.agreed {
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
    mut service: Arc<dyn Service>,
    to: &mpsc::Sender<Piece>,
) -> Result<Object, Fault> {
    for _ in 0..ROUNDS_MAX {
        let mut events = service.answer(ask.clone());
        let mut result = loop {
            match events.next().await {
                Some(Event::Opened) => {}
                Some(Event::Notification { method, params }) => {
                    let _ = to
                        .send(Piece::Message(message::request(None, &method, &params)))
                        .await;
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
        if !is_question(&result) {
            for name in [RESULT_TYPE, "ttlMs", "cacheScope"] {
                result.remove(name);
            }
            // Any JSON now, and an object before.
            let structured = result.get("structuredContent");
            if structured.is_some_and(|structured| !structured.get().starts_with('{')) {
                result.remove("structuredContent");
            }
            if ask.method == "tools/list" {
                without_other_outputs(&mut result);
            }
            return Ok(result);
        }
        complete(session, &mut ask, result, to).await?;
        // Whoever has thought about it for long has shown another token with the answer.
        service = session.service();
    }
    let message = format!("the request still required input after {ROUNDS_MAX} rounds");
    Err(Fault::new(fault::INTERNAL, message))
}

/// Takes the schemas off tools whose structured content is no object: clients of these revisions
/// refuse a list with one.
fn without_other_outputs(listed: &mut Object) {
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

fn is_question(result: &Object) -> bool {
    result.text(RESULT_TYPE).as_deref() == Some(INPUT_REQUIRED)
}

/// Puts into a request what the service wanted to know before it goes on.
async fn complete(
    session: &Session,
    ask: &mut Ask,
    mut question: Object,
    to: &mpsc::Sender<Piece>,
) -> Result<(), Fault> {
    let requests = question.object("inputRequests");
    if requests.is_empty() {
        tokio::time::sleep(PAUSE).await;
        ask.params.remove("inputResponses");
    } else {
        let responses = gather(session, &requests, to).await?;
        ask.params.set("inputResponses", &responses);
    }
    match question.remove("requestState") {
        Some(state) => ask.params.set("requestState", &state),
        None => drop(ask.params.remove("requestState")),
    }
    Ok(())
}

/// Asks the client all of it at once, and waits for all.
async fn gather(
    session: &Session,
    requests: &Object,
    to: &mpsc::Sender<Piece>,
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
        let asked = Piece::Message(message::request(Some(&id), &method, &params));
        if to.send(asked).await.is_err() {
            return Err(Fault::new(fault::INTERNAL, "the client disconnected"));
        }
        waiting.push((key.to_owned(), answer));
    }
    let mut responses = Object::default();
    for (key, answer) in waiting {
        responses.set(&key, &answer_of(answer, to).await?);
    }
    Ok(responses)
}

async fn answer_of(
    answer: oneshot::Receiver<Result<Object, Fault>>,
    to: &mpsc::Sender<Piece>,
) -> Result<Object, Fault> {
    let gone = || Fault::new(fault::INTERNAL, "the client disconnected");
    tokio::select! {
        answered = timeout(PATIENCE, answer) => match answered {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(gone()),
            Err(_) => Err(Fault::new(fault::INTERNAL, "timed out waiting for the client")),
        },
        () = to.closed() => Err(gone()),
    }
}

/// The code that a resource that is not there had in earlier revisions.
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

fn last(id: &Id, outcome: &Result<Object, Fault>) -> Piece {
    // Before 2026-07-28 errors of JSON-RPC are answers like any other.
    let status = match outcome {
        Err(fault) => fault.status.unwrap_or(StatusCode::OK),
        Ok(_) => StatusCode::OK,
    };
    Piece::Last(status, message::response(Some(id), outcome))
}

/// What changes, as far as the session watches it, until it ends.
pub(super) fn changes(session: Arc<Session>) -> BoxStream<'static, Piece> {
    let (to, from) = mpsc::channel(AHEAD);
    // From now on it listens, whatever it asks for next.
    let mut ended = session.ended.subscribe();
    tokio::spawn(async move {
        tokio::select! {
            () = listen(&session, &to) => {}
            _ = ended.wait_for(|ended| *ended) => {}
            () = to.closed() => {}
        }
    });
    received(from)
}

async fn listen(session: &Session, to: &mpsc::Sender<Piece>) {
    let mut watched = session.watched.subscribe();
    let mut backoff = Backoff::new();
    loop {
        session.heard.send_replace(None);
        let Subscriptions { uris, changes } = watched.borrow_and_update().clone();
        let wanted = serde_json::json!({
            "toolsListChanged": true,
            "promptsListChanged": true,
            "resourcesListChanged": true,
            "resourceSubscriptions": uris,
        });
        let mut params = Object::default();
        params.set("notifications", &wanted);
        let ask = Ask {
            method: LISTEN.to_owned(),
            params,
            client: session.client(),
            mirrored: Vec::new(),
        };
        let following = async {
            let is_known = follow(session, ask, changes, to).await;
            if is_known {
                backoff.wait().await;
            }
            is_known
        };
        tokio::select! {
            is_known = following => match is_known {
                true => continue,
                // The client comes again, with another token.
                false => return,
            },
            changed = watched.changed() => if changed.is_err() {
                return;
            }
        }
        // Many are named one after the other; and a server that has one such stream for a
        // session must have noticed that this one has ended.
        tokio::time::sleep(PAUSE).await;
    }
}

/// Tells the client what the service tells, and asks it what that asks. False when the mesh does
/// not know the caller any more by what it has shown.
async fn follow(session: &Session, mut ask: Ask, changes: u64, to: &mpsc::Sender<Piece>) -> bool {
    let heard = |agreed| {
        session
            .heard
            .send_replace(Some(Subscription { changes, agreed }))
    };
    'anew: loop {
        let service = session.service();
        let mut events = service.answer(ask.clone());
        let question = loop {
            match events.next().await {
                Some(Event::Opened) => {}
                Some(Event::Notification { method, params }) if method == ACKNOWLEDGED => {
                    heard(Ok(modern::agreed(&params)));
                }
                Some(Event::Notification { method, params }) => {
                    session.touch();
                    let piece = Piece::Message(message::request(None, &method, &params));
                    if to.send(piece).await.is_err() {
                        return true;
                    }
                }
                Some(Event::End(Ok(result))) if is_question(&result) => break result,
                // The client may have shown another token since.
                Some(Event::End(Err(fault))) if fault.is_unauthenticated() => {
                    match Arc::ptr_eq(&service, &session.service()) {
                        true => return false,
                        false => continue 'anew,
                    }
                }
                Some(Event::End(Err(fault))) if session.heard.borrow().is_none() => {
                    heard(Err(fault));
                    return true;
                }
                Some(Event::End(_)) | None => return true,
            }
        };
        if complete(session, &mut ask, question, to).await.is_err() {
            return true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_tool_whose_output_is_no_object_is_listed_without_its_schema() {
        let tool = |kind: &str| json!({ "name": kind, "outputSchema": { "type": kind } });
        let mut listed = Object::of(&json!({ "tools": [tool("object"), tool("array")] }));
        without_other_outputs(&mut listed);
        let expected = json!([tool("object"), { "name": "array" }]);
        assert_eq!(listed.read("tools"), Some(expected));
    }
}

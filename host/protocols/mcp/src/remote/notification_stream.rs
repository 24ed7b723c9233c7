//! The standalone notification stream of a legacy session. Over HTTP it stays open from the
//! first call that needs it, because a server may be slow to notice a closed stream and accepts
//! no second one until then. It is also drained between calls, so that no call receives stale
//! notifications.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, PollNext, StreamExt};
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::list_changes::ListChanges;
use super::pending_request::input_request;
use super::session::Session;
use super::{Outgoing, Received, Server, Wire, send_detached};
use crate::ask::Client;
use crate::fault::Fault;
use crate::message::UPDATED;
use crate::message::{self, Message};
use crate::object::Object;

/// How long a call waits for the stream to open. Some servers send no headers before the first
/// event.
const OPEN_TIMEOUT: Duration = Duration::from_millis(200);
/// How long a response is delayed for log messages. Many servers log just before they respond, and
/// the two connections can be read in either order.
pub(super) const LOG_GRACE: Duration = Duration::from_millis(10);
/// Messages buffered for a slow client before backpressure applies.
const BUFFER: usize = 16;

pub(super) type Messages = BoxStream<'static, Result<Message, Fault>>;
type Sending = BoxFuture<'static, Result<Received, Fault>>;
type Calls = Mutex<Vec<mpsc::Sender<Message>>>;

/// The stream's reader task and its receivers.
#[derive(Default)]
pub(super) struct NotificationStream {
    /// The reader task; ends with the stream or the session.
    reading: tokio::sync::Mutex<JoinSet<()>>,
    calls: Arc<Calls>,
    /// Subscribers that receive resource updates instead of the calls.
    watchers: Arc<Calls>,
    /// Subscribers that receive only list changes. Each gets all of them.
    list_watchers: Arc<Calls>,
}

/// Registers a receiver for future messages.
fn subscribe(calls: &Calls) -> Messages {
    let (sender, mut receiver) = mpsc::channel(BUFFER);
    let mut calls = calls.lock();
    calls.retain(|call| !call.is_closed());
    calls.push(sender);
    let subscribe = stream::poll_fn(move |context| receiver.poll_recv(context));
    subscribe.map(Ok).boxed()
}

/// Streams only resource updates, or only list changes if the subscription's `filter` has no
/// resources. The client's calls receive the other messages. The status shows whether the server
/// still knows the session.
pub(super) async fn updates(
    server: &Server,
    session: &Session,
    filter: &Object,
) -> Result<(StatusCode, Messages), Fault> {
    let id = server.id()?;
    let ping = server.wire.send(Outgoing {
        body: Some(message::request(Some(&id), "ping", &Object::default())),
        id: Some(id),
        headers: session.headers(),
        ..Outgoing::default()
    });
    let status = ping.await?.status;
    let uris: Vec<String> = filter.read("resourceSubscriptions").unwrap_or_default();
    let updates = subscribe(if uris.is_empty() {
        &session.standalone.list_watchers
    } else {
        &session.standalone.watchers
    });
    open(server, session).await;
    Ok((status, updates))
}

/// Like [`updates`], but streams every message, for a client that has the stream to itself.
pub(super) async fn whole(
    server: &Server,
    session: &Session,
    client: &Client,
) -> Result<(StatusCode, Messages), Fault> {
    // Only a legacy client takes requests on its stream.
    let capabilities = client.is_legacy.then(|| client.capabilities.clone());
    let received = server.wire.send(Outgoing {
        headers: session.headers(),
        capabilities: capabilities.unwrap_or_default(),
        ..Outgoing::default()
    });
    let Received {
        status, messages, ..
    } = received.await?;
    // A server without a notification stream still keeps the subscription open.
    let notifications = if status.is_success() {
        messages
    } else {
        stream::pending().boxed()
    };
    Ok((status, notifications))
}

/// Merges a call's response with the standalone stream. Stream messages may arrive first, since the
/// server may wait for client input before responding. `grace` delays the response for late ones.
pub(super) async fn with(
    server: &Server,
    session: &Session,
    mut sending: Sending,
    grace: Duration,
) -> Result<Received, Fault> {
    open(server, session).await;
    let mut standalone = subscribe(&session.standalone.calls);
    tokio::select! {
        received = &mut sending => {
            let received = received?;
            let messages = merge(standalone, received.messages, grace);
            Ok(Received { messages, ..received })
        }
        Some(first) = standalone.next() => {
            let rest = merge(standalone, flatten_response(sending), grace);
            Ok(Received {
                status: StatusCode::OK,
                session: None,
                streams: true,
                messages: stream::iter([first]).chain(rest).boxed(),
            })
        }
    }
}

/// Merges both streams. The standalone one has priority, because nothing is read after the response.
fn merge(standalone: Messages, answer: Messages, grace: Duration) -> Messages {
    let answer = answer.then(move |message| async move {
        if !grace.is_zero() && matches!(message, Ok(Message::Response { .. })) {
            sleep(grace).await;
        }
        message
    });
    stream::select_with_strategy(standalone, answer, |_: &mut ()| PollNext::Left).boxed()
}

async fn open(server: &Server, session: &Session) {
    let mut reading = session.standalone.reading.lock().await;
    while reading.try_join_next().is_some() {}
    if !reading.is_empty() {
        return;
    }
    let mut opening = server.wire.send(Outgoing {
        headers: session.headers(),
        ..Outgoing::default()
    });
    let opened = timeout(OPEN_TIMEOUT, &mut opening).await;
    let messages = match opened {
        Ok(Ok(received)) if received.streams => received.messages,
        // The server has no such stream, so do not ask again.
        Ok(_) => stream::pending().boxed(),
        Err(_) => flatten_response(opening),
    };
    let wire = Arc::clone(&server.wire);
    let headers = session.headers();
    let NotificationStream {
        calls, watchers, ..
    } = &session.standalone;
    let calls = Arc::clone(calls);
    let watchers = Arc::clone(watchers);
    reading.spawn(read(
        messages,
        calls,
        watchers,
        Arc::clone(&session.standalone.list_watchers),
        server.lists.clone(),
        wire,
        headers,
    ));
}

/// Flattens a pending response into its messages.
fn flatten_response(sending: Sending) -> Messages {
    let messages = |received: Result<Received, Fault>| match received {
        Ok(received) => received.messages,
        Err(fault) => stream::iter([Err(fault)]).boxed(),
    };
    stream::once(sending).flat_map(messages).boxed()
}

/// Dispatches messages to calls and subscribers, and records list changes, until the stream ends.
async fn read(
    mut messages: Messages,
    calls: Arc<Calls>,
    watchers: Arc<Calls>,
    list_watchers: Arc<Calls>,
    lists: ListChanges,
    wire: Arc<dyn Wire>,
    headers: HeaderMap,
) {
    while let Some(Ok(message)) = messages.next().await {
        if lists.note(&message) {
            for watcher in list_watchers.lock().iter() {
                // A subscriber with a full queue has changes to read anyway.
                let _ = watcher.try_send(message.clone());
            }
        }
        let unwatched = match &message {
            Message::Notification { method, .. } if method == UPDATED => {
                deliver(&watchers, message).await
            }
            _ => Some(message),
        };
        if let Some(message) = unwatched.filter(is_for_calls)
            && let Some(undelivered) = deliver(&calls, message).await
        {
            refuse(&wire, &headers, undelivered);
        }
    }
    // Closing the channels makes subscribers resubscribe.
    watchers.lock().clear();
    list_watchers.lock().clear();
}

fn is_for_calls(message: &Message) -> bool {
    match message {
        Message::Request { .. } => true,
        Message::Notification { method, .. } => {
            matches!(method.as_str(), "notifications/message" | UPDATED)
        }
        Message::Response { .. } => false,
    }
}

/// Sends a message to the latest open call; all belong to one client. Returns the message if it
/// was not delivered.
async fn deliver(calls: &Calls, message: Message) -> Option<Message> {
    let latest = {
        let calls = calls.lock();
        let mut open = calls.iter().filter(|call| !call.is_closed());
        open.next_back().cloned()
    };
    match latest {
        Some(call) => call
            .send(message)
            .await
            .err()
            .map(|undelivered| undelivered.0),
        None => Some(message),
    }
}

/// Answers a server request that no client can receive, so that the server continues.
fn refuse(wire: &Arc<dyn Wire>, headers: &HeaderMap, message: Message) {
    let Message::Request { id, method, params } = message else {
        return;
    };
    if let Err(outcome) = input_request(&Client::default(), false, &method, params) {
        let refusal = Outgoing {
            body: Some(message::response(Some(&id), &outcome)),
            headers: headers.clone(),
            ..Outgoing::default()
        };
        send_detached(wire, refusal, None);
    }
}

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
use super::pending_request::asked;
use super::session::Session;
use super::{Outgoing, Received, Server, Wire, send_detached};
use crate::ask::Client;
use crate::fault::Fault;
use crate::message::{self, Message};
use crate::object::Object;

/// How long a call waits for that stream to open; some servers say nothing of it before they
/// have something to say.
const OPENS_WITHIN: Duration = Duration::from_millis(200);
/// How long an answer waits for the log. Many servers write a last line and answer at once: the
/// two come by different connections, and either may be read first.
pub(super) const LOG_WITHIN: Duration = Duration::from_millis(10);
/// Messages that wait for a call whose client reads slowly; then the server waits too.
const AHEAD: usize = 16;

/// What tells that a resource has changed.
const UPDATED: &str = "notifications/resources/updated";

pub(super) type Messages = BoxStream<'static, Result<Message, Fault>>;
type Sending = BoxFuture<'static, Result<Received, Fault>>;
type Calls = Mutex<Vec<mpsc::Sender<Message>>>;

/// That stream, and who hears it.
#[derive(Default)]
pub(super) struct NotificationStream {
    /// What reads it; ends with it, and with the session.
    reading: tokio::sync::Mutex<JoinSet<()>>,
    calls: Arc<Calls>,
    /// Who is told of changed resources, in place of calls.
    watchers: Arc<Calls>,
}

/// What is said from now on, for one more of these.
fn heard(calls: &Calls) -> Messages {
    let (to, mut from) = mpsc::channel(AHEAD);
    let mut calls = calls.lock();
    calls.retain(|call| !call.is_closed());
    calls.push(to);
    let heard = stream::poll_fn(move |context| from.poll_recv(context));
    heard.map(Ok).boxed()
}

/// That resources have changed, until the stream ends, for a client whose calls hear the rest; with
/// the status that tells whether the server still knows the session.
pub(super) async fn updates(
    server: &Server,
    session: &Session,
) -> Result<(StatusCode, Messages), Fault> {
    let id = server.id()?;
    let ping = server.wire.send(Outgoing {
        body: Some(message::request(Some(&id), "ping", &Object::default())),
        id: Some(id),
        headers: session.headers(),
        ..Outgoing::default()
    });
    let status = ping.await?.status;
    let updates = heard(&session.beside.watchers);
    open(server, session).await;
    Ok((status, updates))
}

/// The same of the whole stream, for a client that has it to itself.
pub(super) async fn whole(
    server: &Server,
    session: &Session,
) -> Result<(StatusCode, Messages), Fault> {
    let received = server.wire.send(Outgoing {
        headers: session.headers(),
        ..Outgoing::default()
    });
    let Received {
        status, messages, ..
    } = received.await?;
    // A server that tells nothing of its own accord still holds what was asked of it.
    let told = if status.is_success() {
        messages
    } else {
        stream::pending().boxed()
    };
    Ok((status, told))
}

/// The answer to a call, and among its messages what the server says beside it. That may come
/// before the answer begins, which may wait for the client's. For what comes after it there is
/// that `grace`.
pub(super) async fn with(
    server: &Server,
    session: &Session,
    mut sending: Sending,
    grace: Duration,
) -> Result<Received, Fault> {
    open(server, session).await;
    let mut beside = heard(&session.beside.calls);
    tokio::select! {
        received = &mut sending => {
            let received = received?;
            let messages = both(beside, received.messages, grace);
            Ok(Received { messages, ..received })
        }
        Some(first) = beside.next() => {
            let rest = both(beside, later(sending), grace);
            Ok(Received {
                status: StatusCode::OK,
                session: None,
                streams: true,
                messages: stream::iter([first]).chain(rest).boxed(),
            })
        }
    }
}

/// Both; first what is said beside the answer, since nobody hears that after it.
fn both(beside: Messages, answer: Messages, grace: Duration) -> Messages {
    let answer = answer.then(move |message| async move {
        if !grace.is_zero() && matches!(message, Ok(Message::Response { .. })) {
            sleep(grace).await;
        }
        message
    });
    stream::select_with_strategy(beside, answer, |_: &mut ()| PollNext::Left).boxed()
}

async fn open(server: &Server, session: &Session) {
    let mut reading = session.beside.reading.lock().await;
    while reading.try_join_next().is_some() {}
    if !reading.is_empty() {
        return;
    }
    let mut opening = server.wire.send(Outgoing {
        headers: session.headers(),
        ..Outgoing::default()
    });
    let opened = timeout(OPENS_WITHIN, &mut opening).await;
    let messages = match opened {
        Ok(Ok(received)) if received.streams => received.messages,
        // It has none, and is not asked for it again.
        Ok(_) => stream::pending().boxed(),
        Err(_) => later(opening),
    };
    let (wire, headers) = (Arc::clone(&server.wire), session.headers());
    let NotificationStream {
        calls, watchers, ..
    } = &session.beside;
    let to = (
        Arc::clone(calls),
        Arc::clone(watchers),
        server.lists.clone(),
    );
    reading.spawn(read(messages, to, wire, headers));
}

/// The messages of an answer that has not begun.
fn later(sending: Sending) -> Messages {
    let messages = |received: Result<Received, Fault>| match received {
        Ok(received) => received.messages,
        Err(fault) => stream::iter([Err(fault)]).boxed(),
    };
    stream::once(sending).flat_map(messages).boxed()
}

/// Hands on what concerns who calls, and that a list has changed, until the stream ends.
async fn read(
    mut said: Messages,
    (calls, watchers, lists): (Arc<Calls>, Arc<Calls>, ListChanges),
    wire: Arc<dyn Wire>,
    headers: HeaderMap,
) {
    while let Some(Ok(message)) = said.next().await {
        lists.note(&message);
        let unwatched = match &message {
            Message::Notification { method, .. } if method == UPDATED => {
                tell(&watchers, message).await
            }
            _ => Some(message),
        };
        if let Some(message) = unwatched.filter(is_for_calls)
            && let Some(unheard) = tell(&calls, message).await
        {
            refuse(&wire, &headers, unheard);
        }
    }
    // So that they listen again.
    watchers.lock().clear();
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

/// Tells the latest call: where there are several, they are of one client. Gives back what none
/// has heard.
async fn tell(calls: &Calls, message: Message) -> Option<Message> {
    let latest = {
        let calls = calls.lock();
        let mut open = calls.iter().filter(|call| !call.is_closed());
        open.next_back().cloned()
    };
    match latest {
        Some(call) => call.send(message).await.err().map(|unheard| unheard.0),
        None => Some(message),
    }
}

/// Has the server go on where nobody is there to be asked.
fn refuse(wire: &Arc<dyn Wire>, headers: &HeaderMap, message: Message) {
    let Message::Request { id, method, params } = message else {
        return;
    };
    if let Err(outcome) = asked(&Client::default(), false, &method, params) {
        let refusal = Outgoing {
            body: Some(message::response(Some(&id), &outcome)),
            headers: headers.clone(),
            ..Outgoing::default()
        };
        send_detached(wire, refusal, None);
    }
}

//! What a server of an earlier revision says in a session beside its answers. Over HTTP that has
//! a stream of its own, which stays open from the first call on that wants to hear it: a server
//! may not notice at once that one has ended, and takes no second one until then. It is read
//! between calls too, so that none hears what was said before.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, PollNext, StreamExt};
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::lists::Lists;
use super::session::Session;
use super::work::asked;
use super::{Outgoing, Received, Server, Wire, send_off};
use crate::ask::Client;
use crate::fault::Fault;
use crate::message::{self, Message};

/// How long a call waits for that stream to open; some servers say nothing of it before they
/// have something to say.
const OPENS_WITHIN: Duration = Duration::from_millis(200);
/// How long an answer waits for the log. Many servers write a last line and answer at once: the
/// two come by different connections, and either may be read first.
pub(super) const LOG_WITHIN: Duration = Duration::from_millis(10);
/// Messages that wait for a call whose client reads slowly; then the server waits too.
const AHEAD: usize = 16;

type Messages = BoxStream<'static, Result<Message, Fault>>;
type Sending = BoxFuture<'static, Result<Received, Fault>>;
type Calls = Mutex<Vec<mpsc::Sender<Message>>>;

/// That stream, and who hears it.
#[derive(Default)]
pub(super) struct Beside {
    /// What reads it; ends with it, and with the session.
    reading: tokio::sync::Mutex<JoinSet<()>>,
    calls: Arc<Calls>,
}

impl Beside {
    /// What is said from now on, for one call.
    fn heard(&self) -> Messages {
        let (to, mut from) = mpsc::channel(AHEAD);
        let mut calls = self.calls.lock();
        calls.retain(|call| !call.is_closed());
        calls.push(to);
        let heard = stream::poll_fn(move |context| from.poll_recv(context));
        heard.map(Ok).boxed()
    }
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
    let mut beside = session.beside.heard();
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
    let to = (Arc::clone(&session.beside.calls), server.lists.clone());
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
    (calls, lists): (Arc<Calls>, Lists),
    wire: Arc<dyn Wire>,
    headers: HeaderMap,
) {
    while let Some(Ok(message)) = said.next().await {
        lists.note(&message);
        if is_for_calls(&message)
            && let Some(unheard) = tell(&calls, message).await
        {
            refuse(&wire, &headers, unheard);
        }
    }
}

fn is_for_calls(message: &Message) -> bool {
    match message {
        Message::Request { .. } => true,
        Message::Notification { method, .. } => matches!(
            method.as_str(),
            "notifications/message" | "notifications/resources/updated"
        ),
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
        send_off(wire, refusal, None);
    }
}

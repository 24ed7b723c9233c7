//! Multiplexes many callers over one MCP server, by replacing their request ids and progress
//! tokens with unique ones. The server's own requests and logs name no call, so most of them are
//! passed on only if all callers act for one user.

use super::elicitation_routing::{self, AbandonedCalls, Call};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use http::StatusCode;
use kgents_mcp::message::{self, Id, Message};
use kgents_mcp::remote::{Outgoing, Received};
use kgents_mcp::{Fault, Object, Raw, fault};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tokio::time::Instant;

/// Messages queued per slow caller. Further notifications are dropped, but never the response.
pub(super) const QUEUE_CAPACITY: usize = 256;
/// The prefixes of notifications that are broadcast to all listeners.
const BROADCAST_PREFIXES: [&str; 3] = [
    "notifications/tools/",
    "notifications/prompts/",
    "notifications/resources/",
];

/// The only client capability that the mesh offers to a shared server.
const ELICIT: &str = "elicitation/create";

/// How long a server's request waits for the user's call or stream. A server may ask at once
/// after the handshake, before the call that has started it is sent.
const RECIPIENT_WAIT: Duration = Duration::from_secs(1);
/// How often it looks for one meanwhile.
const RECIPIENT_POLL: Duration = Duration::from_millis(10);

/// Whom the callers of a server act for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Audience {
    #[default]
    ManyUsers,
    OneUser,
}

/// The requests in flight to one server, and its notification listeners.
#[derive(Default)]
pub(super) struct PendingRequests {
    audience: Audience,
    waiting: Mutex<HashMap<String, Waiter>>,
    /// Locked after `waiting`.
    abandoned: Mutex<AbandonedCalls>,
    /// Each with the capabilities of the requests that it can answer.
    listening: Mutex<Vec<(mpsc::Sender<Message>, Object)>>,
    is_closed: AtomicBool,
    /// When the first request since the server's last message was sent.
    silent_since: Mutex<Option<Instant>>,
    has_answered: AtomicBool,
}

struct Waiter {
    sender: mpsc::Sender<Message>,
    /// Set if the request may cause an elicitation.
    call: Option<Call>,
    /// The caller's progress token. The server sees the request id instead.
    token: Option<Raw>,
    /// A subscription has no end to wait for.
    is_subscription: bool,
}

/// A request in flight. Dropping it sends `notifications/cancelled` to the server.
pub(super) struct PendingRequest {
    id: Id,
    lines: mpsc::Sender<Bytes>,
    pending: Arc<PendingRequests>,
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        if self.pending.abandon(self.id.as_str()).is_none() {
            return;
        }
        let mut params = Object::default();
        params.set("requestId", &self.id);
        let cancelled = message::request(None, "notifications/cancelled", &params);
        let _ = self.lines.try_send(cancelled);
    }
}

impl PendingRequests {
    pub fn new(audience: Audience) -> Arc<Self> {
        Arc::new(Self {
            audience,
            ..Self::default()
        })
    }

    /// How long the server has sent nothing, although it was sent a request.
    pub fn silence(&self) -> Option<Duration> {
        self.silent_since.lock().map(|since| since.elapsed())
    }

    /// Whether the server has ever sent a message.
    pub fn has_answered(&self) -> bool {
        self.has_answered.load(Ordering::Relaxed)
    }

    /// Whether a request waits for its response.
    pub fn is_busy(&self) -> bool {
        self.waiting.lock().values().any(|one| !one.is_subscription)
    }

    /// Whether the server has gone.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    /// Marks the server as gone, and ends all pending requests and listeners.
    pub fn close(&self) {
        // Set before locking, so that a later `wait` or `listen` sees it.
        self.is_closed.store(true, Ordering::SeqCst);
        self.waiting.lock().clear();
        self.listening.lock().clear();
    }

    /// Subscribes to broadcast notifications. Returns false if the server has gone.
    pub fn listen(&self, sender: mpsc::Sender<Message>, capabilities: Object) -> bool {
        let mut listening = self.listening.lock();
        if self.is_closed() {
            return false;
        }
        listening.retain(|(sender, _)| !sender.is_closed());
        listening.push((sender, capabilities));
        true
    }

    /// Registers a request before it is sent. Returns its body with the progress token replaced,
    /// or `None` if the server has gone.
    pub fn wait(
        self: &Arc<Self>,
        id: Id,
        call: Option<Call>,
        body: Bytes,
        sender: mpsc::Sender<Message>,
        lines: mpsc::Sender<Bytes>,
    ) -> Option<(Bytes, PendingRequest)> {
        let (body, token) = replace_progress_token(&id, body);
        let mut waiting = self.waiting.lock();
        if self.is_closed() {
            return None;
        }
        self.silent_since.lock().get_or_insert_with(Instant::now);
        waiting.insert(
            id.as_str().to_owned(),
            Waiter {
                sender,
                call,
                token,
                is_subscription: memchr::memmem::find(&body, b"\"subscriptions/listen\"").is_some(),
            },
        );
        let pending = Arc::clone(self);
        Some((body, PendingRequest { id, lines, pending }))
    }

    /// Sends a message over `lines` and returns the messages that answer it; `None` if the server
    /// has gone and did not receive it.
    pub async fn send(
        self: &Arc<Self>,
        outgoing: Outgoing,
        lines: mpsc::Sender<Bytes>,
    ) -> Option<Received> {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let (body, request) = match (outgoing.body, outgoing.id) {
            (None, _) => {
                let is_open = self.listen(sender, outgoing.capabilities);
                return is_open.then(|| received(receiver, None));
            }
            (Some(body), None) => (body, None),
            (Some(body), Some(id)) => {
                let call = outgoing.caller.map(|caller| Call {
                    caller,
                    at: Instant::now(),
                    capabilities: outgoing.capabilities,
                });
                let (body, request) = self.wait(id, call, body, sender, lines.clone())?;
                (body, Some(request))
            }
        };
        lines.send(kgents_mcp::reply::one_line(&body)).await.ok()?;
        Some(received(receiver, request))
    }

    /// Routes a message from the server to its recipient.
    pub fn take(self: &Arc<Self>, message: Message, lines: &mpsc::Sender<Bytes>) {
        *self.silent_since.lock() = None;
        self.has_answered.store(true, Ordering::Relaxed);
        match message {
            Message::Response {
                id: Some(id),
                outcome,
            } => {
                let waiting = self.waiting.lock().remove(id.as_str());
                if let Some(Waiter { sender, .. }) = waiting {
                    answer(sender, Some(id), outcome);
                }
            }
            Message::Response { id: None, .. } => {}
            Message::Request { id, method, params }
                if self.audience == Audience::OneUser && method != "ping" =>
            {
                self.ask_user(id, method, params, lines.clone());
            }
            Message::Request { id, method, params } if method == ELICIT => {
                self.route_elicitation(id, params, lines)
            }
            Message::Request { id, method, .. } => {
                let outcome = if method == "ping" {
                    Ok(Object::default())
                } else {
                    Err(Fault::method(&method))
                };
                let _ = lines.try_send(message::response(Some(&id), &outcome));
            }
            Message::Notification { method, params } => self.route_notification(method, params),
        }
    }

    /// Takes a request out of the table, although the server may still work on it.
    fn abandon(&self, id: &str) -> Option<Waiter> {
        let mut waiting = self.waiting.lock();
        let ended = waiting.remove(id)?;
        if let Some(call) = &ended.call {
            self.abandoned.lock().note(&call.caller, Instant::now());
        }
        Some(ended)
    }

    /// Forwards an elicitation to its caller, or refuses it if the caller is ambiguous.
    fn route_elicitation(&self, id: Id, params: Object, lines: &mpsc::Sender<Bytes>) {
        let waiting = self.waiting.lock();
        let calls = waiting
            .values()
            .filter_map(|waiter| Some((waiter.call.as_ref()?, &waiter.sender)));
        let recipient = self.abandoned.lock().recipient(calls, Instant::now());
        let refusal = message::response(Some(&id), &Err(elicitation_routing::ambiguous_caller()));
        let method = ELICIT.to_owned();
        if recipient.is_none_or(|sender| {
            sender
                .try_send(Message::Request { id, method, params })
                .is_err()
        }) {
            let _ = lines.try_send(refusal);
        }
    }

    /// The latest call that passes `test`.
    fn latest_call(&self, test: impl Fn(&Call) -> bool) -> Option<mpsc::Sender<Message>> {
        let waiting = self.waiting.lock();
        let calls = waiting.values().filter_map(|waiter| {
            let call = waiter.call.as_ref().filter(|call| test(call))?;
            Some((call.at, &waiter.sender))
        });
        let latest = calls.max_by_key(|(at, _)| *at);
        latest.map(|(_, sender)| sender.clone())
    }

    /// The user's call or stream that gets a request for `method`. A client that cannot answer
    /// refuses it.
    fn recipient(&self, method: &str) -> Option<mpsc::Sender<Message>> {
        let capability = method.split('/').next().unwrap_or_default();
        let latest_listener = || {
            let listening = self.listening.lock();
            let able = listening.iter().filter(|(_, can)| can.has(capability));
            able.map(|(sender, _)| sender)
                .rfind(|sender| !sender.is_closed())
                .cloned()
        };
        self.latest_call(|call| call.capabilities.has(capability))
            .or_else(latest_listener)
            .or_else(|| self.latest_call(|_| true))
    }

    /// Forwards a request to the only user.
    fn ask_user(
        self: &Arc<Self>,
        id: Id,
        method: String,
        params: Object,
        lines: mpsc::Sender<Bytes>,
    ) {
        let absent = Fault::new(fault::INTERNAL, "no client of the user is connected");
        let refusal = message::response(Some(&id), &Err(absent));
        let recipient = self.recipient(&method);
        let wanted = method.clone();
        let deliver = move |recipient: Option<mpsc::Sender<Message>>| {
            let request = Message::Request { id, method, params };
            if recipient.is_none_or(|sender| sender.try_send(request).is_err()) {
                let _ = lines.try_send(refusal);
            }
        };
        // At once if possible, so that it stays ahead of the call's response.
        if recipient.is_some() {
            return deliver(recipient);
        }
        let pending = Arc::clone(self);
        tokio::spawn(async move {
            let deadline = Instant::now() + RECIPIENT_WAIT;
            while pending.recipient(&wanted).is_none() && Instant::now() < deadline {
                tokio::time::sleep(RECIPIENT_POLL).await;
            }
            deliver(pending.recipient(&wanted));
        });
    }

    /// Fails the request whose response was unparsable.
    pub fn fail_unparsable(&self, id: Option<&Id>) {
        let message = "the server's response is not a JSON-RPC message, or is too large";
        self.fail(id, Fault::new(fault::INTERNAL, message));
    }

    /// Fails a request. Without an `id`, does so only if exactly one request is pending.
    pub fn fail(&self, id: Option<&Id>, fault: Fault) {
        let id = id.map(|id| id.as_str().to_owned()).or_else(|| {
            let waiting = self.waiting.lock();
            waiting
                .keys()
                .next()
                .filter(|_| waiting.len() == 1)
                .cloned()
        });
        if let Some(Waiter { sender, .. }) = id.and_then(|id| self.abandon(&id)) {
            answer(sender, None, Err(fault));
        }
    }

    fn route_notification(&self, method: String, mut params: Object) {
        let subscription = params
            .object("_meta")
            .remove(kgents_mcp::ask::SUBSCRIPTION_ID);
        let request_id = params
            .get("progressToken")
            .map(ToOwned::to_owned)
            .or(subscription);
        if let Some(request_id) = request_id {
            let waiting = self.waiting.lock();
            if let Some(waiting) = waiting.get(request_id.get()) {
                if let Some(token) = &waiting.token {
                    params.set("progressToken", token);
                }
                let notification = Message::Notification { method, params };
                let _ = waiting.sender.try_send(notification);
            }
            return;
        }
        let is_broadcast = BROADCAST_PREFIXES
            .iter()
            .any(|prefix| method.starts_with(prefix));
        // A cancellation names a request by an id that the client has not seen.
        let is_for_user = self.audience == Audience::OneUser && method != "notifications/cancelled";
        if !is_broadcast && !is_for_user {
            return;
        }
        let is_for_call = is_for_user && (!is_broadcast || method.ends_with("/list_changed"));
        let notification = Message::Notification { method, params };
        if let Some(call) = self.latest_call(|_| is_for_call) {
            let _ = call.try_send(notification.clone());
            if !is_broadcast {
                return;
            }
        }
        let is_gone = |sender: &mpsc::Sender<Message>| {
            matches!(
                sender.try_send(notification.clone()),
                Err(TrySendError::Closed(_))
            )
        };
        self.listening.lock().retain(|(sender, _)| !is_gone(sender));
    }
}

/// Delivers the response to a request.
fn answer(sender: mpsc::Sender<Message>, id: Option<Id>, outcome: Result<Object, Fault>) {
    let answer = Message::Response { id, outcome };
    if let Err(TrySendError::Full(answer)) = sender.try_send(answer) {
        // A slow caller must not block the others.
        tokio::spawn(async move {
            let _ = sender.send(answer).await;
        });
    }
}

/// Wraps a caller's channel as a response stream. Dropping it cancels the request.
pub(super) fn received(
    receiver: mpsc::Receiver<Message>,
    request: Option<PendingRequest>,
) -> Received {
    let messages = stream::unfold((receiver, request), |(mut receiver, request)| async move {
        Some((Ok(receiver.recv().await?), (receiver, request)))
    });
    Received {
        status: StatusCode::OK,
        session: None,
        streams: false,
        messages: messages.boxed(),
    }
}

/// Replaces the request's progress token by its unique id. Also returns the original token.
fn replace_progress_token(id: &Id, body: Bytes) -> (Bytes, Option<Raw>) {
    let Ok(Message::Request {
        method, mut params, ..
    }) = Message::read(&body)
    else {
        return (body, None);
    };
    let mut meta = params.object("_meta");
    let token = meta.remove("progressToken");
    if token.is_none() {
        return (body, None);
    }
    meta.set("progressToken", id);
    params.set("_meta", &meta);
    (message::request(Some(id), &method, &params), token)
}

/// Whether a message starts a session.
pub(super) fn is_handshake(body: &[u8]) -> bool {
    let method = match Message::read(body) {
        Ok(Message::Request { method, .. }) => method,
        _ => return false,
    };
    matches!(method.as_str(), "initialize" | "server/discover")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(token: &str) -> Message {
        let text = format!(
            r#"{{"jsonrpc":"2.0","method":"notifications/progress","params":{{"progressToken":{token}}}}}"#
        );
        Message::read(text.as_bytes()).unwrap()
    }

    #[tokio::test]
    async fn progress_reaches_its_caller_with_the_original_token() {
        let pending = Arc::<PendingRequests>::default();
        let (lines, _written) = mpsc::channel(1);
        let mut callers = Vec::new();
        for number in [1, 2] {
            let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
            let id = Id::number(number).unwrap();
            let mut params = Object::default();
            params.set("_meta", &serde_json::json!({ "progressToken": "t" }));
            let body = message::request(Some(&id), "tools/call", &params);
            callers.push((
                pending.wait(id, None, body, sender, lines.clone()).unwrap(),
                receiver,
            ));
        }
        pending.take(progress("2"), &lines);
        pending.take(progress("\"t\""), &lines);
        let (_, second) = callers.last_mut().unwrap();
        let Some(Message::Notification { params, .. }) = second.recv().await else {
            panic!("no notification");
        };
        assert_eq!(params.text("progressToken").as_deref(), Some("t"));
        assert!(
            callers
                .iter_mut()
                .all(|(_, receiver)| receiver.try_recv().is_err())
        );
    }

    #[tokio::test]
    async fn closing_ends_pending_requests() {
        let pending = Arc::<PendingRequests>::default();
        let (lines, _written) = mpsc::channel(1);
        let wait = |number| {
            let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
            let id = Id::number(number)?;
            let body = message::request(Some(&id), "ping", &Object::default());
            Some((
                pending.wait(id, None, body, sender, lines.clone())?,
                receiver,
            ))
        };
        let (_request, mut receiver) = wait(1).unwrap();
        pending.close();
        assert!(receiver.recv().await.is_none());
        assert!(wait(2).is_none());
    }

    #[tokio::test]
    async fn an_ambiguous_elicitation_is_refused() {
        // Ada's call is answered or abandoned. If abandoned, it may still cause elicitations.
        for is_answered in [true, false] {
            let pending = Arc::<PendingRequests>::default();
            let (lines, mut written) = mpsc::channel(4);
            let [(adas, mut ada), (_eves, mut eve)] =
                [(1, "ada"), (2, "eve")].map(|(id, caller)| {
                    let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
                    let id = Id::number(id).unwrap();
                    let body = message::request(Some(&id), "tools/call", &Object::default());
                    let call = Call {
                        caller: caller.to_owned(),
                        at: Instant::now(),
                        capabilities: Object::default(),
                    };
                    let waiting = pending.wait(id, Some(call), body, sender, lines.clone());
                    (waiting.unwrap(), receiver)
                });
            let receive =
                |text: &str| pending.take(Message::read(text.as_bytes()).unwrap(), &lines);
            let question = r#"{"jsonrpc":"2.0","id":"q","method":"elicitation/create"}"#;
            receive(question);
            assert!(ada.try_recv().is_err() && written.try_recv().is_ok());
            if is_answered {
                receive(r#"{"jsonrpc":"2.0","id":1,"result":{}}"#);
            }
            drop(adas);
            assert!(eve.try_recv().is_err(), "it may have been Ada's");
            receive(question);
            assert_eq!(eve.try_recv().is_ok(), is_answered);
        }
    }

    #[tokio::test]
    async fn a_roots_request_is_refused() {
        let pending = Arc::<PendingRequests>::default();
        let (lines, mut written) = mpsc::channel(1);
        let request = r#"{"jsonrpc":"2.0","id":"q","method":"roots/list"}"#;
        pending.take(Message::read(request.as_bytes()).unwrap(), &lines);
        let response = Message::read(&written.recv().await.unwrap()).unwrap();
        let Message::Response {
            outcome: Err(refused),
            ..
        } = response
        else {
            panic!("no refusal");
        };
        assert_eq!(refused.code, fault::METHOD_NOT_FOUND);
    }
}

//! Multiplexes many callers over one MCP server, by replacing their request ids and progress
//! tokens with unique ones.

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
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tokio::time::Instant;

/// Messages that wait for a caller that reads slowly; more are left out, but the answer.
pub(super) const AHEAD: usize = 256;
/// What notifications begin with that are about nobody's request.
const FOR_ALL: [&str; 3] = [
    "notifications/tools/",
    "notifications/prompts/",
    "notifications/resources/",
];

/// What the server was told that it may ask.
const ELICIT: &str = "elicitation/create";

/// The callers of one process.
#[derive(Default)]
pub(super) struct PendingRequests {
    waiting: Mutex<HashMap<String, Waiter>>,
    /// Locked after `waiting`.
    abandoned: Mutex<AbandonedCalls>,
    listening: Mutex<Vec<mpsc::Sender<Message>>>,
    is_closed: AtomicBool,
}

struct Waiter {
    to: mpsc::Sender<Message>,
    /// Where the server may ask something about it.
    call: Option<Call>,
    /// The caller's own token for progress; ours is the request's id.
    token: Option<Raw>,
}

/// A request under way. Dropping it tells the server that nobody waits any more.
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
    /// Whether the process has ended, so that nothing more comes.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    /// The process has ended: nobody waits in vain.
    pub fn close(&self) {
        // Before the locks, so that whoever comes after them finds it.
        self.is_closed.store(true, Ordering::SeqCst);
        self.waiting.lock().clear();
        self.listening.lock().clear();
    }

    /// Has what is about nobody's request come to `to`; false where nothing comes any more.
    pub fn listen(&self, to: mpsc::Sender<Message>) -> bool {
        let mut listening = self.listening.lock();
        if self.is_closed() {
            return false;
        }
        listening.retain(|to| !to.is_closed());
        listening.push(to);
        true
    }

    /// Notes who waits for an answer, before it is asked for over `lines`; gives the request
    /// as the server is to have it. Nothing where nobody answers any more.
    pub fn wait(
        self: &Arc<Self>,
        (id, caller): (Id, Option<String>),
        body: Bytes,
        to: mpsc::Sender<Message>,
        lines: mpsc::Sender<Bytes>,
    ) -> Option<(Bytes, PendingRequest)> {
        let (body, token) = replace_progress_token(&id, body);
        let mut waiting = self.waiting.lock();
        if self.is_closed() {
            return None;
        }
        let at = Instant::now();
        let call = caller.map(|caller| Call { caller, at });
        waiting.insert(id.as_str().to_owned(), Waiter { to, call, token });
        let pending = Arc::clone(self);
        Some((body, PendingRequest { id, lines, pending }))
    }

    /// Sends a message over `lines` and returns what comes for it; `None` if the server is gone and
    /// has not received it.
    pub async fn send(
        self: &Arc<Self>,
        out: Outgoing,
        lines: mpsc::Sender<Bytes>,
    ) -> Option<Received> {
        let (to, from) = mpsc::channel(AHEAD);
        let (body, asked) = match (out.body, out.id) {
            (None, _) => return self.listen(to).then(|| received(from, None)),
            (Some(body), None) => (body, None),
            (Some(body), Some(id)) => {
                let (body, asked) = self.wait((id, out.caller), body, to, lines.clone())?;
                (body, Some(asked))
            }
        };
        lines.send(kgents_mcp::reply::one_line(&body)).await.ok()?;
        Some(received(from, asked))
    }

    /// Gives a message to whom it belongs.
    pub fn take(&self, message: Message, lines: &mpsc::Sender<Bytes>) {
        match message {
            Message::Response {
                id: Some(id),
                outcome,
            } => {
                let waiting = self.waiting.lock().remove(id.as_str());
                if let Some(Waiter { to, .. }) = waiting {
                    answer(to, Some(id), outcome);
                }
            }
            Message::Response { id: None, .. } => {}
            Message::Request { id, method, params } if method == ELICIT => {
                self.ask(id, params, lines)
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

    /// Gives a question to the one caller whose it can be, or refuses it.
    fn ask(&self, id: Id, params: Object, lines: &mpsc::Sender<Bytes>) {
        let waiting = self.waiting.lock();
        let calls = waiting
            .values()
            .filter_map(|one| Some((one.call.as_ref()?, &one.to)));
        let asker = self.abandoned.lock().asker(calls, Instant::now());
        let refusal = message::response(Some(&id), &Err(elicitation_routing::unclear()));
        let method = ELICIT.to_owned();
        if asker.is_none_or(|to| {
            to.try_send(Message::Request { id, method, params })
                .is_err()
        }) {
            let _ = lines.try_send(refusal);
        }
    }

    /// An answer came that cannot be read: to this request, else to the only one that waits.
    /// Where several do, it may be anybody's, and nobody is told.
    pub fn fail_unparsable(&self, id: Option<&Id>) {
        let id = id.map(|id| id.as_str().to_owned()).or_else(|| {
            let waiting = self.waiting.lock();
            waiting
                .keys()
                .next()
                .filter(|_| waiting.len() == 1)
                .cloned()
        });
        if let Some(Waiter { to, .. }) = id.and_then(|id| self.abandon(&id)) {
            let message = "the server's response is not a JSON-RPC message, or is too large";
            answer(to, None, Err(Fault::new(fault::INTERNAL, message)));
        }
    }

    fn route_notification(&self, method: String, mut params: Object) {
        let subscription = params
            .object("_meta")
            .remove(kgents_mcp::ask::SUBSCRIPTION_ID);
        let about = params
            .get("progressToken")
            .map(ToOwned::to_owned)
            .or(subscription);
        if let Some(about) = about {
            let waiting = self.waiting.lock();
            if let Some(waiting) = waiting.get(about.get()) {
                if let Some(token) = &waiting.token {
                    params.set("progressToken", token);
                }
                let told = Message::Notification { method, params };
                let _ = waiting.to.try_send(told);
            }
            return;
        }
        // Whose the rest is, such as lines of a log, cannot be told: so nobody's.
        if !FOR_ALL.iter().any(|about| method.starts_with(about)) {
            return;
        }
        let told = Message::Notification { method, params };
        let is_gone = |to: &mpsc::Sender<Message>| {
            matches!(to.try_send(told.clone()), Err(TrySendError::Closed(_)))
        };
        self.listening.lock().retain(|to| !is_gone(to));
    }
}

/// Ends what somebody waits for.
fn answer(to: mpsc::Sender<Message>, id: Option<Id>, outcome: Result<Object, Fault>) {
    let answer = Message::Response { id, outcome };
    if let Err(TrySendError::Full(answer)) = to.try_send(answer) {
        // Whoever reads slowly holds up nobody else.
        tokio::spawn(async move {
            let _ = to.send(answer).await;
        });
    }
}

/// What comes to a caller, for as long as it wants that.
pub(super) fn received(from: mpsc::Receiver<Message>, asked: Option<PendingRequest>) -> Received {
    let messages = stream::unfold((from, asked), |(mut from, asked)| async move {
        Some((Ok(from.recv().await?), (from, asked)))
    });
    Received {
        status: StatusCode::OK,
        session: None,
        streams: false,
        messages: messages.boxed(),
    }
}

/// The request with a token for progress that no other has.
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

/// Whether a message is one that a server is begun with.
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
    async fn each_caller_hears_what_is_its_own_under_its_own_name() {
        let (pending, (lines, _written)) = (Arc::<PendingRequests>::default(), mpsc::channel(1));
        let mut callers = Vec::new();
        for number in [1, 2] {
            let (to, from) = mpsc::channel(AHEAD);
            let id = Id::number(number).unwrap();
            let mut params = Object::default();
            params.set("_meta", &serde_json::json!({ "progressToken": "t" }));
            let body = message::request(Some(&id), "tools/call", &params);
            callers.push((
                pending.wait((id, None), body, to, lines.clone()).unwrap(),
                from,
            ));
        }
        pending.take(progress("2"), &lines);
        pending.take(progress("\"t\""), &lines);
        let (_, second) = callers.last_mut().unwrap();
        let Some(Message::Notification { params, .. }) = second.recv().await else {
            panic!("no notification");
        };
        assert_eq!(params.text("progressToken").as_deref(), Some("t"));
        assert!(callers.iter_mut().all(|(_, from)| from.try_recv().is_err()));
    }

    #[tokio::test]
    async fn nobody_waits_for_a_process_that_has_ended() {
        let (pending, (lines, _written)) = (Arc::<PendingRequests>::default(), mpsc::channel(1));
        let wait = |number| {
            let (to, from) = mpsc::channel(AHEAD);
            let id = Id::number(number)?;
            let body = message::request(Some(&id), "ping", &Object::default());
            Some((pending.wait((id, None), body, to, lines.clone())?, from))
        };
        let (_asked, mut from) = wait(1).unwrap();
        pending.close();
        assert!(from.recv().await.is_none());
        assert!(wait(2).is_none());
    }

    #[tokio::test]
    async fn a_question_reaches_nobody_while_it_may_be_anothers() {
        // Ada's call is answered, or she gives it up: then the next may still be about it.
        for is_answered in [true, false] {
            let (pending, (lines, mut written)) =
                (Arc::<PendingRequests>::default(), mpsc::channel(4));
            let [(adas, mut ada), (_eves, mut eve)] = [(1, "ada"), (2, "eve")].map(|(id, who)| {
                let ((to, from), id) = (mpsc::channel(AHEAD), Id::number(id).unwrap());
                let body = message::request(Some(&id), "tools/call", &Object::default());
                let waiting = pending.wait((id, Some(who.to_owned())), body, to, lines.clone());
                (waiting.unwrap(), from)
            });
            let say = |text: &str| pending.take(Message::read(text.as_bytes()).unwrap(), &lines);
            let question = r#"{"jsonrpc":"2.0","id":"q","method":"elicitation/create"}"#;
            say(question);
            assert!(ada.try_recv().is_err() && written.try_recv().is_ok());
            if is_answered {
                say(r#"{"jsonrpc":"2.0","id":1,"result":{}}"#);
            }
            drop(adas);
            assert!(eve.try_recv().is_err(), "it may have been Ada's");
            say(question);
            assert_eq!(eve.try_recv().is_ok(), is_answered);
        }
    }

    #[tokio::test]
    async fn a_server_can_ask_nobody_for_roots() {
        let (pending, (lines, mut written)) = (Arc::<PendingRequests>::default(), mpsc::channel(1));
        let asks = r#"{"jsonrpc":"2.0","id":"q","method":"roots/list"}"#;
        pending.take(Message::read(asks.as_bytes()).unwrap(), &lines);
        let told = Message::read(&written.recv().await.unwrap()).unwrap();
        let Message::Response {
            outcome: Err(refused),
            ..
        } = told
        else {
            panic!("no refusal");
        };
        assert_eq!(refused.code, fault::METHOD_NOT_FOUND);
    }
}

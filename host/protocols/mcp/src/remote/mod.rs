//! An MCP client that presents a remote server of any revision as a [`Service`]. When a legacy
//! server sends a request to the client, it is returned as an input-required result, and the
//! call is suspended until it is repeated with the answers.
//!
//! Reading order: this file, `http_transport`, `modern`, `legacy`, `pending_request`,
//! `notification_stream`, `list_changes`, `session`.

mod http_transport;
mod legacy;
mod list_changes;
mod modern;
mod notification_stream;
mod pending_request;
mod session;

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, join};
use futures_util::stream::{self, BoxStream, StreamExt};
use http::{HeaderMap, StatusCode};
use tokio::sync::{Mutex, OnceCell};

use crate::ask::{Ask, Client, Events, Service};
use crate::fault::{self, Fault};
use crate::message::{Id, Message};
use crate::object::Object;

pub use http_transport::{Http, HttpWire, Sending};

/// How long a server may take to say what it speaks, and to take what wants no answer.
pub const PROBE: Duration = Duration::from_secs(10);
/// How long one that is used no more may take to hear that its sessions have ended.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Carries messages to one server.
pub trait Wire: Send + Sync {
    /// Sends a message and gives what comes for it.
    fn send(&self, out: Outgoing) -> BoxFuture<'static, Result<Received, Fault>>;

    /// Whether all clients share one session where the server keeps any: then the wire has to
    /// find out whom it asks, by [`Outgoing::caller`].
    fn is_shared(&self) -> bool {
        false
    }

    /// Ends a server that runs only for who has the wire, and waits for that.
    fn close(&self) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }
}

/// A message on its way to a server.
#[derive(Clone, Debug, Default)]
pub struct Outgoing {
    /// The message; none opens the stream of what a session is told.
    pub body: Option<bytes::Bytes>,
    /// The request whose answer is wanted, if it is one.
    pub id: Option<Id>,
    /// What goes beside it over HTTP.
    pub headers: HeaderMap,
    /// Whether it ends the session that the headers name; then it has no message.
    pub ends: bool,
    /// Whose request it is, where the server may ask something about it.
    pub caller: Option<String>,
}

/// What comes back.
pub struct Received {
    /// The status over HTTP; 200 elsewhere.
    pub status: StatusCode,
    /// The session that begins with it.
    pub session: Option<String>,
    /// Whether they come as a stream of events: over HTTP a server may choose.
    pub streams: bool,
    /// Messages; the last is the answer, where one was wanted.
    pub messages: BoxStream<'static, Result<Message, Fault>>,
}

/// What is known of how a server speaks.
#[derive(Clone, Debug)]
enum Era {
    /// 2026-07-28; and whether with sessions too, which is found out when a client wants one.
    Modern(Arc<OnceCell<bool>>),
    /// With sessions.
    Legacy,
}

/// A server elsewhere.
#[derive(Clone)]
pub struct Remote(Arc<Server>);

struct Server {
    wire: Arc<dyn Wire>,
    /// Found out with the first request.
    era: Mutex<Option<Era>>,
    /// How often it did not say that within `timeout`.
    silences: AtomicU64,
    /// Whether a program's era was assumed since it did not say it in time.
    is_slow: AtomicBool,
    timeout: Duration,
    sessions: session::Sessions,
    /// Held while a session begins, so that nobody begins a second one for a client.
    beginning: Mutex<()>,
    lists: list_changes::ListChanges,
    next: AtomicU64,
}

impl Remote {
    /// A server that `wire` leads to.
    #[must_use]
    pub fn new(wire: Arc<dyn Wire>) -> Self {
        Self::with_timeout(wire, PROBE)
    }

    fn with_timeout(wire: Arc<dyn Wire>, timeout: Duration) -> Self {
        Self(Arc::new(Server {
            wire,
            era: Mutex::default(),
            silences: AtomicU64::new(0),
            is_slow: AtomicBool::new(false),
            timeout,
            sessions: session::Sessions::default(),
            beginning: Mutex::default(),
            lists: list_changes::ListChanges::default(),
            next: AtomicU64::new(1),
        }))
    }

    /// Resolves when a server of an earlier revision says to any client that one of its lists has
    /// changed. It may say so to the one alone whose call has changed it.
    pub async fn lists_changed(&self) {
        self.0.lists.changed().await;
    }

    /// Ends the sessions there that no request has, and the server if it runs only for us; waits
    /// for that.
    pub fn close(&self) -> BoxFuture<'static, ()> {
        let (sessions, server) = (self.0.sessions.close(), self.0.wire.close());
        Box::pin(async move {
            let told = tokio::time::timeout(CLOSE_TIMEOUT, sessions);
            let _ = join(told, server).await;
        })
    }
}

impl Service for Remote {
    fn answer(&self, mut ask: Ask) -> Events {
        let server = Arc::clone(&self.0);
        let answering = async move {
            let era = server.era().await;
            // Which transport the server speaks is known only now.
            let is_shared = server.wire.is_shared();
            match era {
                Ok(Era::Modern(sessions)) => {
                    // So that nothing is lost which one era has and the other has not, such as
                    // questions in the midst of work.
                    let wants_session = ask.client.is_legacy && !is_shared;
                    if wants_session && server.has_sessions(&sessions, &ask.client).await {
                        legacy::answer(server, ask).await
                    } else {
                        modern::answer(server, ask).await
                    }
                }
                Ok(Era::Legacy) => {
                    if is_shared {
                        // It tells whose a question may be; all else is the one session's.
                        ask.client = Client {
                            capabilities: ask.client.capabilities,
                            session: ask.client.session,
                            ..Client::default()
                        };
                    }
                    legacy::answer(server, ask).await
                }
                Err(fault) => crate::ask::once(Err(fault)),
            }
        };
        stream::once(answering).flatten().boxed()
    }

    fn release(&self, session: &str) {
        self.0.sessions.release(session);
    }
}

impl Server {
    /// An id that no other request to this server has.
    fn id(&self) -> Result<Id, Fault> {
        Id::number(self.next.fetch_add(1, Ordering::Relaxed))
            .ok_or_else(|| Fault::new(fault::INTERNAL, "cannot generate a request id"))
    }

    /// Which era the server speaks; asked once. Who waits meanwhile asks nothing.
    async fn era(&self) -> Result<Era, Fault> {
        let silences = self.silences.load(Ordering::SeqCst);
        let mut known = self.era.lock().await;
        if let Some(era) = &*known {
            return Ok(era.clone());
        }
        // Who has waited for somebody's question in vain does not wait for one of its own.
        if self.silences.load(Ordering::SeqCst) != silences {
            return Err(silent());
        }
        let era = match tokio::time::timeout(self.timeout, modern::detect_era(self)).await {
            Ok(era) => era?,
            // Over standard streams some say nothing to what they do not know.
            Err(_) if self.wire.is_shared() => {
                self.is_slow.store(true, Ordering::SeqCst);
                Era::Legacy
            }
            Err(_) => {
                self.silences.fetch_add(1, Ordering::SeqCst);
                return Err(silent());
            }
        };
        *known = Some(era.clone());
        Ok(era)
    }

    /// Whether a server of the newest revision has sessions too; tried once, since some that have
    /// them do not say so.
    async fn has_sessions(&self, known: &OnceCell<bool>, client: &Client) -> bool {
        let trying = async {
            let tried = tokio::time::timeout(self.timeout, legacy::supports_sessions(self, client));
            tried.await.unwrap_or(Ok(false))
        };
        let has = known.get_or_try_init(|| trying).await;
        has.is_ok_and(|has| *has)
    }

    /// Whether a client has one session with the server for all that it does. Those of 2026-07-28
    /// know of none, and have one for each request.
    fn keeps_session(&self, client: &Client) -> bool {
        client.is_legacy || self.wire.is_shared()
    }

    /// The client that a session is begun and kept for.
    fn in_session<'a>(&self, client: &'a Client) -> Cow<'a, Client> {
        match self.wire.is_shared() {
            true => Cow::Owned(Client::askable()),
            false => Cow::Borrowed(client),
        }
    }

    /// A server that was replaced may speak otherwise.
    async fn forget(&self) {
        *self.era.lock().await = None;
    }
}

/// Sends what nobody waits for. The session that is `held` does not end before.
fn send_detached(wire: &Arc<dyn Wire>, out: Outgoing, held: Option<Arc<session::Session>>) {
    // Where nothing runs any more, the mesh has ended, and its connections with it.
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        let sending = wire.send(out);
        runtime.spawn(async move {
            drop(tokio::time::timeout(PROBE, sending).await);
            drop(held);
        });
    }
}

/// The answer among the messages that come, for who wants no others.
async fn outcome(
    mut messages: BoxStream<'static, Result<Message, Fault>>,
) -> Result<Object, Fault> {
    while let Some(message) = messages.next().await {
        if let Message::Response { outcome, .. } = message? {
            return outcome;
        }
    }
    Err(broke_off())
}

fn silent() -> Fault {
    Fault::new(fault::INTERNAL, "timed out waiting for the server").status(StatusCode::BAD_GATEWAY)
}

fn broke_off() -> Fault {
    Fault::new(fault::INTERNAL, "the server's response ended unexpectedly")
        .status(StatusCode::BAD_GATEWAY)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ask::Event;

    /// A server that takes everything and answers nothing.
    #[derive(Default)]
    struct Silent(AtomicU64);

    impl Wire for Silent {
        fn send(&self, _: Outgoing) -> BoxFuture<'static, Result<Received, Fault>> {
            self.0.fetch_add(1, Ordering::SeqCst);
            Box::pin(std::future::pending())
        }
    }

    #[tokio::test]
    async fn nobody_waits_long_for_a_server_that_says_nothing() {
        let wire = Arc::new(Silent::default());
        let timeout = Duration::from_millis(1);
        let remote = Remote::with_timeout(Arc::clone(&wire) as Arc<dyn Wire>, timeout);
        let ask = || async { remote.answer(Ask::default()).next().await };
        for ended in futures_util::future::join_all([ask(), ask(), ask()]).await {
            let Some(Event::End(Err(fault))) = ended else {
                panic!("an answer of nobody");
            };
            assert!(fault.is_unreached());
            assert!(fault.message.contains("timed out"));
        }
        assert_eq!(wire.0.load(Ordering::SeqCst), 1, "asked for all of them");
    }
}

//! An MCP client that presents a remote server of any revision as a [`Service`]. When a legacy
//! server sends a request to the client, it is returned as an input-required result, and the
//! call is suspended until it is repeated with the answers.
//!
//! Reading order: this file, `http_transport`, `modern`, `legacy`, `pending_request`,
//! `notification_stream`, `list_changes`, `session`, `delegated`, `continuity`, `task_call`.

mod continuity;
mod delegated;
mod http_transport;
mod legacy;
mod list_changes;
mod modern;
mod notification_stream;
mod pending_request;
mod session;
mod task_call;

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, join};
use futures_util::stream::{self, BoxStream, StreamExt};
use http::{HeaderMap, StatusCode};
use kgents_types::fault::AGENT_STATUS;
use kgents_types::{Cause, Failure, FailureKind};
use tokio::sync::{Mutex, OnceCell};
use tracing::debug;

use crate::ask::{Ask, Client, Events, Service};
use crate::fault::{self, Fault};
use crate::message::{Id, Message};
use crate::object::Object;
use crate::session_files::SessionFiles;

pub use http_transport::{Http, HttpWire, Sending, reporting_keep_alives};

/// The timeout for era detection and for messages that expect no response.
pub const PROBE: Duration = Duration::from_secs(10);
/// The timeout for ending sessions on close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Carries messages to one server.
pub trait Wire: Send + Sync {
    /// Sends a message and returns the server's replies.
    fn send(&self, out: Outgoing) -> BoxFuture<'static, Result<Received, Fault>>;

    /// Whether all clients share one session. If so, the transport attributes server requests by
    /// [`Outgoing::caller`].
    fn is_shared(&self) -> bool {
        false
    }

    /// The client that the one session of a shared transport is opened for.
    fn shared_client(&self) -> Client {
        Client::with_elicitation()
    }

    /// Whether all clients of a shared transport act for one user, who then gets the server's logs.
    fn has_one_user(&self) -> bool {
        false
    }

    /// Whether the server stops with the mesh, and so loses all its state in a restart.
    fn ends_with_mesh(&self) -> bool {
        false
    }

    /// Stops a server process that this transport owns, and waits for it to exit.
    fn close(&self) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }
}

/// An outgoing message to a server.
#[derive(Clone, Debug, Default)]
pub struct Outgoing {
    /// The message; `None` opens the session's notification stream.
    pub body: Option<bytes::Bytes>,
    /// The request id, if a response is expected.
    pub id: Option<Id>,
    /// The HTTP headers.
    pub headers: HeaderMap,
    /// Whether to end the session named in the headers. If so, there is no message.
    pub ends: bool,
    /// The caller, for requests during which the server may ask for input.
    pub caller: Option<String>,
    /// What the client of that call, or of a notification stream, can do.
    pub capabilities: Object,
}

/// A server's reply.
pub struct Received {
    /// The HTTP status; 200 for other transports.
    pub status: StatusCode,
    /// The id of a newly opened session.
    pub session: Option<String>,
    /// Whether the server chose to respond with an event stream.
    pub streams: bool,
    /// The messages. If a response is expected, it is the last one.
    pub messages: BoxStream<'static, Result<Message, Fault>>,
}

/// The protocol era of a server.
#[derive(Clone, Debug)]
enum Era {
    /// 2026-07-28. The cell records whether it also supports sessions, probed on first need.
    Modern(Arc<OnceCell<bool>>),
    /// A legacy revision, with sessions.
    Legacy,
}

/// A remote MCP server.
#[derive(Clone)]
pub struct Remote(Arc<Server>);

struct Server {
    wire: Arc<dyn Wire>,
    /// Detected on the first request.
    era: Mutex<Option<Era>>,
    /// The number of era probes that timed out.
    probe_timeouts: AtomicU64,
    /// Whether a stdio server was assumed to be legacy because its probe timed out.
    is_slow: AtomicBool,
    /// See [`Remote::needs_session`].
    needs_session: AtomicBool,
    timeout: Duration,
    sessions: session::Sessions,
    /// Held while a session opens, to prevent duplicates.
    beginning: Mutex<()>,
    lists: list_changes::ListChanges,
    next: AtomicU64,
}

impl Remote {
    /// Creates a client for the server behind `wire`.
    #[must_use]
    pub fn new(wire: Arc<dyn Wire>) -> Self {
        Self::saving(wire, None)
    }

    /// Like [`Self::new`]. With `files`, the sessions of legacy clients survive a restart.
    #[must_use]
    pub fn saving(wire: Arc<dyn Wire>, files: Option<SessionFiles>) -> Self {
        Self::with_timeout(wire, files, PROBE)
    }

    fn with_timeout(wire: Arc<dyn Wire>, files: Option<SessionFiles>, timeout: Duration) -> Self {
        Self(Arc::new(Server {
            wire,
            era: Mutex::default(),
            probe_timeouts: AtomicU64::new(0),
            is_slow: AtomicBool::new(false),
            needs_session: AtomicBool::new(false),
            timeout,
            sessions: session::Sessions::saved_in(files),
            beginning: Mutex::default(),
            lists: list_changes::ListChanges::default(),
            next: AtomicU64::new(1),
        }))
    }

    /// Creates a client for another process of the same program, whose era need not be probed.
    #[must_use]
    pub fn of_same_program(&self, wire: Arc<dyn Wire>) -> Self {
        let remote = Self::new(wire);
        if let (Ok(known), Ok(mut era)) = (self.0.era.try_lock(), remote.0.era.try_lock()) {
            era.clone_from(&known);
        }
        remote
    }

    /// Whether discovery found that the server works only with sessions.
    #[must_use]
    pub fn needs_session(&self) -> bool {
        self.0.needs_session.load(Ordering::Relaxed)
    }

    /// Resolves when a legacy server reports a list change in any session. It may notify only the
    /// client that caused the change.
    pub async fn lists_changed(&self) {
        self.0.lists.changed().await;
    }

    /// Ends idle sessions that are not saved, stops an owned server process, and waits for both.
    pub fn close(&self) -> BoxFuture<'static, ()> {
        let sessions = self.0.sessions.close();
        let server = self.0.wire.close();
        Box::pin(async move {
            let ending = tokio::time::timeout(CLOSE_TIMEOUT, sessions);
            let _ = join(ending, server).await;
        })
    }
}

impl Service for Remote {
    fn answer(&self, mut ask: Ask) -> Events {
        if ask.client.has_ended {
            self.release(&ask.client.session, &[]);
            return crate::ask::once(Ok(Object::default()));
        }
        // The client's one standalone stream cannot follow the sessions of all its users.
        ask.client.lacks_standalone_stream |= ask.client.is_legacy
            && delegated::is_delegated(&ask.client.session)
            && ["tools/call", crate::modern::LISTEN].contains(&ask.method.as_str());
        let server = Arc::clone(&self.0);
        let answering = async move {
            let era = server.confirmed_era().await;
            // The server's transport is known only after era detection.
            let is_shared = server.wire.is_shared();
            match era {
                Ok(Era::Modern(sessions)) => {
                    // Prefer the client's era, so that features such as mid-call requests survive.
                    let wants_session = ask.client.is_legacy && !is_shared;
                    if wants_session && server.has_sessions(&sessions, &ask.client).await {
                        legacy::answer(server, ask).await
                    } else {
                        modern::answer(server, ask).await
                    }
                }
                Ok(Era::Legacy) => {
                    if server.wire.has_one_user() {
                        // A stream that only watches resources takes no requests or logs.
                        let lacks_stream = std::mem::take(&mut ask.client.lacks_standalone_stream);
                        ask.client.is_legacy &=
                            !(lacks_stream && ask.method == crate::modern::LISTEN);
                    } else if is_shared {
                        // Keep only what routes input requests; the rest belongs to the shared session.
                        ask.client = Client {
                            capabilities: ask.client.capabilities,
                            session: ask.client.session,
                            must_continue: ask.client.must_continue,
                            ..Client::default()
                        };
                    }
                    legacy::answer(server, ask).await
                }
                Err(fault) => crate::ask::once(Err(fault.undelivered())),
            }
        };
        stream::once(answering).flatten().boxed()
    }

    fn release(&self, session: &str, _servers: &[String]) {
        self.0.sessions.release(session);
        self.0.sessions.release_saved(&self.0.wire, session);
    }
}

impl Server {
    /// Returns a request id that is unique for this server.
    fn id(&self) -> Result<Id, Fault> {
        Id::number(self.next.fetch_add(1, Ordering::Relaxed))
            .ok_or_else(|| Fault::new(fault::INTERNAL, "cannot generate a request id"))
    }

    /// Like [`Self::era`], but tests an assumed era with a handshake, so that a program's slow start
    /// fails no request.
    async fn confirmed_era(&self) -> Result<Era, Fault> {
        let era = self.era().await?;
        if !self.is_slow.load(Ordering::SeqCst) {
            return Ok(era);
        }
        match legacy::pooled_session(self, &self.wire.shared_client()).await {
            Ok(_) => Ok(era),
            Err(_) => self.era().await,
        }
    }

    /// Detects the server's era once. Concurrent callers share the probe.
    async fn era(&self) -> Result<Era, Fault> {
        let probe_timeouts = self.probe_timeouts.load(Ordering::SeqCst);
        let mut known = self.era.lock().await;
        if let Some(era) = &*known {
            return Ok(era.clone());
        }
        // The probe that this caller waited for timed out, so do not start another.
        if self.probe_timeouts.load(Ordering::SeqCst) != probe_timeouts {
            return Err(timed_out());
        }
        let era = match tokio::time::timeout(self.timeout, modern::detect_era(self)).await {
            Ok(era) => era?,
            // Some stdio servers ignore unknown methods.
            Err(_) if self.wire.is_shared() => {
                debug!("MCP server did not answer the era probe; assuming a legacy revision");
                self.is_slow.store(true, Ordering::SeqCst);
                Era::Legacy
            }
            Err(_) => {
                debug!(timeout = ?self.timeout, "MCP era probe timed out");
                self.probe_timeouts.fetch_add(1, Ordering::SeqCst);
                return Err(timed_out());
            }
        };
        debug!(
            is_legacy = matches!(era, Era::Legacy),
            "detected the era of an MCP server"
        );
        *known = Some(era.clone());
        Ok(era)
    }

    /// Whether a modern server also supports sessions. Probed once, since some do not declare it.
    async fn has_sessions(&self, known: &OnceCell<bool>, client: &Client) -> bool {
        let trying = async {
            let tried = tokio::time::timeout(self.timeout, legacy::supports_sessions(self, client));
            tried.await.unwrap_or(Ok(false))
        };
        let has = known.get_or_try_init(|| trying).await;
        has.is_ok_and(|has| *has)
    }

    /// Whether the client keeps one upstream session. Modern clients get one per request.
    fn keeps_session(&self, client: &Client) -> bool {
        client.is_legacy || self.wire.is_shared()
    }

    /// Returns the client description to open a session with.
    fn in_session<'a>(&self, client: &'a Client) -> Cow<'a, Client> {
        if self.wire.is_shared() {
            Cow::Owned(self.wire.shared_client())
        } else {
            Cow::Borrowed(client)
        }
    }

    /// Clears the detected era, since the server may have been replaced.
    async fn forget(&self) {
        debug!("forgetting the era of an MCP server");
        *self.era.lock().await = None;
    }
}

/// Sends a message in the background, keeping the session `held` alive until then.
fn send_detached(wire: &Arc<dyn Wire>, out: Outgoing, held: Option<Arc<session::Session>>) {
    // No runtime means that the process and its connections are shutting down.
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        let sending = wire.send(out);
        runtime.spawn(async move {
            drop(tokio::time::timeout(PROBE, sending).await);
            drop(held);
        });
    }
}

/// Waits for the response, ignoring other messages.
async fn outcome(
    mut messages: BoxStream<'static, Result<Message, Fault>>,
) -> Result<Object, Fault> {
    while let Some(message) = messages.next().await {
        if let Message::Response { outcome, .. } = message? {
            return outcome;
        }
    }
    Err(ended_early())
}

/// The fault for a handshake that was answered with an HTTP status of 500 or above.
async fn server_error(received: Received) -> Fault {
    let status = received.status;
    let said = outcome(received.messages).await.err().map(|fault| {
        let detail = fault.source.and_then(|source| source.detail);
        detail.map_or(fault.message, String::from)
    });
    let message = format!("the server is failing or down (HTTP {})", status.as_u16());
    let failure = Failure::new(FailureKind::Unreachable, message).hint("see its log");
    let failure = failure.fact(AGENT_STATUS, status.as_str());
    Fault::unreachable(failure.with_detail(&said.unwrap_or_default()))
}

/// The failure of a server that does not speak MCP. `said` is its response.
fn not_mcp(message: &str, said: &str) -> Failure {
    Failure::new(FailureKind::InvalidAgentResponse, message)
        .hint("check that its URL is that of an MCP endpoint")
        .caused_by(Cause::WrongProtocol)
        .with_detail(said)
}

fn timed_out() -> Fault {
    Fault::new(fault::INTERNAL, "timed out waiting for the server").status(StatusCode::BAD_GATEWAY)
}

fn ended_early() -> Fault {
    let failure = Failure::new(
        FailureKind::Unreachable,
        "the server's response ended unexpectedly",
    );
    Fault::unreachable(failure.caused_by(Cause::ConnectionClosed))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ask::Event;

    /// A server that accepts every request and never responds.
    #[derive(Default)]
    struct Silent(AtomicU64);

    impl Wire for Silent {
        fn send(&self, _: Outgoing) -> BoxFuture<'static, Result<Received, Fault>> {
            self.0.fetch_add(1, Ordering::SeqCst);
            Box::pin(std::future::pending())
        }
    }

    /// A program of the modern revision that is still starting during the first request.
    #[derive(Default)]
    struct SlowProgram(AtomicBool);

    impl Wire for SlowProgram {
        fn send(&self, out: Outgoing) -> BoxFuture<'static, Result<Received, Fault>> {
            if !self.0.swap(true, Ordering::SeqCst) {
                return Box::pin(std::future::pending());
            }
            let request: Object = serde_json::from_slice(&out.body.unwrap()).unwrap();
            let outcome = match request.text("method").as_deref() {
                Some("initialize") => Err(Fault::new(fault::UNSUPPORTED_VERSION, "too old")),
                _ => Ok(Object::default()),
            };
            let response = Message::Response {
                id: out.id,
                outcome,
            };
            Box::pin(std::future::ready(Ok(Received {
                status: StatusCode::OK,
                session: None,
                streams: false,
                messages: stream::iter([Ok(response)]).boxed(),
            })))
        }

        fn is_shared(&self) -> bool {
            true
        }
    }

    #[tokio::test]
    async fn a_modern_program_that_starts_slowly_answers_the_first_request() {
        let wire = Arc::new(SlowProgram::default());
        let remote = Remote::with_timeout(wire, None, Duration::from_millis(1));
        let ended = remote.answer(Ask::default()).next().await;
        assert!(matches!(ended, Some(Event::End(Ok(_)))));
    }

    #[tokio::test]
    async fn concurrent_callers_share_one_probe_timeout() {
        let wire = Arc::new(Silent::default());
        let timeout = Duration::from_millis(1);
        let remote = Remote::with_timeout(Arc::clone(&wire) as Arc<dyn Wire>, None, timeout);
        let ask = || async { remote.answer(Ask::default()).next().await };
        for ended in futures_util::future::join_all([ask(), ask(), ask()]).await {
            let Some(Event::End(Err(fault))) = ended else {
                panic!("expected an error from the silent server");
            };
            assert!(fault.is_unreachable());
            assert!(fault.message.contains("timed out"));
        }
        assert_eq!(wire.0.load(Ordering::SeqCst), 1, "callers share one probe");
    }
}

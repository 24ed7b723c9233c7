//! Forwards a standby's calls to the leader, and holds them while there is none.
//!
//! Plain HTTP goes request by request, each only after the leader has answered a probe. So a leader
//! that has died or hangs gets no further call, and a standby can stop between two requests.
//! These requests travel over mutual TLS. A caller's own TLS is copied as bytes, since it must end at
//! the leader.

mod leaders;
mod replicas;
mod subscriptions;

use std::collections::HashSet;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use http::uri::{Authority, Scheme};
use http::{Request, Response, StatusCode, Uri, Version, header};
use http_body_util::{BodyExt as _, Either, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kgents_codecs::ingress::{HEALTH_PATH, READY_PATH};
use kgents_ports::boxed::pin_in_place;
use kgents_types::{Failure, FailureKind};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Semaphore, watch};
use tokio::time::{sleep, timeout};

use crate::http_handler::{self, Body, RequestBody, peers};
use crate::when_woken::WhenWoken;
use crate::{plaintext, serve, tls};
pub use leaders::Destination;
use leaders::{Leaders, Work};
pub use replicas::{REPLICA_SERVER_NAME, Replicas};
use replicas::{Target, connect, connect_http2};

/// The time for a connection and a probe, after which they are repeated.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The local addresses of the connections that are copied as bytes.
type Copied = watch::Sender<HashSet<SocketAddr>>;
type Sender = SendRequest<RequestBody>;

/// Serves the calls that need not go to the leader.
pub trait Local: Send + Sync {
    /// Whether it cannot reach a leader that other replicas may reach.
    fn is_cut_off(&self) -> bool;

    /// Returns the response, or else the request to forward.
    fn answer(
        &self,
        request: Request<Incoming>,
    ) -> BoxFuture<'_, Result<Response<Body>, Request<RequestBody>>>;
}

#[derive(Default)]
struct Shared {
    leaders: Leaders,
    leader_has_tls: bool,
    closes_after_response: bool,
    is_stopping: bool,
    is_draining: bool,
    problem: Option<&'static str>,
}

/// Forwards the connections of one listener. Dropping it closes them.
pub struct Forwarder {
    shared: watch::Sender<Shared>,
    copied: Copied,
    hold_max: Duration,
    replicas: Option<Arc<dyn Replicas>>,
}

impl Forwarder {
    /// A call waits up to `hold_max` for a leader.
    pub fn new(hold_max: Duration, replicas: Arc<dyn Replicas>) -> Self {
        Self {
            replicas: Some(replicas),
            ..Self::for_public_requests(hold_max)
        }
    }

    /// A forwarder for a listener whose plain HTTP carries no token. It refuses none, and adds no TLS.
    pub fn for_public_requests(hold_max: Duration) -> Self {
        Self {
            shared: watch::Sender::default(),
            copied: Copied::default(),
            hold_max,
            replicas: None,
        }
    }

    /// Sets where new calls go, and whether that listener takes them over mutual TLS.
    pub fn set_leader(&self, leader: Destination, has_tls: bool) {
        self.shared.send_if_modified(|shared| {
            shared.leader_has_tls = has_tls;
            shared.leaders.set(leader, Instant::now())
        });
    }

    /// Like [`Self::close_after_responses`], and fails `/readyz`.
    pub fn begin_stop(&self) {
        self.close_after_responses();
        self.shared.send_modify(|shared| shared.is_stopping = true);
    }

    /// The addresses from which the leader sees the TLS connections that this forwarder copies.
    pub fn copied_connections(&self) -> Vec<SocketAddr> {
        self.copied.borrow().iter().copied().collect()
    }

    /// Sets the reason for which `/readyz` fails, or clears it.
    pub fn set_problem(&self, problem: Option<&'static str>) {
        self.shared
            .send_if_modified(|shared| std::mem::replace(&mut shared.problem, problem) != problem);
    }

    /// Ends each HTTP/1.1 connection with its next response. Unlike closing an idle connection,
    /// that cannot lose a request.
    pub fn close_after_responses(&self) {
        self.shared
            .send_modify(|shared| shared.closes_after_response = true);
    }

    /// Closes idle connections, and waits for the others to end.
    pub async fn drain(&self) {
        self.shared.send_modify(|shared| shared.is_draining = true);
        self.shared.closed().await;
    }

    /// Accepts connections until the future is dropped. They go on after that.
    pub async fn accept(
        &self,
        listener: &TcpListener,
        local: Option<Arc<dyn Local>>,
    ) -> Infallible {
        let permits = Arc::new(Semaphore::new(serve::connections_max()));
        loop {
            let (socket, from, permit) = match serve::accept(listener, &permits).await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    sleep(serve::ACCEPT_RETRY_DELAY).await;
                    continue;
                }
            };
            let client = Arc::new(Client {
                from,
                local: local.clone(),
                hold_max: self.hold_max,
                replicas: self.replicas.clone(),
                shared: self.shared.subscribe(),
                copied: self.copied.clone(),
                upstream: Mutex::default(),
            });
            tokio::spawn(async move {
                let _permit = permit;
                let dropped = pin!(client.until(|_| false));
                tokio::select! {
                    () = client.serve(socket) => {}
                    () = WhenWoken::new(dropped) => {}
                }
            });
        }
    }
}

/// One accepted connection.
struct Client {
    from: SocketAddr,
    local: Option<Arc<dyn Local>>,
    hold_max: Duration,
    replicas: Option<Arc<dyn Replicas>>,
    shared: watch::Receiver<Shared>,
    copied: Copied,
    upstream: Mutex<Option<(Target, Sender)>>,
}

impl Client {
    /// Resolves once `is_met`, or the forwarder is dropped.
    async fn until(&self, is_met: impl FnMut(&Shared) -> bool) {
        let _ = self.shared.clone().wait_for(is_met).await;
    }

    async fn serve(self: &Arc<Self>, socket: TcpStream) {
        let _ = socket.set_nodelay(true);
        let detected = timeout(serve::HEAD_TIMEOUT, serve::detect_protocol(&socket)).await;
        let Ok(Some((first, is_http2))) = detected else {
            return;
        };
        if first == tls::HANDSHAKE {
            return self.copy(socket).await;
        }
        let client = Arc::clone(self);
        let service = service_fn(move |request| {
            WhenWoken::new(pin_in_place(|| Arc::clone(&client).answer(request)))
        });
        let server = serve::builder(is_http2);
        let mut connection = pin!(server.serve_connection(TokioIo::new(socket), service));
        let draining = pin!(self.until(|shared| shared.is_draining));
        tokio::select! {
            _ = connection.as_mut() => return,
            () = WhenWoken::new(draining) => connection.as_mut().graceful_shutdown(),
        }
        let _ = connection.await;
    }

    /// `None` while such requests are held.
    fn target(&self, work: Work) -> Option<Target> {
        let shared = self.shared.borrow();
        Some(Target {
            address: shared.leaders.address_for(work)?,
            has_tls: shared.leader_has_tls,
        })
    }

    /// Repeats `attempt` with the current leader until it succeeds, or the call has waited too long.
    async fn hold<T, F>(&self, work: Work, attempt: impl Fn(Target) -> F) -> Option<T>
    where
        F: Future<Output = io::Result<T>>,
    {
        let is_loopback = |address: SocketAddr| address.ip().to_canonical().is_loopback();
        let mut last_error = None;
        let attempts = async {
            loop {
                if let Some(target) = self.target(work) {
                    let leader = target.address;
                    // The leader trusts loopback connections to be local.
                    if is_loopback(leader) && !is_loopback(self.from) {
                        tracing::error!(%leader, "cannot forward a call from another machine; start the leader with --advertise");
                        return None;
                    }
                    match timeout(ATTEMPT_TIMEOUT, attempt(target)).await {
                        Ok(Ok(reached)) => return Some(reached),
                        Ok(Err(error)) => last_error = Some(error),
                        Err(elapsed) => last_error = Some(elapsed.into()),
                    }
                }
                sleep(RETRY_DELAY).await;
            }
        };
        let reached = timeout(self.hold_max, attempts).await;
        reached.unwrap_or_else(|_| {
            let error = last_error.map(|error| kgents_types::error_chain(&error));
            tracing::warn!(error, "refused a call, since no leader can be reached");
            None
        })
    }

    async fn copy(&self, mut socket: TcpStream) {
        let reach = |to: Target| async move { Ok((connect(to.address).await?, to.address)) };
        let Some((mut upstream, leader)) = self.hold(Work::Continued, reach).await else {
            return;
        };
        let local = upstream.local_addr().ok();
        self.copied.send_modify(|all| all.extend(local));
        tokio::select! {
            _ = tokio::io::copy_bidirectional(&mut socket, &mut upstream) => {}
            () = self.while_running(leader).ended() => {}
        }
        if let Some(local) = local {
            self.copied.send_if_modified(|all| all.remove(&local));
        }
    }

    /// An error closes the connection, as the leader's failure would have closed a direct one.
    async fn answer(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> io::Result<Response<Either<Incoming, Body>>> {
        let version = request.version();
        let mut response = match request.uri().path() {
            HEALTH_PATH => http_handler::text(StatusCode::OK, "ok\n").map(Either::Right),
            READY_PATH => {
                let shared = self.shared.borrow();
                let stopping = shared.is_stopping.then_some("this replica is stopping\n");
                readiness(self.local.as_deref(), stopping.or(shared.problem)).map(Either::Right)
            }
            _ => self.serve_call(request).await?,
        };
        *response.version_mut() = version;
        if self.shared.borrow().closes_after_response {
            serve::close_after(&mut response, version);
        }
        Ok(response)
    }

    async fn serve_call(
        &self,
        request: Request<Incoming>,
    ) -> io::Result<Response<Either<Incoming, Body>>> {
        let from = self.from.ip();
        let rule_for_remote = self.replicas.as_ref().and_then(|replicas| {
            let rule = replicas.plaintext_rule();
            (!rule.is_local(from) && !replicas.is_plaintext_replica(from)).then_some(rule)
        });
        let path = request.uri().path();
        if rule_for_remote.is_some_and(|rule| rule.requires_tls)
            && let Some(failure) = plaintext::refusal(path)
        {
            return Ok(peers::refuse_connection(path, &failure).map(Either::Right));
        }
        let work = Work::of(&request);
        let may_serve = self.shared.borrow().leaders.may_serve(work, Instant::now());
        let mut request = match self.local.as_ref().filter(|_| may_serve) {
            Some(local) => match local.answer(request).await {
                Ok(response) => return Ok(response.map(Either::Right)),
                Err(request) => request,
            },
            None => request.map(Either::Left),
        };
        http_handler::seen_gateways::forward_address(request.headers_mut(), from);
        let is_subscription = subscriptions::is_endless(&request);
        while let Some((leader, mut sender)) = self.hold(work, |it| self.probe(it)).await {
            if rule_for_remote.is_some() && leader.has_tls {
                plaintext::mark_remote(request.headers_mut());
            }
            let sending = sender.try_send_request(as_http2(request, leader.address)?);
            request = match sending.await {
                Ok(response) if is_subscription && response.status().is_success() => {
                    let relay = |body| subscriptions::until_drain(body, self.shared.clone());
                    return Ok(response.map(relay).map(Either::Right));
                }
                Ok(response) => return Ok(response.map(Either::Left)),
                // A leader that hands over may close the connection just after the probe.
                Err(mut error) => error
                    .take_message()
                    .ok_or_else(|| io::Error::other(error.into_error()))?,
            };
        }
        Ok(http_handler::refused(&no_leader()).map(Either::Right))
    }

    /// Returns a connection on which the leader has just answered.
    async fn probe(&self, leader: Target) -> io::Result<(Target, Sender)> {
        // It is taken out, so that a probe that fails or times out discards it.
        let mut upstream = self.upstream.lock().await;
        let mut sender = match upstream.take().filter(|(to, _)| *to == leader) {
            Some((_, sender)) => sender,
            None => self.handshake(leader).await?,
        };
        let probe = Request::get(format!("http://{}{HEALTH_PATH}", leader.address))
            .body(Either::Right(Full::default()))
            .map_err(io::Error::other)?;
        let answered = sender.send_request(probe).await;
        // An unread body would reset its stream, and many resets look like an attack.
        let body = answered.map_err(io::Error::other)?.into_body();
        body.collect().await.map_err(io::Error::other)?;
        Ok(upstream.insert((leader, sender)).clone())
    }

    fn while_running(&self, leader: SocketAddr) -> WhileRunning {
        WhileRunning {
            leader,
            shared: self.shared.clone(),
            drain_max: self.hold_max,
        }
    }

    async fn handshake(&self, leader: Target) -> io::Result<Sender> {
        let executor = self.while_running(leader.address);
        let io = connect_http2(leader, self.replicas.as_deref()).await?;
        let handshake = http2::handshake(executor, TokioIo::new(io));
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;
        tokio::spawn(connection);
        Ok(sender)
    }
}

/// Runs the tasks of a connection while its leader may have calls. A paused process would keep the
/// connection open for ever.
#[derive(Clone)]
struct WhileRunning {
    leader: SocketAddr,
    shared: watch::Receiver<Shared>,
    drain_max: Duration,
}

impl WhileRunning {
    async fn ended(mut self) {
        let replaced = self
            .shared
            .wait_for(|it| it.leaders.is_replaced(self.leader));
        let has_handed_over = replaced
            .await
            .is_ok_and(|it| !it.leaders.has_failed(self.leader));
        if has_handed_over {
            let _ = timeout(self.drain_max, self.shared.wait_for(|_| false)).await;
        }
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for WhileRunning {
    fn execute(&self, task: F) {
        let ended = self.clone().ended();
        tokio::spawn(async move {
            tokio::select! {
                () = task => {}
                () = ended => {}
            }
        });
    }
}

/// The response of a standby's `/readyz`. It stays ready during an election, to hold the calls.
pub fn readiness(local: Option<&dyn Local>, problem: Option<&str>) -> Response<Body> {
    if let Some(problem) = problem {
        return http_handler::text(StatusCode::SERVICE_UNAVAILABLE, problem);
    }
    if local.is_some_and(Local::is_cut_off) {
        let message = "this replica cannot reach the mesh's leader\n";
        return http_handler::text(StatusCode::SERVICE_UNAVAILABLE, message);
    }
    http_handler::text(StatusCode::OK, "ready\n")
}

/// Gives a request the absolute URI that HTTP/2 needs, with the host that its caller named.
fn as_http2<B>(mut request: Request<B>, leader: SocketAddr) -> io::Result<Request<B>> {
    let host = request.headers().get(header::HOST);
    let host = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let mut uri = request.uri().clone().into_parts();
    uri.scheme = Some(Scheme::HTTP);
    uri.authority = uri
        .authority
        .or(host)
        .or_else(|| leader.to_string().parse().ok());
    *request.uri_mut() = Uri::from_parts(uri).map_err(io::Error::other)?;
    *request.version_mut() = Version::HTTP_2;
    Ok(request)
}

/// The failure of a call that has waited too long for a leader.
pub fn no_leader() -> Failure {
    let message = "this replica cannot reach the mesh's leader, and has not sent the call";
    Failure::new(FailureKind::Unavailable, message)
        .hint("try again; if it lasts, check the database and the replicas' logs")
}

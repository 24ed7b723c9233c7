//! Takes the calls that a standby can serve, and returns the others for the leader.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Either, Full};
use hyper::body::{Body as _, Incoming};
use kgents_audit::Keys;
use kgents_authorization::PolicyStore;
use kgents_codecs::path::is_model_path;
use kgents_codecs::{grpc, ingress, passthrough};
use kgents_directory::Directory;
use kgents_exchange::{self as exchange, Exchange, Inference, Limits};
use kgents_listener::forward::{Local, no_leader};
use kgents_listener::http_handler::{Body, HttpHandler, RequestBody, refused};
use kgents_listener::serve::FAREWELL;
use kgents_ports::FastRandom;
use kgents_ports::boxed::pin_in_place;
use kgents_ports::clock::Clock;
use kgents_ports::delegation::{Delegation, Settings};
use kgents_ports::metrics::Metrics;
use kgents_ports::principal::Principal;
use kgents_reflex_host::metrics::ReflexMetrics;
use kgents_reflex_host::reflexes::Reflexes;
use kgents_replication::Cursor;
use kgents_types::{Failure, FailureKind};
use kgents_upstream::dial::UpstreamClient;
use prometheus_client::registry::Registry;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::debug;

use crate::attempt::{Attempt, Shared};
use crate::link::Link;
use crate::messages::{self, Basis};
use crate::queue::{Queue, Stage};
use crate::rules::Rules;
use crate::transport::Transport;
use crate::view::{Synced, View};

/// How often a request is tried here before the leader gets it.
const ATTEMPTS_MAX: usize = 4;
const LOOKUPS_MAX: usize = 128;
const TOKENS_MAX: usize = 4096;
/// Room for the framing of a message that has the largest allowed size.
const FRAMING_BYTES: usize = 64;

/// What a standby serves calls with.
pub struct Parts {
    /// The connection to the leader.
    pub link: Arc<Link>,
    /// An empty store.
    pub policies: Arc<PolicyStore>,
    /// Two clients for agents, with the same settings.
    pub upstreams: [UpstreamClient; 2],
    /// A gateway that reads balances through `link`.
    pub inference: Arc<dyn Inference>,
    /// The mesh's audit keys, for the hashes of inputs.
    pub keys: Keys,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Timeouts and the token limit.
    pub limits: Limits,
    /// The mesh's trust domain.
    pub trust_domain: String,
    /// This cluster's name.
    pub cluster: String,
    /// Its region.
    pub region: Option<String>,
    /// The digest of the shared settings of mesh.yaml that this replica runs on.
    pub settings_digest: String,
}

/// Serves calls on a standby. Dropping it stops its work in the background.
pub struct Server {
    shared: Arc<Shared>,
    /// Each attempt gets a copy, with ports of its own.
    handler: HttpHandler,
    /// Callers by token. An entry may be outdated, since the leader checks each call's token.
    callers: quick_cache::sync::Cache<Option<String>, Principal>,
    /// Has a receiver for each call that is running or has records to send.
    busy: watch::Sender<()>,
    is_retired: AtomicBool,
    _background: JoinSet<()>,
}

impl Server {
    /// Starts to follow the leader, and adds its metrics to `metrics`. `handler` puts an exchange
    /// behind the mesh's HTTP settings.
    ///
    /// # Errors
    /// If a thread cannot be started, or the system has no randomness.
    pub fn start(
        parts: Parts,
        metrics: &mut Registry,
        handler: impl FnOnce(Exchange) -> HttpHandler,
    ) -> io::Result<Self> {
        let [mut upstream, servers] = parts.upstreams;
        upstream.service_endpoints = Arc::clone(&servers.service_endpoints);
        let transport = Arc::new(Transport {
            peers: Default::default(),
            sidecars: Default::default(),
            offers: Default::default(),
            servers,
        });
        upstream.divert(transport.clone());
        let directory: Arc<ArcSwap<Directory>> = Arc::default();
        let agents = Arc::clone(&directory);
        let reflex_metrics = ReflexMetrics::default();
        reflex_metrics.register(metrics);
        let reflexes = Arc::new(Reflexes::in_sidecar(
            parts.policies.clone(),
            Box::new(move || agents.load_full()),
            Arc::clone(&parts.clock),
            parts.trust_domain.clone(),
            reflex_metrics,
        ));
        reflexes.start()?;
        let (queue, queued) = Queue::new();
        let delegation = Delegation::of_nucleus(Settings::default())?;
        let shared = Arc::new(Shared {
            link: parts.link,
            view: View {
                directory,
                for_leader: Default::default(),
                policies: Arc::clone(&parts.policies),
                rules: Rules::new(reflexes),
                delegation: Default::default(),
                deciders: Default::default(),
                calls: Arc::clone(&delegation.calls),
                transport,
                cluster: parts.cluster.as_str().into(),
                settings_digest: parts.settings_digest,
                synced: watch::Sender::default(),
            },
            queue,
            keys: parts.keys,
            inference: parts.inference,
            lookups: Semaphore::new(LOOKUPS_MAX),
            runtime: tokio::runtime::Handle::current(),
        });
        let nobody = Basis {
            cursor: Cursor::default(),
            token: None,
            principal: Principal::anonymous(&parts.trust_domain),
            can_forward: true,
        };
        // No leader accepts its basis.
        let unused = Arc::new(Attempt::new(
            Arc::clone(&shared),
            nobody,
            watch::channel(()).1,
        ));
        let exchange = Exchange::new(exchange::Parts {
            identity: unused.clone(),
            catalog: unused.clone(),
            router: unused.clone(),
            interceptor: unused.clone(),
            control: unused.clone(),
            budget: unused.clone(),
            audit: unused,
            policy: parts.policies,
            upstream: Arc::new(upstream),
            clock: parts.clock,
            random: Arc::new(FastRandom),
            metrics: Metrics::new(metrics),
            limits: parts.limits,
            delegation,
            cluster: parts.cluster,
            region: parts.region,
        });
        let synced = shared.view.synced.subscribe();
        let hold_max = shared.link.hold_max;
        exchange.add_stream_check(move |_, _| check_age(*synced.borrow(), hold_max));
        let id = hex::encode(crate::key::random::<8>()?);
        let following = Arc::clone(&shared);
        let mut background = JoinSet::new();
        background.spawn(async move {
            let Shared {
                link, view, queue, ..
            } = &*following;
            let syncing = view.follow(link, &id, || queue.announce_again());
            tokio::join!(syncing, queue.send_all(queued, link, &id));
        });
        Ok(Self {
            shared,
            handler: handler(exchange),
            callers: quick_cache::sync::Cache::new(TOKENS_MAX),
            busy: watch::Sender::default(),
            is_retired: AtomicBool::new(false),
            _background: background,
        })
    }

    /// Takes no more calls, since this replica leads. The earlier ones go on.
    pub fn retire(&self) {
        debug!("this replica leads, so it takes no more calls as a standby");
        self.is_retired.store(true, Ordering::Relaxed);
    }

    /// Resolves once no call is running, and all are recorded.
    pub async fn idle(&self) {
        self.busy.closed().await;
    }

    /// Fails the calls in flight, and waits briefly for their records.
    pub async fn cut_off(&self) {
        self.handler.exchange.cut_off();
        let _ = timeout(FAREWELL, self.idle()).await;
    }

    #[expect(clippy::result_large_err, reason = "the response is about as large")]
    async fn serve(
        &self,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Request<RequestBody>> {
        let (head, mut body) = request.into_parts();
        let with_body = |body| Request::from_parts(head.clone(), body);
        let bytes_max = ingress::path_bytes(self.handler.body_max, head.uri.path());
        let bytes_max = bytes_max.saturating_add(FRAMING_BYTES);
        let is_too_long = body.size_hint().lower() > bytes_max as u64;
        let is_supported = may_serve(&head);
        let is_retired = self.is_retired.load(Ordering::Relaxed);
        if is_too_long || !is_supported || is_retired {
            debug!(method = %head.method, is_too_long, is_supported, is_retired, "relaying a request to the leader");
            return Err(with_body(Either::Left(body)));
        }
        let token = ingress::token(&head.headers, head.uri.path());
        let mut synced = self.shared.view.synced.subscribe();
        // The caller is authenticated before its body is kept in memory.
        let mut basis = match self.basis(&token, &mut synced).await {
            Ok(Some(basis)) => basis,
            Ok(None) => return Err(with_body(Either::Left(body))),
            Err(failure) => return Ok(refused(&failure)),
        };
        let bytes = match read(&mut body, bytes_max).await {
            Ok(bytes) => bytes,
            Err(failure) => return Ok(refused(&failure)),
        };
        let buffered = || Either::Right(Full::new(bytes.clone()));
        for attempt in 1..=ATTEMPTS_MAX {
            match self.attempt(basis, with_body(buffered())).await {
                (Stage::ForLeader, _) => break,
                (Stage::Stale, _) => {
                    debug!(attempt, "waiting for a newer view");
                    self.callers.remove(&token);
                }
                (Stage::Open | Stage::Recorded, response) => return Ok(response),
            }
            if timeout(self.shared.link.hold_max, synced.changed())
                .await
                .is_err()
            {
                debug!("refusing a request: no newer view has arrived");
                return Ok(refused(&no_leader()));
            }
            basis = match self.basis(&token, &mut synced).await {
                Ok(Some(basis)) => basis,
                Ok(None) => break,
                Err(failure) => return Ok(refused(&failure)),
            };
        }
        debug!(method = %head.method, "relaying a request to the leader after trying it here");
        Err(with_body(buffered()))
    }

    /// Waits for a view of the current leader, and authenticates the caller. `None` if the leader
    /// must get the request, if only to refuse it.
    async fn basis(
        &self,
        token: &Option<String>,
        synced: &mut watch::Receiver<Option<Synced>>,
    ) -> Result<Option<Basis>, Failure> {
        let link = &self.shared.link;
        if self.shared.queue.is_full() {
            debug!("refusing a request: too many records wait for the leader");
            return Err(no_leader());
        }
        let finding = async {
            let principal = match self.callers.get(token) {
                Some(known) => known,
                None => {
                    link.key().await?;
                    let request = messages::Request::Identify {
                        token: token.clone(),
                        at_ms: None,
                    };
                    let principal = link
                        .insist::<Principal>(&request)
                        .await
                        .inspect_err(|failure| {
                            debug!(
                                code = failure.kind.code(),
                                "relaying a request whose caller is not authenticated"
                            );
                        })
                        .ok()?;
                    self.callers.insert(token.clone(), principal.clone());
                    principal
                }
            };
            loop {
                let key = link.key().await?;
                let last = *synced.borrow_and_update();
                if let Some(last) = last.filter(|last| last.key == key) {
                    let has_same_deciders = self.shared.view.has_same_deciders();
                    if last.cursor.is_none() || !last.has_same_settings || !has_same_deciders {
                        debug!(
                            has_view = last.cursor.is_some(),
                            has_same_settings = last.has_same_settings,
                            has_same_deciders,
                            "relaying a request, since the view is unusable"
                        );
                        return None;
                    }
                    return Some(Basis {
                        cursor: last.cursor?,
                        token: token.clone(),
                        principal,
                        can_forward: true,
                    });
                }
                // The next leader may take no records at all.
                let _ = timeout(Duration::from_secs(1), synced.changed()).await;
            }
        };
        timeout(link.hold_max, finding)
            .await
            .inspect_err(|_| debug!("refusing a request: timed out waiting for a leader"))
            .map_err(|_| no_leader())
    }

    async fn attempt(
        &self,
        basis: Basis,
        request: Request<RequestBody>,
    ) -> (Stage, Response<Body>) {
        let shared = Arc::clone(&self.shared);
        let attempt = Arc::new(Attempt::new(shared, basis, self.busy.subscribe()));
        let mut handler = self.handler.clone();
        handler.exchange = handler.exchange.with_ports(|ports| {
            ports.identity = attempt.clone();
            ports.catalog = attempt.clone();
            ports.router = attempt.clone();
            ports.interceptor = attempt.clone();
            ports.control = attempt.clone();
            ports.budget = attempt.clone();
            ports.audit = attempt.clone();
            ports.delegation.settings = *self.shared.view.delegation.read();
        });
        let response = handler.decode_and_respond(request).await;
        (attempt.finish().await, response)
    }
}

impl Local for Server {
    fn is_cut_off(&self) -> bool {
        self.shared.link.is_cut_off()
    }

    fn answer(
        &self,
        request: Request<Incoming>,
    ) -> BoxFuture<'_, Result<Response<Body>, Request<RequestBody>>> {
        pin_in_place(|| self.serve(request))
    }
}

/// Whether a request is an A2A call, a model call, or one MCP tool call outside a session.
fn may_serve(head: &http::request::Parts) -> bool {
    let path = head.uri.path();
    let headers = &head.headers;
    if grpc::is_grpc(headers) {
        return path.starts_with(grpc::PATH);
    }
    if path.starts_with(passthrough::LOGIN_PREFIX) {
        return false;
    }
    if passthrough::is_passed(path) {
        return matches!(
            passthrough::server(path),
            Some(passthrough::Server::Agent(_))
        ) && head.method == Method::POST
            && headers
                .get("mcp-method")
                .is_some_and(|method| method == "tools/call")
            && !headers.contains_key(kgents_mcp::legacy::SESSION);
    }
    // Below `/v1/` are the mesh's own API, models, and the REST binding of A2A 0.3.
    let rest = path.strip_prefix("/v1/");
    let is_a2a = rest.is_none_or(|rest| rest.starts_with("message:") || rest.starts_with("tasks/"));
    match head.method {
        Method::POST => is_a2a || is_model_path(path),
        Method::GET => is_a2a && path.contains("/tasks/"),
        _ => false,
    }
}

/// Reads a body, or just over `max` bytes of it, which the handler then refuses in its protocol.
async fn read(body: &mut Incoming, max: usize) -> Result<Bytes, Failure> {
    let reading = async {
        let mut bytes = BytesMut::new();
        while bytes.len() <= max
            && let Some(frame) = body.frame().await
        {
            let frame = frame.map_err(|_| ingress::body_truncated())?;
            bytes.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
        }
        Ok(bytes.freeze())
    };
    let read = timeout(ingress::BODY_TIMEOUT, reading).await;
    read.unwrap_or_else(|_| Err(ingress::body_timed_out()))
}

/// Ends a stream whose rights this replica can no longer check.
fn check_age(synced: Option<Synced>, age_max: Duration) -> Result<(), Failure> {
    if synced.is_some_and(|last| last.cursor.is_some() && last.at.elapsed() <= age_max) {
        return Ok(());
    }
    debug!(?age_max, "ending a stream: the view is too old");
    let message = "this replica has lost contact with the mesh's leader";
    Err(Failure::new(FailureKind::Unavailable, message).hint("subscribe to the task again"))
}

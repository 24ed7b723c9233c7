//! A replica before it leads. On a data folder it leads at once. On a database it waits for the
//! election, and meanwhile serves its callers through `front`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use kgents_config::Config;
use kgents_config::run::{RUN_FILE, Run};
use kgents_listener::forward::{Local, readiness};
use kgents_listener::http_handler;
use kgents_listener::serve;
use kgents_listener::shutdown::CLOSING_TIME;
use kgents_otlp::Telemetry;
use kgents_standby::Key;
use kgents_storage_backend::postgres::{Database, Leader, Lease};
use kgents_storage_backend::space::Loan;
use kgents_storage_backend::{Link, State};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry as Metrics;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::{JoinSet, block_in_place};
use tracing::debug;

use crate::candidacy::{self, Candidacy};
use crate::front::Front;
use crate::listener::Listeners;
use crate::preflight::Preflight;
use crate::preloaded::Preloaded;
use crate::replica_tls::ReplicaTls;
use crate::shared_config::SharedConfig;
use crate::{
    Error, Failure, GatewayKeySource, Options, admin, data_dir, draining_admin, handler,
    standby_calls,
};

/// A replica that has its data folder and its listeners, but does not lead yet.
pub struct Standby {
    pub(crate) state: State,
    pub(crate) listeners: Listeners,
    pub(crate) run: Run,
    pub(crate) options: Options,
    /// Set once it is elected, on a database.
    pub(crate) lease: Option<Arc<Lease>>,
    /// Set on a database.
    pub(crate) front: Option<Front>,
    /// Set on a database, and in Kubernetes.
    pub(crate) tls: Option<Arc<ReplicaTls>>,
    /// The secret of its standbys once it leads. Set on a database.
    pub(crate) key: Option<Key>,
    /// The metrics that it will have as the leader.
    pub(crate) metrics: Metrics,
    pub(crate) telemetry: Option<Telemetry>,
    /// The metrics that it has until then.
    own_metrics: Arc<Metrics>,
    pub(crate) config: Config,
    /// Set on a database.
    pub(crate) shared: Option<Arc<SharedConfig>>,
    pub(crate) lock: std::fs::File,
    pub(crate) candidacy: Option<Candidacy>,
    pub(crate) preloaded: Preloaded,
    /// Whether it has served as a standby.
    pub(crate) has_waited: bool,
    drain_timeout: Duration,
}

impl Standby {
    /// Locks the data folder, opens the state and binds the listeners. Needs a multi-threaded Tokio
    /// runtime.
    ///
    /// # Errors
    /// If another mesh uses or owns the data folder, an address is in use, or the database is unusable.
    pub async fn open(config: &Config, options: Options) -> Result<Self, Error> {
        let opening = async {
            let lock = block_in_place(|| data_dir::open(&config.data_dir))?;
            block_in_place(|| data_dir::check_owner(config, &options))?;
            // It ends here: a standby that kept it would have no reserve left when it is elected.
            let _loan = block_in_place(|| Loan::for_start(&config.data_dir));
            let listeners = Listeners::bind(&config.mesh, options.suite).await?;
            let addresses = listeners.addresses()?;
            let state =
                block_in_place(|| State::for_mesh(&config.data_dir, options.database.as_ref()))
                    .map_err(Failure::from)?;
            block_in_place(|| data_dir::note_mesh_folder(config))?;
            let drain_timeout = config.mesh.drain_timeout.get();
            let mut candidacy = None;
            let mut key = None;
            let mut config = config.clone();
            let mut shared = None;
            if let Some(database) = state.database() {
                key = Some(Key::random()?);
                let advertised = |bound| advertised(bound, options.advertise, database);
                let address = advertised(addresses.listen)?;
                shared = block_in_place(|| {
                    SharedConfig::open(&mut config, &state, &options, address, addresses)
                })?;
                let listen = Some(address);
                let own = Leader {
                    listen,
                    records: listen,
                    federation: addresses.federation.map(advertised).transpose()?,
                    folder_id: Link::read(&config.data_dir)
                        .map_err(Failure::from)?
                        .map(|link| link.lock_id(&lock, address.ip()))
                        .transpose()?,
                    standby_key: key.map(|key| key.0),
                    can_hand_over: true,
                    compares_faults: true,
                    has_tls: true,
                    ..Leader::default()
                };
                let has_suite_deciders =
                    options.suite.is_some_and(|suite| suite.deciders.is_some());
                let preflight = Preflight::new(
                    database.clone(),
                    addresses,
                    address,
                    &config,
                    shared.clone(),
                    has_suite_deciders,
                );
                let delay = candidacy::delay_after_failure(&config.data_dir);
                candidacy = Some(Candidacy::new(database, own, preflight, delay)?);
            }
            let has_database = state.database().is_some();
            let tls = (has_database || config.mesh.kubernetes.is_some()).then(|| {
                let clock = Arc::clone(&options.clock);
                block_in_place(|| ReplicaTls::start(&config, &state, addresses.listen, clock))
            });
            let front = tls.clone().filter(|_| has_database);
            let front = front
                .map(|tls| Front::new(drain_timeout, tls))
                .transpose()?;
            let mut metrics = Metrics::default();
            let telemetry = options
                .export_traces
                .then(|| Telemetry::start("kgents", config.mesh.cluster.get(), &mut metrics));
            let telemetry = telemetry.transpose()?;
            let preloaded = block_in_place(|| Preloaded::load(&state))?;
            if let Some(shared) = &shared {
                shared.replica.lock().policy = Some(preloaded.deciders.policy.clone());
            }
            Ok(Self {
                run: handler::describe(&config, addresses, &options),
                state,
                listeners,
                options,
                lease: None,
                front,
                tls,
                key,
                metrics,
                telemetry,
                own_metrics: Arc::default(),
                config,
                shared,
                lock,
                candidacy,
                preloaded,
                has_waited: false,
                drain_timeout,
            })
        };
        opening.await.map_err(Error::classify)
    }

    /// The configuration that this replica serves. On a database it can differ from the mesh folder.
    pub const fn config(&self) -> &Config {
        &self.config
    }

    /// The contents of `run.json`, by which commands find this replica.
    pub const fn run(&self) -> &Run {
        &self.run
    }

    /// The address of the nucleus's listener.
    ///
    /// # Errors
    /// If the system cannot tell.
    pub fn listen_address(&self) -> std::io::Result<SocketAddr> {
        self.listeners.listen.local_addr()
    }

    /// Returns the source of the gateway's key.
    pub fn gateway_keys(&self) -> GatewayKeySource {
        GatewayKeySource::Standby(self.state.documents())
    }

    /// Returns whether this replica leads, after one look at the lease. If not, it gets ready to
    /// serve as a standby.
    ///
    /// # Errors
    /// If the database cannot be reached, or a setting is invalid and no other replica leads.
    pub async fn try_to_lead(&mut self) -> Result<bool, Error> {
        let config = &self.config;
        let Some((candidacy, front)) = self.candidacy.as_mut().zip(self.front.as_mut()) else {
            return Ok(true);
        };
        let prepared = block_in_place(|| candidacy.preflight.prepare());
        if prepared.is_err() {
            debug!("not standing for election: a setting is unusable");
            candidacy.election.defer(Duration::MAX);
        }
        let polled = block_in_place(|| candidacy.election.poll());
        let polled = polled
            .map_err(|error| Error::Failure(kgents_storage_backend::Error::from(error).into()))?;
        self.lease = candidacy.follow(polled, front);
        if self.lease.is_some() {
            return Ok(true);
        }
        if let Some(error) = prepared
            .err()
            .filter(|_| candidacy.election.is_lease_free())
        {
            return Err(Error::classify(error));
        }
        candidacy.preflight.check(&front.link).await;
        candidacy.report(front);
        self.has_waited = true;
        block_in_place(|| self.state.clear_caches())
            .map_err(|error| Error::Failure(error.into()))?;
        block_in_place(|| self.preloaded.load_model(config));
        let mut metrics = Metrics::default();
        register_role(&mut metrics, false);
        let serves_calls = !self.options.gateway_only;
        debug!(serves_calls, "another replica leads; starting as a standby");
        if serves_calls {
            let starting = || {
                let replica = standby_calls::Replica {
                    state: &self.state,
                    options: &self.options,
                    run: &self.run,
                    addresses: self.listeners.addresses()?,
                    link: &front.link,
                    deciders: &self.preloaded.deciders,
                };
                standby_calls::server(config, &replica, &mut metrics)
            };
            let server = block_in_place(starting).map_err(Error::classify)?;
            front.server = Some(Arc::new(server));
        }
        self.own_metrics = Arc::new(metrics);
        Ok(false)
    }

    /// Serves as a standby until this replica leads.
    ///
    /// # Errors
    /// If the admin listener cannot be served.
    pub async fn elected(&mut self) -> Result<(), Error> {
        let standing = self.candidacy.as_mut().zip(self.front.as_ref());
        let Some((candidacy, front)) = standing.filter(|_| self.lease.is_none()) else {
            return Ok(());
        };
        let admin = duplicate(&self.listeners.admin).map_err(|error| Error::Other(error.into()))?;
        let (_stop, stopping) = watch::channel(false);
        let pages = Arc::new(AdminPages {
            metrics: Arc::clone(&self.own_metrics),
            local: front.local(),
            database: candidacy.database.clone(),
            link: Arc::clone(&front.link),
            preflight: Arc::clone(&candidacy.preflight),
        });
        // These tasks end with this future.
        let mut preparing = JoinSet::new();
        preparing.spawn(Arc::clone(&candidacy.preflight).run(Arc::clone(&front.link)));
        preparing.spawn(
            self.preloaded
                .embed_cards(&self.state, Arc::clone(&candidacy.preflight)),
        );
        preparing.spawn(Arc::clone(&self.preloaded.decider_loader).follow());
        let admin = serve::serve_with_tls(
            admin,
            Some(front.tls.clone()),
            stopping,
            move |request, _| {
                let pages = Arc::clone(&pages);
                let (head, _) = request.into_parts();
                async move { pages.answer(&head).await }
            },
        );
        tokio::select! {
            lease = candidacy.run(front) => self.lease = Some(lease),
            never = front.accept(&self.listeners.listen, self.listeners.federation.as_ref()) => match never {},
            () = admin => {}
        }
        Ok(())
    }

    /// For a replica that is told to stop: returns whether it must lead first, because a leader has
    /// handed over on its offer.
    pub async fn must_lead(&mut self) -> bool {
        if let Some(until) = self.candidacy.as_mut().and_then(Candidacy::end_offers) {
            debug!("delaying the stop: the leader may hand over on this replica's offer");
            let _ = tokio::time::timeout_at(until, self.elected()).await;
        }
        self.lease.is_some()
    }

    /// Stops listening, and waits for its calls to end: up to `drain_timeout`, or until `abort`
    /// resolves.
    pub async fn stop(self, abort: impl Future<Output = ()>) {
        let _ = std::fs::remove_file(self.state.data_dir().join(RUN_FILE));
        let (Some(mut candidacy), Some(front), listeners) =
            (self.candidacy, self.front, self.listeners)
        else {
            return;
        };
        candidacy.withdraw();
        let Listeners {
            listen,
            admin,
            federation,
            ..
        } = listeners;
        // It ends with this future.
        let mut serving_admin = JoinSet::new();
        let tls = Arc::clone(&front.tls);
        serving_admin.spawn(draining_admin::serve(admin, tls, self.own_metrics));
        let drained = async {
            front.begin_stop();
            let accepting = front.accept(&listen, federation.as_ref());
            let _ = tokio::time::timeout(CLOSING_TIME, accepting).await;
            drop((listen, federation));
            let until = tokio::time::Instant::now() + self.drain_timeout;
            tokio::select! {
                () = front.drain() => debug!("all calls have ended"),
                () = front.drain_expired(until) => {
                    debug!("the drain has timed out; aborting calls in flight");
                }
            }
        };
        let stopped = async {
            tokio::select! {
                () = drained => {}
                () = abort => {}
            }
            front.cut_off().await;
            // Lets the callers receive their errors.
            let _ = tokio::time::timeout(serve::FAREWELL, front.drain()).await;
        };
        tokio::select! {
            () = stopped => {}
            // The calls that are held need to learn of the next leader.
            _ = candidacy.run(&front) => {}
        }
        if let Some(telemetry) = &self.telemetry {
            telemetry.flush().await;
        }
    }
}

/// The address at which other replicas reach a listener.
fn advertised(
    bound: SocketAddr,
    chosen: Option<IpAddr>,
    database: &Database,
) -> Result<SocketAddr, Failure> {
    let own = Some(bound.ip()).filter(|ip| !ip.is_unspecified());
    let ip = chosen
        .or(own)
        .or_else(|| block_in_place(|| database.local_address()));
    ip.map(|ip| SocketAddr::new(ip, bound.port()))
        .ok_or_else(|| {
            Failure::new(
                "ADDRESS",
                "cannot find the address at which other replicas reach this one",
            )
            .hint("set it with --advertise IP")
        })
}

/// A second handle of a listener, so that the socket outlives the server that takes this one.
pub(crate) fn duplicate(listener: &TcpListener) -> std::io::Result<TcpListener> {
    TcpListener::from_std(
        std::os::fd::AsFd::as_fd(listener)
            .try_clone_to_owned()?
            .into(),
    )
}

/// Registers the metric that says whether a replica leads.
pub(crate) fn register_role(metrics: &mut Metrics, is_leader: bool) {
    metrics.register(
        "kgents_leader",
        "1 if this replica of the nucleus is the leader, 0 on a standby",
        ConstGauge::new(i64::from(is_leader)),
    );
}

/// A standby's admin listener.
struct AdminPages {
    metrics: Arc<Metrics>,
    local: Option<Arc<dyn Local>>,
    database: Database,
    link: Arc<kgents_standby::Link>,
    preflight: Arc<Preflight>,
}

impl AdminPages {
    /// Gets a page from the leader, which also checks the token.
    async fn page(
        &self,
        path: &str,
        headers: &http::HeaderMap,
    ) -> Result<serde_json::Value, kgents_types::Failure> {
        let caller = self
            .link
            .identify(admin::page_token(path, headers)?)
            .await?;
        let page = if admin::is_local_command(&caller) {
            self.link.admin_page(path).await?
        } else {
            self.link.admin_page_for(caller, path).await?
        };
        page.ok_or_else(admin::no_page)
    }

    async fn answer(&self, head: &http::request::Parts) -> http::Response<http_handler::Body> {
        let for_leader = || {
            let message = "this replica is a standby; `kgents status` names the leader\n";
            http_handler::text(StatusCode::SERVICE_UNAVAILABLE, message)
        };
        let mut response = match head.uri.path() {
            "/healthz" => http_handler::text(StatusCode::OK, "ok\n"),
            "/readyz" => {
                let problem = self.preflight.verdict().problem;
                let problem = problem
                    .map(|problem| format!("this replica is not ready to lead: {problem}\n"));
                readiness(
                    self.local.as_deref(),
                    self.database.problem().or(problem.as_deref()),
                )
            }
            "/metrics" => http_handler::metrics(&self.metrics, &head.headers),
            // The controller tries another replica at once.
            path if path.starts_with("/v1/") => for_leader(),
            path => match self.page(path, &head.headers).await {
                Ok(page) => http_handler::json(&page),
                Err(failure) => http_handler::refused(&failure),
            },
        };
        // The next request may be for the leader that this replica has become.
        let close = http::HeaderValue::from_static("close");
        response
            .headers_mut()
            .insert(http::header::CONNECTION, close);
        response
    }
}

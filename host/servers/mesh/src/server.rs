//! Starts and stops a mesh.

use crate::admin::Admin;
use crate::handover::{HandedOver, Leadership, Spare, release, wait_until};
use crate::layers::Layers;
use crate::problems::Inspector;
use crate::standby::{self, Standby};
use crate::{
    EncoderStatus, Error, Failure, GatewayKey, GatewayKeySource, Options, audited_changes, backups,
    candidacy, handler, offline_commands, settings, standby_calls, watch,
};
use anyhow::Context as _;
use futures_util::future::{FusedFuture as _, FutureExt as _};
use kgents_config::Config;
use kgents_config::run::{RUN_FILE, Run};
use kgents_identity::Authority;
use kgents_listener::http_handler::{HttpHandler, LastRequest};
use kgents_listener::serve;
use kgents_listener::shutdown::{CLOSING_TIME, Shutdown};
use kgents_nucleus::Nucleus;
use kgents_otlp::Telemetry;
use kgents_storage_backend::space::Loan;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::task::{JoinSet, block_in_place};
use tokio::time::Instant;

/// How long a new leader holds calls at most while it fetches keys, cards and tools. The last leader
/// had those, so callers would notice that they are missing.
const WARM_UP_MAX: std::time::Duration = std::time::Duration::from_secs(2);

/// A running mesh. Dropping it without [`Self::stop`] aborts its tasks, and the next start recovers
/// as after a crash.
pub struct Mesh {
    listen: SocketAddr,
    admin: SocketAddr,
    federation: Option<SocketAddr>,
    run: Run,
    data_dir: PathBuf,
    drain_timeout: std::time::Duration,
    nucleus: Arc<Nucleus>,
    gateway_key: Option<GatewayKey>,
    handler: Arc<HttpHandler>,
    telemetry: Option<Telemetry>,
    stop: tokio::sync::watch::Sender<bool>,
    /// The listeners for callers and other clusters, which drain on shutdown.
    servers: JoinSet<()>,
    /// All other tasks, which are aborted on shutdown.
    background: JoinSet<()>,
    /// Set while it is about to stop, and other replicas can take its callers.
    is_closing: Arc<AtomicBool>,
    /// Set if the state is in a database.
    leadership: Option<Leadership>,
    /// Last, so that the data folder is unlocked after its files are closed.
    _lock: std::fs::File,
}

/// Starts a mesh, and returns once it serves requests. On a database, it first waits as a
/// [`Standby`]. Needs a multi-threaded Tokio runtime.
///
/// # Errors
/// If another mesh uses the data folder, an address is in use, a setting is invalid, or the stored
/// state cannot be opened.
pub async fn start(config: &Config, options: Options) -> Result<Mesh, Error> {
    let mut standby = Standby::open(config, options).await?;
    if !standby.try_to_lead().await? {
        standby.elected().await?;
    }
    Mesh::promote(standby).await
}

impl Mesh {
    /// Starts the mesh on a replica that leads.
    ///
    /// # Errors
    /// If a setting is invalid, or the stored state cannot be opened.
    pub async fn promote(mut standby: Standby) -> Result<Self, Error> {
        let loan = block_in_place(|| Loan::for_start(standby.state.data_dir()));
        let (config, layers) = match Box::pin(standby.open_layers()).await {
            Ok(opened) => opened,
            Err(error) => {
                Box::pin(standby.resign(&error)).await;
                return Err(Error::classify(error));
            }
        };
        let lease = standby.lease.clone();
        let has_waited = standby.has_waited;
        let started = Box::pin(Self::start(&config, standby, layers, loan)).await;
        if let Some(lease) = lease.filter(|_| started.is_err()) {
            release(&lease);
            if has_waited {
                candidacy::note_failure(&config.data_dir);
            }
        }
        started.map_err(Error::classify)
    }

    async fn start(
        config: &Config,
        standby: Standby,
        layers: Layers,
        loan: Loan,
    ) -> anyhow::Result<Self> {
        let Standby {
            state,
            listeners,
            run,
            options,
            lease,
            front,
            tls,
            key,
            metrics,
            telemetry,
            lock,
            candidacy,
            ..
        } = standby;
        let addresses = listeners.addresses()?;
        if let Some(tls) = &tls {
            // The first start has just created the CA.
            block_in_place(|| tls.refresh());
        }
        backups::record_gaps(&layers, &state, &run.trust_domain).await?;
        block_in_place(|| layers.nucleus.trainer.begin());

        let gateway_key = if options.gateway_only {
            Some(GatewayKey::ensure(&layers.nucleus).await?)
        } else {
            None
        };
        let mut handler = handler::build(config, &run, &layers);
        // The suite replaces a revoked key by itself.
        let exported_key = gateway_key.clone().filter(|_| options.suite.is_none());
        let inspector = Inspector::new(&layers, config.mesh_dir.as_deref(), exported_key);
        let admin = Arc::new(Admin::new(&layers, handler.clone(), metrics, inspector));
        let mut routes = None;
        if let (Some(key), Some(lease), Some(candidacy)) = (key, lease.clone(), &candidacy) {
            let admin = Arc::clone(&admin);
            let preflight = Arc::clone(&candidacy.preflight);
            let leader = standby_calls::leader(config, key, lease, admin, &layers, preflight)?;
            handler.sidecars = Some(Arc::clone(routes.insert(Arc::new(leader))) as _);
        }
        let handler = Arc::new(handler);
        if let Some(server) = front.as_ref().and_then(|front| front.server.as_ref()) {
            server.retire();
        }
        let (stop, stopping) = tokio::sync::watch::channel(false);
        let mut background = JoinSet::new();
        background.spawn(audited_changes::policies(&layers.nucleus).await?);
        let loader = Arc::clone(&layers.deciders.loader);
        background.spawn(audited_changes::deciders(&layers.nucleus, loader).await?);
        background.spawn(offline_commands::start(&layers.nucleus).await);
        if let Some(dir) = &config.mesh_dir {
            watch::start(dir, config, &layers, &mut background)?;
        }
        let spare_admin = lease.as_ref().map(|_| standby::duplicate(&listeners.admin));
        background.spawn(serve::serve_with_tls(
            listeners.admin,
            tls.clone().map(|tls| tls as _),
            stopping.clone(),
            move |request, _| {
                let admin = Arc::clone(&admin);
                async move { admin.answer(request).await }
            },
        ));
        if let Some((cluster, tls)) = layers.cluster.clone().zip(tls.as_ref()) {
            // The controller needs this before it can send the pods.
            let mesh_key = layers.sidecars.mesh_key().to_string();
            let admin_trust = tls.admin_trust();
            background.spawn(async move { cluster.publish_keys(&mesh_key, admin_trust).await });
        }
        if let Some(cluster) = &layers.cluster {
            cluster.wait_for_pods().await;
        }
        let has_cards = layers.spawn_background(config, &mut background);
        if lease.as_ref().is_some_and(|lease| lease.epoch() > 1) {
            let is_warm = || has_cards.load(Ordering::Relaxed) && layers.nucleus.is_warm();
            let _ = tokio::time::timeout(WARM_UP_MAX, wait_until(is_warm)).await;
        }
        match &lease {
            Some(lease) => background.spawn(backups::record_losses(
                &layers,
                Arc::clone(lease),
                &run.trust_domain,
            )),
            None => background.spawn(backups::serve(&layers, config.data_dir.clone())),
        };
        if options.suite.is_none() {
            run.write(&config.data_dir)
                .with_context(|| format!("cannot write `{RUN_FILE}`"))?;
        }
        // Before the first call, which would use up the space.
        block_in_place(|| drop(loan));

        let leadership = match (lease.zip(spare_admin), routes, front, candidacy) {
            (Some((lease, admin)), Some(routes), Some(front), Some(candidacy)) => {
                Some(Leadership {
                    nucleus: Arc::clone(&layers.nucleus),
                    handler: Arc::clone(&handler),
                    lease,
                    routes,
                    front: Arc::new(front),
                    spare: Some(Spare {
                        candidacy,
                        listen: standby::duplicate(&listeners.listen)?,
                        admin: admin?,
                        federation: listeners
                            .federation
                            .as_ref()
                            .map(standby::duplicate)
                            .transpose()?,
                    }),
                    handed_over: HandedOver::default(),
                })
            }
            _ => None,
        };
        let shutdown = Shutdown {
            stop: stopping,
            dismissed: leadership.as_ref().map(|it| it.routes.dismissed()),
        };
        let mut servers = JoinSet::new();
        if let Some((federation, listener)) = layers.federation.zip(listeners.federation) {
            servers.spawn(federation.serve(Arc::clone(&handler), listener, shutdown.clone()));
        }
        let mut listener_tls = layers.sidecars.tls();
        if let Some(leadership) = &leadership {
            let rule = settings::sidecars::plaintext_rule(config, addresses.listen);
            listener_tls = Arc::clone(&leadership.front.tls).beside(listener_tls, rule);
        }
        let is_closing = Arc::new(AtomicBool::new(false));
        let shared_handler = Arc::clone(&handler);
        let closing = Arc::clone(&is_closing);
        servers.spawn(HttpHandler::serve(
            Arc::new(move |request| {
                if closing.load(Ordering::Relaxed) {
                    LastRequest::mark(request);
                }
                Arc::clone(&shared_handler)
            }),
            listeners.listen,
            Some(listener_tls),
            shutdown,
        ));
        Ok(Self {
            listen: addresses.listen,
            admin: addresses.admin,
            federation: addresses.federation,
            run,
            data_dir: config.data_dir.clone(),
            drain_timeout: config.mesh.drain_timeout.get(),
            nucleus: layers.nucleus,
            gateway_key,
            handler,
            telemetry,
            stop,
            servers,
            background,
            is_closing,
            leadership,
            _lock: lock,
        })
    }

    /// The address for callers and sidecars.
    pub fn listen_address(&self) -> SocketAddr {
        self.listen
    }

    /// The address of the metrics and status pages.
    pub fn admin_address(&self) -> SocketAddr {
        self.admin
    }

    /// The address for other clusters, if federation is configured.
    pub fn federation_address(&self) -> Option<SocketAddr> {
        self.federation
    }

    /// The contents of `run.json`, by which commands find this mesh.
    pub fn run(&self) -> &Run {
        &self.run
    }

    /// The issuer of this mesh's tokens.
    pub fn authority(&self) -> &Authority {
        &self.nucleus.authority
    }

    /// The API key for this mesh's gateways, if it serves only those.
    pub const fn gateway_key(&self) -> Option<&GatewayKey> {
        self.gateway_key.as_ref()
    }

    /// Returns the source of later keys for the gateway.
    pub fn gateway_keys(&self) -> GatewayKeySource {
        GatewayKeySource::Leader(Arc::clone(&self.nucleus))
    }

    /// Whether routing can use embeddings.
    pub fn encoder_status(&self) -> EncoderStatus {
        EncoderStatus::of(self.nucleus.registry.embedder())
    }

    /// Resolves once this replica can no longer record calls, because another one leads or the
    /// database has lost writes. It must then be stopped. Never resolves on a data folder.
    pub async fn deposed(&self) -> Failure {
        let Some(Leadership { lease, .. }) = &self.leadership else {
            return std::future::pending().await;
        };
        Failure::new("DEPOSED", lease.lost().await)
            .hint("start this replica again, and it joins as a standby")
    }

    /// Hands over to another replica if there is one, drains the calls in flight, and flushes all
    /// state. Calls that outlast `drain_timeout` are aborted.
    pub async fn stop(mut self) {
        self.stop_or_abort(std::future::pending()).await;
    }

    /// Like [`Self::stop`], but aborts the calls in flight as soon as `abort` resolves.
    ///
    /// The data folder stays locked until the mesh is dropped.
    pub async fn stop_or_abort(&mut self, abort: impl Future<Output = ()>) {
        tracing::info!("stopping");
        self.nucleus.trainer.stop();
        let _ = std::fs::remove_file(self.data_dir.join(RUN_FILE));
        let mut abort = pin!(abort.fuse());
        let mut until = Instant::now() + self.drain_timeout;
        if let Some(leadership) = &mut self.leadership {
            self.is_closing.store(true, Ordering::Relaxed);
            tokio::select! {
                () = leadership.step_down(&self.stop, &mut self.background, &mut until) => {}
                () = &mut abort => {}
            }
            leadership.before_drain().await;
            // For the requests that have begun since.
            until = until.max(Instant::now() + CLOSING_TIME);
        }
        let abort = async {
            if !abort.is_terminated() {
                abort.await;
            }
        };
        self.drain(until, abort).await;
        // Calls without a waiting caller must also end before the audit log closes.
        self.nucleus.exchange.cut_off();
        self.background.abort_all();
        let flush_traces = async {
            if let Some(telemetry) = &self.telemetry {
                telemetry.flush().await;
            }
        };
        tokio::join!(self.nucleus.close(), flush_traces);
        // A task holds the data folder's files until it has ended. One that is blocked, say on
        // a remote decider, must not delay the shutdown.
        let ended = async {
            self.servers.shutdown().await;
            self.background.shutdown().await;
        };
        let _ = tokio::time::timeout(serve::FAREWELL, ended).await;
        if let Some(leadership) = &self.leadership {
            let _ = tokio::time::timeout(serve::FAREWELL, leadership.flushed()).await;
            release(&leadership.lease);
        }
    }

    /// Closes the listeners and waits for the calls in flight. Fails them at `until` or `abort`.
    async fn drain(&mut self, until: Instant, abort: impl Future<Output = ()>) {
        let _ = self.stop.send(true);
        self.handler.mcp.close();
        let exchange = &self.nucleus.exchange;
        let front = self
            .leadership
            .as_ref()
            .map(|leadership| Arc::clone(&leadership.front));
        let drain = async {
            let served = async { while self.servers.join_next().await.is_some() {} };
            match &mut self.leadership {
                Some(leadership) => _ = tokio::join!(served, leadership.drain()),
                None => served.await,
            }
            exchange.detached_calls_finished().await;
            if let Some(leadership) = &self.leadership {
                leadership.flushed().await;
            }
        };
        let has_handed_over = self.nucleus.journal.successor().is_some();
        tracing::debug!(calls = exchange.metrics.active.get(), has_handed_over, time_left = ?until.saturating_duration_since(Instant::now()), "draining");
        let expired = async {
            match front.as_ref().filter(|_| has_handed_over) {
                Some(front) => front.drain_expired(until).await,
                None => tokio::time::sleep_until(until).await,
            }
        };
        let deadline = async {
            tokio::select! {
                () = expired => {
                    tracing::warn!("shutdown grace period expired: aborting calls in flight");
                }
                () = abort => tracing::warn!("aborting calls in flight"),
            }
            exchange.cut_off();
            if let Some(front) = &front {
                front.cut_off().await;
            }
            // Lets the callers receive their errors.
            tokio::time::sleep(serve::FAREWELL).await;
        };
        tokio::select! {
            () = drain => tracing::debug!("all calls have ended"),
            () = deadline => {}
        }
    }
}

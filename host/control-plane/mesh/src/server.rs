//! Starts and stops a mesh.

use crate::admin::Admin;
use crate::layers::Layers;
use crate::listener::Listeners;
use crate::{EncoderStatus, Error, Options, data_dir, handler, watch};
use anyhow::Context as _;
use kgents_config::Config;
use kgents_config::run::{RUN_FILE, Run};
use kgents_identity::Authority;
use kgents_listener::http_handler::HttpHandler;
use kgents_listener::serve;
use kgents_nucleus::nucleus::Nucleus;
use kgents_otlp::Telemetry;
use prometheus_client::registry::Registry as Metrics;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::task::{JoinSet, block_in_place};

/// A running mesh. Dropping it without [`Self::stop`] aborts its tasks, and the next start recovers
/// as after a crash.
pub struct Mesh {
    listen: SocketAddr,
    admin: SocketAddr,
    federation: Option<SocketAddr>,
    run: Run,
    data_dir: PathBuf,
    nucleus: Arc<Nucleus>,
    handler: Arc<HttpHandler>,
    telemetry: Option<Telemetry>,
    stop: tokio::sync::watch::Sender<bool>,
    /// The listeners for callers and other clusters, which drain on shutdown.
    servers: JoinSet<()>,
    /// All other tasks, which are aborted on shutdown.
    background: JoinSet<()>,
    /// Last, so that the data folder is unlocked after its files are closed.
    _lock: std::fs::File,
}

/// Starts a mesh, and returns once it serves requests. Needs a multi-threaded Tokio runtime.
///
/// # Errors
/// If another mesh uses the data folder, an address is in use, a setting is invalid, or the stored
/// state cannot be opened.
pub async fn start(config: &Config, options: Options) -> Result<Mesh, Error> {
    Box::pin(Mesh::start(config, options))
        .await
        .map_err(Error::classify)
}

impl Mesh {
    async fn start(config: &Config, options: Options) -> anyhow::Result<Self> {
        let lock = block_in_place(|| data_dir::open(&config.data_dir))?;
        let listeners = Listeners::bind(&config.mesh).await?;
        let addresses = listeners.addresses()?;
        let mut metrics = Metrics::default();
        let layers = Layers::open(config, &options, addresses, &mut metrics).await?;
        let cluster_name = config.mesh.cluster.get();
        let telemetry = options
            .export_traces
            .then(|| Telemetry::start("kgents", cluster_name, &mut metrics));
        let telemetry = telemetry.transpose().map_err(anyhow::Error::msg)?;
        layers.nucleus.trainer.begin();

        let run = handler::describe(
            config,
            addresses.listen,
            addresses.admin,
            options.gateway_only,
        );
        let handler = Arc::new(handler::build(config, &run, &layers));
        let (stop, stopping) = tokio::sync::watch::channel(false);
        let mut background = JoinSet::new();
        if let Some(dir) = &config.mesh_dir {
            watch::start(dir, &layers, &mut background)?;
        }
        let admin = Arc::new(Admin::new(&layers, metrics, config.mesh_dir.as_deref()));
        background.spawn(serve::serve(
            listeners.admin,
            stopping.clone(),
            move |request, _| {
                let admin = Arc::clone(&admin);
                async move { admin.answer(request).await }
            },
        ));
        layers.spawn_background(config, &mut background);
        run.write(&config.data_dir)
            .with_context(|| format!("cannot write `{RUN_FILE}`"))?;

        let mut servers = JoinSet::new();
        if let Some((federation, listener)) = layers.federation.zip(listeners.federation) {
            servers.spawn(federation.serve(Arc::clone(&handler), listener, stopping.clone()));
        }
        let shared_handler = Arc::clone(&handler);
        servers.spawn(HttpHandler::serve(
            Arc::new(move |_| Arc::clone(&shared_handler)),
            listeners.listen,
            Some(layers.sidecars.tls()),
            stopping,
        ));
        Ok(Self {
            listen: addresses.listen,
            admin: addresses.admin,
            federation: addresses.federation,
            run,
            data_dir: config.data_dir.clone(),
            nucleus: layers.nucleus,
            handler,
            telemetry,
            stop,
            servers,
            background,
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

    /// Whether routing can use embeddings.
    pub fn encoder_status(&self) -> EncoderStatus {
        EncoderStatus::of(self.nucleus.registry.embedder())
    }

    /// Stops accepting connections, drains the calls in flight, and flushes all state. Calls that
    /// outlast [`serve::GRACE`] are aborted.
    pub async fn stop(mut self) {
        self.stop_or_abort(std::future::pending()).await;
    }

    /// Like [`Self::stop`], but aborts the calls in flight as soon as `abort` resolves.
    ///
    /// The data folder stays locked until the mesh is dropped. Dropping it waits for a training
    /// run that is in progress.
    pub async fn stop_or_abort(&mut self, abort: impl Future<Output = ()>) {
        tracing::info!("stopping");
        let _ = std::fs::remove_file(self.data_dir.join(RUN_FILE));
        let _ = self.stop.send(true);
        self.handler.mcp.close();
        let exchange = &self.nucleus.exchange;
        let drain = async {
            while self.servers.join_next().await.is_some() {}
            exchange.detached_calls_finished().await;
        };
        let deadline = async {
            tokio::select! {
                () = tokio::time::sleep(serve::GRACE) => {
                    tracing::warn!("shutdown grace period expired: aborting calls in flight");
                }
                () = abort => tracing::warn!("second stop signal: aborting calls in flight"),
            }
            exchange.cut_off();
            // Lets the callers receive their errors.
            tokio::time::sleep(serve::FAREWELL).await;
        };
        tokio::select! {
            () = drain => {}
            () = deadline => {}
        }
        // Calls without a waiting caller must also end before the audit log closes.
        exchange.cut_off();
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
    }
}

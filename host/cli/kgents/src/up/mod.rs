//! The mesh process: opens the state, binds the listeners, watches the mesh folder, and shuts
//! down gracefully.

mod admin;
mod cards;
mod deciders;
mod encoder;
pub mod federation;
mod front;
mod gateway_only;
mod governance;
mod kubernetes;
mod listener;
pub mod logs;
mod oauth;
mod poll;
mod problems;
mod reflexes;
mod remote_reflexes;
mod settings;
pub mod sidecars;
mod watch;

pub use cards::trusted;
pub use deciders::{
    HttpRemote, pheromones, policy, router, router_of, sidecar as sidecar_deciders, sources,
    validate_policies,
};
pub use encoder::open_endpoint;
pub use kgents_listener::serve::serve;
pub use listener::bind;
pub use oauth::settings as issuer;
pub use problems::{Problem, Subject};
pub use reflexes::in_force;

use crate::cli::UpArgs;
use crate::config::run::{LOCK_FILE, RUN_FILE};
use crate::config::{Config, paths};
use crate::exit::{Exit, Failure};
use crate::output::Output;
use admin::Admin;
use anyhow::Context as _;
use front::{announce, describe, handler};
use gateway_only::GatewayEnv;
use kgents_exchange::exchange::Exchange;
use kgents_federation::Federation;
use kgents_listener::http_handler::HttpHandler;
use kgents_listener::serve;
use kgents_nucleus::nucleus;
use kgents_nucleus::nucleus::Nucleus;
use kgents_sidecar_api::Sidecars;
use prometheus_client::registry::Registry as Metrics;
use reflexes::ReflexLoader;
use std::fs::{File, TryLockError};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch as signal;

/// Other commands look at the lock for a moment; so long a mesh keeps trying.
const LOCK_TRIES: u32 = 40;
/// Between two tries.
const LOCK_WAIT: Duration = Duration::from_millis(10);

/// Runs a mesh until it is told to stop.
///
/// # Errors
/// When it cannot start: another mesh on the data folder, an address in use,
/// state that cannot be opened.
pub fn run(args: &UpArgs, config: Config, output: Output) -> anyhow::Result<ExitCode> {
    logs::start(args.log, config.verbosity, output.error_style.is_coloured());
    paths::make_data_dir(&config.data_dir)
        .with_context(|| format!("cannot create `{}`", config.data_dir.display()))?;
    let lock = lock(&config.data_dir)?;
    if let Err(error) = paths::close_to_others(&config.data_dir) {
        tracing::warn!(%error, "cannot restrict the data folder to its owner; run `kgents check`");
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    let ended = runtime.block_on(serve_until_stopped(config, args.gateway_only, output));
    runtime.shutdown_timeout(Duration::from_secs(1));
    drop(lock);
    ended.map(|()| ExitCode::SUCCESS)
}

fn lock(data_dir: &Path) -> anyhow::Result<File> {
    let path = data_dir.join(LOCK_FILE);
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .read(true)
        .open(&path)
        .with_context(|| format!("cannot open `{}`", path.display()))?;
    for _ in 0..LOCK_TRIES {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_WAIT),
            Err(TryLockError::Error(error)) => return Err(error.into()),
        }
    }
    let message = format!("a mesh is already running on `{}`", data_dir.display());
    Err(Failure::new(Exit::Failed, "ALREADY_RUNNING", message)
        .hint("stop it, or use another data folder with --data DIR")
        .into())
}

async fn serve_until_stopped(
    config: Config,
    gateway_only: bool,
    output: Output,
) -> anyhow::Result<()> {
    let data_dir = config.data_dir.clone();
    let invocation = config.invocation.clone();
    let listener = bind(config.mesh.listen.get(), "listen").await?;
    let admin = bind(config.mesh.admin.get(), "admin").await?;
    let for_clusters = match &config.mesh.federation {
        Some(federation) => Some(bind(federation.listen.get(), "federation.listen").await?),
        None => None,
    };
    let federated = federation::settings(
        &config,
        for_clusters
            .as_ref()
            .map(TcpListener::local_addr)
            .transpose()?,
    )?;
    let mut metrics = Metrics::default();
    let own = [listener.local_addr()?, admin.local_addr()?];
    let mut settings = settings::of(&config, own)?;
    let for_sidecars = sidecars::settings(&config, listener.local_addr()?)?;
    let stored = tokio::task::block_in_place(|| kubernetes::open(&config, &mut settings))?;
    let opened = tokio::task::block_in_place(|| -> anyhow::Result<Nucleus> {
        let elsewhere = config.mesh.deciders.as_ref();
        let deciders = deciders::load(elsewhere.map(|url| url.get()))?;
        Nucleus::open(settings, &deciders, &mut metrics).map_err(open_error)
    })?;
    let nucleus = Arc::new(opened);
    let sidecars = Sidecars::open(Arc::clone(&nucleus), &data_dir, for_sidecars)?;
    let (rules, elsewhere) = tokio::task::block_in_place(|| -> anyhow::Result<_> {
        let shipped = config.mesh.reflexes.shipped.clone();
        let mut rules = ReflexLoader::open(&data_dir, Arc::clone(&nucleus.reflexes), shipped)?;
        rules.ship()?;
        if let Some(dir) = &config.mesh_dir {
            rules.reload(dir);
        }
        // After those from here: of two with one name the nearer one is in force.
        let urls = &config.mesh.reflexes.elsewhere;
        let (elsewhere, threads) = remote_reflexes::watch(&nucleus.reflexes, urls, &data_dir)?;
        rules.elsewhere = threads;
        Ok((rules, elsewhere))
    })?;
    let rules = Arc::new(rules);
    for problem in nucleus.policies.status().problems {
        tracing::error!(
            problem,
            "no policies are loaded, so every request is denied; run `kgents check`"
        );
    }
    tokio::task::block_in_place(|| watch::register(&nucleus, &config.cards));
    if let Some(dir) = &config.mesh_dir {
        watch::declare_pheromones(dir, &nucleus);
    }
    let cluster = kubernetes::start(stored, &nucleus, &config, gateway_only).await?;
    let open = |settings| {
        Federation::open(
            Arc::clone(&nucleus),
            Arc::clone(&sidecars),
            &data_dir,
            settings,
        )
    };
    let federation =
        tokio::task::block_in_place(|| federated.map(open).transpose()).map_err(|failure| {
            let told = Failure::new(Exit::Failed, "FEDERATION", failure.message);
            failure.hint.into_iter().fold(told, Failure::hint)
        })?;
    let governance = governance::start(&config, &nucleus, &rules, federation.clone()).await?;
    governance.register(&mut metrics);
    let telemetry =
        kgents_otlp::Telemetry::start("kgents", config.mesh.cluster.get(), &mut metrics)
            .map_err(anyhow::Error::msg)?;
    nucleus.trainer.begin();
    let listen = listener.local_addr()?;
    let run = describe(&config, listen, admin.local_addr()?, gateway_only);
    let gateway = if gateway_only {
        let now_ms = nucleus.exchange.clock.now_ms();
        Some(GatewayEnv::new(
            &config,
            listen,
            &nucleus.authority,
            now_ms,
        )?)
    } else {
        None
    };
    let handler = Arc::new(handler(&config, &run, &nucleus, &sidecars));
    let _watcher = match &config.mesh_dir {
        Some(dir) => Some(watch::start(
            dir,
            Arc::clone(&nucleus),
            Arc::clone(&rules),
            cluster.clone(),
        )?),
        None => None,
    };
    let (stop, stopping) = signal::channel(false);
    let told = Arc::new(Admin {
        services: nucleus.admin.services.clone(),
        metrics,
        exchange: nucleus.exchange.clone(),
        policies: Arc::clone(&nucleus.policies),
        rules,
        elsewhere,
        cluster: cluster.clone(),
        sidecars: Arc::clone(&sidecars),
        federation: federation.clone(),
        inspector: problems::Inspector::new(&nucleus, config.mesh_dir.as_deref()),
    });
    tokio::spawn(serve::serve(admin, stopping.clone(), move |request, _| {
        let told = Arc::clone(&told);
        async move { told.answer(request).await }
    }));
    let (tending, tls) = (Arc::clone(&nucleus), sidecars.tls());
    let tend = tokio::spawn(async move {
        let mesh_key = sidecars.mesh_key().to_string();
        let in_cluster = async {
            if let Some(cluster) = cluster {
                cluster.tend(&mesh_key).await;
            }
        };
        tokio::join!(
            tending.tend(),
            sidecars.tend(),
            governance.tend(),
            in_cluster
        );
    });
    let fetch = tokio::spawn(watch::fetch(Arc::clone(&nucleus), config.cards));
    run.write(&data_dir)
        .with_context(|| format!("cannot write `{RUN_FILE}`"))?;
    let routing = encoder::described(nucleus.registry.embedder());
    match &gateway {
        Some(gateway) => gateway.announce(&run, output, &invocation),
        None => announce(&run, output, &invocation, routing),
    }
    let clusters = federation.zip(for_clusters).map(|(federation, listener)| {
        tokio::spawn(federation.serve(Arc::clone(&handler), listener, stopping.clone()))
    });
    let only = Arc::clone(&handler);
    let serving = tokio::spawn(HttpHandler::serve(
        Arc::new(move |_| Arc::clone(&only)),
        listener,
        Some(tls),
        stopping,
    ));
    shutdown_signal().await;
    tracing::info!("stopping");
    let _ = std::fs::remove_file(data_dir.join(RUN_FILE));
    let _ = stop.send(true);
    handler.mcp.close();
    let finishing = async {
        let _ = serving.await;
        if let Some(clusters) = clusters {
            let _ = clusters.await;
        }
        nucleus.exchange.detached_calls_finished().await;
    };
    tokio::select! {
        () = finishing => {}
        () = cut_off(&nucleus.exchange) => {}
    }
    // What nobody waits for ends too, before the trail does.
    nucleus.exchange.cut_off();
    tend.abort();
    fetch.abort();
    tokio::join!(nucleus.close(), telemetry.flush());
    Ok(())
}

/// Gives calls under way their time, then has their callers told that the mesh stops.
async fn cut_off(exchange: &Exchange) {
    tokio::select! {
        () = tokio::time::sleep(serve::GRACE) => {
            tracing::warn!("shutdown grace period expired: aborting calls in flight");
        }
        () = shutdown_signal() => tracing::warn!("second stop signal: aborting calls in flight"),
    }
    exchange.cut_off();
    tokio::time::sleep(serve::FAREWELL).await;
}

/// A damaged state comes with what to do about it.
fn open_error(error: nucleus::Error) -> anyhow::Error {
    if let nucleus::Error::Store(damaged) = &error
        && let Some(mend) = damaged.mend()
    {
        let failure = Failure::new(Exit::Failed, "STATE_DAMAGED", damaged.to_string());
        return failure.hint(mend).into();
    }
    error.into()
}

/// Resolves when the process is told to stop: Ctrl-C, or SIGTERM.
pub async fn shutdown_signal() {
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};
        let Ok(mut terminate) = signal(SignalKind::terminate()) else {
            let _ = tokio::signal::ctrl_c().await;
            return;
        };
        tokio::select! {
            _ = tokio::signal::ctrl_c() => {}
            _ = terminate.recv() => {}
        }
    }
    #[cfg(not(unix))]
    let _ = tokio::signal::ctrl_c().await;
}

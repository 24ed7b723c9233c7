//! `kgents up`: runs a mesh until the process receives a stop signal.

mod announce;
mod gateway_variables;
pub mod logs;
mod suite;

pub use kgents_cli_base::signal::{abort_signal, shutdown_signal};
pub use kgents_listener::serve::serve;
pub use kgents_mesh::deciders::{
    pheromones, policy, router, sidecar as sidecar_deciders, sources, validate_policies,
};
pub use kgents_mesh::reflexes::find_active as in_force;
pub use kgents_mesh::settings::encoder::open_endpoint;
pub use kgents_mesh::settings::{federation, sidecars};
pub use kgents_mesh::{Problem, Subject};
pub use suite::files::write_suite;

use crate::cli::UpArgs;
use crate::config::Config;
use crate::config::mesh_file::Cards;
use crate::config::run::LISTEN_ERROR_FILE;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use announce::Announcer;
use kgents_identity::IssuerSettings;
use kgents_mesh::{Error, GatewayKeySource, Mesh, Options, Standby, settings};
use kgents_registry::trust::Signer;
use kgents_storage_backend::Link;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;
use suite::Suite;
use tokio::net::TcpListener;

/// The variable that Kubernetes sets in every pod.
pub const POD_VARIABLE: &str = "KUBERNETES_SERVICE_HOST";

/// Runs a mesh on a runtime of its own.
pub fn run(args: &UpArgs, config: Config, output: Output) -> anyhow::Result<ExitCode> {
    logs::start(args.log, config.verbosity, output.error_style.is_coloured());
    warn_of_unused_options(args, &config);
    let runtime = kgents_memory::runtime(&mut tokio::runtime::Builder::new_multi_thread())?;
    let stopped = runtime.block_on(serve_with_suite(&config, args, output));
    runtime.shutdown_timeout(Duration::from_secs(1));
    // All state is flushed and the process is exiting. Dropping would wait for a training run.
    std::mem::forget(stopped?);
    Ok(ExitCode::SUCCESS)
}

/// Such a mesh starts all the same: the options are often in a unit file or a variable that also
/// serves meshes with a database.
fn warn_of_unused_options(args: &UpArgs, config: &Config) {
    let is_linked = !matches!(Link::read(&config.data_dir), Ok(None));
    if args.state.state.is_some() || is_linked {
        return;
    }
    let options = [
        ("--adopt-folder", args.adopt_folder),
        ("--advertise", args.advertise.is_some()),
    ];
    for (option, _) in options.iter().filter(|(_, is_given)| *is_given) {
        tracing::warn!("{option} has no effect without a database (--state)");
    }
}

/// Runs the mesh, and stops the suite of `--spin` after it.
async fn serve_with_suite(
    config: &Config,
    args: &UpArgs,
    output: Output,
) -> anyhow::Result<Option<Mesh>> {
    let listen_error = config.data_dir.join(LISTEN_ERROR_FILE);
    let _ = std::fs::remove_file(&listen_error);
    let mut suite = None;
    let result = async {
        suite = args
            .is_suite
            .then(|| Suite::prepare(config, args))
            .transpose()?;
        serve_until_stopped(
            &Announcer {
                config,
                args,
                output,
            },
            &mut suite,
        )
        .await
    };
    let result = result.await;
    if let Some(suite) = suite {
        suite.stop().await;
    }
    if let Some(failure) = result.as_ref().err().and_then(anyhow::Error::downcast_ref) {
        record_listen_error(&listen_error, failure);
    }
    result
}

fn options(args: &UpArgs, suite: Option<&Suite>) -> Options {
    let database = args.state.state.clone().zip(args.state.state_key.clone());
    Options {
        gateway_only: args.gateway_only || args.is_suite,
        suite: suite.map(Suite::addresses),
        export_traces: true,
        database: database
            .map(|(url, key_file)| kgents_storage_backend::postgres::Settings { url, key_file }),
        advertise: args.advertise,
        adopts_folder: args.adopt_folder,
        adopts_data: args.adopt_data,
        ..Options::default()
    }
}

fn not_started(error: Error) -> anyhow::Error {
    match error {
        Error::Failure(error) => failure(error).into(),
        Error::Kubernetes(error) => Failure::from(error).into(),
        Error::Other(error) => error,
    }
}

/// Returns the stopped mesh; `None` if this replica never led.
async fn serve_until_stopped(
    announcer: &Announcer<'_>,
    suite: &mut Option<Suite>,
) -> anyhow::Result<Option<Mesh>> {
    let config = announcer.config;
    let options = options(announcer.args, suite.as_ref());
    let mut standby = Standby::open(config, options).await.map_err(not_started)?;
    let config = &standby.config().clone();
    let announcer = &Announcer {
        config,
        ..*announcer
    };
    // Before `run.json` is written, by which others find this process.
    let mut signal = pin!(shutdown_signal());
    if let Some(suite) = suite {
        tokio::select! {
            serving = suite.serve_deciders(config) => serving?,
            () = &mut signal => return Ok(None),
        }
    }
    let was_standby = !standby.try_to_lead().await.map_err(not_started)?;
    let mut is_announced = false;
    if was_standby {
        let run = standby.run().clone();
        let listen = standby.listen_address()?;
        let keys = standby.gateway_keys();
        let failed = async {
            announcer
                .standby(&run, listen, &keys, suite.as_mut())
                .await?;
            is_announced = true;
            Err(supervise(suite, config, listen, &keys).await)
        };
        let stopped = tokio::select! {
            // Announcing comes first, so that `run.json` precedes the first call.
            biased;
            result = failed => Some(result),
            () = &mut signal => Some(Ok(None)),
            elected = standby.elected() => elected.map(|()| None).map_err(not_started)?,
        };
        if let Some(result) = stopped {
            if standby.must_lead().await {
                let mut mesh = Mesh::promote(standby).await.map_err(not_started)?;
                mesh.stop_or_abort(abort_signal()).await;
                return result.map(|_| Some(mesh));
            }
            standby.stop(abort_signal()).await;
            return result;
        }
    }
    let mut mesh = tokio::select! {
        biased;
        // A standby has calls in flight, so it stops in order.
        () = &mut signal, if !was_standby => return Ok(None),
        mesh = Mesh::promote(standby) => mesh.map_err(not_started)?,
    };
    // This thread ran the start, and is not a worker of the runtime.
    kgents_memory::purge();
    let failed = async {
        if !is_announced {
            announcer.leader(&mesh, suite.as_mut()).await?;
        }
        Err(supervise(suite, config, mesh.listen_address(), &mesh.gateway_keys()).await)
    };
    let result = tokio::select! {
        biased;
        () = signal => Ok(()),
        result = failed => result,
        deposed = mesh.deposed() => {
            Err(Failure { exit: Exit::Unavailable, ..failure(deposed) }.into())
        }
    };
    // A replica that no longer leads cannot record its calls, so it does not wait for them.
    let has_failed = result.is_err();
    mesh.stop_or_abort(async {
        if !has_failed {
            abort_signal().await
        }
    })
    .await;
    result.map(|()| Some(mesh))
}

/// Resolves when a process of the suite fails; never without a suite.
async fn supervise(
    suite: &mut Option<Suite>,
    config: &Config,
    nucleus: SocketAddr,
    keys: &GatewayKeySource,
) -> anyhow::Error {
    match suite {
        Some(suite) => suite.supervise(config, nucleus, keys).await.into(),
        None => std::future::pending().await,
    }
}

/// Leaves the error for the next command, since nobody sees that of a mesh in the background.
fn record_listen_error(file: &Path, failure: &Failure) {
    if let Some(hint) = failure.hint.as_ref().filter(|_| failure.code == "ADDRESS") {
        let text = format!("{}; {hint}", failure.message);
        // The failure is also printed, so nothing is lost if this fails.
        let _ = crate::templates::put_with_mode(file, &text, 0o600);
    }
}

/// Binds the listener that the flag `--{setting}` configures.
pub async fn bind(address: SocketAddr, setting: &str) -> Result<TcpListener, Failure> {
    kgents_mesh::bind(address, setting).await.map_err(failure)
}

/// Returns the trusted card signers of a mesh.yaml.
pub fn trusted(cards: &Cards, mesh_dir: Option<&Path>) -> Result<Vec<Signer>, Failure> {
    settings::cards::trusted_signers(cards, mesh_dir).map_err(failure)
}

/// Returns the settings of the external token issuer.
pub fn issuer(config: &Config, listen: SocketAddr) -> Result<Option<IssuerSettings>, Failure> {
    settings::oauth::settings(config, listen).map_err(failure)
}

/// Converts a server failure to a command failure.
pub fn failure(error: kgents_mesh::Failure) -> Failure {
    Failure {
        hint: error.hint,
        ..Failure::new(Exit::Failed, error.code, error.message)
    }
}

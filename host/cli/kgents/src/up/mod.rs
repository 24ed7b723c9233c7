//! `kgents up`: runs a mesh until the process receives a stop signal.

mod gateway_only;
pub mod logs;

pub use kgents_cli_base::signal::shutdown_signal;
pub use kgents_listener::serve::serve;
pub use kgents_mesh::deciders::{
    HttpRemote, pheromones, policy, router, router_of, sidecar as sidecar_deciders, sources,
    validate_policies,
};
pub use kgents_mesh::reflexes::find_active as in_force;
pub use kgents_mesh::settings::encoder::open_endpoint;
pub use kgents_mesh::settings::{federation, sidecars};
pub use kgents_mesh::{Problem, Subject};

use crate::cli::UpArgs;
use crate::config::Config;
use crate::config::mesh_file::Cards;
use crate::config::run::Run;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use gateway_only::GatewayEnv;
use kgents_identity::IssuerSettings;
use kgents_mesh::{EncoderStatus, Error, Mesh, Options, settings};
use kgents_registry::trust::Signer;
use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use tokio::net::TcpListener;

/// Runs a mesh on a runtime of its own.
pub fn run(args: &UpArgs, config: Config, output: Output) -> anyhow::Result<ExitCode> {
    logs::start(args.log, config.verbosity, output.error_style.is_coloured());
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    let stopped = runtime.block_on(serve_until_stopped(&config, args.gateway_only, output));
    runtime.shutdown_timeout(Duration::from_secs(1));
    // All state is flushed and the process is exiting. Dropping would wait for a training run.
    std::mem::forget(stopped?);
    Ok(ExitCode::SUCCESS)
}

async fn serve_until_stopped(
    config: &Config,
    gateway_only: bool,
    output: Output,
) -> anyhow::Result<Mesh> {
    let options = Options {
        gateway_only,
        export_traces: true,
        ..Options::default()
    };
    let mut mesh = kgents_mesh::start(config, options)
        .await
        .map_err(|error| match error {
            Error::Failure(error) => failure(error).into(),
            Error::Kubernetes(error) => Failure::from(error).into(),
            Error::Other(error) => error,
        })?;
    let announced = announce(&mesh, config, output);
    if announced.is_ok() {
        shutdown_signal().await;
    }
    mesh.stop_or_abort(shutdown_signal()).await;
    announced.map(|()| mesh)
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
fn failure(error: kgents_mesh::Failure) -> Failure {
    Failure {
        hint: error.hint,
        ..Failure::new(Exit::Failed, error.code, error.message)
    }
}

fn announce(mesh: &Mesh, config: &Config, output: Output) -> anyhow::Result<()> {
    if mesh.run().gateway_only {
        let now_ms = crate::clock::now_ms();
        let gateway = GatewayEnv::new(config, mesh.listen_address(), mesh.authority(), now_ms)?;
        gateway.announce(mesh.run(), output, &config.invocation);
        return Ok(());
    }
    let routing = match mesh.encoder_status() {
        EncoderStatus::Ready => "by meaning and keywords",
        EncoderStatus::Waiting => {
            "by keywords only, until the embeddings endpoint responds (see the log)"
        }
        EncoderStatus::Missing => {
            "by keywords only (`kgents model install` adds routing by meaning)"
        }
    };
    print_banner(mesh.run(), output, &config.invocation, routing);
    Ok(())
}

/// Prints the addresses and an example request.
fn print_banner(run: &Run, output: Output, invocation: &str, routing: &str) {
    output.show_next(run, |style| {
        let mut text = format!(
            "kgents {} listens on {}\n  metrics   {}/metrics\n",
            run.version,
            style.bold(&run.listen),
            run.admin
        );
        if let Some(dir) = &run.mesh_dir {
            text.push_str(&format!("  folder    {} (watched)\n", dir.display()));
        }
        text.push_str(&format!("  routing   {routing}\ntry:\n"));
        text.push_str(&format!(
            "  curl -s {}/v1/route -H \"Authorization: Bearer $({invocation} token)\" \
             -H 'Content-Type: application/json' -d '{{\"text\": \"how many tokens are left?\"}}'\n",
            run.listen
        ));
        text.push_str("Ctrl-C stops it.");
        text
    });
}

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
use crate::config::run::{LISTEN_ERROR_FILE, Run};
use crate::exit::{Exit, Failure};
use crate::output::Output;
use gateway_only::GatewayEnv;
use kgents_identity::IssuerSettings;
use kgents_mesh::{EncoderStatus, Error, Mesh, Options, Standby, settings};
use kgents_registry::trust::Signer;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;
use tokio::net::TcpListener;

/// Runs a mesh on a runtime of its own.
pub fn run(args: &UpArgs, config: Config, output: Output) -> anyhow::Result<ExitCode> {
    logs::start(args.log, config.verbosity, output.error_style.is_coloured());
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    let stopped = runtime.block_on(serve_until_stopped(&config, args, output));
    runtime.shutdown_timeout(Duration::from_secs(1));
    // All state is flushed and the process is exiting. Dropping would wait for a training run.
    std::mem::forget(stopped?);
    Ok(ExitCode::SUCCESS)
}

/// Returns the stopped mesh; `None` if this replica never led.
async fn serve_until_stopped(
    config: &Config,
    args: &UpArgs,
    output: Output,
) -> anyhow::Result<Option<Mesh>> {
    let database = args.state.state.clone().zip(args.state.state_key.clone());
    let options = Options {
        gateway_only: args.gateway_only,
        export_traces: true,
        database: database
            .map(|(url, key_file)| kgents_storage_backend::postgres::Settings { url, key_file }),
        advertise: args.advertise,
        ..Options::default()
    };
    let listen_error = config.data_dir.join(LISTEN_ERROR_FILE);
    let _ = std::fs::remove_file(&listen_error);
    let not_started = |error| -> anyhow::Error {
        match error {
            Error::Failure(error) => {
                let failure = failure(error);
                record_listen_error(&listen_error, &failure);
                failure.into()
            }
            Error::Kubernetes(error) => Failure::from(error).into(),
            Error::Other(error) => error,
        }
    };
    let mut standby = Standby::open(config, options).await.map_err(not_started)?;
    let was_standby = !standby.try_to_lead(config).map_err(not_started)?;
    // Before `run.json` is written, by which others find this process.
    let mut signal = pin!(shutdown_signal());
    if was_standby {
        announce_standby(&standby, config, output)?;
        tokio::select! {
            elected = standby.elected() => elected.map_err(not_started)?,
            () = &mut signal => {
                standby.stop(shutdown_signal()).await;
                return Ok(None);
            }
        }
    }
    let mut mesh = tokio::select! {
        biased;
        // A standby has calls in flight, so it stops in order.
        () = &mut signal, if !was_standby => return Ok(None),
        mesh = Mesh::promote(config, standby) => mesh.map_err(not_started)?,
    };
    // The allocator purges freed memory only during later use, so an idle mesh would keep what
    // its start needed.
    mimalloc::collect(true);
    let mut result = if was_standby {
        Ok(())
    } else {
        announce(&mesh, config, output)
    };
    if result.is_ok() {
        tokio::select! {
            () = signal => {}
            deposed = mesh.deposed() => {
                result = Err(Failure { exit: Exit::Unavailable, ..failure(deposed) }.into());
            }
        }
    }
    // A replica that no longer leads cannot record its calls, so it does not wait for them.
    let has_failed = result.is_err();
    mesh.stop_or_abort(async {
        if !has_failed {
            shutdown_signal().await
        }
    })
    .await;
    result.map(|()| Some(mesh))
}

fn announce_standby(standby: &Standby, config: &Config, output: Output) -> anyhow::Result<()> {
    let run = standby.run();
    run.write(&config.data_dir)?;
    output.show_next(run, |style| {
        format!(
            "kgents {} listens on {}\n  metrics   {}/metrics\n  role      standby: it serves calls, and takes over if the leader stops\nCtrl-C stops it.",
            run.version,
            style.bold(&run.listen),
            run.admin
        )
    });
    Ok(())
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
            "by keywords only (`kgents encoder install` adds routing by meaning)"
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

//! `kgents controller`: runs the Kubernetes controller and serves its probes.

use std::process::ExitCode;
use std::time::Duration;

use http::StatusCode;
use kgents_controller::Settings;
use kgents_listener::http_handler::text;

use super::Context;
use crate::cli::ControllerArgs;
use crate::exit::Failure;
use crate::up::{bind, logs, serve, shutdown_signal};

/// Runs the controller until it receives a stop signal.
///
/// # Errors
/// When it has no credentials for a cluster, or cannot listen.
pub fn run(args: ControllerArgs, context: &Context, verbosity: u8) -> anyhow::Result<ExitCode> {
    logs::start(
        args.log,
        verbosity,
        context.output.error_style.is_coloured(),
    );
    let settings = Settings {
        namespace: args.namespace,
        domain: args.cluster_domain,
        nucleus: args.nucleus,
        token_file: args.token_file,
        identity: args.identity,
        cache_dir: context.data_dir.join("controller"),
        spinkube: args.spinkube,
        adapters: kgents_mesh::reflexes::HTTP_ADAPTERS,
    };
    let runtime =
        kgents_memory::runtime(tokio::runtime::Builder::new_multi_thread().worker_threads(2))?;
    let ended = runtime.block_on(async {
        let client = kgents_kubernetes_api::connect(None).await;
        let client = client.map_err(Failure::from)?;
        let listener = bind(args.listen, "listen").await?;
        let (_running, stop) = tokio::sync::watch::channel(false);
        // Always healthy: a standby is ready too, and a restart cannot fix the API server.
        tokio::spawn(serve(listener, stop, |request, _| async move {
            match request.uri().path() {
                "/healthz" | "/readyz" => text(StatusCode::OK, "ok\n"),
                _ => text(StatusCode::NOT_FOUND, "not found\n"),
            }
        }));
        kgents_controller::run(client, settings, shutdown_signal()).await;
        anyhow::Ok(())
    });
    runtime.shutdown_timeout(Duration::from_secs(1));
    ended.map(|()| ExitCode::SUCCESS)
}

//! `kgents up -f APP`: runs a Spin application instead of a mesh, like `spin up`. This is also
//! how spin-operator starts an executor.

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::ExitCode;
use std::str::FromStr as _;
use std::sync::Arc;
use std::time::Duration;

use kgents_listener::serve::{accept_connections, close_after};
use kgents_oci::Reference;
use kgents_spin_app::{App, Packed, Route, RuntimeConfig};
use kgents_spin_runtime::{Engine, EngineSettings, RunError, Runner, RunnerSettings};
use kgents_types::error_chain;
use serde::Serialize;
use sha2::Digest as _;
use tokio::sync::watch as signal;

use crate::cli::{SpinArgs, UpArgs};
use crate::commands::{Context, app};
use crate::config::paths;
use crate::exit::{Exit, Failure};
use crate::output::{Output, safe};
use crate::up::{abort_signal, bind, logs, serve, shutdown_signal};

/// The default listen address, the same as Spin's.
const LISTEN: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 3000);
/// The variable in which spin-operator passes the listen address.
const LISTEN_VARIABLE: &str = "SPIN_HTTP_LISTEN_ADDR";
/// The variable in which spin-operator passes the memory limit per instance, in bytes.
const MEMORY_VARIABLE: &str = "SPIN_MAX_INSTANCE_MEMORY";
/// Folder of applications below the data folder.
const APPS_DIR: &str = "apps";
/// The cache of compiled components, below [`APPS_DIR`].
const COMPILED_DIR: &str = "compiled";
/// The key-value stores, below [`APPS_DIR`], with one subfolder per application.
const STORES_DIR: &str = "stores";
/// The longest application name that is used unchanged as a folder name.
const NAME_BYTES_MAX: usize = 64;
/// How long components get to stop after the listener has drained its requests.
const GRACE: Duration = Duration::from_millis(500);

/// How long a pod serves after SIGTERM, until every node has removed it from its Service. A SpinApp
/// cannot have a `preStop` hook.
const POD_STOP_DELAY: Duration = Duration::from_secs(5);

/// The startup announcement of a running application.
#[derive(Serialize)]
struct Serving {
    /// Its name.
    app: String,
    /// Where callers connect.
    listen: String,
    /// Its routes, in the order of the manifest.
    routes: Vec<Served>,
}

/// A route and the component that handles it.
#[derive(Serialize)]
struct Served {
    route: String,
    component: Option<String>,
}

/// Runs the application `from` until it receives a stop signal.
///
/// # Errors
/// When the application is missing or uses an unsupported feature, or the address is in use.
pub fn run(
    args: &UpArgs,
    from: &str,
    context: &Context,
    verbosity: u8,
) -> anyhow::Result<ExitCode> {
    let coloured = context.output.error_style.is_coloured();
    logs::start(args.log, verbosity, coloured);
    // Not refused, since they can come from variables that are meant for a mesh.
    if args.state.state.is_some() || args.advertise.is_some() {
        tracing::warn!("--state and --advertise have no effect on a Spin application");
    }
    let runtime = kgents_memory::runtime(&mut tokio::runtime::Builder::new_multi_thread())?;
    let ended = runtime.block_on(serve_until_stopped(args, from, context));
    runtime.shutdown_timeout(Duration::from_secs(1));
    ended.map(|()| ExitCode::SUCCESS)
}

async fn serve_until_stopped(args: &UpArgs, from: &str, context: &Context) -> anyhow::Result<()> {
    let packed = packed(from, &args.spin, context).await?;
    let mut app = App::open(&packed, &args.spin.component_ids)
        .map_err(|error| app::failure_of_app(&error))?;
    drop(packed);
    if let Some(bytes_max) = memory_max(std::env::var(MEMORY_VARIABLE).ok().as_deref())? {
        for limits in app.components.iter_mut().map(|one| &mut one.limits) {
            limits.memory_bytes = limits.memory_bytes.min(bytes_max);
        }
    }
    let listener = bind(listen(args)?, "listen").await?;
    let address = listener.local_addr()?;
    let serving = serving(&app, address);
    let runner = start(app, &args.spin, context, address).await?;
    // This thread composed the components, and is not a worker of the runtime.
    kgents_memory::purge();
    let (stop, stopping) = signal::channel(false);
    let answering = runner.clone();
    let (close, is_closing) = signal::channel(false);
    let answer = move |request: http::Request<_>, client| {
        let runner = answering.clone();
        let is_closing = is_closing.clone();
        async move {
            let version = request.version();
            let mut response = runner.answer(request, client).await;
            if *is_closing.borrow() {
                close_after(&mut response, version);
            }
            response
        }
    };
    let is_in_pod = std::env::var_os(crate::up::POD_VARIABLE).is_some();
    // In a pod, the grace period limits the drain.
    let accepting = if is_in_pod {
        tokio::spawn(accept_connections(listener, None, stopping.into(), answer))
    } else {
        tokio::spawn(serve(listener, stopping, answer))
    };
    let stop_signal = shutdown_signal();
    announce(&serving, context.output);
    stop_signal.await;
    tracing::info!("stopping");
    let drained = async {
        let _ = close.send(true);
        if is_in_pod {
            tokio::time::sleep(POD_STOP_DELAY).await;
        }
        let _ = stop.send(true);
        accepting.await
    };
    tokio::select! {
        _ = drained => {}
        () = abort_signal() => tracing::warn!("second stop signal: aborting requests in flight"),
    }
    runner.close(GRACE).await;
    Ok(())
}

/// Loads the application from a local path if it exists, or else from a registry.
async fn packed(from: &str, spin: &SpinArgs, context: &Context) -> Result<Packed, Failure> {
    if Path::new(from).exists() {
        return app::pack(Path::new(from), &spin.component_ids);
    }
    if !Reference::is_likely(from) {
        let message = format!("application `{}` not found", safe(from));
        return Err(Failure::new(Exit::Failed, "NO_APP", message)
            .hint("pass its folder, its spin.toml, or REGISTRY/NAME:TAG"));
    }
    let reference = app::reference(from)?;
    let pulled = app::fetch(&reference, spin.insecure, context).await?;
    tracing::info!(%reference, digest = %pulled.digest, "pulled");
    Ok(pulled.packed)
}

fn memory_max(text: Option<&str>) -> Result<Option<u64>, Failure> {
    let parse = |text: &str| {
        text.trim().parse().map_err(|_| {
            let message = format!(
                "{MEMORY_VARIABLE}: `{}` is not a number of bytes",
                safe(text)
            );
            Failure::new(Exit::Usage, "APP_MEMORY", message).hint("use the form 134217728")
        })
    };
    text.map(parse).transpose()
}

fn listen(args: &UpArgs) -> Result<SocketAddr, Failure> {
    if let Some(listen) = args.listen {
        return Ok(listen.get());
    }
    let Ok(text) = std::env::var(LISTEN_VARIABLE) else {
        return Ok(LISTEN);
    };
    SocketAddr::from_str(&text).map_err(|_| {
        let message = format!("{LISTEN_VARIABLE}: `{}` is not an address", safe(&text));
        Failure::new(Exit::Usage, "ADDRESS", message).hint("use the form 127.0.0.1:3000")
    })
}

async fn start(
    app: App,
    spin: &SpinArgs,
    context: &Context,
    address: SocketAddr,
) -> Result<Runner, Failure> {
    let runtime = match &spin.runtime_config_file {
        Some(path) => RuntimeConfig::read(path).map_err(|error| app::failure_of_app(&error))?,
        None => RuntimeConfig::default(),
    };
    let folder = context.data_dir.join(APPS_DIR);
    let data = folder.join(STORES_DIR).join(folder_name(&app.name));
    for folder in [&context.data_dir, &data] {
        paths::make_data_dir(folder).map_err(|error| {
            let message = format!("cannot create `{}`: {error}", folder.display());
            Failure::new(Exit::Failed, "DATA_DIR", message)
                .hint("choose a writable folder with --data DIR")
        })?;
    }
    let cache = context.environment.compile_cache.clone();
    let engine = EngineSettings {
        cache: Some(cache.unwrap_or_else(|| folder.join(COMPILED_DIR))),
        ..EngineSettings::default()
    };
    let engine = Engine::new(&engine).map_err(|error| failure(&error))?;
    let from_file = read_env_file();
    let environment = move |name: &str| std::env::var(name).ok().or(from_file.get(name).cloned());
    let settings = RunnerSettings {
        runtime,
        environment: Arc::new(environment),
        data: Some(data),
        origin: Some(address.to_string()),
        ..RunnerSettings::new(engine)
    };
    Runner::new(app, settings)
        .await
        .map_err(|error| failure(&error))
}

/// Reads `.env` in the current folder, as Spin does.
fn read_env_file() -> HashMap<String, String> {
    // An error may quote a secret, so it is not logged.
    let warn = || tracing::warn!("ignoring a part of `.env` that cannot be read or parsed");
    match std::fs::read_to_string(".env") {
        Ok(text) => {
            let lines = dotenvy::from_read_iter(text.trim_start_matches('\u{feff}').as_bytes());
            lines
                .filter_map(|line| line.map_err(|_| warn()).ok())
                .collect()
        }
        Err(error) => {
            if error.kind() != std::io::ErrorKind::NotFound {
                warn();
            }
            HashMap::new()
        }
    }
}

/// Returns a unique folder name for an application: its name if that is safe, or else the name's
/// safe characters and a digest.
fn folder_name(name: &str) -> String {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    if name.len() <= NAME_BYTES_MAX && !name.is_empty() && name.chars().all(is_safe) {
        return name.to_owned();
    }
    let prefix: String = name
        .chars()
        .filter(|c| is_safe(*c))
        .take(NAME_BYTES_MAX / 2)
        .collect();
    let digest = sha2::Sha256::digest(name);
    let digest = hex::encode(digest.get(..8).unwrap_or_default());
    format!("{prefix}.{digest}")
}

fn failure(error: &RunError) -> Failure {
    let failure = Failure::new(Exit::Failed, "APP_RUN", error_chain(error));
    match error {
        RunError::Cache { .. } => failure.hint("choose a writable data folder with --data DIR"),
        RunError::Store { .. } => failure.hint(
            "only one process can open a store; its file is `path` in the runtime \
             configuration, or else under --data DIR",
        ),
        _ => failure,
    }
}

fn serving(app: &App, address: SocketAddr) -> Serving {
    let routes = app.triggers.iter().map(|trigger| Served {
        route: match &trigger.route {
            Route::Path(path) => path.clone(),
            Route::Private => "private".to_owned(),
        },
        component: match &trigger.target {
            kgents_spin_app::Target::Component(id) => Some(id.clone()),
            kgents_spin_app::Target::Static(_) => None,
        },
    });
    Serving {
        app: app.name.clone(),
        listen: format!("http://{address}"),
        routes: routes.collect(),
    }
}

fn announce(serving: &Serving, output: Output) {
    output.show_next(serving, |style| {
        let mut text = format!("Serving {}\n", style.bold(&serving.listen));
        for Served { route, component } in &serving.routes {
            let what = component.as_deref().unwrap_or("a static answer");
            text.push_str(&format!("  {}  {}\n", safe(route), safe(what)));
        }
        text.push_str("Ctrl-C stops it.");
        text
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_and_cache_errors_suggest_the_data_option() {
        let path = std::path::PathBuf::from("/data/key-value.redb");
        let store = RunError::Store {
            path: path.clone(),
            detail: "no".to_owned(),
        };
        let cache = RunError::Cache {
            folder: path,
            source: std::io::ErrorKind::ReadOnlyFilesystem.into(),
        };
        for error in [store, cache] {
            let failure = failure(&error);
            let hint = failure.hint.unwrap_or_default();
            assert!(hint.contains("--data DIR"), "{hint}");
        }
    }

    #[test]
    fn any_application_name_maps_to_a_single_path_component() {
        assert_eq!(folder_name("mesh-1_a"), "mesh-1_a");
        let names = ["../a b/é", "a/b", "a b", "ab", "", ".", "..", "ä"];
        let folders: Vec<String> = names.iter().map(|name| folder_name(name)).collect();
        for (index, folder) in folders.iter().enumerate() {
            assert!(
                !folder.contains('/') && !folder.starts_with(".."),
                "{folder}"
            );
            assert!(!folders.iter().skip(index + 1).any(|other| other == folder));
        }
    }
}

//! Runs meshes inside the test process, on a clock that the test advances.

mod allocations;
mod library;

use std::fs::File;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use kgents_config::{Config, Environment, Start};
use kgents_mesh::{Options, SuiteAddresses};
use kgents_ports::clock::{Clock, SystemClock};
use kgents_storage_backend::postgres::Settings;
use kgents_tests::process::free_address;
use kgents_tests::{App, Mesh, Setup, suite};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tracing::Dispatch;

/// A clock that [`Self::advance`] moves ahead. It also runs in real time, as the CLI, TLS and other
/// processes do. Clones share their time.
#[derive(Clone)]
pub struct TestClock {
    start_ms: u64,
    start: Instant,
    ahead: watch::Sender<Duration>,
}

impl TestClock {
    /// Starts at the system's time.
    pub fn new() -> Self {
        Self::at(SystemClock.now_ms())
    }

    /// Starts at this many milliseconds since the Unix epoch.
    pub fn at(start_ms: u64) -> Self {
        Self {
            start_ms,
            start: Instant::now(),
            ahead: watch::Sender::default(),
        }
    }

    /// Moves the time ahead. Each timer that becomes due fires once.
    pub fn advance(&self, by: Duration) {
        self.ahead.send_modify(|ahead| *ahead += by);
    }

    /// Like [`Mesh::with`], in this process.
    pub fn start(&self, setup: Setup) -> Mesh {
        let mut mesh = Mesh::folders(setup);
        self.up(&mut mesh);
        mesh
    }

    /// Like [`Mesh::up`], in this process.
    pub fn up(&self, mesh: &mut Mesh) {
        mesh.up_with(|mesh, setup| {
            let runtime = logging_runtime(mesh);
            let config = config(mesh, setup);
            let mut options = self.options(mesh);
            let mut apps = Vec::new();
            if mesh.has_suite() {
                apps.push(start_deciders(mesh, setup, &mut options));
            }
            let body_max = config.mesh.limits.body.to_string();
            let starting = runtime.spawn(async move { kgents_mesh::start(&config, options).await });
            let server = runtime.block_on(starting).unwrap().unwrap();
            if mesh.has_suite() {
                apps.push(start_gateway(mesh, &server, &body_max));
            }
            Running {
                server: Some(server),
                runtime,
                _apps: apps,
            }
        });
    }

    fn options(&self, mesh: &Mesh) -> Options {
        Options {
            clock: Arc::new(self.clone()),
            database: mesh.database().map(|server| Settings {
                url: server.url(),
                key_file: server.key_file(),
            }),
            ..Options::default()
        }
    }
}

impl Clock for TestClock {
    fn now_ms(&self) -> u64 {
        self.start_ms + (self.instant() - self.start).as_millis() as u64
    }

    fn instant(&self) -> Instant {
        Instant::now() + *self.ahead.borrow()
    }

    fn sleep_until(&self, deadline: Instant) -> BoxFuture<'_, ()> {
        let mut advances = self.ahead.subscribe();
        Box::pin(async move {
            let left = || deadline.saturating_duration_since(self.instant());
            while tokio::time::timeout(left(), advances.changed())
                .await
                .is_ok()
            {}
        })
    }
}

/// Starts the deciders and sets the options, as `kgents up --spin` does.
fn start_deciders(mesh: &Mesh, setup: &Setup, options: &mut Options) -> App {
    suite::compile();
    let deciders = suite::deciders(&["decide"], "127.0.0.1:0");
    let gateway = setup.listen.clone().unwrap_or_else(free_address);
    options.gateway_only = true;
    options.suite = Some(SuiteAddresses {
        gateway: gateway.parse().unwrap(),
        nucleus: mesh.nucleus_listen().parse().unwrap(),
        deciders: deciders.url().trim_start_matches("http://").parse().ok(),
    });
    deciders
}

/// Starts the gateway and writes `run.json`, as `kgents up --spin` does.
fn start_gateway(mesh: &Mesh, server: &kgents_mesh::Mesh, body_max: &str) -> App {
    let run = server.run();
    let variables = [
        ("nucleus_url", run.nucleus.as_deref().unwrap()),
        ("gateway_token", &server.gateway_key().unwrap().secret),
        ("body_max", body_max),
    ];
    let listen = run.listen.trim_start_matches("http://");
    let args = ["--component-id", "gateway", "--listen", listen];
    let runtime = kgents_tests::Runtime::Ours;
    let gateway = App::with(&runtime, &suite::manifest(), &variables, &args);
    run.write(&mesh.data()).unwrap();
    gateway
}

/// A mesh on a runtime of its own. Dropping it stops the mesh.
struct Running {
    server: Option<kgents_mesh::Mesh>,
    runtime: Runtime,
    _apps: Vec<App>,
}

impl Drop for Running {
    fn drop(&mut self) {
        let mut server = self.server.take().unwrap();
        self.runtime
            .block_on(async move { server.stop_or_abort(async {}).await });
    }
}

/// The configuration that `kgents up` would load.
fn config(mesh: &Mesh, setup: &Setup) -> Config {
    let is_plain = setup.args.is_empty() && setup.env.is_empty() && setup.launcher.is_empty();
    assert!(is_plain && !setup.model, "needs a process: {setup:?}");
    let environment = Environment {
        cache_home: Some(mesh.scratch().join("cache").into()),
        compile_cache: Some(kgents_tests::suite::compile_cache()),
        current_dir: mesh.dir(),
        ..Environment::default()
    };
    let start = Start {
        data_dir: mesh.data(),
        ..Start::default()
    };
    let mut config = Config::load(&environment, start).unwrap();
    let listen = setup.listen.as_deref().unwrap_or("127.0.0.1:0");
    config.mesh.listen = listen.parse().unwrap();
    config.mesh.admin = "127.0.0.1:0".parse().unwrap();
    config
}

/// A runtime whose threads write to the mesh's log.
fn logging_runtime(mesh: &Mesh) -> Runtime {
    let file = File::options()
        .create(true)
        .append(true)
        .open(mesh.log_path());
    let subscriber = tracing_subscriber::fmt().json().flatten_event(true);
    let log = Dispatch::new(subscriber.with_writer(file.unwrap()).finish());
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .on_thread_start(move || std::mem::forget(tracing::dispatcher::set_default(&log)))
        .build()
        .unwrap()
}

//! The memory of each SpinApp's process when it starts, is idle, and is full: under kgents' runtime,
//! and under Spin if it is installed. The manifests' requests and limits follow from these.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use kgents_tests::http::Connection;
use kgents_tests::process::{raise_file_limit, run as run_program};
use kgents_tests::scripted::Scripted;
use kgents_tests::{App, Mesh, Runtime, Setup, binary, root, suite};
use serde_json::{Value, json};

use crate::table::{Cell, Table};
use crate::{Settings, process};

/// Each component, and the decider that its requests go to.
const DECIDERS: [(&str, &str); 5] = [
    ("router", "router"),
    ("policy", "policy"),
    ("pheromone", "pheromone"),
    ("health", "health"),
    ("decide", "policy"),
];

/// Fills each SpinApp with 1,000 requests at once.
pub fn run(settings: &Settings) -> Result<Vec<Table>> {
    let count = if settings.quick { 50 } else { 1000 };
    ensure!(
        raise_file_limit(8000),
        "the hard limit of open files is below 8000"
    );
    let mut table = Table::new(
        "Memory of a SpinApp's process",
        &[
            "SpinApp",
            "runtime",
            "peak of start MiB",
            "idle MiB",
            "full MiB",
            "answered",
        ],
    );
    let reflexes = reflex_application(&settings.work)?;
    for runtime in [Some(Runtime::Ours), Runtime::spin()].into_iter().flatten() {
        let start = |manifest: &Path, variables: &[(&str, &str)], args: &[&str]| {
            // A new folder has no compiled code, like a new pod.
            let state = tempfile::tempdir_in(&settings.work)?.keep();
            let mut args = args.to_vec();
            if matches!(runtime, Runtime::Spin(_)) {
                // Spin keeps compiled code outside that folder.
                args.push("--disable-cache");
            }
            anyhow::Ok(App::in_folder(
                &runtime,
                manifest,
                variables,
                &args,
                Some(&state),
            ))
        };
        let mut row = |name: &str, cells: [Cell; 4]| {
            table.row(
                [name, runtime.name()]
                    .map(Cell::text)
                    .into_iter()
                    .chain(cells),
            );
        };
        let (_provider, mesh) = mesh_with_endless_streams();
        let key = mesh.token(&["--gateway", "edge"]);
        let variables = [("nucleus_url", mesh.url()), ("gateway_token", &key)];
        let app = start(
            &suite::manifest(),
            &variables,
            &["--component-id", "gateway"],
        )?;
        let token = mesh.token(&[]);
        row("gateway", measure(&app, || stream(&app, &token, count))?);
        drop((app, mesh));
        for (id, decider) in DECIDERS {
            let app = start(
                &suite::manifest(),
                &suite::UNUSED_VARIABLES,
                &["--component-id", id],
            )?;
            let path = kgents_decide_wire::path(decider);
            let body = largest_request(decider)?;
            row(
                id,
                measure(&app, || post_at_once(&app, &path, &body, count))?,
            );
        }
        let app = start(&reflexes, &[], &[])?;
        let now = json!({ "seconds": 7, "nanoseconds": 0 });
        let body = json!({ "stimulus": { "now": now, "cause": "schedule" }, "memory": [] });
        let post = || post_at_once(&app, "/reflexes/heartbeat", &body.to_string(), count);
        row("reflexes", measure(&app, post)?);
    }
    table.note(format!(
        "{count} requests at once: model streams for the gateway, else the largest request of the \
         contract tests; `decide` gets the policy's. `reflexes` has all shipped rules. Idle and full \
         are anonymous memory and page tables; the start's peak is the resident set while compiling."
    ));
    Ok(vec![table])
}

/// Samples the application's memory while `load` runs. `load` returns its number of successes.
fn measure(app: &App, load: impl FnOnce() -> Result<u32> + Send) -> Result<[Cell; 4]> {
    let pid = process::server(app.pid());
    let memory = || process::memory(pid).context("no /proc");
    let charged = || memory().map(|memory| memory.anonymous + memory.page_tables);
    let start = memory()?.peak;
    thread::sleep(process::UNTIL_PURGED);
    let idle = charged()?;
    let mut full = idle;
    let answered = thread::scope(|threads| {
        let load = threads.spawn(load);
        while !load.is_finished() {
            full = full.max(charged()?);
            thread::sleep(Duration::from_millis(10));
        }
        load.join().map_err(|_| anyhow!("the load panicked"))?
    })?;
    let [start, idle, full] = [start, idle, full.max(charged()?)]
        .map(|bytes| Cell::Number(bytes as f64 / f64::from(1 << 20), 0));
    Ok([start, idle, full, Cell::Number(f64::from(answered), 0)])
}

/// Holds back the last byte of each request until all have an instance.
fn post_at_once(app: &App, path: &str, body: &str, count: u32) -> Result<u32> {
    let address = app.url().trim_start_matches("http://");
    let length = body.len() + 1;
    let request = format!(
        "POST {path} HTTP/1.1\r\nhost: {address}\r\ncontent-length: {length}\r\n\r\n{body}"
    );
    let mut connections = Vec::new();
    for _ in 0..count {
        let mut connection = Connection::open(address)?;
        connection.write_raw(request.as_bytes())?;
        connections.push(connection);
        // Stay within the listener's backlog.
        thread::sleep(Duration::from_millis(1));
    }
    thread::sleep(Duration::from_secs(1));
    // A full pod has already closed some.
    connections.retain_mut(|connection| connection.write_raw(b"\n").is_ok());
    let answers = connections.into_iter().flat_map(Connection::stream);
    Ok(answers.map(|answer| u32::from(answer.status == 200)).sum())
}

/// Opens model streams, and keeps them open until the last has its first token.
fn stream(app: &App, token: &str, count: u32) -> Result<u32> {
    let messages = json!([{ "role": "user", "content": "hello" }]);
    let body = json!({ "model": "m", "stream": true, "max_tokens": 16, "messages": messages });
    let request = app
        .client(Some(token))
        .request("POST", "/v1/chat/completions")
        .json(&body);
    let mut streams: Vec<_> = (0..count).map(|_| request.clone().open()).collect();
    streams.retain_mut(|stream| stream.status == 200 && matches!(stream.try_event(), Ok(Some(_))));
    Ok(streams.len().try_into()?)
}

fn mesh_with_endless_streams() -> (Scripted, Mesh) {
    let provider = Scripted::start(|_, reply| {
        reply.head(200, &[("content-type", "text/event-stream")]);
        reply.write("data: {\"choices\":[{\"delta\":{\"content\":\"hello\"}}]}\n\n");
        reply.wait_for_close();
    });
    let yaml = format!(
        "providers: {{ p: {{ url: '{}/v1', models: [m] }} }}",
        provider.url
    );
    (
        provider,
        Mesh::with(Setup {
            yaml,
            ..Setup::default()
        }),
    )
}

fn largest_request(decider: &str) -> Result<String> {
    let path = root().join(format!("components/decide/tests/requests/{decider}.json"));
    let table: Vec<Value> = serde_json::from_slice(&std::fs::read(path)?)?;
    let requests = table.iter().filter_map(|case| case.get("request"));
    requests
        .map(Value::to_string)
        .max_by_key(String::len)
        .context("the table is empty")
}

/// Builds the shipped rules as one application, and returns its manifest.
fn reflex_application(work: &Path) -> Result<PathBuf> {
    let mut build = Command::new(binary());
    build
        .current_dir(work)
        .args(["--data", "data", "reflex", "build", "--spin", "rules"]);
    run_program(build.arg(root().join("reflexes"))).map_err(|error| anyhow!(error))?;
    Ok(work.join("rules/spin.toml"))
}

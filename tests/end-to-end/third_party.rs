//! Tests against other projects' servers, which take long to install: `cargo xtask test third-party`.
//! They need Go and micromamba.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use kgents_tests::process::{Killed, free_address, has, run};
use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, Client, Mesh, Sidecar, lock, root, target, until};
use serde_json::{Value, json};

use crate::federation;
use crate::governance::{assert_has, inference, retention, setup};
use crate::models::differential;

fn folder() -> PathBuf {
    root().join("tests/third-party")
}

fn conda(program: &str) -> Command {
    let _installing = lock("conda");
    let prefix = target().join("third-party/conda");
    if !prefix.join("bin/weed").exists() {
        let packages = ["llama.cpp=9222=cpu*", "seaweedfs=4.18"];
        run(Command::new("micromamba")
            .args(["create", "-qy", "-c", "conda-forge", "-p"])
            .arg(&prefix)
            .args(packages))
        .unwrap();
    }
    Command::new(prefix.join("bin").join(program))
}

fn go(program: &str) -> Command {
    let built = target().join("third-party").join(program);
    run(Command::new("go")
        .current_dir(folder())
        .args(["build", "-o"])
        .arg(&built)
        .arg(format!("./{program}")))
    .unwrap();
    Command::new(built)
}

fn python() -> Command {
    Command::new(kgents_tests::python::python(&folder().join("requirements.txt")).unwrap())
}

/// Starts llama.cpp with deterministic answers, and a mesh that lists it for both of its APIs.
/// Also returns the server's URL.
fn llama() -> (Mesh, Killed, String) {
    let model = target().join("third-party/smol.gguf");
    let converting = lock("llama-model");
    if !model.exists() {
        run(python().arg(folder().join("model.py")).arg(&model)).unwrap();
    }
    drop(converting);
    let address = free_address();
    let mut server = conda("llama-server");
    let url = format!("http://{address}");
    let providers = json!({
        "local": { "url": format!("{url}/v1"), "models": ["smol"] },
        "messages": { "api": "anthropic", "url": url, "models": ["smol"] },
    });
    let mesh = Mesh::with(setup(&format!("providers: {providers}"), &[]));
    let (host, port) = address.split_once(':').unwrap();
    let options =
        "--alias smol --embeddings --pooling mean -c 2048 -t 1 --temp 0 --no-cache-prompt";
    server
        .args(options.split(' '))
        .args(["--host", host, "--port", port, "-m"])
        .arg(model);
    let server = Killed::start(&mut server, &mesh.scratch().join("llama.log"));
    until("the model to load", || {
        Client::new(&url, None)
            .request("GET", "/health")
            .try_send()
            .ok()
            .filter(|answer| answer.status == 200)
    });
    (mesh, server, url)
}

#[test]
#[ignore = "third-party"]
fn the_official_clients_get_the_same_from_llama_cpp_through_the_mesh() {
    if !has("micromamba") {
        return;
    }
    let Some(mut script) = differential::script() else {
        return;
    };
    let (mesh, _server, url) = llama();
    script.args(["llama", &url, "--mesh", mesh.url(), &mesh.token(&[])]);
    assert!(differential::comparisons(&mut script) >= 20);
}

#[test]
#[ignore = "third-party"]
fn the_openai_client_reaches_llama_cpp_and_is_charged_what_it_used() {
    if !(has("micromamba") && has("python3")) {
        return;
    }
    let (mesh, _server, _) = llama();
    let mut client = python();
    client
        .arg(folder().join("client.py"))
        .env("OPENAI_BASE_URL", format!("{}/v1", mesh.url()))
        .env("OPENAI_API_KEY", mesh.token(&[]));
    let tokens_used = run(&mut client).unwrap_or_else(|output| panic!("{output}"));
    assert_eq!(
        mesh.json(&["budget", "show", "mesh"])["used"].to_string(),
        tokens_used.trim()
    );
    assert_has(
        mesh.cli(&["router", "suggest", "b-gent", "--model", "smol"])
            .ended(0)
            .stdout,
        "kind: RoutingExamples",
    );
}

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

fn variables(protocol: &str, address: &str) -> Vec<(String, String)> {
    [
        ("PROTOCOL", protocol.to_owned()),
        ("ENDPOINT", format!("http://{address}")),
    ]
    .map(|(name, value)| (format!("OTEL_EXPORTER_OTLP_{name}"), value))
    .into()
}

/// Waits until the trace has `servers` server spans. Returns all its spans and its single root.
fn trace_tree(file: &Path, servers: usize) -> (Vec<Value>, Value) {
    let items = |value: &Value, name: &str| value[name].as_array().cloned().unwrap_or_default();
    let spans = until("the spans of all processes", || {
        let text = fs::read_to_string(file).unwrap();
        assert!(!text.contains("private") && !text.contains("sk-very"));
        let batches = text
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let spans = batches
            .flat_map(|parent| items(&parent, "resourceSpans"))
            .flat_map(|parent| items(&parent, "scopeSpans"))
            .flat_map(|parent| items(&parent, "spans"));
        let spans: Vec<Value> = spans.filter(|span| span["traceId"] == TRACE).collect();
        (spans.iter().filter(|span| span["kind"] == 2).count() >= servers).then_some(spans)
    });
    let is_root = |span: &&Value| {
        spans
            .iter()
            .all(|other| other["spanId"] != span["parentSpanId"])
    };
    let roots: Vec<Value> = spans.iter().filter(is_root).cloned().collect();
    let parents: Vec<_> = roots.iter().map(|span| &span["parentSpanId"]).collect();
    assert_eq!(parents, ["00f067aa0ba902b7"], "{}", json!(spans));
    (spans, roots[0].clone())
}

#[test]
#[ignore = "third-party"]
fn one_trace_runs_through_two_clusters_to_the_agent() {
    if !has("go") {
        return;
    }
    let grpc = free_address();
    let http = free_address();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("spans");
    let _receiver = Killed::start(go("receiver").args([&grpc, &http]), &file);
    until("the receiver", || TcpStream::connect(&http).ok());
    let [west, east] = ["west", "east"].map(|name| {
        let mut setup = federation::setup(name, "");
        setup.env = variables("http/protobuf", &http);
        Mesh::with(setup)
    });
    federation::join(&east, &west);
    let agent = Agent::start();
    east.add(&agent);
    federation::until_health(&west, "parrot--east", "healthy");
    west.client()
        .with("traceparent", &format!("00-{TRACE}-00f067aa0ba902b7-01"))
        .say("/agents/parrot--east", "my private question");
    let (spans, root) = trace_tree(&file, 2);
    let is_remote = |span: &&Value| span["kind"] == 2 && span["parentSpanId"] == root["spanId"];
    let remote = spans.iter().find(is_remote).unwrap();
    let parent = format!("00-{TRACE}-{}-01", remote["spanId"].as_str().unwrap());
    assert!(
        agent
            .seen()
            .iter()
            .any(|seen| seen.header("traceparent") == parent)
    );
}

#[test]
#[ignore = "third-party"]
fn the_collector_receives_one_trace_over_both_protocols() {
    if !has("go") {
        return;
    }
    let grpc = free_address();
    let http = free_address();
    let dir = tempfile::tempdir().unwrap();
    let _receiver = Killed::start(
        go("receiver").args([&grpc, &http]),
        &dir.path().join("spans"),
    );
    until("the receiver", || TcpStream::connect(&http).ok());
    let provider = Scripted::start(inference::generate);
    let agent = Agent::start();
    let mut setup = inference::serving(&[&provider], "tokens: 10000");
    setup.env = variables("grpc", &grpc);
    let mesh = Mesh::with(setup);
    let [planner, parrot] =
        [("planner", None), ("parrot", Some(agent.card_url()))].map(|(name, upstream)| {
            let mut sidecar = Sidecar::join(&mesh, name, upstream.as_deref());
            sidecar.stop();
            sidecar.env = variables("http/protobuf", &http);
            sidecar.up();
            sidecar
        });
    until("an answer", || {
        planner
            .client()
            .say("/agents/parrot", "hello")
            .json()
            .get("result")
            .cloned()
    });
    planner
        .client()
        .with("traceparent", &format!("00-{TRACE}-00f067aa0ba902b7-01"))
        .say("/", "@parrot my private question");
    let seen = agent
        .seen()
        .into_iter()
        .rfind(|seen| seen.header("traceparent").contains(TRACE))
        .unwrap();
    parrot
        .client()
        .with("traceparent", seen.header("traceparent"))
        .post("/v1/chat/completions", &inference::chat("m-1", false));

    let (spans, root) = trace_tree(&dir.path().join("spans"), 4);
    for text in [
        "agent.invoke",
        "agent.source",
        "agent.target",
        "routing.method",
        "routing.score",
        "result.success",
    ] {
        assert_has(root.to_string(), text);
    }
    for text in [
        "router.resolve",
        "policy.evaluate",
        "audit.commit",
        "chat m-1",
        "provider.request",
        "result.tokens",
        "gen_ai.usage.output_tokens",
    ] {
        assert_has(json!(spans).to_string(), text);
    }
}

#[test]
#[ignore = "third-party"]
fn segments_reach_seaweedfs_before_they_expire_and_duckdb_reads_them() {
    let _folder = kgents_tests::keep_state_in_folder();
    if !(has("micromamba") && has("python3")) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let s3 = free_address();
    let mut weed = conda("weed");
    let keys = [
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test-secret"),
    ];
    let port = |address: &str| address.split_once(':').unwrap().1.to_owned();
    weed.args([
        "server",
        "-s3",
        "-ip=127.0.0.26",
        "-dir=.",
        "-master.telemetry=false",
        "-s3.port.iceberg=0",
        "-master.volumeSizeLimitMB=16",
    ])
    .arg(format!("-s3.port={}", port(&s3)));
    let filer = free_address();
    weed.arg(format!("-filer.port={}", port(&filer)));
    for option in [
        "master.port",
        "master.port.grpc",
        "volume.port",
        "volume.port.grpc",
        "filer.port.grpc",
        "s3.port.grpc",
    ] {
        weed.arg(format!("-{option}={}", port(&free_address())));
    }
    let mut setup = setup(
        "audit: { archive: 's3://trail/kgents', retention: 1s, seal_after: 1s }",
        &[],
    );
    let endpoint = format!("http://{s3}");
    setup.env = keys
        .iter()
        .chain(&[("AWS_ENDPOINT", &*endpoint), ("AWS_ALLOW_HTTP", "true")])
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect();
    let mesh = Mesh::with(setup);
    (0..5).for_each(|_| {
        drop(
            mesh.client()
                .say("/agents/b-gent", "how many tokens are left?"),
        )
    });
    let first = retention::segments(&mesh)[0];
    until("the alert", || {
        mesh.cli(&["status"])
            .stdout
            .contains("RetentionFailing")
            .then_some(())
    });
    assert!(retention::segments(&mesh).contains(&first));

    let _weed = Killed::start(
        weed.current_dir(dir.path()).envs(keys),
        &dir.path().join("log"),
    );
    let files = Client::new(&format!("http://{filer}"), None);
    until("the bucket", || {
        files
            .request("POST", "/buckets/trail/")
            .try_send()
            .ok()
            .filter(|answer| answer.status < 300)
    });
    until("the expiry", || {
        (!retention::segments(&mesh).contains(&first)).then_some(())
    });
    for part in ["audit", "events"] {
        let path = format!("/buckets/trail/kgents/local/{part}/");
        fs::create_dir_all(dir.path().join("copy").join(part)).unwrap();
        for entry in files
            .request("GET", &path)
            .header("accept", "application/json")
            .send()
            .json()["Entries"]
            .as_array()
            .unwrap()
        {
            let name = entry["FullPath"].as_str().unwrap();
            fs::write(
                dir.path()
                    .join(name.replace("/buckets/trail/kgents/local", "copy")),
                files.get(name).body,
            )
            .unwrap();
        }
    }
    run(Command::new(kgents_tests::binary())
        .current_dir(dir.path())
        .args(["audit", "verify", "--data", "copy"]))
    .unwrap();
    let script = "import duckdb; print(duckdb.execute(\"SELECT count(*) FROM 'copy/events/*.parquet' WHERE target = 'b-gent'\").fetchone()[0])";
    assert_eq!(
        run(python().current_dir(dir.path()).args(["-c", script]))
            .unwrap()
            .trim(),
        "5"
    );
}

#[test]
#[ignore = "third-party"]
fn the_foundation_sdk_accepts_the_dashboard() {
    if !has("go") {
        return;
    }
    let file = root().join("spinkube/chart/files/dashboard.json");
    let changed = tempfile::NamedTempFile::new().unwrap();
    run(go("dashboard").arg(&file)).unwrap_or_else(|output| panic!("{output}"));
    fs::write(
        &changed,
        fs::read_to_string(file)
            .unwrap()
            .replace("gridPos", "position"),
    )
    .unwrap();
    assert_has(
        run(go("dashboard").arg(changed.path())).unwrap_err(),
        "position",
    );
}

#[test]
#[ignore = "third-party"]
fn the_github_workflows_pass_actionlint() {
    if !has("micromamba") {
        return;
    }
    let prefix = target().join("third-party/actionlint");
    let actionlint = prefix.join("bin/actionlint");
    if !actionlint.exists() {
        run(Command::new("micromamba")
            .args(["create", "-qy", "-c", "conda-forge", "-p"])
            .arg(&prefix)
            .arg("actionlint=1.7.12"))
        .unwrap();
    }
    let workflows = fs::read_dir(root().join(".github/workflows")).unwrap();
    let workflows = workflows.map(|entry| entry.unwrap().path());
    run(Command::new(actionlint).current_dir(root()).args(workflows)).unwrap();
}

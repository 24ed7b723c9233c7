//! Trace context, span export and the formats of `/metrics`. `third_party` has a real collector.

use std::sync::{Arc, RwLock};

use kgents_tests::relay::without_chain;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, Client, Mesh, Sidecar, until};
use serde_json::{Value, json};

use crate::governance::{assert_has, inference, setup};

/// Has a Trace Context Level 2 flag, which the mesh does not set itself.
const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-03";

fn traced(client: Client) -> Client {
    client
        .with("traceparent", PARENT)
        .with("tracestate", "a=1")
        .with("baggage", "b=2")
}

#[test]
fn a_stalled_collector_blocks_no_request_and_dropped_spans_are_counted() {
    let gate = Arc::new(RwLock::new(()));
    let closed = gate.write().unwrap();
    let shared = Arc::clone(&gate);
    let collector = Scripted::start(move |_, reply| {
        drop(shared.read());
        reply.head(200, &[]);
    });
    let mut setup = setup("", &[]);
    for (name, value) in [
        ("EXPORTER_OTLP_ENDPOINT", &*collector.url),
        ("BSP_MAX_QUEUE_SIZE", "8"),
        ("BSP_MAX_EXPORT_BATCH_SIZE", "1"),
    ] {
        setup.env.push((format!("OTEL_{name}"), value.to_owned()));
    }
    let mesh = Mesh::with(setup);
    let count = |name: &str| -> u64 {
        mesh.metrics()
            .lines()
            .find_map(|line| {
                line.strip_prefix(&format!("kgents_spans_{name}_total "))?
                    .parse()
                    .ok()
            })
            .unwrap()
    };
    let client = mesh.client().with(
        "traceparent",
        "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
    );
    (0..100).for_each(|_| {
        assert_has(
            client
                .say("/agents/b-gent", "how many tokens are left?")
                .words(),
            "500,000,000",
        )
    });
    assert!(count("dropped") >= 90 && count("exported") == 0);
    assert_has(
        mesh.metrics(),
        "# {trace_id=\"4bf92f3577b34da6a3ce929d0e0e4736\"}",
    );
    drop(closed);
    until("the queue to drain", || {
        (count("exported") >= 8).then_some(())
    });
    assert!(
        collector
            .received()
            .iter()
            .all(|request| request.path == "/v1/traces" && !request.body.contains("how many"))
    );
}

#[test]
fn invalid_variables_warn_and_metrics_come_in_the_accepted_format() {
    let collector = Scripted::start(|_, reply| reply.head(200, &[]));
    let agent = Agent::start();
    let mut setup = setup("", &[]);
    setup.env = [
        ("EXPORTER_OTLP_ENDPOINT", &*collector.url),
        ("EXPORTER_OTLP_HEADERS", "authorization=Bearer%20sk-1"),
        ("EXPORTER_OTLP_TRACES_HEADERS", ""),
        ("EXPORTER_OTLP_TIMEOUT", "5s"),
        ("TRACES_SAMPLER", "sometimes"),
        ("PROPAGATORS", "TraceContext"),
    ]
    .map(|(name, value)| (format!("OTEL_{name}"), value.to_owned()))
    .into();
    let mesh = Mesh::with(setup);
    mesh.add(&agent);
    let answer = traced(mesh.client()).say("/agents/parrot", "hello");
    let export = until("an export", || collector.received().pop());
    assert_eq!(export.header("authorization"), "Bearer sk-1");
    assert_has(mesh.log(), "ignoring `OTEL_TRACES_SAMPLER`");
    assert!(!mesh.log().contains("sk-1"));

    let event = mesh.event(answer.header("kgents-event").unwrap());
    let span = event["spec"]["trace"]["span_id"].as_str().unwrap();
    let seen = agent
        .seen()
        .into_iter()
        .rfind(|seen| seen.text().contains("hello"))
        .unwrap();
    assert_has(seen.header("traceparent"), span);
    assert_eq!(
        [
            seen.header("tracestate"),
            without_chain(seen.header("baggage"))
        ],
        ["a=1", ""]
    );

    let run: Value =
        serde_json::from_slice(&std::fs::read(mesh.data().join("run.json")).unwrap()).unwrap();
    let page = |accept| {
        Client::new(run["admin"].as_str().unwrap(), None)
            .with("accept", accept)
            .get("/metrics")
    };
    assert_has(page("application/openmetrics-text").text(), " # {trace_id=");
    let plain = page("text/plain;version=0.0.4");
    assert_has(
        plain.header("content-type").unwrap(),
        "text/plain; version=0.0.4",
    );
    assert_has(plain.text(), "# TYPE kgents_spans_exported_total counter\n");
    assert!(!plain.text().contains(" # {"));
}

#[test]
fn without_an_exporter_trace_context_passes_unchanged_on_every_path() {
    let server = Scripted::start(|request, reply| {
        let call: Value = serde_json::from_str(&request.body).unwrap_or_default();
        let result = match call["method"].as_str().unwrap_or_default() {
            "server/discover" => {
                json!({ "supportedVersions": ["2026-07-28"], "capabilities": { "tools": {} } })
            }
            "tools/list" => {
                json!({ "tools": [{ "name": "read", "inputSchema": { "type": "object" } }] })
            }
            _ => json!({ "content": [] }),
        };
        reply.json(&json!({ "jsonrpc": "2.0", "id": call["id"], "result": result }));
    });
    let provider = Scripted::start(inference::generate);
    let agent = Agent::start();
    let mut setup = inference::serving(&[&provider], "tokens: 1000000");
    setup.yaml += &format!("mcp: {{ files: {{ url: '{}/mcp' }} }}\n", server.url);
    let mesh = Mesh::with(setup);
    let planner = Sidecar::join(&mesh, "planner", None);
    let _parrot = Sidecar::join(&mesh, "parrot", Some(&agent.card_url()));
    let expected = [PARENT, "a=1", "b=2"];
    let names = ["traceparent", "tracestate", "baggage"];
    let at_agent = |text: &str| {
        let seen = agent
            .seen()
            .into_iter()
            .rfind(|seen| seen.text().contains(text))?;
        Some(names.map(|name| without_chain(seen.header(name)).to_owned()))
    };
    for (client, text) in [
        (mesh.client(), "by nucleus"),
        (planner.client(), "by sidecar"),
    ] {
        let seen = until("the agent's request", || {
            traced(client.clone()).say("/agents/parrot", text);
            at_agent(text)
        });
        assert_eq!(seen, expected, "{text}");
        traced(client).post("/v1/chat/completions", &inference::chat("m-1", false));
        let seen = provider.received().pop().unwrap();
        assert_eq!(names.map(|name| seen.header(name)), [PARENT, "a=1", ""]);
    }

    let other = format!("00-{}-{}-01", "a".repeat(32), "b".repeat(16));
    let call_with_meta = |params: Value| {
        let mut with_meta = params.clone();
        with_meta["_meta"] = json!({
            "io.modelcontextprotocol/protocolVersion": "2026-07-28",
            "io.modelcontextprotocol/clientCapabilities": {},
            "traceparent": PARENT, "tracestate": "a=1", "baggage": "b=2",
        });
        let client = mesh
            .client()
            .with("traceparent", &other)
            .with("tracestate", "c=3");
        let body =
            json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": with_meta });
        client
            .mcp("/mcp", "tools/call", &params)
            .body(body.to_string())
            .send();
    };
    call_with_meta(
        json!({ "name": "kgents_call", "arguments": { "agent": "parrot", "message": "by tool" } }),
    );
    assert_eq!(at_agent("by tool").unwrap(), expected);

    let tool_calls = || {
        let calls = server.received().into_iter();
        calls
            .filter(|request| request.body.contains("tools/call"))
            .collect::<Vec<_>>()
    };
    let read = json!({ "name": "files__read", "arguments": {} });
    until("the server's tool", || {
        traced(mesh.client())
            .mcp("/mcp", "tools/call", &read)
            .send();
        tool_calls().pop()
    });
    call_with_meta(read);
    traced(mesh.client()).say("/agents/files", "read");
    assert_eq!(tool_calls().len(), 3);
    for call in tool_calls() {
        let headers = names.map(|name| call.header(name));
        assert_eq!(headers.map(without_chain), expected);
        assert_eq!(
            names.map(|name| call.json()["params"]["_meta"][name].clone()),
            headers
        );
    }
}

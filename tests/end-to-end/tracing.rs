//! Span export to a collector that stalls. `third_party` has a real one.

use std::sync::{Arc, RwLock};

use kgents_tests::scripted::Scripted;
use kgents_tests::{Mesh, until};

use crate::governance::{assert_has, setup};

#[test]
fn a_stalled_collector_costs_no_request_and_lost_spans_are_counted() {
    let gate = Arc::new(RwLock::new(()));
    let (closed, shared) = (gate.write().unwrap(), Arc::clone(&gate));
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
            "1,000,000",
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
fn a_variable_that_would_be_ignored_stops_the_start() {
    for (name, value) in [
        ("OTEL_TRACES_SAMPLER", "sometimes"),
        ("OTEL_EXPORTER_OTLP_HEADERS", "authorization: Bearer sk-1"),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "5s"),
    ] {
        let mut setup = setup("", &[]);
        setup.env = [
            ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:1"),
            (name, value),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into();
        let ran = Mesh::folders(setup).refuses_to_start();
        let said = ran.stdout + &ran.stderr;
        assert!(said.contains(name) && !said.contains("sk-1"), "{said}");
    }
}

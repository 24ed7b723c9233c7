//! Exports each interaction as OpenTelemetry spans over OTLP. The standard `OTEL_*` variables
//! configure it, and without an endpoint it is off.
//!
//! Invariants:
//! - A request never waits for the collector. A full queue drops spans, and counts them.
//! - Spans are made from audit events, so they hold no content.
//!
//! The queue is ours because the SDK's batch processor does not expose what it drops, and its
//! tracer cannot use the span id that the audit event already has.

mod spans;

use std::str::FromStr;
use std::time::Duration;

use kgents_exchange::spans::{Finished, SpanSink};
use kgents_exchange::trace::TraceContext;
use opentelemetry::trace::{SpanKind, TraceContextExt as _};
use opentelemetry::{Context, Key, KeyValue};
use opentelemetry_otlp::tonic_types::transport::ClientTlsConfig;
use opentelemetry_otlp::{SpanExporter, WithHttpConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{Config, SamplingDecision, ShouldSample, SpanExporter as _};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use tokio::sync::{mpsc, oneshot};

/// How long a stopping process waits for the collector.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

enum Item {
    Spans(Box<Finished>),
    Flush(oneshot::Sender<()>),
}

struct Sink {
    queue: mpsc::Sender<Item>,
    sampler: Box<dyn ShouldSample>,
    dropped: Counter,
}

/// The exporter of a process.
pub struct Telemetry(Option<mpsc::Sender<Item>>);

impl Telemetry {
    /// Starts exporting, if the environment names an endpoint. Needs a Tokio runtime.
    ///
    /// # Errors
    /// For an invalid variable.
    pub fn start(service: &str, cluster: &str, metrics: &mut Registry) -> Result<Self, String> {
        let (exported, dropped) = (Counter::default(), Counter::default());
        metrics.register(
            "kgents_spans_exported",
            "Spans that the collector accepted",
            exported.clone(),
        );
        metrics.register(
            "kgents_spans_dropped",
            "Spans lost to a full queue or a failed export",
            dropped.clone(),
        );
        let is = |name: &str, value: &str| {
            variable(name).is_some_and(|set| set.eq_ignore_ascii_case(value))
        };
        let Some(endpoint) = otlp("ENDPOINT")
            .filter(|_| !is("OTEL_SDK_DISABLED", "true") && !is("OTEL_TRACES_EXPORTER", "none"))
        else {
            return Ok(Self(None));
        };
        check_variables()?;
        let mut exporter = exporter(&endpoint).map_err(|error| {
            format!("cannot export traces: {error}; check the OTEL_* variables")
        })?;
        let is_named = Resource::builder()
            .build()
            .get(&Key::new("service.name"))
            .is_some_and(|name| !name.as_str().starts_with("unknown_service"));
        let own = [
            KeyValue::new("kgents.cluster", cluster.to_owned()),
            KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        ];
        exporter.set_resource(
            &Resource::builder()
                .with_attributes(own)
                .with_attributes(
                    (!is_named).then(|| KeyValue::new("service.name", service.to_owned())),
                )
                .build(),
        );
        let (queue, waiting) =
            mpsc::channel(number::<usize>("OTEL_BSP_MAX_QUEUE_SIZE", 4096)?.clamp(1, 1 << 20));
        let batches = (
            number("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 512)?,
            Duration::from_millis(number("OTEL_BSP_SCHEDULE_DELAY", 1000)?),
        );
        tokio::spawn(export(
            exporter,
            waiting,
            batches,
            (exported, dropped.clone()),
        ));
        kgents_exchange::spans::install(Box::new(Sink {
            queue: queue.clone(),
            sampler: Config::default().sampler,
            dropped,
        }));
        Ok(Self(Some(queue)))
    }

    /// Sends the spans that wait, within two seconds.
    pub async fn flush(&self) {
        if let Some(queue) = &self.0 {
            let (done, flushed) = oneshot::channel();
            let _ = tokio::time::timeout(FLUSH_TIMEOUT, async {
                (queue.send(Item::Flush(done)).await, flushed.await)
            })
            .await;
        }
    }
}

impl SpanSink for Sink {
    fn samples(&self, trace: &TraceContext) -> bool {
        let context = spans::context(
            &trace.trace_id,
            trace.parent_id.as_deref().unwrap_or_default(),
            trace.sampled,
        );
        let id = context.trace_id();
        let parent = trace
            .parent_id
            .as_ref()
            .map(|_| Context::new().with_remote_span_context(context));
        self.sampler
            .should_sample(parent.as_ref(), id, "", &SpanKind::Server, &[], &[])
            .decision
            == SamplingDecision::RecordAndSample
    }

    fn record(&self, finished: Finished) {
        let count = finished.timings.steps.len() as u64 + 1;
        if self
            .queue
            .try_send(Item::Spans(Box::new(finished)))
            .is_err()
        {
            self.dropped.inc_by(count);
        }
    }
}

async fn export(
    exporter: SpanExporter,
    mut waiting: mpsc::Receiver<Item>,
    (size, delay): (usize, Duration),
    (exported, dropped): (Counter, Counter),
) {
    let mut was_failing = false;
    while let Some(first) = waiting.recv().await {
        let (mut batch, mut next, mut flush) = (Vec::new(), Some(first), None);
        let deadline = tokio::time::Instant::now() + delay;
        while let Some(item) = next.take() {
            match item {
                Item::Spans(finished) => spans::convert(*finished, &mut batch),
                Item::Flush(done) => flush = Some(done),
            }
            if flush.is_none() && batch.len() < size {
                next = tokio::time::timeout_at(deadline, waiting.recv())
                    .await
                    .ok()
                    .flatten();
            }
        }
        let count = batch.len() as u64;
        let result = if count > 0 {
            exporter.export(batch).await
        } else {
            Ok(())
        };
        if result.is_ok() { &exported } else { &dropped }.inc_by(count);
        // The error is left out, since it can quote the endpoint's credentials.
        if !std::mem::replace(&mut was_failing, result.is_err()) && result.is_err() {
            tracing::warn!(
                "cannot export spans, so they are dropped; check the collector at OTEL_EXPORTER_OTLP_ENDPOINT"
            );
        }
        drop(flush);
    }
}

/// Refuses values that the SDK would silently ignore.
fn check_variables() -> Result<(), String> {
    let sampler = variable("OTEL_TRACES_SAMPLER").unwrap_or_else(|| "always_on".to_owned());
    if !["always_on", "always_off", "traceidratio"]
        .contains(&sampler.strip_prefix("parentbased_").unwrap_or(&sampler))
    {
        return Err("`OTEL_TRACES_SAMPLER` must be always_on, always_off or traceidratio, optionally after `parentbased_`".to_owned());
    }
    if sampler.ends_with("ratio")
        && !number("OTEL_TRACES_SAMPLER_ARG", -1.0).is_ok_and(|ratio| (0.0..=1.0).contains(&ratio))
    {
        return Err("`OTEL_TRACES_SAMPLER_ARG` must be a ratio such as 0.1".to_owned());
    }
    if otlp("HEADERS").is_some_and(|all| {
        all.split_terminator(',').any(|one| {
            one.split_once('=')
                .is_none_or(|(name, _)| name.contains(':'))
        })
    }) {
        return Err(
            "`OTEL_EXPORTER_OTLP_HEADERS` must have the form NAME=VALUE,NAME=VALUE".to_owned(),
        );
    }
    if otlp("TIMEOUT").is_some_and(|text| text.parse::<std::num::NonZeroU64>().is_err()) {
        return Err(
            "`OTEL_EXPORTER_OTLP_TIMEOUT` must be a positive number of milliseconds".to_owned(),
        );
    }
    Ok(())
}

fn exporter(endpoint: &str) -> Result<SpanExporter, Box<dyn std::error::Error>> {
    let authority = otlp("CERTIFICATE")
        .map(std::fs::read)
        .transpose()
        .map_err(|error| format!("cannot read `OTEL_EXPORTER_OTLP_CERTIFICATE`: {error}"))?;
    match otlp("PROTOCOL").as_deref() {
        Some("grpc") if endpoint.starts_with("https:") => {
            let tls = match authority {
                Some(pem) => ClientTlsConfig::new().ca_certificate(
                    opentelemetry_otlp::tonic_types::transport::Certificate::from_pem(pem),
                ),
                None => ClientTlsConfig::new().with_enabled_roots(),
            };
            Ok(SpanExporter::builder()
                .with_tonic()
                .with_tls_config(tls)
                .build()?)
        }
        Some("grpc") => Ok(SpanExporter::builder().with_tonic().build()?),
        None | Some("http/protobuf") => {
            let tls = kgents_tls::client_config(
                authority
                    .as_deref()
                    .map_or(kgents_tls::Roots::SystemOrEmpty, kgents_tls::Roots::Pem),
            )?;
            let timeout =
                Duration::from_millis(otlp("TIMEOUT").map_or(Ok(10_000), |text| text.parse())?);
            let client = reqwest::Client::builder()
                .tls_backend_preconfigured(tls)
                .timeout(timeout)
                .build()?;
            Ok(SpanExporter::builder()
                .with_http()
                .with_http_client(client)
                .build()?)
        }
        Some(other) => {
            Err(format!("the protocol `{other}` is neither `http/protobuf` nor `grpc`").into())
        }
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn otlp(name: &str) -> Option<String> {
    variable(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}"))
        .or_else(|| variable(&format!("OTEL_EXPORTER_OTLP_{name}")))
}

fn number<T: FromStr>(name: &str, default: T) -> Result<T, String> {
    variable(name).map_or(Ok(default), |text| {
        text.parse()
            .map_err(|_| format!("`{name}` must be a whole number"))
    })
}

//! Exports each interaction as OpenTelemetry spans over OTLP. The standard `OTEL_*` variables
//! configure it, and without an endpoint it is off.
//!
//! Invariants:
//! - A request never waits for the collector. A full queue drops spans, and counts them.
//! - Spans are made from audit events, so they hold no content.
//!
//! This crate has its own queue, because the SDK's batch processor does not report dropped spans,
//! and the SDK's tracer cannot reuse the span id of the audit event.

mod settings;
mod spans;

use std::time::Duration;

use kgents_ports::spans::{Finished, SpanSink};
use kgents_ports::trace::TraceContext;
use opentelemetry::trace::{SpanKind, TraceContextExt as _};
use opentelemetry::{Context, KeyValue};
use opentelemetry_otlp::tonic_types::metadata::MetadataMap;
use opentelemetry_otlp::tonic_types::transport::{Certificate, ClientTlsConfig};
use opentelemetry_otlp::{
    Protocol, SpanExporter, WithExportConfig as _, WithHttpConfig as _, WithTonicConfig as _,
};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::TelemetryResourceDetector;
use opentelemetry_sdk::trace::{Sampler, SamplingDecision, ShouldSample as _, SpanExporter as _};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use tokio::sync::{mpsc, oneshot};

use settings::{Export, Variables};

/// How long a stopping process waits for the collector.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The exporter cannot be set up. The cause is part of the message, since the advice follows it.
#[derive(Debug, thiserror::Error)]
#[error("cannot export traces: {0}; check the OTEL_* variables")]
pub struct Error(SetupError);

#[derive(Debug, thiserror::Error)]
enum SetupError {
    #[error("cannot read `OTEL_EXPORTER_OTLP_CERTIFICATE`: {0}")]
    Certificate(std::io::Error),
    #[error(transparent)]
    Tls(std::io::Error),
    #[error(transparent)]
    Client(#[from] reqwest::Error),
    #[error(transparent)]
    Exporter(#[from] opentelemetry_otlp::ExporterBuildError),
}

enum Item {
    Spans(Box<Finished>),
    Flush(oneshot::Sender<()>),
}

struct Sink {
    queue: mpsc::Sender<Item>,
    sampler: Sampler,
    dropped: Counter,
}

/// The exporter of a process.
pub struct Telemetry(Option<mpsc::Sender<Item>>);

impl Telemetry {
    /// Starts exporting, if the environment names an endpoint. Needs a Tokio runtime.
    ///
    /// # Errors
    /// When the collector's root certificate cannot be used.
    pub fn start(service: &str, cluster: &str, metrics: &mut Registry) -> Result<Self, Error> {
        let exported = Counter::default();
        let dropped = Counter::default();
        metrics.register(
            "kgents_spans_exported",
            "Trace spans that the collector accepted",
            exported.clone(),
        );
        metrics.register(
            "kgents_spans_dropped",
            "Trace spans lost to a full queue or a failed export",
            dropped.clone(),
        );
        let mut variables = Variables::new(|name: &str| std::env::var(name).ok());
        variables.propagators().install();
        let settings = variables.export();
        for warning in &variables.warnings {
            tracing::warn!("{warning}");
        }
        let Some(settings) = settings else {
            return Ok(Self(None));
        };
        let mut exporter = exporter(&settings).map_err(Error)?;
        let defaults = [
            KeyValue::new("kgents.cluster", cluster.to_owned()),
            KeyValue::new("service.name", service.to_owned()),
            KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        ];
        let given = settings.resource.into_iter();
        exporter.set_resource(
            &Resource::builder_empty()
                .with_detector(Box::new(TelemetryResourceDetector))
                .with_attributes(defaults)
                .with_attributes(given.map(|(name, value)| KeyValue::new(name, value)))
                .build(),
        );
        let (queue, waiting) = mpsc::channel(settings.queue_size);
        let batches = (settings.batch_size, settings.delay);
        tokio::spawn(export(
            exporter,
            waiting,
            batches,
            (exported, dropped.clone()),
        ));
        kgents_ports::spans::install(Box::new(Sink {
            queue: queue.clone(),
            sampler: settings.sampler,
            dropped,
        }));
        Ok(Self(Some(queue)))
    }

    /// Exports the queued spans, waiting at most two seconds.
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
        let mut batch = Vec::new();
        let mut next = Some(first);
        let mut flush = None;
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

/// Every setting is passed explicitly, since the library's own reading of the variables departs
/// from the specification.
fn exporter(settings: &Export) -> Result<SpanExporter, SetupError> {
    let authority = settings
        .certificate
        .as_ref()
        .map(std::fs::read)
        .transpose()
        .map_err(SetupError::Certificate)?;
    if settings.is_grpc {
        let mut builder = SpanExporter::builder()
            .with_tonic()
            .with_protocol(Protocol::Grpc)
            .with_endpoint(&settings.endpoint)
            .with_timeout(settings.timeout)
            .with_metadata(MetadataMap::from_headers(settings.headers.clone()));
        if settings.endpoint.starts_with("https:") {
            builder = builder.with_tls_config(match authority {
                Some(pem) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem)),
                None => ClientTlsConfig::new().with_enabled_roots(),
            });
        }
        return Ok(builder.build()?);
    }
    let roots = authority.as_deref().map_or(
        kgents_http_client::Roots::SystemOrEmpty,
        kgents_http_client::Roots::Pem,
    );
    let client = kgents_http_client::builder(roots)
        .map_err(SetupError::Tls)?
        .redirect(reqwest::redirect::Policy::default())
        .default_headers(settings.headers.clone())
        .timeout(settings.timeout)
        .build()?;
    Ok(SpanExporter::builder()
        .with_http()
        .with_protocol(Protocol::HttpBinary)
        .with_endpoint(&settings.endpoint)
        .with_timeout(settings.timeout)
        .with_http_client(client)
        .build()?)
}

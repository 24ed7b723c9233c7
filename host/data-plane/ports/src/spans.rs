//! Hands finished interactions to the trace exporter, if the process has one.

use crate::trace::TraceContext;
use kgents_audit::AgentAuditEvent;
use std::sync::OnceLock;
use std::time::SystemTime;

static SINK: OnceLock<Box<dyn SpanSink>> = OnceLock::new();

/// A part of an interaction, for a child span.
#[derive(Clone, Debug)]
pub struct Step {
    /// The span's name.
    pub name: &'static str,
    /// When it began.
    pub start: SystemTime,
    /// When it ended.
    pub end: SystemTime,
}

/// The timings of a sampled interaction.
#[derive(Clone, Debug)]
pub struct Timings {
    /// When it began.
    pub start: SystemTime,
    /// Its parts.
    pub steps: Vec<Step>,
}

/// A sampled interaction that has ended. Like its audit event, it holds no content.
#[derive(Debug)]
pub struct Finished {
    /// Its audit event.
    pub event: AgentAuditEvent,
    /// The caller's span.
    pub parent_id: Option<String>,
    /// Its timings; the last step ends with it.
    pub timings: Timings,
}

/// A trace exporter. Neither method may block.
pub trait SpanSink: Send + Sync {
    /// The sampler's decision.
    fn samples(&self, trace: &TraceContext) -> bool;

    /// Queues the spans of an interaction, or drops and counts them.
    fn record(&self, finished: Finished);
}

/// Sets the process's exporter, once.
pub fn install(sink: Box<dyn SpanSink>) {
    let _ = SINK.set(sink);
}

/// The process's exporter, if one is installed.
pub fn sink() -> Option<&'static dyn SpanSink> {
    SINK.get().map(Box::as_ref)
}

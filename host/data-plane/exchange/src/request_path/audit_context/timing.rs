//! When a request began, how long its steps took, and what moves its deadline.

use kgents_ports::activity::Activity;
use kgents_ports::spans::{Step, Timings};
use kgents_types::{Call, Operation};
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};
use tokio::time::Instant;

/// The times of a request.
pub struct Timing {
    /// Wall-clock start, in milliseconds since the Unix epoch.
    pub began_ms: u64,
    /// Monotonic start, from which latency is measured.
    pub started: Instant,
    /// The agent's keep-alive comments; only for a stream, an MCP request or a model call.
    pub activity: Option<Activity>,
    /// Set when an agent with its own timeout is called: the deadline, and that timeout.
    pub(crate) agent_timeout: Arc<OnceLock<(Instant, Duration)>>,
    /// Set if its spans are exported.
    pub(crate) spans: Option<Box<Mutex<Timings>>>,
}

impl Timing {
    pub(super) fn start(call: &Call, now_ms: u64, is_traced: bool) -> Self {
        let has_keep_alives = call.operation.streams()
            || matches!(call.operation, Operation::Mcp(_) | Operation::Infer(_));
        Self {
            began_ms: now_ms,
            started: Instant::now(),
            activity: has_keep_alives.then(Activity::default),
            agent_timeout: Arc::default(),
            spans: is_traced.then(|| {
                Box::new(Mutex::new(Timings {
                    start: SystemTime::now(),
                    steps: Vec::new(),
                }))
            }),
        }
    }

    /// The start of a step, if spans are exported.
    pub fn start_step(&self) -> Option<SystemTime> {
        self.spans.as_ref().map(|_| SystemTime::now())
    }

    /// Ends a step, which becomes a child span.
    pub fn end_step(&self, name: &'static str, start: Option<SystemTime>) {
        if let Some((timings, start)) = self.spans.as_ref().zip(start) {
            timings.lock().steps.push(Step {
                name,
                start,
                end: SystemTime::now(),
            });
        }
    }
}

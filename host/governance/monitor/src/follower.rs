//! Reads the audit trail as it grows, off the request path. It therefore sees the calls of
//! sidecars too, and knows the recent past after a restart.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use kgents_audit::calls::Calls;
use kgents_audit::{AgentAuditEvent, Bookmark, Position, Record};
use kgents_compliance::{Anomaly, LiveDetector, Row};
use kgents_exchange::lineage::Lineage;
use kgents_status::Activity;
use kgents_types::{Payload, PheromoneDraft};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

use crate::Handles;

const POLL_EVERY: Duration = Duration::from_millis(250);
/// Records that are read under the lock at once: some tens of milliseconds.
const BATCH: usize = 4096;
const RECENT_MAX: usize = 1000;
/// Calls that wait for their second event; about 10 MB.
const UNPAIRED_MAX: usize = 1 << 15;
/// Pheromones for one batch of anomalies. All are counted.
const WARNINGS_MAX: usize = 10;

pub(crate) struct Follower {
    handles: Arc<Handles>,
    pub state: Mutex<State>,
    pub anomalies: Family<[(&'static str, String); 1], Counter>,
    /// The records that were there at the start. Their anomalies are not reported again.
    old_records: u64,
}

pub(crate) struct State {
    /// The index of the next record.
    pub next: u64,
    bookmark: Option<Bookmark>,
    calls: Calls,
    detector: LiveDetector,
    pub activity: Activity,
    /// The latest events with their indices, oldest first.
    pub recent: VecDeque<(u64, AgentAuditEvent)>,
    /// When the end of the trail was last reached.
    pub current_ms: Option<u64>,
    pub last_anomaly_ms: Option<u64>,
}

/// Converts milliseconds since the Unix epoch to a timestamp.
pub fn time(ms: u64) -> Timestamp {
    Timestamp::from_millisecond(ms.cast_signed()).unwrap_or_default()
}

impl Follower {
    pub fn new(handles: Arc<Handles>) -> Self {
        let state = State {
            next: 0,
            bookmark: None,
            calls: Calls::limited(UNPAIRED_MAX),
            detector: LiveDetector::new(time(handles.context.now_ms())),
            activity: Activity::default(),
            recent: VecDeque::new(),
            current_ms: None,
            last_anomaly_ms: None,
        };
        Self {
            old_records: handles.log.records(),
            handles,
            state: Mutex::new(state),
            anomalies: Family::default(),
        }
    }

    pub async fn run(self: Arc<Self>) {
        loop {
            let follower = Arc::clone(&self);
            match tokio::task::spawn_blocking(move || follower.read_batch()).await {
                Ok(Ok(true)) => {}
                Ok(Err(error)) => {
                    tracing::error!(%error, "cannot read the audit trail, so the status is stale; run `kgents audit verify`");
                    tokio::time::sleep(Duration::from_secs(60)).await;
                }
                _ => tokio::time::sleep(POLL_EVERY).await,
            }
        }
    }

    /// Returns whether more records wait. Blocks.
    pub fn read_batch(&self) -> Result<bool, kgents_audit::Error> {
        let (handles, now_ms) = (&self.handles, self.handles.context.now_ms());
        let mut state = self.state.lock();
        let is_old = state.next < self.old_records;
        let end = if is_old {
            self.old_records
        } else {
            handles.log.records()
        };
        if state.next < end {
            let mut records = handles
                .log
                .replay(Position::at(state.next))
                .resuming(state.bookmark);
            for _ in 0..BATCH {
                let Some((position, record)) = records
                    .next()
                    .transpose()?
                    .filter(|(position, _)| position.index() < end)
                else {
                    state.next = end;
                    break;
                };
                (state.next, state.bookmark) = (position.index() + 1, records.bookmark());
                if let Record::Outcome(outcome) = record {
                    state.add(
                        outcome.event,
                        handles.context.cluster(),
                        position.index(),
                        now_ms,
                    );
                }
            }
        }
        let has_more = state.next < end;
        if !has_more && !is_old {
            state.current_ms = Some(now_ms);
        }
        let found = if is_old && has_more {
            Vec::new()
        } else {
            state.detector.take_new(time(now_ms))
        };
        if !is_old && !found.is_empty() {
            state.last_anomaly_ms = Some(now_ms);
            drop(state);
            self.report(&found);
        }
        Ok(has_more || is_old)
    }

    /// The pheromone names no caller, since more callers may sense it than may read the trail.
    fn report(&self, found: &[Anomaly]) {
        for (number, anomaly) in found.iter().enumerate() {
            self.anomalies
                .get_or_create(&[("kind", anomaly.kind.clone())])
                .inc();
            if number >= WARNINGS_MAX || !self.handles.warn_of_anomalies {
                continue;
            }
            let payload = Payload::of(
                &serde_json::json!({ "anomaly": anomaly.kind, "event": anomaly.events.first() }),
            );
            let draft = PheromoneDraft {
                kind: "WARNING".to_owned(),
                intensity: Some(0.5),
                half_life_minutes: None,
                target: None,
                ttl_seconds: None,
                payload: Some(payload),
            };
            if let Err(failure) = self.handles.pheromones.emit(
                "n-gent",
                &draft,
                (Lineage::default(), None),
                self.handles.context.now_ms(),
            ) {
                tracing::warn!(failure.message, "cannot emit the warning of an anomaly");
            }
        }
    }
}

impl State {
    fn add(&mut self, event: AgentAuditEvent, cluster: &str, index: u64, now_ms: u64) {
        if let Some(row) = Row::new(&event, (cluster, index), &mut self.calls, |_| false) {
            self.detector.add(&row);
            if row.is_interaction {
                self.activity.add(
                    (&event, cluster),
                    row.time.as_millisecond().unsigned_abs(),
                    now_ms,
                );
            }
        }
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back((index, event));
    }
}

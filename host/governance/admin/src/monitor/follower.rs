//! Tails the audit trail, off the request path. Because it reads the trail, it also sees the calls
//! of sidecars, and recovers recent history after a restart.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use kgents_audit::calls::Calls;
use kgents_audit::event::read_timestamp;
use kgents_audit::{AgentAuditEvent, Bookmark, Outcome, Record};
use kgents_compliance::{Anomaly, LiveDetector, Row, Tracker};
use kgents_directory::Directory;
use kgents_ports::audience::Audience;
use kgents_ports::lineage::Lineage;
use kgents_status::{Activity, Metering};
use kgents_types::{Payload, PheromoneDraft};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

use crate::monitor::findings::{Finding, Findings};
use crate::monitor::outcomes::{Outcomes, Scarce};
use crate::monitor::prices::Unpriced;
use crate::monitor::{Handles, tool_changes};

const POLL_EVERY: Duration = Duration::from_millis(250);
/// After a fault the trail is read this soon, so that few more calls go to the agent.
const POLL_AFTER_FAULT: Duration = Duration::from_millis(5);
/// The delay after the database could not be reached.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// The delay after the decider failed. Each attempt may take its whole deadline.
const DETECT_RETRY_MS: u64 = 5000;
/// Records per batch; a batch takes tens of milliseconds.
const BATCH: usize = 4096;
/// Holds the records of 50,000 calls a second between two polls. Further ones are read from the disk.
const UNREAD_BYTES_MAX: usize = 20 * 1024 * 1024;
const RECENT_MAX: usize = 1000;
/// Maximum calls of one party waiting for their second event; about 20 MB for all parties.
const UNPAIRED_MAX: usize = 1 << 15;
/// Maximum warning pheromones per batch. Further anomalies are only counted.
const WARNINGS_MAX: usize = 10;

pub(crate) struct Follower {
    handles: Arc<Handles>,
    /// Held during a batch.
    reader: Mutex<Reader>,
    /// INVARIANT: never held while waiting for the database or a decider, since runtime threads lock it.
    pub state: Mutex<State>,
    /// Is offered each record.
    pub stats: Arc<kgents_stats::Counter>,
    pub anomalies: Family<[(&'static str, String); 1], Counter>,
    /// Number of records in the trail at startup. Their anomalies are not reported again.
    pub old_records: u64,
}

/// The data that only a batch uses.
struct Reader {
    bookmark: Option<Bookmark>,
    detector: LiveDetector,
    scarce: Scarce,
}

pub(crate) struct State {
    /// The index of the next record.
    pub next: u64,
    calls: Calls,
    /// When the decider last failed to judge the new events, unless it has succeeded since.
    pub detection_failed_ms: Option<u64>,
    /// Whether the last batch met a record that it could not read.
    pub is_unreadable: bool,
    pub activity: Activity,
    pub metering: Metering,
    pub unpriced: Unpriced,
    pub outcomes: Outcomes,
    /// The latest events with their indices, oldest first.
    pub recent: VecDeque<(u64, Box<AgentAuditEvent>)>,
    /// When the end of the trail was last reached.
    pub current_ms: Option<u64>,
    pub findings: Findings,
    /// The calls without an outcome.
    pub unfinished: Tracker,
}

/// Converts milliseconds since the Unix epoch to a timestamp.
pub fn time(ms: u64) -> Timestamp {
    Timestamp::from_millisecond(ms.cast_signed()).unwrap_or_default()
}

impl Follower {
    pub fn new(handles: Arc<Handles>) -> Self {
        let state = State {
            next: 0,
            calls: Calls::limited(UNPAIRED_MAX),
            detection_failed_ms: None,
            is_unreadable: false,
            activity: Activity::default(),
            metering: Metering::default(),
            unpriced: Unpriced::default(),
            outcomes: Outcomes::new(),
            recent: VecDeque::new(),
            current_ms: None,
            findings: Findings::default(),
            unfinished: Tracker::default(),
        };
        let reader = Reader {
            bookmark: None,
            detector: LiveDetector::new(time(handles.context.now_ms())),
            scarce: Scarce::default(),
        };
        handles.log.keep_recent(UNREAD_BYTES_MAX);
        let context = &handles.context;
        let log = handles.log.clone();
        let documents = context.state.documents().folder("stats");
        Self {
            stats: kgents_stats::Counter::new(log, context.cluster(), documents).into(),
            old_records: handles.log.records(),
            handles,
            reader: Mutex::new(reader),
            state: Mutex::new(state),
            anomalies: Family::default(),
        }
    }

    pub async fn run(self: Arc<Self>) {
        let clock = self.handles.context.clock();
        loop {
            let follower = Arc::clone(&self);
            let read = tokio::task::spawn_blocking(move || follower.read_batch()).await;
            self.state.lock().is_unreadable =
                matches!(&read, Ok(Err(error)) if !error.is_unreachable());
            match read {
                Ok(Ok(true)) => {}
                Ok(Err(error)) if error.is_unreachable() => {
                    tracing::warn!("cannot reach the database, so the status is stale; retrying");
                    clock.sleep(RETRY_AFTER).await;
                }
                Ok(Err(error)) => {
                    tracing::error!(%error, "cannot read the audit trail, so the status is stale; run `kgents audit verify`");
                    clock.sleep(Duration::from_secs(60)).await;
                }
                _ => tokio::select! {
                    () = clock.sleep(POLL_EVERY) => {}
                    () = self.handles.health.steering().faulted() => tokio::time::sleep(POLL_AFTER_FAULT).await,
                },
            }
        }
    }

    /// Reads one batch, and returns whether more records remain. Blocks.
    pub fn read_batch(&self) -> Result<bool, kgents_audit::Error> {
        let handles = &self.handles;
        let now_ms = self.handles.context.now_ms();
        let mut reader = self.reader.lock();
        let next = self.state.lock().next;
        let is_old = next < self.old_records;
        let end = if is_old {
            self.old_records
        } else {
            handles.log.records()
        };
        let mut changes = Vec::new();
        let directory = handles.registry.directory();
        let mut records = handles.log.follow(next..end, reader.bookmark);
        for _ in 0..BATCH {
            let Some(item) = records.next() else {
                self.state.lock().next = end;
                break;
            };
            let (position, record) = item?;
            self.stats
                .offer(position.index(), &record, records.bookmark(), now_ms);
            let mut state = self.state.lock();
            state.next = position.index() + 1;
            reader.bookmark = records.bookmark();
            let event = match record {
                Record::Intent(intent) => {
                    state.unfinished.intent(intent);
                    continue;
                }
                Record::Outcome(Outcome { event, .. }) => event,
            };
            let began_ms = read_timestamp(&event.spec.timestamp).unwrap_or(0);
            state
                .unfinished
                .outcome(position.index(), &event, time(began_ms));
            state.findings.note(&event, |id| {
                let approval = handles.approvals.get(id, now_ms);
                approval.is_some_and(|approval| approval.kind == kgents_approvals::Kind::Tool)
            });
            if let Some(change) = tool_changes::anomaly_of(&event) {
                state.findings.add(Finding {
                    at_ms: began_ms,
                    anomaly: change.clone(),
                    agent: Some(event.spec.action.target.to_string()),
                    api_key: None,
                });
                changes.push(change);
            }
            state
                .outcomes
                .add(&event, handles.context.cluster(), &directory, now_ms);
            let source = (handles.context.cluster(), position.index());
            state.add(event, source, &mut reader.detector, now_ms);
        }
        let has_more = self.state.lock().next < end;
        let mut found = if is_old && has_more {
            Vec::new()
        } else {
            self.detect(&mut reader.detector, now_ms)
        };
        let mut state = self.state.lock();
        if !has_more && !is_old {
            state.current_ms = Some(now_ms);
        }
        let new = if is_old { &[] } else { found.as_slice() };
        state.keep_findings(new, &reader.detector, &directory, now_ms);
        let batch = state.outcomes.take_batch(&directory);
        drop(state);
        batch.publish(handles, &mut reader.scarce, now_ms);
        drop(reader);
        if !is_old {
            found.append(&mut changes);
            self.report(&found);
        }
        Ok(has_more || is_old)
    }

    /// Returns the new anomalies. While the decider fails, they wait and an alert fires.
    fn detect(&self, detector: &mut LiveDetector, now_ms: u64) -> Vec<Anomaly> {
        let failed_ms = self.state.lock().detection_failed_ms;
        if failed_ms.is_some_and(|at_ms| now_ms.abs_diff(at_ms) < DETECT_RETRY_MS) {
            return Vec::new();
        }
        let found = detector.take_new(&self.handles.decider, time(now_ms));
        self.state.lock().detection_failed_ms = found.is_err().then_some(now_ms);
        found.unwrap_or_else(|error| {
            tracing::error!(%error, "cannot check for anomalies; retrying");
            Vec::new()
        })
    }

    /// Counts the anomalies and emits warning pheromones. These name no caller, because reading
    /// pheromones needs fewer permissions than reading the trail.
    fn report(&self, found: &[Anomaly]) {
        for (number, anomaly) in found.iter().enumerate() {
            tracing::debug!(
                kind = anomaly.kind,
                event = anomaly.events.first(),
                "found an anomaly"
            );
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
                (Lineage::default().steering(Audience::NOBODY), None),
                self.handles.context.now_ms(),
            ) {
                tracing::warn!(failure.message, "cannot emit the warning of an anomaly");
            }
        }
    }
}

impl State {
    /// Keeps new anomalies for their alerts, and drops those that have ended.
    fn keep_findings(
        &mut self,
        found: &[Anomaly],
        detector: &LiveDetector,
        directory: &Directory,
        now_ms: u64,
    ) {
        for anomaly in found {
            let mut recent = self.recent.iter().rev().map(|(_, event)| event);
            let latest = recent.find(|event| event.attributed_caller().1 == anomaly.caller);
            let agent = anomaly.target.clone();
            self.findings.add(Finding {
                at_ms: now_ms,
                anomaly: anomaly.clone(),
                agent: agent.filter(|name| directory.agent(name).is_some()),
                api_key: latest.and_then(|event| event.metadata.api_key.clone()),
            });
        }
        self.findings
            .expire(now_ms, |anomaly| detector.stands(anomaly));
    }

    fn add(
        &mut self,
        event: Box<AgentAuditEvent>,
        (cluster, index): (&str, u64),
        detector: &mut LiveDetector,
        now_ms: u64,
    ) {
        self.metering.add(&event);
        self.unpriced.add(&event);
        if let Some(row) = Row::new(&event, (cluster, index), &mut self.calls, |_| false) {
            detector.add(&row);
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

//! An audit trail with known figures for 1 to 11 December 2025, after a week of normal traffic.

use std::path::Path;
use std::sync::Arc;

use kgents_audit::event::Spec;
use kgents_audit::{
    Action, Agent, AgentAuditEvent, Config, Decision, DecisionOutcome, FsDisk, Keys, Log,
    Processing, Record, Trace, event_name, timestamp,
};

/// 1 December 2025, 00:00 UTC.
pub const START_MS: u64 = 1_764_547_200_000;
/// One day in milliseconds.
pub const DAY_MS: u64 = 86_400_000;
/// Number of cross-cluster interactions in the period.
pub const CROSS_CLUSTER: u64 = 12_847;
/// Number of denials. One, on 8 December, is of a caller with no allowed call.
pub const DENIALS: u64 = 47;
/// Number of erasures. Each has three events.
pub const ERASURES: u64 = 3;
/// Daily calls from b-gent to l-gent. There are ten times as many on 5 December.
const NORMAL: u64 = 30;

/// Appends events to the trail of a data folder.
pub struct TrailWriter {
    log: Log,
    cluster: String,
    runtime: tokio::runtime::Runtime,
    count: u64,
}

impl TrailWriter {
    /// Opens or creates the trail. Its checkpoints are dated 2026.
    pub fn open(data: &Path, cluster: &str) -> Self {
        Self::open_with(data, cluster, None)
    }

    /// Like [`Self::open`], with another size of segments if one is given.
    pub fn open_with(data: &Path, cluster: &str, segment_bytes: Option<u64>) -> Self {
        let keys = Keys::load_or_create(&data.join("identity")).unwrap();
        let mut config = Config::new(cluster, Arc::new(|| START_MS + 40 * DAY_MS));
        config.segment_bytes = segment_bytes.unwrap_or(config.segment_bytes);
        let (log, _) = Log::open(
            Arc::new(FsDisk::open(&data.join("audit")).unwrap()),
            config,
            keys,
        )
        .unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        Self {
            count: log.records(),
            log,
            cluster: cluster.to_owned(),
            runtime,
        }
    }

    /// Appends an allowed call, modified by `change`.
    pub fn call(
        &mut self,
        at_ms: u64,
        (caller, target): (&str, &str),
        change: impl FnOnce(&mut Spec),
    ) {
        self.count += 1;
        let mut spec = Spec {
            timestamp: timestamp(at_ms),
            agent: Agent {
                name: caller.into(),
                svid: format!("spiffe://eu.example/agents/{caller}").into(),
                cluster: self.cluster.as_str().into(),
            },
            action: Action {
                kind: "INVOKE".into(),
                target: target.into(),
                method: "SendMessage".into(),
                operation: None,
                input_hash: format!("hmac-sha256:{:064x}", self.count).into(),
                ..Default::default()
            },
            decision: Decision {
                outcome: DecisionOutcome::Allowed,
                policy: "agents".into(),
                policies_checked: Vec::new(),
                latency_ms: 47,
                reason: None,
                shadow: None,
                audit_required: false,
                fault: None,
                retry_after_seconds: None,
                cause: None,
            },
            routing: None,
            trace: Trace {
                trace_id: format!("{:032x}", self.count).into(),
                span_id: format!("{:016x}", self.count).into(),
            },
            processing: Processing::default(),
        };
        change(&mut spec);
        let [_, _, _, random @ ..] = self.count.to_be_bytes();
        let event = AgentAuditEvent::new(event_name(at_ms, random), spec);
        let position = self.log.append(Record::outcome(event, None)).unwrap();
        if self.count.is_multiple_of(8192) {
            self.runtime.block_on(self.log.durable(position)).unwrap();
        }
    }

    /// Expires the first segment, as retention does.
    pub fn expire_first_segment(&self) {
        let end = self.log.segments().first().and_then(|segment| segment.end);
        self.log.expire_before(end.unwrap()).unwrap();
    }

    fn erasure(&mut self, at_ms: u64) {
        let [_, _, _, random @ ..] = (self.count + 1).to_be_bytes();
        for kind in ["ERASURE_REQUEST", "ERASURE_DONE", "ERASURE_RECEIPT"] {
            self.call(at_ms, ("agent-0", "subject"), |spec| {
                spec.action.kind = kind.into();
                spec.action.method = "Compliance".into();
                spec.action.operation = Some(event_name(at_ms, random).into());
            });
        }
    }

    /// Writes the whole trail, with `total` interactions in the period.
    pub fn fill(mut self, total: u64) {
        let rest = total - 20 * NORMAL - DENIALS - 3 * ERASURES;
        let pairs: Vec<_> = (0..35)
            .map(|pair| {
                (
                    format!("agent-{}", pair % 7),
                    format!("service-{}", pair % 5),
                )
            })
            .collect();
        let pair = |number: u64| {
            pairs
                .get((number % 35) as usize)
                .map(|(caller, target)| (caller.as_str(), target.as_str()))
                .unwrap()
        };
        // The week before has a third of the period's rate: low enough to keep the trail small,
        // high enough to raise no anomaly.
        let before = rest / 11 / 3;
        for day in 0..18 {
            let at = |number: u64| START_MS + day * DAY_MS - 7 * DAY_MS + number * 61_001 % DAY_MS;
            (0..if day == 11 { 10 * NORMAL } else { NORMAL })
                .for_each(|number| self.call(at(number), ("b-gent", "l-gent"), |_| ()));
            if day == 0 {
                self.erasure(at(0));
            }
            let Some(nth) = day.checked_sub(7) else {
                (0..before).for_each(|number| self.call(at(number), pair(number), |_| ()));
                continue;
            };
            for number in (nth..rest).step_by(11) {
                self.call(at(number), pair(number), |spec| {
                    spec.processing.sent = true;
                    spec.processing.data_class =
                        number.is_multiple_of(4).then(|| "eu-personal".to_owned());
                    spec.processing.to_region = Some("eu-west-1".to_owned());
                    spec.processing.to_cluster =
                        (number < CROSS_CLUSTER).then(|| "paris".to_owned());
                });
            }
            (nth..DENIALS - 1)
                .step_by(11)
                .for_each(|number| self.call(at(number), pair(number), deny));
            if nth < ERASURES {
                self.erasure(at(0));
            }
            if nth == 7 {
                self.call(at(0), ("unknown-agent", "b-gent"), deny);
            }
        }
    }
}

/// Marks a call as denied.
pub fn deny(spec: &mut Spec) {
    spec.decision.outcome = DecisionOutcome::Denied;
    spec.decision.reason = Some("DENIED".into());
}

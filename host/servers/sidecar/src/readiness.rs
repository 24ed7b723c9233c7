//! Decides whether the sidecar is ready: its agent answers, and it can serve.

use crate::drain::{Drain, Phase};
use crate::replica::Policies;
use kgents_audit::Log;
use kgents_engine::deciders::health::Outcome;
use kgents_peer::Peers;
use kgents_peer::messages::NotReady;
use kgents_ports::clock::{Clock as _, SystemClock};
use kgents_types::{Failure, FailureKind};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

/// Each probe is a line in the agent's access log, and a refused call does not wait for one.
const PROBE_EVERY: Duration = Duration::from_secs(2);
/// The pause after a failed probe, so that a starting agent gets calls soon.
const PROBE_AGAIN_AFTER: Duration = Duration::from_millis(250);
/// An agent without calls is hung if it is silent for this long.
/// Below the connect timeout, so that a busy agent's full backlog counts as silence.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
/// The same with calls in flight. A single-threaded agent answers no probe while it works.
const BUSY_SILENCE_MAX: Duration = Duration::from_secs(30);
/// One probe can fail on a pooled connection that the agent has just closed.
const FAILURES_MAX: u8 = 2;
/// How often a change of readiness is looked for.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// Python's `http.server` answers GET with this if it serves only POST.
const NOT_IMPLEMENTED: u16 = 501;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probed {
    Answered,
    Failed,
    TimedOut,
}

#[derive(Default)]
struct AgentState {
    answers: bool,
    /// Consecutive failed probes.
    failures: u8,
    /// The last response to a probe or a call, or event of a stream.
    last_answer: Option<Instant>,
}

impl AgentState {
    fn note_probe(&mut self, probed: Probed, is_busy: bool, now: Instant) {
        match probed {
            Probed::Answered => {
                *self = Self {
                    answers: true,
                    failures: 0,
                    last_answer: Some(now),
                };
            }
            Probed::Failed => {
                self.failures = self.failures.saturating_add(1);
                self.answers &= self.failures < FAILURES_MAX;
            }
            Probed::TimedOut => {
                let silence_max = if is_busy {
                    BUSY_SILENCE_MAX
                } else {
                    PROBE_TIMEOUT
                };
                self.answers &= self
                    .last_answer
                    .is_some_and(|last| now.duration_since(last) < silence_max);
            }
        }
    }
}

pub struct Readiness {
    policies: Arc<Policies>,
    log: Log,
    peers: Arc<Peers>,
    pub drain: Drain,
    /// `None` for a sidecar that only makes calls.
    agent: Option<Mutex<AgentState>>,
    probe_now: Notify,
    /// The pod's readiness probes that have not passed yet, or failed the last time.
    failing_pod_probes: Mutex<HashSet<String>>,
}

impl Readiness {
    pub fn new(policies: Arc<Policies>, log: Log, peers: Arc<Peers>, has_agent: bool) -> Self {
        Self {
            policies,
            log,
            peers,
            drain: Drain::default(),
            agent: has_agent.then(Mutex::default),
            probe_now: Notify::new(),
            failing_pod_probes: Mutex::default(),
        }
    }

    /// Why the sidecar is not ready. The agent is the reason only if there is no other.
    pub fn problem(&self) -> Option<NotReady> {
        let expires_ms = self
            .peers
            .credentials()
            .map_or(0, |own| own.certificate.expires_ms);
        let is_agent_down = self
            .agent
            .as_ref()
            .is_some_and(|agent| !agent.lock().answers)
            || !self.failing_pod_probes.lock().is_empty();
        [
            (self.drain.phase() != Phase::Serving, NotReady::Terminating),
            (!self.policies.is_fresh(), NotReady::StaleReplica),
            (self.log.is_failing(), NotReady::AuditLog),
            (expires_ms <= SystemClock.now_ms(), NotReady::ExpiredSvid),
            (is_agent_down, NotReady::Agent),
        ]
        .into_iter()
        .find_map(|(applies, reason)| applies.then_some(reason))
    }

    pub fn has_agent_ever_answered(&self) -> bool {
        self.agent
            .as_ref()
            .is_some_and(|agent| agent.lock().last_answer.is_some())
    }

    /// Notes the result of one of the pod's own readiness probes.
    pub fn note_pod_probe(&self, name: &str, has_passed: bool) {
        let mut failing = self.failing_pod_probes.lock();
        if has_passed {
            failing.remove(name);
        } else {
            failing.insert(name.to_owned());
        };
    }

    /// Notes the result of a call to the agent, or an event of its stream.
    pub fn note_call<T>(&self, result: &Result<T, Failure>) {
        let Some(agent) = &self.agent else { return };
        match result.as_ref().err() {
            None
            | Some(Failure {
                kind: FailureKind::Agent,
                ..
            }) => {
                agent.lock().last_answer = Some(Instant::now());
            }
            Some(failure) if failure.kind == FailureKind::Unreachable => {
                agent.lock().answers &= !failure.is_undelivered;
                self.probe_now.notify_one();
            }
            Some(_) => {}
        }
    }

    /// Probes the agent for ever.
    pub async fn keep_probing<F: Future<Output = Outcome>>(&self, probe: impl Fn() -> F) {
        let Some(agent) = &self.agent else { return };
        loop {
            let probed = match timeout(PROBE_TIMEOUT, probe()).await {
                Ok(Outcome::Answered(_) | Outcome::Status(NOT_IMPLEMENTED)) => Probed::Answered,
                Ok(Outcome::TimedOut(_)) | Err(_) => Probed::TimedOut,
                Ok(_) => Probed::Failed,
            };
            agent
                .lock()
                .note_probe(probed, self.drain.is_busy(), Instant::now());
            tokio::time::sleep(PROBE_AGAIN_AFTER).await;
            if probed == Probed::Answered {
                let pause = PROBE_EVERY.saturating_sub(PROBE_AGAIN_AFTER);
                let _ = timeout(pause, self.probe_now.notified()).await;
            }
        }
    }

    /// Logs each change and puts it into `reported`, for ever.
    pub async fn keep_reporting(&self, reported: &watch::Sender<Option<NotReady>>) {
        loop {
            let problem = self.problem();
            if reported.send_if_modified(|before| std::mem::replace(before, problem) != problem) {
                match problem {
                    None => tracing::info!("ready"),
                    Some(NotReady::Terminating) => tracing::info!("terminating"),
                    Some(reason) => tracing::warn!(%reason, "not ready"),
                }
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Probed::{Answered, Failed, TimedOut};

    #[test]
    fn an_agent_is_down_after_two_failures_or_a_silence_that_its_calls_do_not_explain() {
        // Each probe with whether calls are in flight and its second, and the state afterwards.
        let cases: [&[(Probed, bool, u64, bool)]; 5] = [
            &[
                (TimedOut, true, 5, false),
                (Failed, false, 6, false),
                (Answered, false, 7, true),
            ],
            &[
                (Answered, false, 0, true),
                (Failed, true, 2, true),
                (Failed, true, 3, false),
            ],
            &[
                (Answered, false, 0, true),
                (Failed, false, 2, true),
                (Answered, false, 3, true),
                (Failed, false, 5, true),
            ],
            &[(Answered, false, 0, true), (TimedOut, false, 7, false)],
            &[
                (Answered, false, 0, true),
                (TimedOut, true, 7, true),
                (TimedOut, true, 17, true),
                (TimedOut, true, 32, false),
            ],
        ];
        for probes in cases {
            let mut agent = AgentState::default();
            let start = Instant::now();
            for &(probed, is_busy, second, expected) in probes {
                agent.note_probe(probed, is_busy, start + Duration::from_secs(second));
                assert_eq!(agent.answers, expected, "{probes:?} at {second}");
            }
        }
    }
}

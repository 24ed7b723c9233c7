//! Counts the calls of each agent in the last five minutes. Pure.

use std::collections::{BTreeMap, HashMap};

use kgents_audit::AgentAuditEvent;
use kgents_types::audit::Reason;
use smol_str::SmolStr;

use crate::activity::WINDOW_MS;
use crate::model::{AgentCalls, BUCKETS_PER_OCTAVE, FailedCall};

/// The window moves in these steps. Each agent has its own slots, so they are few.
const SLOT_MS: u64 = 30_000;

#[derive(Default)]
struct Slot {
    failed: u64,
    denied: u64,
    /// A latency histogram: bucket `n` ends at 2^(n/4) ms.
    buckets: BTreeMap<u8, u64>,
}

#[derive(Default)]
struct Counts {
    slots: BTreeMap<u64, Slot>,
    last_failure: Option<FailedCall>,
    /// The event of the latest denied call.
    last_denial: Option<String>,
    /// The caller of the latest failed task, and when that ended.
    failed_task: Option<(SmolStr, u64)>,
    /// When a task of any other caller last failed.
    other_failed_task_ms: Option<u64>,
}

/// The calls of all agents.
#[derive(Default)]
pub struct CallCounter {
    agents: HashMap<SmolStr, Counts>,
    /// The end of the earliest call. A new mesh has not run for the full window.
    first_ms: Option<u64>,
}

impl CallCounter {
    /// Counts a call of `caller` that ended at `at_ms`.
    pub fn add(&mut self, event: &AgentAuditEvent, caller: &SmolStr, at_ms: u64, now_ms: u64) {
        self.first_ms.get_or_insert(at_ms);
        let decision = &event.spec.decision;
        let counts = self
            .agents
            .entry(event.spec.action.target.clone())
            .or_default();
        // This is the one failure that is an agent's own, but has no `fault`.
        let failed_task = decision
            .reason
            .as_ref()
            .filter(|reason| **reason == Reason::TaskFailed)
            .map(Reason::as_str);
        if failed_task.is_some()
            && let Some((previous, previous_ms)) =
                counts.failed_task.replace((caller.clone(), at_ms))
            && previous != *caller
        {
            counts.other_failed_task_ms = Some(previous_ms);
        }
        let reason = decision.fault.as_deref().or(failed_task);
        if let Some(reason) = reason {
            counts.last_failure = Some(FailedCall {
                at_ms,
                reason: reason.to_owned(),
                event: event.metadata.name.to_string(),
            });
        }
        let slot = counts.slots.entry(at_ms / SLOT_MS).or_default();
        let bucket = ((decision.latency_ms.max(1) as f64).log2() * BUCKETS_PER_OCTAVE).ceil();
        *slot.buckets.entry(bucket as u8).or_default() += 1;
        slot.failed += u64::from(reason.is_some());
        counts.slots.retain(|slot, _| *slot >= first_slot(now_ms));
    }

    /// Counts a call that the mesh denied at `at_ms`. It says nothing about the agent's health.
    pub fn add_denial(&mut self, event: &AgentAuditEvent, at_ms: u64, now_ms: u64) {
        let agent = event.spec.action.target.clone();
        let counts = self.agents.entry(agent).or_default();
        counts.last_denial = Some(event.metadata.name.to_string());
        counts.slots.entry(at_ms / SLOT_MS).or_default().denied += 1;
        counts.slots.retain(|slot, _| *slot >= first_slot(now_ms));
    }

    /// Lists the agents whose latest failure is a failed task, each with its calls and with whether
    /// tasks of at least two callers have failed.
    pub fn failed_tasks(&self, now_ms: u64) -> impl Iterator<Item = (&SmolStr, AgentCalls, bool)> {
        self.agents.iter().filter_map(move |(agent, counts)| {
            let failure = counts.last_failure.as_ref();
            failure.filter(|failure| failure.reason == Reason::TaskFailed.as_str())?;
            let other_ms = counts.other_failed_task_ms;
            let has_several_callers =
                other_ms.is_some_and(|at_ms| at_ms / SLOT_MS >= first_slot(now_ms));
            Some((agent, self.of(agent, now_ms)?, has_several_callers))
        })
    }

    /// Forgets whose tasks have failed. The counts stay.
    pub fn forget_failed_tasks(&mut self, agent: &str) {
        if let Some(counts) = self.agents.get_mut(agent) {
            counts.failed_task = None;
            counts.other_failed_task_ms = None;
        }
    }

    /// Forgets the agents that are no longer registered.
    pub fn retain(&mut self, is_registered: impl Fn(&str) -> bool) {
        self.agents.retain(|name, _| is_registered(name));
    }

    /// Sums up an agent's calls; `None` if it has never had one.
    pub fn of(&self, agent: &str, now_ms: u64) -> Option<AgentCalls> {
        let counts = self.agents.get(agent)?;
        let mut sum = Slot::default();
        for (_, slot) in counts.slots.range(first_slot(now_ms)..=now_ms / SLOT_MS) {
            sum.failed += slot.failed;
            sum.denied += slot.denied;
            for (bucket, count) in &slot.buckets {
                *sum.buckets.entry(*bucket).or_default() += count;
            }
        }
        let count: u64 = sum.buckets.values().sum();
        let percentile = |share: f64| {
            let mut seen = 0;
            let (bucket, _) = sum.buckets.iter().find(|(_, more)| {
                seen += **more;
                seen as f64 >= share * count as f64
            })?;
            Some((f64::from(*bucket) / BUCKETS_PER_OCTAVE).exp2() as u64)
        };
        let since_ms = (first_slot(now_ms) * SLOT_MS).max(self.first_ms.unwrap_or(0));
        let minutes = (now_ms.saturating_sub(since_ms) as f64 / 60_000.0).max(1.0);
        Some(AgentCalls {
            count,
            failed: sum.failed,
            per_minute: count as f64 / minutes,
            success_rate: (count > 0).then(|| (count - sum.failed) as f64 / count as f64),
            p50_ms: percentile(0.5),
            p95_ms: percentile(0.95),
            last_failure: counts.last_failure.clone(),
            denied: sum.denied,
            last_denial: counts.last_denial.clone().filter(|_| sum.denied > 0),
        })
    }
}

const fn first_slot(now_ms: u64) -> u64 {
    (now_ms / SLOT_MS + 1).saturating_sub(WINDOW_MS / SLOT_MS)
}

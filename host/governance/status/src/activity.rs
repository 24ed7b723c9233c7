//! Counts the interactions of the last five minutes. Pure.

use std::collections::BTreeMap;

use kgents_audit::{AgentAuditEvent, DecisionOutcome};
use kgents_types::audit::{ActionType, RoutingMethod};
use smol_str::SmolStr;

use crate::model::{BUCKETS_PER_OCTAVE, Edge, Routing, Status, Traffic};

/// The time that rates are measured over.
pub const WINDOW_MS: u64 = SLOTS * SLOT_MS;
const SLOT_MS: u64 = 10_000;
const SLOTS: u64 = 30;
/// Maximum distinct caller-target pairs per slot. A status lists `LISTED_MAX` of them.
const PAIRS_MAX: usize = 1000;
/// The most of them for one caller, so that its made-up targets leave room for other callers.
const CALLER_PAIRS_MAX: usize = 250;
const LISTED_MAX: usize = 60;

type Pair = (SmolStr, SmolStr);

#[derive(Default)]
struct Slot {
    requests: u64,
    routing: Routing,
    calls: BTreeMap<Pair, (u64, u64)>,
    traffic: BTreeMap<Pair, u64>,
}

/// Recent interactions, in 10 s slots by start time.
#[derive(Default)]
pub struct Activity {
    slots: BTreeMap<u64, Slot>,
    /// The start of the earliest interaction. A new mesh has not run for the full window.
    first_ms: Option<u64>,
}

impl Activity {
    /// Counts an interaction that began at `at_ms`, in the trail of `cluster`.
    pub fn add(&mut self, (event, cluster): (&AgentAuditEvent, &str), at_ms: u64, now_ms: u64) {
        self.first_ms.get_or_insert(at_ms);
        if !(now_ms.saturating_sub(WINDOW_MS)..now_ms + WINDOW_MS).contains(&at_ms) {
            return;
        }
        while self
            .slots
            .first_key_value()
            .is_some_and(|(slot, _)| slot + SLOTS < now_ms / SLOT_MS)
        {
            self.slots.pop_first();
        }
        let spec = &event.spec;
        let slot = self.slots.entry(at_ms / SLOT_MS).or_default();
        if let Some((routing, took_us)) = spec
            .routing
            .as_ref()
            .and_then(|routing| Some((routing, routing.latency_us?)))
        {
            let sum = &mut slot.routing;
            sum.decisions += 1;
            sum.cache_hits += u64::from(routing.method == RoutingMethod::Cache);
            sum.fallbacks += u64::from(routing.method == RoutingMethod::Fallback);
            let bucket = ((took_us.max(1) as f64).log2() * BUCKETS_PER_OCTAVE).ceil() as usize;
            sum.latency_buckets
                .resize(sum.latency_buckets.len().max(bucket + 1), 0);
            sum.latency_buckets
                .get_mut(bucket)
                .into_iter()
                .for_each(|count| *count += 1);
        }
        if !matches!(spec.action.kind, ActionType::Invoke | ActionType::Infer) {
            return;
        }
        // Each call counts only in its caller's cluster, so that cluster totals can be summed.
        slot.requests += u64::from(spec.agent.cluster == cluster);
        let pair: Pair = (
            event.attributed_caller().0.into(),
            spec.action.target.clone(),
        );
        let has_room = || {
            let from_caller = slot.calls.range((pair.0.clone(), Default::default())..);
            let own = from_caller.take_while(|((caller, _), _)| *caller == pair.0);
            slot.calls.len() < PAIRS_MAX && own.count() < CALLER_PAIRS_MAX
        };
        if slot.calls.contains_key(&pair) || has_room() {
            let (count, errors) = slot.calls.entry(pair).or_default();
            *count += 1;
            *errors += u64::from(spec.decision.outcome != DecisionOutcome::Allowed);
        }
        if let Some(to) = &spec.processing.to_cluster {
            *slot
                .traffic
                .entry((spec.agent.cluster.clone(), to.into()))
                .or_default() += 1;
        }
    }

    /// Sets the routing, traffic, requests and calls of a status.
    pub fn fill(&self, status: &mut Status) {
        let last = status.at_ms / SLOT_MS;
        let slots = (last + 1).saturating_sub(SLOTS)..=last;
        let age_ms = status.at_ms.saturating_sub(self.first_ms.unwrap_or(0));
        let minutes =
            age_ms.clamp(SLOT_MS, WINDOW_MS - SLOT_MS + status.at_ms % SLOT_MS) as f64 / 60_000.0;
        let mut routing = Routing::default();
        let mut calls = BTreeMap::<&Pair, (u64, u64)>::new();
        let mut traffic = BTreeMap::<&Pair, u64>::new();
        for slot in self.slots.range(slots.clone()).map(|(_, slot)| slot) {
            routing.add(&slot.routing);
            for (pair, (count, errors)) in &slot.calls {
                let sum = calls.entry(pair).or_default();
                *sum = (sum.0 + count, sum.1 + errors);
            }
            slot.traffic
                .iter()
                .for_each(|(pair, count)| *traffic.entry(pair).or_default() += count);
        }
        status.routing = (routing.decisions > 0).then_some(routing);
        status.requests = Some(
            slots
                .map(|slot| self.slots.get(&slot).map_or(0, |slot| slot.requests))
                .collect(),
        );
        status.traffic = traffic
            .into_iter()
            .map(|((from, to), count)| Traffic {
                from: from.to_string(),
                to: to.to_string(),
                per_minute: count as f64 / minutes,
            })
            .collect();
        let mut calls: Vec<_> = calls.into_iter().collect();
        calls.sort_by_key(|(_, (count, _))| std::cmp::Reverse(*count));
        status.calls = calls
            .into_iter()
            .take(LISTED_MAX)
            .map(|((caller, target), (count, errors))| Edge {
                caller: caller.to_string(),
                target: target.to_string(),
                count,
                errors,
            })
            .collect();
    }
}

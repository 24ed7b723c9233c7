//! Counts recent traffic, of which a limit with a factor allows a share.

use super::{Limits, Scope, TRAFFIC_WINDOW, key, targets};
use kgents_engine::reflexes::{CallKind, LimitTarget};
use kgents_ports::LimitedCall;
use std::time::Duration;

/// Maximum number of target and caller pairs whose traffic is counted.
const FLOWS_MAX: usize = 16_384;

impl Limits {
    /// Counts the requests of this scope that passed in the last [`TRAFFIC_WINDOW`].
    pub(super) fn recent(&self, reflex: &str, scope: &Scope, now: Duration) -> f64 {
        let covers = |kind| self.covers(reflex, kind);
        let is_counted = |target: &str| match LimitTarget::parse(target) {
            LimitTarget::Agent(_) => covers(CallKind::Messages) || covers(CallKind::Tools),
            LimitTarget::Model(_) => covers(CallKind::Models),
            // The call is counted for its agent too.
            LimitTarget::Tool { .. } => false,
        };
        let flows = self.flows.lock();
        let fits = |key: &str| {
            let (target, caller) = key.rsplit_once('\0').unwrap_or_default();
            scope
                .agent
                .as_deref()
                .map_or_else(|| is_counted(target), |name| name == target)
                && scope.caller.as_deref().is_none_or(|name| name == caller)
        };
        let matching_flows = flows.iter().filter(|(key, _)| fits(key));
        matching_flows.map(|(_, flow)| flow.recent(now)).sum()
    }

    pub(super) fn record_request(&self, call: LimitedCall<'_>, caller: &str, now: Duration) {
        let mut flows = self.flows.lock();
        for (place, target) in targets(call).iter().flatten().enumerate() {
            // Callers choose the names of tools, so those must leave room for agents.
            let flows_max = if place == 0 { FLOWS_MAX } else { FLOWS_MAX / 2 };
            let key = key(Some(target), Some(caller));
            if let Some(flow) = flows.get_mut(&key) {
                flow.add(now);
            } else if flows.len() < flows_max {
                let mut flow = Flow::default();
                flow.add(now);
                flows.insert(key, flow);
            }
        }
    }
}

/// A sliding-window request counter: the current and the previous window of [`TRAFFIC_WINDOW`].
#[derive(Clone, Copy, Default)]
pub(super) struct Flow {
    window: u64,
    current: u32,
    previous: u32,
}

impl Flow {
    fn add(&mut self, now: Duration) {
        let window = now.as_secs() / TRAFFIC_WINDOW.as_secs();
        if window != self.window {
            self.previous = if window == self.window + 1 {
                self.current
            } else {
                0
            };
            self.window = window;
            self.current = 0;
        }
        self.current = self.current.saturating_add(1);
    }

    /// Returns the current window's count plus the prorated count of the previous one.
    fn recent(mut self, now: Duration) -> f64 {
        self.add(now);
        let windows = now.as_secs_f64() / TRAFFIC_WINDOW.as_secs_f64();
        f64::from(self.current - 1) + f64::from(self.previous) * (1.0 - windows.fract())
    }

    pub(super) fn is_recent(&self, now: Duration) -> bool {
        now.as_secs() / TRAFFIC_WINDOW.as_secs() <= self.window + 1
    }
}

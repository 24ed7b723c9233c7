//! Temporary rate limits that reflexes set per agent, per caller or per pair. The exchange
//! checks them when it reserves the cost of a call.
//!
//! Callers pass in the time, as a duration since a common start.

mod permits;
mod shared;

pub use permits::Lent;
pub use shared::{LimitSpec, PermitRequest};

use kgents_exchange::ports::Throttled;
use kgents_exchange::resilience::RateLimiter;
use parking_lot::{Mutex, RwLock};
use permits::Permits;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

/// The most limits of one reflex, so that none can crowd out another's. Each takes some hundred bytes.
const LIMITS_MAX: usize = 16_384;
/// Pairs of agent and caller whose requests are counted, at most.
const FLOWS_MAX: usize = 16_384;
/// What "lately" means where a limit is a share of what went through lately.
pub const LATELY: Duration = Duration::from_secs(60);

/// Which limit of which reflex.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The reflex.
    pub reflex: Arc<str>,
    /// Its place among those that the reflex sets at once.
    pub place: usize,
}

/// To whom a limit applies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    /// The agent that requests go to; none: any.
    pub agent: Option<String>,
    /// The caller; none: all together.
    pub caller: Option<String>,
}

/// How much is let through.
#[derive(Clone, Copy, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Allowance {
    /// This share, 0.0 to 1.0, of what went through in the last [`LATELY`].
    Factor(f64),
    /// So many requests in `per`, and at most `burst` at once.
    Rate {
        /// None: nothing passes.
        requests: u32,
        /// Up to a day.
        per: Duration,
        /// At least one.
        burst: u32,
    },
}

/// There is no room for another limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("maximum of {LIMITS_MAX} active rate limits of one reflex reached")]
pub struct Full;

/// The limits in force, and what went through lately.
#[derive(Default)]
pub struct Limits {
    in_force: RwLock<HashMap<String, Vec<Limit>>>,
    count: AtomicUsize,
    count_by_reflex: Mutex<HashMap<Arc<str>, usize>>,
    is_counting: AtomicBool,
    flows: Mutex<HashMap<String, Flow>>,
    /// In a sidecar, where a fixed rate is counted in permits from the nucleus.
    is_leased: bool,
}

struct Limit {
    origin: Origin,
    allowance: Allowance,
    until: Duration,
    /// What went through lately when it came into force.
    lately: f64,
    bucket: RateLimiter,
    /// In a sidecar: used instead of the bucket, for a fixed rate.
    permits: Option<Mutex<Permits>>,
    /// In the nucleus: sidecars draw on the bucket until then, also while it is not in force.
    lent_until: Duration,
}

impl Limits {
    /// Puts a limit in force from `now` on, if `may_still` says so of its reflex: one that was
    /// lifted stays so. The same one, if it is in force already, goes on: for longer, or at
    /// another allowance.
    ///
    /// # Errors
    /// [`Full`].
    pub fn set(
        &self,
        origin: &Origin,
        scope: &Scope,
        allowance: Allowance,
        lasts: Duration,
        now: Duration,
        may_still: impl FnOnce() -> bool,
    ) -> Result<(), Full> {
        let until = now.saturating_add(lasts);
        let key = key(scope.agent.as_deref(), scope.caller.as_deref());
        let mut in_force = self.in_force.write();
        if !may_still() {
            return Ok(());
        }
        let fresh = || {
            let lately = self.lately(scope, now);
            Limit {
                origin: origin.clone(),
                allowance,
                until,
                lately,
                bucket: bucket(allowance, lately),
                permits: self.is_leased.then(Mutex::default),
                lent_until: Duration::ZERO,
            }
        };
        let known = in_force.get_mut(&key);
        let same = known.and_then(|all| all.iter_mut().find(|one| one.origin == *origin));
        match same {
            Some(same) if same.until.max(same.lent_until) > now => {
                same.renew(allowance, until, now)
            }
            Some(over) => *over = fresh(),
            None => {
                self.count_one(origin)?;
                in_force.entry(key).or_default().push(fresh());
            }
        }
        Ok(())
    }

    /// Counts a new limit, if its reflex has room for it.
    fn count_one(&self, origin: &Origin) -> Result<(), Full> {
        let mut counts = self.count_by_reflex.lock();
        let count = counts.entry(Arc::clone(&origin.reflex)).or_default();
        if *count >= LIMITS_MAX {
            return Err(Full);
        }
        *count += 1;
        self.count.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Drops the limits that `keep` rejects, and counts the rest.
    fn retain(&self, keep: impl Fn(&Limit) -> bool) {
        let (mut in_force, mut counts) = (self.in_force.write(), HashMap::new());
        in_force.retain(|_, limits| {
            limits.retain(&keep);
            for limit in &*limits {
                *counts.entry(Arc::clone(&limit.origin.reflex)).or_default() += 1;
            }
            !limits.is_empty()
        });
        self.count.store(counts.values().sum(), Ordering::Relaxed);
        *self.count_by_reflex.lock() = counts;
    }

    /// Lets a request through, or says for how long not; then it uses up no other limit.
    /// Costs nothing while no limit is in force and nobody counts.
    ///
    /// # Errors
    /// [`Throttled`] by the first limit that is used up.
    pub fn check_rate_limit(
        &self,
        agent: &str,
        caller: &str,
        now: Duration,
    ) -> Result<(), Throttled> {
        if self.count.load(Ordering::Relaxed) > 0 {
            let in_force = self.in_force.read();
            for (place, limit) in fitting(&in_force, agent, caller, now).enumerate() {
                if let Err(held) = limit.check_rate_limit(now) {
                    let passed = fitting(&in_force, agent, caller, now).take(place);
                    passed.for_each(Limit::give_back);
                    return Err(held);
                }
            }
        }
        if self.is_counting.load(Ordering::Relaxed) {
            self.passed(agent, caller, now);
        }
        Ok(())
    }

    /// Whether what goes through is counted, for limits that are a share of it. Counting
    /// begins with the first reflex that may limit.
    pub fn count(&self, is_counting: bool) {
        self.is_counting
            .store(is_counting || self.is_leased, Ordering::Relaxed);
    }

    /// Forgets what is over.
    pub fn expire(&self, now: Duration) {
        if self.count.load(Ordering::Relaxed) > 0 {
            self.retain(|limit| limit.until.max(limit.lent_until) > now);
        }
        self.flows.lock().retain(|_, flow| flow.is_recent(now));
    }

    /// Forgets the limits of a reflex.
    pub fn revoke(&self, reflex: &str) {
        self.retain(|limit| &*limit.origin.reflex != reflex);
    }

    /// How many requests of this scope went through in the last [`LATELY`].
    fn lately(&self, scope: &Scope, now: Duration) -> f64 {
        let flows = self.flows.lock();
        let fits = |key: &str| {
            let (agent, caller) = key.split_once('\0').unwrap_or_default();
            scope.agent.as_deref().is_none_or(|wanted| wanted == agent)
                && scope
                    .caller
                    .as_deref()
                    .is_none_or(|wanted| wanted == caller)
        };
        let these = flows.iter().filter(|(key, _)| fits(key));
        these.map(|(_, flow)| flow.lately(now)).sum()
    }

    fn passed(&self, agent: &str, caller: &str, now: Duration) {
        let mut flows = self.flows.lock();
        let key = key(Some(agent), Some(caller));
        if let Some(flow) = flows.get_mut(&key) {
            flow.add(now);
        } else if flows.len() < FLOWS_MAX {
            let mut flow = Flow::default();
            flow.add(now);
            flows.insert(key, flow);
        }
    }
}

/// The limits that hold for requests of this caller to this agent.
fn fitting<'a>(
    in_force: &'a HashMap<String, Vec<Limit>>,
    agent: &str,
    caller: &str,
    now: Duration,
) -> impl Iterator<Item = &'a Limit> {
    let keys = [
        key(Some(agent), Some(caller)),
        key(None, Some(caller)),
        key(Some(agent), None),
        key(None, None),
    ];
    let limits = keys.into_iter().filter_map(move |key| in_force.get(&key));
    limits.flatten().filter(move |limit| limit.until > now)
}

impl Limit {
    /// Is set again while it is in force.
    fn renew(&mut self, allowance: Allowance, until: Duration, now: Duration) {
        if self.allowance == allowance {
            self.until = self.until.max(until);
            return;
        }
        // A share that a rule computes is another one at every look, and may not fill the
        // bucket each time, nor be a share of what the last one left.
        self.bucket = bucket(allowance, self.lately).filled_like(&self.bucket, now);
        (self.allowance, self.until) = (allowance, until);
    }

    /// A share of a process's own traffic needs no permits.
    fn permits(&self) -> Option<&Mutex<Permits>> {
        self.permits
            .as_ref()
            .filter(|_| matches!(self.allowance, Allowance::Rate { .. }))
    }

    fn give_back(&self) {
        match self.permits() {
            Some(permits) => permits.lock().give_back(),
            None => self.bucket.give_back(),
        }
    }

    fn check_rate_limit(&self, now: Duration) -> Result<(), Throttled> {
        let taken = match self.permits() {
            Some(permits) => permits.lock().take(now),
            None => self.bucket.take(now),
        };
        taken.map_err(|wait| Throttled {
            reflex: Arc::clone(&self.origin.reflex),
            wait: wait.min(self.until.saturating_sub(now)),
        })
    }
}

/// A full bucket for an allowance, where so many requests went through lately.
fn bucket(allowance: Allowance, lately: f64) -> RateLimiter {
    match allowance {
        Allowance::Rate {
            requests,
            per,
            burst,
        } => RateLimiter::new(requests, per, burst),
        Allowance::Factor(factor) => {
            let share = lately * factor.clamp(0.0, 1.0);
            // Who sent next to nothing lately is not shut out by a share of it.
            let least = u32::from(factor > 0.0);
            let requests = (share.round() as u32).max(least);
            // At once no more than what comes in six seconds of that minute.
            RateLimiter::new(requests, LATELY, requests.div_ceil(10))
        }
    }
}

/// Names hold no NUL, and an empty one is anybody.
fn key(agent: Option<&str>, caller: Option<&str>) -> String {
    [agent.unwrap_or_default(), caller.unwrap_or_default()].join("\0")
}

/// How much flows, in windows of [`LATELY`]: the one that runs and the one before it.
#[derive(Clone, Copy, Default)]
struct Flow {
    window: u64,
    running: u32,
    before: u32,
}

impl Flow {
    fn add(&mut self, now: Duration) {
        let window = now.as_secs() / LATELY.as_secs();
        if window != self.window {
            self.before = if window == self.window + 1 {
                self.running
            } else {
                0
            };
            (self.window, self.running) = (window, 0);
        }
        self.running = self.running.saturating_add(1);
    }

    /// The running window, and as much of the one before as is not a minute ago.
    fn lately(mut self, now: Duration) -> f64 {
        self.add(now);
        let into = now.as_secs_f64() / LATELY.as_secs_f64();
        f64::from(self.running - 1) + f64::from(self.before) * (1.0 - into.fract())
    }

    fn is_recent(&self, now: Duration) -> bool {
        now.as_secs() / LATELY.as_secs() <= self.window + 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SECOND: Duration = Duration::from_secs(1);
    const MINUTE: Duration = Duration::from_secs(60);

    fn scope(agent: &str, caller: &str) -> Scope {
        let named = |name: &str| Some(name.to_owned()).filter(|name| !name.is_empty());
        Scope {
            agent: named(agent),
            caller: named(caller),
        }
    }

    fn rate(requests: u32, burst: u32) -> Allowance {
        Allowance::Rate {
            requests,
            per: MINUTE,
            burst,
        }
    }

    /// For a minute.
    fn set(limits: &Limits, scope: &Scope, allowance: Allowance, now: Duration) {
        set_as(limits, 0, scope, allowance, now).unwrap();
    }

    fn set_as(
        limits: &Limits,
        place: usize,
        scope: &Scope,
        allowance: Allowance,
        now: Duration,
    ) -> Result<(), Full> {
        limits.set(&origin(place), scope, allowance, MINUTE, now, || true)
    }

    fn origin(place: usize) -> Origin {
        Origin {
            reflex: "r".into(),
            place,
        }
    }

    /// How many of a hundred requests pass at once.
    fn passing(limits: &Limits, agent: &str, caller: &str, now: Duration) -> usize {
        let all = (0..100).filter(|_| limits.check_rate_limit(agent, caller, now).is_ok());
        all.count()
    }

    #[test]
    fn a_limit_holds_for_whom_it_names_and_for_its_time() {
        for (agent, caller, elsewhere) in [
            ("books", "ada", [100, 100, 100]),
            ("books", "", [2, 100, 100]),
            ("", "ada", [100, 2, 100]),
            ("", "", [2, 2, 2]),
        ] {
            let other = [("books", "bob"), ("music", "ada"), ("music", "bob")];
            let named = scope(agent, caller);
            for ((other_agent, other_caller), expected) in other.into_iter().zip(elsewhere) {
                let limits = Limits::default();
                set(&limits, &named, rate(6, 2), SECOND);
                let passed = passing(&limits, other_agent, other_caller, SECOND);
                assert_eq!(passed, expected, "{named:?}: {other_agent} {other_caller}");
            }
            let limits = Limits::default();
            set(&limits, &named, rate(6, 2), SECOND);
            assert_eq!(passing(&limits, "books", "ada", SECOND), 2);
            let held = limits.check_rate_limit("books", "ada", SECOND).unwrap_err();
            assert_eq!((&*held.reflex, held.wait), ("r", SECOND * 10));
            assert_eq!(passing(&limits, "books", "ada", SECOND * 11), 1);
            assert_eq!(passing(&limits, "books", "ada", SECOND * 61), 100);
        }
    }

    #[test]
    fn a_limit_that_is_set_again_goes_on_and_does_not_begin_anew() {
        let limits = Limits::default();
        let books = scope("books", "");
        let set = |allowance, now| set(&limits, &books, allowance, now);
        set(rate(6, 2), SECOND);
        assert_eq!(passing(&limits, "books", "ada", SECOND), 2);
        set(rate(6, 2), SECOND * 2);
        // One that would be over sooner does not end it sooner.
        let sooner = limits.set(&origin(0), &books, rate(6, 2), SECOND, SECOND * 2, || true);
        sooner.unwrap();
        assert_eq!(passing(&limits, "books", "ada", SECOND * 2), 0);
        assert_eq!(passing(&limits, "books", "ada", SECOND * 61), 2);
        set(rate(0, 2), SECOND * 62);
        assert_eq!(passing(&limits, "books", "ada", SECOND * 80), 0);
        limits.revoke("r");
        assert_eq!(passing(&limits, "books", "ada", SECOND * 81), 100);
        // It was under way when the limits were lifted.
        let (none, is_lifted) = (rate(0, 2), || false);
        let late = limits.set(&origin(0), &books, none, MINUTE, SECOND * 81, is_lifted);
        late.unwrap();
        assert_eq!(passing(&limits, "books", "ada", SECOND * 81), 100);
    }

    #[test]
    fn two_limits_of_one_reflex_hold_together_however_often_they_are_set() {
        let limits = Limits::default();
        let mut passed = 0;
        for _ in 0..10 {
            for (place, allowance) in [rate(60, 20), rate(6, 2)].into_iter().enumerate() {
                set_as(&limits, place, &scope("", "ada"), allowance, SECOND).unwrap();
            }
            passed += passing(&limits, "books", "ada", SECOND);
        }
        assert_eq!(passed, 2);
    }

    #[test]
    fn a_request_that_one_limit_holds_back_uses_up_no_other() {
        let limits = Limits::default();
        set(&limits, &scope("", "ada"), rate(6, 6), SECOND);
        set(&limits, &scope("books", ""), rate(6, 2), SECOND);
        assert_eq!(passing(&limits, "books", "ada", SECOND), 2);
        assert_eq!(passing(&limits, "music", "ada", SECOND), 4);
    }

    #[test]
    fn a_share_that_changes_all_the_time_does_not_begin_anew_each_time() {
        let limits = Limits::default();
        limits.count(true);
        for half_second in 0..120 {
            limits
                .check_rate_limit("books", "ada", SECOND * half_second / 2)
                .unwrap();
        }
        let mut passed = 0;
        for tenth in 600..1_200 {
            let now = SECOND * tenth / 10;
            let share = Allowance::Factor(0.5 - f64::from(tenth) / 1e4);
            set(&limits, &scope("books", ""), share, now);
            passed += passing(&limits, "books", "ada", now);
        }
        assert!((50..=60).contains(&passed), "{passed} of 120 a minute");
    }

    #[test]
    fn a_share_is_of_what_went_through_in_the_last_minute() {
        let limits = Limits::default();
        limits.count(true);
        for second in 0..60 {
            limits
                .check_rate_limit("books", "ada", SECOND * second)
                .unwrap();
            limits
                .check_rate_limit("books", "bob", SECOND * second)
                .unwrap();
            limits
                .check_rate_limit("music", "bob", SECOND * second)
                .unwrap();
        }
        let half = Allowance::Factor(0.5);
        set(&limits, &scope("books", ""), half, MINUTE);
        let passed: usize = (60..120)
            .map(|second| passing(&limits, "books", "ada", SECOND * second))
            .sum();
        assert!((60..=66).contains(&passed), "{passed} of 120 a minute");
    }

    #[test]
    fn who_sent_nothing_lately_may_send_one_a_minute_unless_the_share_is_nothing() {
        for (factor, expected) in [(0.5, 1), (0.0, 0), (f64::NAN, 0)] {
            let limits = Limits::default();
            let share = Allowance::Factor(factor);
            set(&limits, &scope("books", ""), share, SECOND);
            assert_eq!(
                passing(&limits, "books", "ada", SECOND),
                expected,
                "{factor}"
            );
        }
    }

    #[test]
    fn there_is_room_for_so_many_limits_until_they_are_over() {
        let limits = Limits::default();
        let set = |number: usize, now| {
            let one = scope("books", &format!("caller-{number}"));
            set_as(&limits, 0, &one, rate(1, 1), now)
        };
        for number in 0..LIMITS_MAX {
            set(number, SECOND).unwrap();
        }
        assert_eq!(set(LIMITS_MAX, SECOND), Err(Full));
        let other = Origin {
            reflex: "other".into(),
            place: 0,
        };
        let everyone = Scope::default();
        assert_eq!(
            limits.set(&other, &everyone, rate(1, 1), SECOND, SECOND, || true),
            Ok(())
        );
        limits.expire(SECOND * 62);
        assert_eq!(set(LIMITS_MAX, SECOND * 62), Ok(()));
    }

    proptest! {
        #[test]
        fn no_allowance_breaks_the_arithmetic(
            requests: u32, per: u64, burst: u32, factor: f64, lasts: u64, now in 0..1_u64 << 50,
        ) {
            let (per, lasts) = (Duration::from_nanos(per), Duration::from_nanos(lasts));
            let now = Duration::from_nanos(now);
            for allowance in [Allowance::Rate { requests, per, burst }, Allowance::Factor(factor)] {
                let limits = Limits::default();
                limits.set(&origin(0), &Scope::default(), allowance, lasts, now, || true).unwrap();
                for _ in 0..3 {
                    let _ = limits.check_rate_limit("a", "b", now);
                }
            }
        }
    }
}

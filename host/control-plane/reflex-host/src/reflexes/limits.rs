//! Temporary rate limits that reflexes set per agent, tool or model, per caller or per pair. The exchange
//! checks them when it reserves the cost of a call.
//!
//! Callers pass in the time, as a duration since a common start.

mod permits;
mod shared;
mod traffic;

pub use permits::PermitGrant;
pub use shared::{LimitSpec, PermitRequest};

use arc_swap::ArcSwap;
use kgents_engine::reflexes::{CallKind, LimitTarget};
use kgents_ports::resilience::RateLimiter;
use kgents_ports::{LimitedCall, Throttled};
use parking_lot::{Mutex, RwLock};
use permits::Permits;
use smol_str::{SmolStr, ToSmolStr as _};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use traffic::Flow;

/// Maximum rate limits per reflex, so that one cannot crowd out another's. Each takes a few hundred bytes.
const LIMITS_MAX: usize = 16_384;
/// The window of recent traffic that [`Allowance::Factor`] is a share of.
pub const TRAFFIC_WINDOW: Duration = Duration::from_secs(60);

/// How early a call may reach a callee's bucket. Its permit can be two seconds old, and calls overtake
/// each other.
const ARRIVAL_JITTER: Duration = Duration::from_secs(3);

/// Where limits are enforced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Place {
    #[default]
    Nucleus,
    /// In a sidecar, which enforces a fixed rate with permits leased from the nucleus.
    Leased,
    /// In the callee's sidecar, for calls that should have had a permit. Each bucket has the whole rate.
    Repeated,
}

/// Identifies a rate limit by the reflex action that set it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// Name of the reflex.
    pub reflex: Arc<str>,
    /// Index among the limit actions of one reaction.
    pub place: usize,
}

/// The requests that a limit applies to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    /// The text of a [`LimitTarget`]; `None` for any call of the kinds that the reflex sees.
    pub agent: Option<String>,
    /// The caller; `None` for all callers combined.
    pub caller: Option<String>,
}

/// How much traffic a limit allows.
#[derive(Clone, Copy, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Allowance {
    /// This share, 0.0 to 1.0, of the requests in the last [`TRAFFIC_WINDOW`].
    Factor(f64),
    /// A token bucket: `requests` in each `per`, and at most `burst` at once.
    Rate {
        /// Zero blocks all requests.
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

/// The active rate limits, and counts of recent traffic.
#[derive(Default)]
pub struct Limits {
    active: RwLock<HashMap<String, Vec<Limit>>>,
    count: AtomicUsize,
    count_by_reflex: Mutex<HashMap<Arc<str>, usize>>,
    is_counting: AtomicBool,
    flows: Mutex<HashMap<String, Flow>>,
    /// The kinds of call of each reflex that has `calls`.
    kinds: ArcSwap<HashMap<Arc<str>, Vec<CallKind>>>,
    place: Place,
}

struct Limit {
    origin: Origin,
    allowance: Allowance,
    until: Duration,
    /// The number of recent requests when the limit was first set.
    recent: f64,
    bucket: RateLimiter,
    /// In a sidecar: used instead of the bucket, for a fixed rate.
    permits: Option<Mutex<Permits>>,
    /// In the nucleus: sidecars may draw from the bucket until this time, even if the limit has expired.
    /// In a sidecar: its share of the rate is kept until this time.
    lent_until: Duration,
}

impl Limits {
    /// Sets a limit from `now` on. If the same limit is already active, extends it or changes its
    /// allowance without refilling its bucket.
    ///
    /// Does nothing if `is_reflex_active` returns false, so that a late action cannot restore a revoked limit.
    pub fn set(
        &self,
        origin: &Origin,
        scope: &Scope,
        allowance: Allowance,
        lasts: Duration,
        now: Duration,
        is_reflex_active: impl FnOnce() -> bool,
    ) -> Result<(), Full> {
        let until = now.saturating_add(lasts);
        let key = key(scope.agent.as_deref(), scope.caller.as_deref());
        let mut active = self.active.write();
        if !is_reflex_active() {
            return Ok(());
        }
        let fresh = || {
            let recent = self.recent(&origin.reflex, scope, now);
            Limit {
                origin: origin.clone(),
                allowance,
                until,
                recent,
                bucket: bucket(allowance, recent),
                permits: (self.place == Place::Leased).then(Mutex::default),
                lent_until: Duration::ZERO,
            }
        };
        let known = active.get_mut(&key);
        let existing = known.and_then(|all| all.iter_mut().find(|limit| limit.origin == *origin));
        match existing {
            Some(existing) if existing.until.max(existing.lent_until) > now => {
                existing.renew(allowance, until, now)
            }
            Some(expired) => *expired = fresh(),
            None => {
                self.count_one(origin)?;
                active.entry(key).or_default().push(fresh());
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
        let mut active = self.active.write();
        let mut counts = HashMap::new();
        active.retain(|_, limits| {
            limits.retain(&keep);
            for limit in &*limits {
                *counts.entry(Arc::clone(&limit.origin.reflex)).or_default() += 1;
            }
            !limits.is_empty()
        });
        self.count.store(counts.values().sum(), Ordering::Relaxed);
        *self.count_by_reflex.lock() = counts;
    }

    /// Takes one permit from every matching limit, or from none if one is exhausted. Takes no lock
    /// while no limit is active and counting is off.
    ///
    /// # Errors
    /// [`Throttled`] by the first exhausted limit.
    pub fn check_rate_limit(
        &self,
        call: LimitedCall<'_>,
        caller: &str,
        now: Duration,
    ) -> Result<(), Throttled> {
        self.check_rate_limit_and(call, caller, now, || Ok(()))
    }

    /// Like [`Self::check_rate_limit`], with a `further` check whose failure also returns the permits.
    pub fn check_rate_limit_and(
        &self,
        call: LimitedCall<'_>,
        caller: &str,
        now: Duration,
        further: impl FnOnce() -> Result<(), Throttled>,
    ) -> Result<(), Throttled> {
        if self.count.load(Ordering::Relaxed) == 0 {
            further()?;
        } else {
            let active = self.active.read();
            let mut matching = self.matching(&active, call, caller, now);
            let mut tolerance = Duration::ZERO;
            if self.place == Place::Repeated {
                // A callee does not know the traffic that a caller's share is of.
                matching.retain(
                    |limit| !matches!(limit.allowance, Allowance::Factor(share) if share > 0.0),
                );
                tolerance = ARRIVAL_JITTER;
            }
            for (place, limit) in matching.iter().enumerate() {
                if let Err(throttled) = limit.check_rate_limit(now, tolerance) {
                    matching.iter().take(place).for_each(|limit| limit.refund());
                    return Err(throttled);
                }
            }
            further().inspect_err(|_| matching.iter().for_each(|limit| limit.refund()))?;
        }
        if self.is_counting.load(Ordering::Relaxed) {
            self.record_request(call, caller, now);
        }
        Ok(())
    }

    /// Sets the kinds of call that each reflex with `calls` sees.
    pub fn set_kinds(&self, kinds: HashMap<Arc<str>, Vec<CallKind>>) {
        self.kinds.store(Arc::new(kinds));
    }

    /// Whether a limit of `reflex` that names no target applies to calls of this kind. Those of a
    /// reflex without `calls` apply to everything but models.
    pub fn covers(&self, reflex: &str, kind: CallKind) -> bool {
        let kinds = self.kinds.load();
        kinds
            .get(reflex)
            .map_or(kind != CallKind::Models, |kinds| kinds.contains(&kind))
    }

    /// Returns the active limits on this call.
    fn matching<'a>(
        &self,
        active: &'a HashMap<String, Vec<Limit>>,
        call: LimitedCall<'_>,
        caller: &str,
        now: Duration,
    ) -> Vec<&'a Limit> {
        let kind = match call {
            LimitedCall::Message(_) => CallKind::Messages,
            LimitedCall::Tool { .. } => CallKind::Tools,
            LimitedCall::Model(_) => CallKind::Models,
        };
        let targets = targets(call);
        let mut matching = Vec::new();
        for caller in [Some(caller), None] {
            for target in targets.iter().flatten().map(Some).chain([None]) {
                let limits = active.get(&key(target.map(SmolStr::as_str), caller));
                matching.extend(limits.into_iter().flatten().filter(|limit| {
                    limit.until > now
                        && (target.is_some() || self.covers(&limit.origin.reflex, kind))
                }));
            }
        }
        matching
    }

    /// Turns traffic counting on or off. [`Allowance::Factor`] needs it, so it is on while any
    /// deployed reflex may set limits.
    pub fn count(&self, is_counting: bool) {
        let is_counting = match self.place {
            Place::Nucleus => is_counting,
            Place::Leased => true,
            Place::Repeated => false,
        };
        self.is_counting.store(is_counting, Ordering::Relaxed);
    }

    /// Drops expired limits and stale traffic counts.
    pub fn expire(&self, now: Duration) {
        if self.count.load(Ordering::Relaxed) > 0 {
            self.retain(|limit| limit.until.max(limit.lent_until) > now);
        }
        self.flows.lock().retain(|_, flow| flow.is_recent(now));
    }

    /// Drops the limits of a reflex.
    pub fn revoke(&self, reflex: &str) {
        self.retain(|limit| &*limit.origin.reflex != reflex);
    }
}

/// Returns the text of each [`LimitTarget`] that matches a call. The first is its agent or model.
fn targets(call: LimitedCall<'_>) -> [Option<SmolStr>; 3] {
    let targets = match call {
        LimitedCall::Message(agent) => [Some(LimitTarget::Agent(agent)), None, None],
        LimitedCall::Model(model) => [Some(LimitTarget::Model(model)), None, None],
        LimitedCall::Tool { agent, tool } => {
            let tool = |agent| Some(LimitTarget::Tool { agent, tool });
            [
                Some(LimitTarget::Agent(agent)),
                tool(Some(agent)),
                tool(None),
            ]
        }
    };
    targets.map(|target| target.map(|target| target.to_smolstr()))
}

impl Limit {
    /// Extends an active limit, or changes its allowance.
    fn renew(&mut self, allowance: Allowance, until: Duration, now: Duration) {
        if self.allowance == allowance {
            self.until = self.until.max(until);
            return;
        }
        // A computed factor can change on every run. That must neither refill the bucket nor
        // compound, so the fill level and the original traffic count are kept.
        self.bucket = bucket(allowance, self.recent).with_fill_ratio_of(&self.bucket, now);
        self.allowance = allowance;
        self.until = until;
    }

    /// Returns a sidecar's permits. A factor applies to local traffic and needs none.
    fn permits(&self) -> Option<&Mutex<Permits>> {
        self.permits
            .as_ref()
            .filter(|_| matches!(self.allowance, Allowance::Rate { .. }))
    }

    fn refund(&self) {
        match self.permits() {
            Some(permits) => permits.lock().refund(),
            None => self.bucket.refund(),
        }
    }

    /// Takes a token, or one that is due within `tolerance`.
    fn take_token(&self, now: Duration, tolerance: Duration) -> Result<(), Duration> {
        let mut early = Duration::ZERO;
        while let Err(wait) = self.bucket.take(now + early) {
            early = early.saturating_add(wait);
            if early > tolerance {
                return Err(early - tolerance);
            }
        }
        Ok(())
    }

    fn check_rate_limit(&self, now: Duration, tolerance: Duration) -> Result<(), Throttled> {
        let taken = match self.permits() {
            Some(permits) => permits.lock().take(now),
            None => self.take_token(now, tolerance),
        };
        taken.map_err(|wait| Throttled {
            reflex: Arc::clone(&self.origin.reflex),
            wait: wait.min(self.until.saturating_sub(now)),
        })
    }
}

/// Creates a full token bucket. `recent` is the traffic that a factor applies to.
fn bucket(allowance: Allowance, recent: f64) -> RateLimiter {
    match allowance {
        Allowance::Rate {
            requests,
            per,
            burst,
        } => RateLimiter::new(requests, per, burst),
        Allowance::Factor(factor) => {
            let share = recent * factor.clamp(0.0, 1.0);
            // Allow at least one request, so that a caller with little traffic is not blocked.
            let least = u32::from(factor > 0.0);
            let requests = (share.round() as u32).max(least);
            // The burst is six seconds' worth of the one-minute window.
            RateLimiter::new(requests, TRAFFIC_WINDOW, requests.div_ceil(10))
        }
    }
}

/// Builds a map key. Names contain no NUL, and an empty name is a wildcard.
fn key(agent: Option<&str>, caller: Option<&str>) -> String {
    [agent.unwrap_or_default(), "\0", caller.unwrap_or_default()].concat()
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

    /// Sets a limit that lasts one minute.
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

    #[test]
    fn a_limit_applies_to_its_tool_or_model_and_else_to_the_kinds_of_its_reflex() {
        let tool = |agent, tool| LimitedCall::Tool { agent, tool };
        let calls = [
            LimitedCall::Message("notes"),
            tool("notes", "read"),
            tool("notes", "write"),
            tool("files", "write"),
            LimitedCall::Model("notes"),
        ];
        for (target, kinds, expected) in [
            ("notes", None, [true, true, true, false, false]),
            ("notes#write", None, [false, false, true, false, false]),
            ("#write", None, [false, false, true, true, false]),
            ("model:notes", None, [false, false, false, false, true]),
            ("", None, [true, true, true, true, false]),
            (
                "",
                Some(CallKind::Models),
                [false, false, false, false, true],
            ),
            ("", Some(CallKind::Tools), [false, true, true, true, false]),
        ] {
            let limits = Limits::default();
            limits.set_kinds(HashMap::from_iter(
                kinds.map(|kind| ("r".into(), vec![kind])),
            ));
            set(&limits, &scope(target, ""), Allowance::Factor(0.0), SECOND);
            let limited = calls.map(|call| limits.check_rate_limit(call, "ada", SECOND).is_err());
            assert_eq!(limited, expected, "{target} {kinds:?}");
        }
    }

    /// How many of a hundred requests pass at once.
    fn passing(limits: &Limits, agent: &str, caller: &str, now: Duration) -> usize {
        let all = (0..100).filter(|_| {
            limits
                .check_rate_limit(LimitedCall::Message(agent), caller, now)
                .is_ok()
        });
        all.count()
    }

    #[test]
    fn a_limit_applies_only_to_its_scope_and_duration() {
        for (agent, caller, expected_for_others) in [
            ("books", "ada", [100, 100, 100]),
            ("books", "", [2, 100, 100]),
            ("", "ada", [100, 2, 100]),
            ("", "", [2, 2, 2]),
        ] {
            let other = [("books", "bob"), ("music", "ada"), ("music", "bob")];
            let named = scope(agent, caller);
            for ((other_agent, other_caller), expected) in
                other.into_iter().zip(expected_for_others)
            {
                let limits = Limits::default();
                set(&limits, &named, rate(6, 2), SECOND);
                let passed = passing(&limits, other_agent, other_caller, SECOND);
                assert_eq!(passed, expected, "{named:?}: {other_agent} {other_caller}");
            }
            let limits = Limits::default();
            set(&limits, &named, rate(6, 2), SECOND);
            assert_eq!(passing(&limits, "books", "ada", SECOND), 2);
            let throttled = limits
                .check_rate_limit(LimitedCall::Message("books"), "ada", SECOND)
                .unwrap_err();
            assert_eq!((&*throttled.reflex, throttled.wait), ("r", SECOND * 10));
            assert_eq!(passing(&limits, "books", "ada", SECOND * 11), 1);
            assert_eq!(passing(&limits, "books", "ada", SECOND * 61), 100);
        }
    }

    #[test]
    fn setting_a_limit_again_does_not_refill_it() {
        let limits = Limits::default();
        let books = scope("books", "");
        let set = |allowance, now| set(&limits, &books, allowance, now);
        set(rate(6, 2), SECOND);
        assert_eq!(passing(&limits, "books", "ada", SECOND), 2);
        set(rate(6, 2), SECOND * 2);
        // An earlier expiry does not shorten the limit.
        let sooner = limits.set(&origin(0), &books, rate(6, 2), SECOND, SECOND * 2, || true);
        sooner.unwrap();
        assert_eq!(passing(&limits, "books", "ada", SECOND * 2), 0);
        assert_eq!(passing(&limits, "books", "ada", SECOND * 61), 2);
        set(rate(0, 2), SECOND * 62);
        assert_eq!(passing(&limits, "books", "ada", SECOND * 80), 0);
        limits.revoke("r");
        assert_eq!(passing(&limits, "books", "ada", SECOND * 81), 100);
        // An action that was still running when the limits were revoked.
        let none = rate(0, 2);
        let is_active = || false;
        let late = limits.set(&origin(0), &books, none, MINUTE, SECOND * 81, is_active);
        late.unwrap();
        assert_eq!(passing(&limits, "books", "ada", SECOND * 81), 100);
    }

    #[test]
    fn two_limits_of_one_reflex_both_apply_when_set_repeatedly() {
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
    fn a_request_throttled_by_one_limit_consumes_no_other() {
        let limits = Limits::default();
        set(&limits, &scope("", "ada"), rate(6, 6), SECOND);
        set(&limits, &scope("books", ""), rate(6, 2), SECOND);
        assert_eq!(passing(&limits, "books", "ada", SECOND), 2);
        assert_eq!(passing(&limits, "music", "ada", SECOND), 4);
    }

    #[test]
    fn a_callee_allows_the_whole_rate_with_some_jitter_and_no_factor_but_zero() {
        for (allowance, at_once, after_ten_seconds) in [
            (rate(6, 2), 2, 1),
            (rate(60, 2), 5, 5),
            (rate(0, 2), 0, 0),
            (Allowance::Factor(0.1), 100, 100),
            (Allowance::Factor(0.0), 0, 0),
        ] {
            let limits = Limits::repeated();
            set(&limits, &scope("", "ada"), allowance, SECOND);
            let passed = [1, 11].map(|second| passing(&limits, "books", "ada", SECOND * second));
            assert_eq!(passed, [at_once, after_ten_seconds], "{allowance:?}");
        }
    }

    #[test]
    fn a_request_that_fails_a_further_check_consumes_no_limit() {
        let limits = Limits::repeated();
        set(&limits, &scope("", "ada"), rate(1, 2), SECOND);
        let throttled = Throttled {
            reflex: "other".into(),
            wait: Duration::ZERO,
        };
        let call = LimitedCall::Message("books");
        let checked = limits.check_rate_limit_and(call, "ada", SECOND, || Err(throttled.clone()));
        assert_eq!(checked, Err(throttled));
        assert_eq!(passing(&limits, "books", "ada", SECOND), 2);
    }

    #[test]
    fn a_changing_factor_does_not_refill_the_bucket() {
        let limits = Limits::default();
        limits.count(true);
        for half_second in 0..120 {
            limits
                .check_rate_limit(
                    LimitedCall::Message("books"),
                    "ada",
                    SECOND * half_second / 2,
                )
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
    fn a_factor_applies_to_the_last_minute_of_traffic() {
        let limits = Limits::default();
        limits.count(true);
        for second in 0..60 {
            limits
                .check_rate_limit(LimitedCall::Message("books"), "ada", SECOND * second)
                .unwrap();
            limits
                .check_rate_limit(LimitedCall::Message("books"), "bob", SECOND * second)
                .unwrap();
            limits
                .check_rate_limit(LimitedCall::Message("music"), "bob", SECOND * second)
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
    fn an_idle_caller_gets_one_request_a_minute_unless_the_factor_is_zero() {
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
    fn the_number_of_limits_is_capped_until_they_expire() {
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
            let per = Duration::from_nanos(per);
            let lasts = Duration::from_nanos(lasts);
            let now = Duration::from_nanos(now);
            for allowance in [Allowance::Rate { requests, per, burst }, Allowance::Factor(factor)] {
                let limits = Limits::default();
                limits.set(&origin(0), &Scope::default(), allowance, lasts, now, || true).unwrap();
                for _ in 0..3 {
                    let _ = limits.check_rate_limit(LimitedCall::Message("a"), "b", now);
                }
            }
        }
    }
}

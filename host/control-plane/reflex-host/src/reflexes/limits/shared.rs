//! Shares rate limits between the nucleus and sidecars.

use super::permits::PermitGrant;
use super::{Allowance, Limit, Limits, Origin, Place, Scope, bucket, key};
use kgents_engine::reflexes::LimitTarget;
use kgents_ports::resilience::RateLimiter;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The longest period of a rate.
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// One limit, without its state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LimitSpec {
    /// The reflex that set it.
    pub reflex: String,
    /// Index among the limit actions of that reflex.
    pub place: usize,
    /// The text of the [`LimitTarget`] that it protects; `None` for any.
    pub agent: Option<String>,
    /// The caller that it applies to; `None` for all together.
    pub caller: Option<String>,
    allowance: Allowance,
}

/// A sidecar's request for permits.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PermitRequest {
    /// The limit to draw from.
    pub limit: LimitSpec,
    /// The number of permits requested.
    pub permits: u32,
}

impl LimitSpec {
    fn of(key: &str, limit: &Limit) -> Self {
        let (agent, caller) = key.split_once('\0').unwrap_or_default();
        let named = |name: &str| (!name.is_empty()).then(|| name.to_owned());
        Self {
            reflex: limit.origin.reflex.to_string(),
            place: limit.origin.place,
            agent: named(agent),
            caller: named(caller),
            allowance: limit.allowance,
        }
    }

    /// The agent or MCP server that it names.
    pub fn agent_name(&self) -> Option<&str> {
        LimitTarget::parse(self.agent.as_deref()?).agent()
    }

    /// Returns how long the bucket takes to refill. After lending, it must be kept for that long,
    /// because only a full bucket is equivalent to a new one.
    pub fn refill(&self) -> Duration {
        match self.allowance {
            Allowance::Rate {
                requests,
                per,
                burst,
            } => per
                .min(DAY)
                .saturating_mul(burst.div_ceil(requests.max(1)).clamp(1, 7)),
            Allowance::Factor(_) => Duration::ZERO,
        }
    }

    fn key(&self) -> String {
        key(self.agent.as_deref(), self.caller.as_deref())
    }

    fn origin(&self) -> Origin {
        Origin {
            reflex: self.reflex.as_str().into(),
            place: self.place,
        }
    }
}

impl Limits {
    /// Creates the limits of a sidecar, which get their permits from the nucleus.
    pub fn leased() -> Self {
        Self {
            place: Place::Leased,
            is_counting: true.into(),
            ..Self::default()
        }
    }

    /// Creates the limits with which a callee's sidecar bounds callers that take no permits.
    pub fn repeated() -> Self {
        Self {
            place: Place::Repeated,
            ..Self::default()
        }
    }

    /// Whether these are a sidecar's limits.
    pub fn is_in_sidecar(&self) -> bool {
        self.place != Place::Nucleus
    }

    /// Returns the active limits, in a stable order.
    pub fn active(&self, now: Duration) -> Vec<LimitSpec> {
        let mut specs = Vec::new();
        for (key, limits) in self.active.read().iter() {
            let limits = limits.iter().filter(|limit| limit.until > now);
            specs.extend(limits.map(|limit| LimitSpec::of(key, limit)));
        }
        specs.sort_by_cached_key(|spec| (spec.key(), spec.reflex.clone(), spec.place));
        specs
    }

    /// Replaces the limits `before` by `specs`. Limits in both keep their state.
    pub fn adopt(&self, before: &[LimitSpec], specs: &[LimitSpec], now: Duration) {
        let slots: std::collections::HashSet<_> = specs
            .iter()
            .map(|spec| (spec.key(), &spec.reflex, spec.place))
            .collect();
        for removed in before
            .iter()
            .filter(|spec| !slots.contains(&(spec.key(), &spec.reflex, spec.place)))
        {
            let mut active = self.active.write();
            let limits = active.get_mut(&removed.key()).into_iter().flatten();
            limits
                .filter(|limit| limit.origin == removed.origin())
                .for_each(|limit| limit.until = now);
        }
        for spec in specs {
            let scope = Scope {
                agent: spec.agent.clone(),
                caller: spec.caller.clone(),
            };
            if let Err(full) = self.set(
                &spec.origin(),
                &scope,
                spec.allowance,
                Duration::MAX,
                now,
                || true,
            ) {
                tracing::error!(reflex = spec.reflex, %full, "cannot apply a rate limit");
            }
        }
    }

    /// Takes permits for a sidecar. `None` if the limit has no fixed rate, or its reflex has too many limits.
    pub fn lend(&self, request: &PermitRequest, now: Duration) -> Option<PermitGrant> {
        let origin = request.limit.origin();
        let allowance = request.limit.allowance;
        if !matches!(allowance, Allowance::Rate { .. }) {
            return None;
        }
        let mut active = self.active.write();
        let limits = active.entry(request.limit.key()).or_default();
        if !limits.iter().any(|limit| limit.origin == origin) {
            self.count_one(&origin).ok()?;
            let until = Duration::ZERO;
            let lent_until = now;
            let bucket = bucket(allowance, 0.0);
            limits.push(Limit {
                origin: origin.clone(),
                allowance,
                until,
                recent: 0.0,
                bucket,
                permits: None,
                lent_until,
            });
        }
        let limit = limits.iter_mut().find(|limit| limit.origin == origin)?;
        if limit.until <= now {
            limit.renew(allowance, limit.until, now);
        }
        limit.lent_until = now.saturating_add(request.limit.refill());
        let mut lent = PermitGrant {
            permits: 0,
            wait: Duration::ZERO,
        };
        while lent.permits < request.permits && lent.wait.is_zero() {
            match limit.bucket.take(now) {
                Ok(()) => lent.permits += 1,
                Err(wait) => lent.wait = wait.min(DAY),
            }
        }
        Some(lent)
    }

    /// Returns the permit requests to send to the nucleus now.
    pub fn requests(&self, now: Duration) -> Vec<PermitRequest> {
        let mut all = Vec::new();
        for (key, limits) in self.active.read().iter() {
            for limit in limits.iter().filter(|limit| limit.until > now) {
                if let (Some(permits), Allowance::Rate { requests, per, .. }) =
                    (limit.permits(), limit.allowance)
                    && let Some(permits) = permits
                        .lock()
                        .request(f64::from(requests) / per.as_secs_f64(), now)
                {
                    all.push(PermitRequest {
                        limit: LimitSpec::of(key, limit),
                        permits,
                    });
                }
            }
        }
        all
    }

    /// Applies the nucleus's response. Without one, falls back to the rate divided by `processes`.
    pub fn answered(
        &self,
        request: &PermitRequest,
        lent: Option<PermitGrant>,
        processes: u32,
        now: Duration,
    ) {
        let mut active = self.active.write();
        let mut limits = active.get_mut(&request.limit.key()).into_iter().flatten();
        let Some(limit) = limits.find(|limit| limit.origin == request.limit.origin()) else {
            return;
        };
        let (
            Some(permits),
            Allowance::Rate {
                requests,
                per,
                burst,
            },
        ) = (limit.permits(), request.limit.allowance)
        else {
            return;
        };
        if let Some(lent) = lent {
            return permits.lock().lent(lent, now);
        }
        let per_day = f64::from(requests) * DAY.div_duration_f64(per) / f64::from(processes.max(1));
        // Only a rate of zero may round to no calls at all.
        let per_day = (per_day as u32).max(requests.min(1));
        let burst = (burst / processes.max(1)).max(1);
        permits
            .lock()
            .unanswered(RateLimiter::new(per_day, DAY, burst), now);
        // A limit that expires and is set again must not get a new share.
        let refill = DAY.saturating_mul(burst).checked_div(per_day);
        limit.lent_until = now.saturating_add(refill.unwrap_or_default().min(DAY));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_ports::LimitedCall;

    const SIDECARS: u32 = 10;
    const RATE: Allowance = Allowance::Rate {
        requests: 50,
        per: Duration::from_secs(1),
        burst: 20,
    };

    /// Requests that pass in 20 s, when `senders` of the sidecars each try 100 a second.
    fn passed(senders: usize, nucleus: Option<&Limits>) -> usize {
        let origin = Origin {
            reflex: "limit".into(),
            place: 0,
        };
        let sidecars: Vec<_> = (0..senders).map(|_| Limits::leased()).collect();
        let mut passed = 0;
        for now in (0..2000).map(|step| Duration::from_millis(10 * step)) {
            for sidecar in &sidecars {
                sidecar
                    .set(&origin, &Scope::default(), RATE, DAY, now, || true)
                    .unwrap();
                let first = sidecar.check_rate_limit(LimitedCall::Message("agent"), "caller", now);
                for request in sidecar.requests(now) {
                    let lent = nucleus.and_then(|nucleus| nucleus.lend(&request, now));
                    sidecar.answered(&request, lent, SIDECARS, now);
                }
                let retry = |throttled: kgents_ports::Throttled| {
                    throttled.wait.is_zero()
                        && sidecar
                            .check_rate_limit(LimitedCall::Message("agent"), "caller", now)
                            .is_ok()
                };
                passed += usize::from(first.map_or_else(retry, |()| true));
            }
        }
        passed
    }

    #[test]
    fn a_rate_is_the_same_for_one_sidecar_and_for_ten() {
        for senders in [1, 10] {
            let passed = passed(senders, Some(&Limits::default()));
            assert!(
                (950..=1020).contains(&passed),
                "{senders} senders: {passed}"
            );
        }
    }

    #[test]
    fn without_the_nucleus_each_sidecar_has_its_share() {
        // 5 a second, and a tenth of the burst.
        assert!((100..=102).contains(&passed(1, None)));
        assert!((1000..=1020).contains(&passed(10, None)));
    }

    /// Sets a limit for half a second, then makes a call in one of three processes.
    fn passes(sidecar: &Limits, rate: Allowance, lent: Option<PermitGrant>, second: u64) -> bool {
        let origin = Origin {
            reflex: "limit".into(),
            place: 0,
        };
        let now = Duration::from_secs(second);
        let lasts = Duration::from_millis(500);
        sidecar.expire(now);
        sidecar
            .set(&origin, &Scope::default(), rate, lasts, now, || true)
            .unwrap();
        let check = || sidecar.check_rate_limit(LimitedCall::Message("agent"), "caller", now);
        let first = check();
        for request in sidecar.requests(now) {
            sidecar.answered(&request, lent, 3, now);
        }
        first.is_ok() || check().is_ok()
    }

    fn rate(requests: u32, seconds: u64) -> Allowance {
        Allowance::Rate {
            requests,
            per: Duration::from_secs(seconds),
            burst: requests,
        }
    }

    #[test]
    fn an_idle_sidecar_has_a_small_burst_as_soon_as_the_nucleus_is_lost() {
        for (rate, expected) in [
            (rate(4, 60), 1),
            (rate(12, 60), 4),
            (rate(600, 60), 5),
            (rate(1, 86_400), 1),
            (rate(0, 60), 0),
        ] {
            let sidecar = Limits::leased();
            let passed = (0..20).filter(|_| passes(&sidecar, rate, None, 80));
            assert_eq!(passed.count(), expected, "{rate:?}");
        }
    }

    #[test]
    fn neither_a_flapping_link_nor_an_expiring_limit_refills_a_share() {
        let empty = PermitGrant {
            permits: 0,
            wait: Duration::ZERO,
        };
        for between in [None, Some(empty)] {
            let sidecar = Limits::leased();
            let passed = (0..120).filter(|second| {
                let lent = between.filter(|_| second % 2 == 1);
                passes(&sidecar, rate(12, 60), lent, *second)
            });
            // The burst of 4, then one in 15 s.
            assert_eq!(passed.count(), 11);
        }
    }
}

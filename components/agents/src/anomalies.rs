//! Decides whether a count of a caller's events is an anomaly.
//!
//! Signed reports hold these findings, and verifying one recomputes them. So a change to a
//! threshold or a text makes earlier reports fail verification.

use crate::bindings::detecting::{Access, Activity, Day, Finding, Kind, Observation};

/// The days that `baseline-calls` covers: traffic is weekly.
const BASELINE_DAYS: u8 = 7;
const RATE_FACTOR: u64 = 10;
/// Minimum calls per day for a rate anomaly, regardless of the baseline.
const CALLS_MIN: u64 = 20;
/// The same minimum for administration, which comes in batches such as a team's keys.
const ADMINISTRATION_MIN: u64 = 100;
/// Minimum denials of one caller within one clock minute that count as a burst.
const BURST_MIN: u64 = 20;
/// The one target of all administration.
const ADMINISTRATION: &str = "mesh:administration";

/// Judges one observation from a trail that begins on `trail_start`.
#[must_use]
pub fn detect(observation: &Observation, trail_start: Day) -> Option<Finding> {
    let Observation {
        caller,
        day,
        first_allowed_day,
        activity,
        count,
    } = observation;
    let finding = |kind, text| Some(Finding { kind, text });
    match activity {
        Activity::Access(access) if has_baseline(*day, trail_start) => {
            of_access(observation, access)
        }
        Activity::Denials if first_allowed_day.is_none_or(|first| first > *day) => finding(
            Kind::BlockedCaller,
            format!("{caller} attempted access (blocked)"),
        ),
        Activity::PeakDenials if *count >= BURST_MIN => finding(
            Kind::DenialBurst,
            format!("{caller} was denied {count} times in a minute"),
        ),
        Activity::ExcessClaims(target) => finding(
            Kind::ExcessClaim,
            format!("a call of {caller} to {target} claimed too many tokens"),
        ),
        Activity::LoopRefusals(request) => finding(
            Kind::Loop,
            format!(
                "a request of {caller} reached a loop limit; see `kgents audit tree {request}`"
            ),
        ),
        Activity::Access(_) | Activity::Denials | Activity::PeakDenials => None,
    }
}

/// Warns if a report begins before the trail has a full baseline.
#[must_use]
pub fn caveat(report_start: Day, trail_start: Day) -> Option<String> {
    (!has_baseline(report_start, trail_start)).then(|| {
        format!("Rates and new pairs are not checked in the trail's first {BASELINE_DAYS} days.")
    })
}

fn has_baseline(day: Day, trail_start: Day) -> bool {
    day.saturating_sub(trail_start) >= Day::from(BASELINE_DAYS)
}

fn of_access(observation: &Observation, access: &Access) -> Option<Finding> {
    let Observation { caller, count, .. } = observation;
    let finding = |kind, how: &str| {
        let text = format!("{caller} accessed {} {how}", access.target);
        Some(Finding { kind, text })
    };
    let is_administration = access.target == ADMINISTRATION;
    if observation.day == access.first_day {
        // A known caller may begin to administer, and may try an agent that it registered.
        let is_expected = if is_administration {
            observation.first_allowed_day < Some(access.first_day)
        } else {
            access
                .registered_day
                .is_some_and(|day| day <= access.first_day)
        };
        if !is_expected {
            return finding(Kind::FirstSeen, "for the first time");
        }
        // A new agent has no baseline.
        if !is_administration {
            return None;
        }
    }
    let calls_min = if is_administration {
        ADMINISTRATION_MIN
    } else {
        CALLS_MIN
    };
    if *count < calls_min {
        return None;
    }
    match count
        .saturating_mul(BASELINE_DAYS.into())
        .checked_div(access.baseline_calls)
    {
        None => finding(
            Kind::Rate,
            &format!("{count} times after {BASELINE_DAYS} days without traffic"),
        ),
        Some(times) if times >= RATE_FACTOR => {
            finding(Kind::Rate, &format!("{times}x normal rate"))
        }
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TODAY: Day = 20;

    fn observation(activity: Activity, count: u64, first_allowed_day: Option<Day>) -> Observation {
        Observation {
            caller: "ada".into(),
            day: TODAY,
            first_allowed_day,
            activity,
            count,
        }
    }

    fn access(
        target: &str,
        baseline_calls: u64,
        first_day: Day,
        registered_day: Option<Day>,
    ) -> Activity {
        Activity::Access(Access {
            target: target.into(),
            baseline_calls,
            first_day,
            registered_day,
        })
    }

    #[test]
    fn a_rate_needs_enough_calls_and_ten_times_the_mean() {
        for (target, count, baseline_calls, expected) in [
            ("bank", 19, 0, None),
            ("bank", 20, 0, Some("20 times after 7 days without traffic")),
            ("bank", 20, 14, Some("10x normal rate")),
            ("bank", 20, 15, None),
            (ADMINISTRATION, 99, 7, None),
            (ADMINISTRATION, 100, 7, Some("100x normal rate")),
        ] {
            let observed = observation(access(target, baseline_calls, 0, None), count, Some(0));
            let expected = expected.map(|how| Finding {
                kind: Kind::Rate,
                text: format!("ada accessed {target} {how}"),
            });
            assert_eq!(detect(&observed, 0), expected, "{observed:?}");
        }
    }

    #[test]
    fn a_first_access_is_expected_of_a_known_administrator_and_of_an_agents_owner() {
        for (target, registered_day, first_allowed_day, count, expected) in [
            ("bank", None, 0, 1, Some(Kind::FirstSeen)),
            ("bank", Some(TODAY), 0, 1000, None),
            ("bank", Some(TODAY + 1), 0, 1, Some(Kind::FirstSeen)),
            (ADMINISTRATION, None, TODAY, 1, Some(Kind::FirstSeen)),
            (ADMINISTRATION, None, 0, 99, None),
            (ADMINISTRATION, None, 0, 100, Some(Kind::Rate)),
        ] {
            let activity = access(target, 0, TODAY, registered_day);
            let observed = observation(activity, count, Some(first_allowed_day));
            let kind = detect(&observed, 0).map(|finding| finding.kind);
            assert_eq!(kind, expected, "{observed:?}");
        }
    }

    #[test]
    fn access_is_not_judged_in_a_trails_first_week_and_a_report_says_so() {
        let observed = observation(access("bank", 0, TODAY, None), 1, Some(TODAY));
        for (trail_start, is_judged) in [(TODAY - 7, true), (TODAY - 6, false), (Day::MAX, false)] {
            assert_eq!(detect(&observed, trail_start).is_some(), is_judged);
            assert_eq!(caveat(TODAY, trail_start).is_none(), is_judged);
        }
    }

    #[test]
    fn denials_are_unusual_from_a_stranger_or_in_a_burst() {
        for (activity, count, first_allowed_day, expected) in [
            (Activity::Denials, 1, None, Some(Kind::BlockedCaller)),
            (
                Activity::Denials,
                1,
                Some(TODAY + 1),
                Some(Kind::BlockedCaller),
            ),
            (Activity::Denials, 1000, Some(TODAY), None),
            (Activity::PeakDenials, 19, None, None),
            (Activity::PeakDenials, 20, Some(0), Some(Kind::DenialBurst)),
        ] {
            let observed = observation(activity, count, first_allowed_day);
            let kind = detect(&observed, TODAY).map(|finding| finding.kind);
            assert_eq!(kind, expected, "{observed:?}");
        }
    }
}

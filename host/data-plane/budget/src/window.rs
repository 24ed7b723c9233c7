//! The periods after which a budget resets.

use jiff::civil::{Date, date};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
const EPOCH: Date = date(1970, 1, 1);

/// When a budget resets. Days begin at midnight in its time zone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "BudgetWindow")]
pub enum Window {
    /// Each day.
    #[default]
    Day,
    /// Each full hour of UTC.
    Hour,
    /// Each Monday.
    Week,
    /// On the first of each month.
    Month,
    /// Never.
    Total,
}

/// Whether this is the IANA name of a time zone.
pub fn is_time_zone(name: &str) -> bool {
    TimeZone::get(name).is_ok()
}

impl Window {
    /// Whether it resets more often than `other`.
    pub(crate) fn is_shorter_than(self, other: Self) -> bool {
        let rank = |window| match window {
            Self::Hour => 0,
            Self::Day => 1,
            Self::Week => 2,
            Self::Month => 3,
            Self::Total => 4,
        };
        rank(self) < rank(other)
    }

    /// Its name in budgets and answers.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Day => "day",
            Self::Hour => "hour",
            Self::Week => "week",
            Self::Month => "month",
            Self::Total => "total",
        }
    }

    /// Milliseconds until the next window starts; `None` if none will. Without a zone, in UTC.
    pub fn remaining_ms(self, zone: Option<&str>, now_ms: u64) -> Option<u64> {
        let (zone, today) = local(zone, now_ms);
        let next = match self {
            Self::Total => return None,
            Self::Hour => return Some(HOUR_MS - now_ms % HOUR_MS),
            Self::Day => today.saturating_add(1.day()),
            Self::Week => {
                today.saturating_add((7 - today.weekday().to_monday_zero_offset()).days())
            }
            Self::Month => today.first_of_month().saturating_add(1.month()),
        };
        let start_ms = next
            .to_zoned_datetime(zone)
            .ok()?
            .timestamp()
            .as_millisecond();
        Some(start_ms.unsigned_abs().saturating_sub(now_ms))
    }

    /// The start of the window that `now_ms` falls into; `None` if it never resets.
    pub(super) fn start_ms(self, zone: Option<&str>, now_ms: u64) -> Option<u64> {
        let (zone, today) = local(zone, now_ms);
        let first = match self {
            Self::Total => return None,
            Self::Hour => return Some(now_ms - now_ms % HOUR_MS),
            Self::Day => today,
            Self::Week => today.saturating_sub(today.weekday().to_monday_zero_offset().days()),
            Self::Month => today.first_of_month(),
        };
        u64::try_from(
            first
                .to_zoned_datetime(zone)
                .ok()?
                .timestamp()
                .as_millisecond(),
        )
        .ok()
    }

    /// The number of the window that `now_ms` falls into.
    pub(super) fn number(self, zone: Option<&str>, now_ms: u64) -> u64 {
        let days = || match zone {
            None => now_ms / DAY_MS,
            Some(_) => (local(zone, now_ms).1.duration_since(EPOCH).as_hours() / 24)
                .max(0)
                .unsigned_abs(),
        };
        match self {
            Self::Total => 0,
            Self::Hour => now_ms / HOUR_MS,
            Self::Day => days(),
            // The epoch was a Thursday.
            Self::Week => (days() + 3) / 7,
            Self::Month => {
                let today = local(zone, now_ms).1;
                u64::from(today.year().unsigned_abs()) * 12
                    + u64::from(today.month().unsigned_abs())
            }
        }
    }
}

fn local(zone: Option<&str>, now_ms: u64) -> (TimeZone, Date) {
    let zone = zone
        .and_then(|name| TimeZone::get(name).ok())
        .unwrap_or(TimeZone::UTC);
    let today = zone
        .to_datetime(Timestamp::from_millisecond(now_ms.cast_signed()).unwrap_or(Timestamp::MAX))
        .date();
    (zone, today)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_ends_at_midnight_in_its_zone() {
        let ms = |text: &str| text.parse::<Timestamp>().unwrap().as_millisecond() as u64;
        // Summer time begins in Berlin on that Sunday.
        let now = ms("2026-03-29T00:30:00Z");
        let berlin = Some("Europe/Berlin");
        for (window, zone, end) in [
            (Window::Day, None, "2026-03-30T00:00:00Z"),
            (Window::Day, berlin, "2026-03-29T22:00:00Z"),
            (Window::Week, berlin, "2026-03-29T22:00:00Z"),
            (Window::Week, None, "2026-03-30T00:00:00Z"),
            (Window::Month, Some("Asia/Tokyo"), "2026-03-31T15:00:00Z"),
        ] {
            assert_eq!(
                window.remaining_ms(zone, now),
                Some(ms(end) - now),
                "{window:?}"
            );
            assert_eq!(window.start_ms(zone, ms(end) + HOUR_MS), Some(ms(end)));
            let start = window.start_ms(zone, now).unwrap();
            assert_eq!(
                window.number(zone, start),
                window.number(zone, start - 1) + 1
            );
            assert_eq!(window.number(zone, start), window.number(zone, now));
            assert_eq!(window.number(zone, ms(end) - 1), window.number(zone, now));
            assert_eq!(window.number(zone, ms(end)), window.number(zone, now) + 1);
        }
    }
}

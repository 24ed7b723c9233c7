//! Timestamps and durations with nanosecond precision.

use crate::fault::Outcome;
use crate::number::{Convert, Minus, Plus};

pub(crate) const SECOND: i64 = 1_000_000_000;
const DAY: i64 = 86_400;
/// `0001-01-01T00:00:00Z`
const FIRST: i64 = -62_135_596_800;
/// `9999-12-31T23:59:59Z`
const LAST: i64 = 253_402_300_799;

/// A point in time: CEL's timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C)]
pub struct Timestamp {
    /// Seconds since the Unix epoch; negative before it.
    pub seconds: i64,
    /// The fraction of a second, 0 to 999,999,999. Never negative, even before the epoch.
    pub nanoseconds: u32,
}

/// A length of time: CEL's duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(transparent)]
pub struct Span(
    /// Nanoseconds.
    pub i64,
);

/// Creates a duration from seconds, saturating at about 292 years.
pub const fn seconds(count: i64) -> Span {
    Span(count.saturating_mul(SECOND))
}

/// Creates a duration from milliseconds, saturating at about 292 years.
pub const fn milliseconds(count: i64) -> Span {
    Span(count.saturating_mul(1_000_000))
}

/// Creates a duration from nanoseconds.
pub const fn nanoseconds(count: i64) -> Span {
    Span(count)
}

impl Span {
    /// The total number of whole hours.
    pub const fn hours(self) -> i64 {
        self.seconds() / 3_600
    }

    /// The total number of whole minutes.
    pub const fn minutes(self) -> i64 {
        self.seconds() / 60
    }

    /// The total number of whole seconds.
    pub const fn seconds(self) -> i64 {
        self.0 / SECOND
    }

    /// The milliseconds beyond its last whole second.
    pub const fn milliseconds(self) -> i64 {
        self.0 % SECOND / 1_000_000
    }
}

impl Timestamp {
    /// Normalizes `nanoseconds`, which may be negative or exceed a second. `None` if out of range.
    pub(crate) fn new(seconds: i64, nanoseconds: i64) -> Option<Self> {
        let seconds = seconds.checked_add(nanoseconds.div_euclid(SECOND))?;
        (FIRST..=LAST).contains(&seconds).then(|| Self {
            seconds,
            nanoseconds: nanoseconds.rem_euclid(SECOND) as u32,
        })
    }
}

impl Plus<Span> for Timestamp {
    type Sum = Self;
    fn plus(self, span: Span) -> Option<Self> {
        let rest = i64::from(self.nanoseconds) + span.0 % SECOND;
        Self::new(self.seconds.checked_add(span.0 / SECOND)?, rest)
    }
}

impl Plus<Timestamp> for Span {
    type Sum = Timestamp;
    fn plus(self, timestamp: Timestamp) -> Option<Timestamp> {
        timestamp.plus(self)
    }
}

impl Minus<Span> for Timestamp {
    type Difference = Self;
    fn minus(self, span: Span) -> Option<Self> {
        let rest = i64::from(self.nanoseconds) - span.0 % SECOND;
        Self::new(self.seconds.checked_sub(span.0 / SECOND)?, rest)
    }
}

impl Minus for Timestamp {
    type Difference = Span;
    fn minus(self, other: Self) -> Option<Span> {
        // Neither overflows, since timestamps span only 10,000 years.
        let seconds = self.seconds - other.seconds;
        let rest = i64::from(self.nanoseconds) - i64::from(other.nanoseconds);
        // Give the nanoseconds the sign of the seconds, so that the multiplication overflows only if
        // the result does.
        let seconds = seconds + rest.div_euclid(SECOND);
        let rest = rest.rem_euclid(SECOND);
        let (seconds, rest) = if seconds < 0 && rest > 0 {
            (seconds + 1, rest - SECOND)
        } else {
            (seconds, rest)
        };
        seconds.checked_mul(SECOND)?.checked_add(rest).map(Span)
    }
}

impl Plus for Span {
    type Sum = Self;
    fn plus(self, other: Self) -> Option<Self> {
        self.0.checked_add(other.0).map(Self)
    }
}

impl Minus for Span {
    type Difference = Self;
    fn minus(self, other: Self) -> Option<Self> {
        self.0.checked_sub(other.0).map(Self)
    }
}

/// The date and time fields of a timestamp, numbered as in CEL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Calendar {
    /// 1 to 9999; a time zone can shift it one year further.
    pub year: i64,
    /// 0 to 11
    pub month: i64,
    /// 1 to 31
    pub date: i64,
    /// 0 (Sunday) to 6
    pub day_of_week: i64,
    /// 0 to 365
    pub day_of_year: i64,
    /// 0 to 23
    pub hour: i64,
    /// 0 to 59
    pub minute: i64,
    /// 0 to 59
    pub second: i64,
    /// 0 to 999
    pub millisecond: i64,
}

/// Splits a timestamp into calendar fields, at the offset `zone` in seconds east of UTC.
///
/// Uses the proleptic Gregorian calendar. Years start in March internally, so that the leap day
/// comes last.
pub const fn calendar(timestamp: Timestamp, zone: i64) -> Calendar {
    let seconds = timestamp.seconds.saturating_add(zone);
    let days = seconds.div_euclid(DAY);
    let time = seconds.rem_euclid(DAY);
    // Days since 0000-03-01, in eras of 400 years.
    let (era, day) = {
        let days = days + 719_468;
        (days.div_euclid(146_097), days.rem_euclid(146_097))
    };
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let date = day - (153 * month + 2) / 5 + 1;
    let (month, year) = if month < 10 {
        (month + 2, era * 400 + year)
    } else {
        (month - 10, era * 400 + year + 1)
    };
    Calendar {
        year,
        month,
        date,
        day_of_week: (days + 4).rem_euclid(7),
        day_of_year: days - days_before(year, 1, 1),
        hour: time / 3_600,
        minute: time / 60 % 60,
        second: time % 60,
        millisecond: timestamp.nanoseconds as i64 / 1_000_000,
    }
}

/// Like [`calendar`], for a zone whose offset changes. `table` has 12-byte rows, sorted by time:
/// the Unix time from which an offset applies (`i64`), then that offset (`i32`), little-endian.
pub fn calendar_in(timestamp: Timestamp, table: &[u8]) -> Calendar {
    let (rows, _) = table.as_chunks::<12>();
    let has_begun =
        |[from @ .., _, _, _, _]: &[u8; 12]| i64::from_le_bytes(*from) <= timestamp.seconds;
    let offset = match rows.get(rows.partition_point(has_begun).wrapping_sub(1)) {
        Some(&[.., a, b, c, d]) => i32::from_le_bytes([a, b, c, d]),
        None => 0,
    };
    calendar(timestamp, i64::from(offset))
}

/// Days from the epoch to a date; month 1 to 12, date 1 to 31.
const fn days_before(year: i64, month: i64, date: i64) -> i64 {
    // Count years from March, so that the leap day comes last.
    let (year, month) = if month > 2 {
        (year, month - 3)
    } else {
        (year - 1, month + 9)
    };
    let era = year.div_euclid(400);
    let year_of_era = year.rem_euclid(400);
    let day = (153 * month + 2) / 5 + date - 1;
    era * 146_097 + year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day - 719_468
}

/// Builds a timestamp from a UTC date and time; month 1 to 12.
pub const fn utc(date: [i64; 3], time: [i64; 3], nanoseconds: u32) -> Timestamp {
    let [year, month, day] = date;
    let [hour, minute, second] = time;
    Timestamp {
        seconds: days_before(year, month, day) * DAY + hour * 3_600 + minute * 60 + second,
        nanoseconds,
    }
}

impl Convert for Timestamp {
    /// Seconds since the Unix epoch.
    fn int(self) -> Outcome<i64> {
        Ok(self.seconds)
    }
    fn uint(self) -> Outcome<u64> {
        self.seconds.uint()
    }
}

impl Convert for Span {
    /// Whole seconds.
    fn int(self) -> Outcome<i64> {
        Ok(self.seconds())
    }
    fn uint(self) -> Outcome<u64> {
        self.seconds().uint()
    }
}

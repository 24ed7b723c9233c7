//! Whole days in a time zone.

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;

use crate::error::Error;

/// From the start of one day to the end of another.
#[derive(Clone, Debug)]
pub struct Period {
    pub(crate) start: Date,
    pub(crate) end: Date,
    zone: TimeZone,
}

impl Period {
    /// Reads dates such as `2025-12-01`, and an IANA time zone. An absent date is no limit.
    ///
    /// # Errors
    /// For an invalid date or zone, and reversed dates.
    pub fn parse(start: Option<&str>, end: Option<&str>, zone: &str) -> Result<Self, Error> {
        let date = |flag: &str, text: &str| {
            Date::strptime("%Y-%m-%d", text).map_err(|_| {
                Error::Usage(format!(
                    "`--{flag}`: `{text}` is not a date; write it like 2025-12-01"
                ))
            })
        };
        let period = Self {
            start: start.map_or(Ok(Date::MIN), |text| date("start", text))?,
            end: end.map_or(Ok(Date::MAX), |text| date("end", text))?,
            zone: TimeZone::get(zone).map_err(|_| {
                Error::Usage(format!(
                    "`--tz`: `{zone}` is not a time zone; write it like Europe/Berlin"
                ))
            })?,
        };
        if period.start > period.end {
            return Err(Error::Usage(format!(
                "`--start` {} is after `--end` {}; swap them",
                period.start, period.end
            )));
        }
        Ok(period)
    }

    /// From the day of `time` on, in UTC.
    pub fn from_day_of(time: Timestamp) -> Self {
        Self {
            start: TimeZone::UTC.to_datetime(time).date(),
            end: Date::MAX,
            zone: TimeZone::UTC,
        }
    }

    /// Whether it starts after `time`.
    pub fn starts_after(&self, time: Timestamp) -> bool {
        self.day_of(time) < self.start
    }

    pub(crate) fn day_of(&self, time: Timestamp) -> Date {
        self.zone.to_datetime(time).date()
    }

    pub(crate) fn has(&self, day: Date) -> bool {
        (self.start..=self.end).contains(&day)
    }
}

//! Parses a range of time, and divides it into steps. Pure.

use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, ToSpan as _, ZonedDateTime};

use crate::day::MINUTE_MS;
use crate::error::Error;

/// Keeps the numbers of days and steps small.
const RANGE_MS_MAX: u64 = 10 * 366 * 24 * 60 * MINUTE_MS;
const STEPS_MAX: usize = 1500;
/// A default step is the first of these that gives at most `DEFAULT_STEPS_MAX` steps.
const DEFAULT_STEPS: [&str; 8] = ["1m", "5m", "15m", "1h", "6h", "1d", "7d", "30d"];
const DEFAULT_STEPS_MAX: usize = 200;

/// A range in milliseconds since the Unix epoch, without its end.
#[derive(Clone, Debug)]
pub(crate) struct TimeRange {
    pub since_ms: u64,
    pub until_ms: u64,
    zone: TimeZone,
}

impl TimeRange {
    /// Parses the parameters `since`, `until` and `tz`. The range ends with this minute at the latest.
    pub fn parse([since, until, tz]: [Option<&str>; 3], now_ms: u64) -> Result<Self, Error> {
        let tz = tz.unwrap_or("UTC");
        let zone = TimeZone::get(tz).ok().filter(|zone| !zone.is_unknown());
        let zone = zone.ok_or_else(|| invalid("tz", tz, "a time zone", "Europe/Berlin"))?;
        let now = zoned(now_ms, &zone);
        let time = |name, text: &str, is_end| {
            let time = parse_time(text.trim(), &now, is_end);
            let time = time.ok_or_else(|| invalid(name, text, "a time", TIME_EXAMPLES))?;
            Ok::<_, Error>(milliseconds(&time))
        };
        let minute_end_ms = (now_ms / MINUTE_MS + 1) * MINUTE_MS;
        let since_ms = time("since", since.unwrap_or("24h"), false)?;
        let until_ms = match until.filter(|text| *text != "now") {
            Some(text) => time("until", text, true)?.min(minute_end_ms),
            None => minute_end_ms,
        };
        let problem = match until_ms.checked_sub(since_ms) {
            _ if since_ms > now_ms => "`since` is in the future; give an earlier time",
            None | Some(0) => "`since` (by default 24h ago) must be before `until`",
            Some(length) if length > RANGE_MS_MAX => "the range is over 10 years; shorten it",
            Some(_) => "",
        };
        let range = Self {
            since_ms,
            until_ms,
            zone,
        };
        match problem {
            "" => Ok(range),
            problem => Err(Error::Usage(problem.to_owned())),
        }
    }

    /// The start of each step. Steps count from the local midnight before the range, and are
    /// multiples of `resolution` minutes.
    pub fn steps(&self, step: Option<&str>, resolution: u64) -> Result<Vec<u64>, Error> {
        let Some(text) = step else {
            let steps = |text| self.steps_of(text, resolution, DEFAULT_STEPS_MAX).ok();
            let found = DEFAULT_STEPS.into_iter().find_map(steps);
            return Ok(found.unwrap_or_else(|| vec![self.since_ms]));
        };
        self.steps_of(text, resolution, STEPS_MAX)
    }

    fn steps_of(&self, text: &str, resolution: u64, max: usize) -> Result<Vec<u64>, Error> {
        let no_step = || invalid("step", text, "a step", "15m, 1h or 1d");
        let step: Span = text.trim().parse().map_err(|_| no_step())?;
        let origin = zoned(self.since_ms, &self.zone).start_of_day();
        let origin = origin.map_err(|_| no_step())?;
        let start_ms = |number: i64| {
            let start = origin.checked_add(step.checked_mul(number).ok()?);
            start.ok().as_ref().map(milliseconds)
        };
        let length_ms = start_ms(1).and_then(|it| it.checked_sub(milliseconds(&origin)));
        let length_ms = length_ms.filter(|it| *it > 0).ok_or_else(no_step)?;
        if length_ms % (resolution * MINUTE_MS) != 0 {
            return Err(Error::Usage(format!(
                "`step` must be a multiple of {resolution}m, the resolution of this range"
            )));
        }
        let later = (1..).map_while(start_ms);
        let later = later.skip_while(|start| *start <= self.since_ms);
        let later = later.take_while(|start| *start < self.until_ms).take(max);
        let starts: Vec<u64> = [self.since_ms].into_iter().chain(later).collect();
        if starts.len() <= max {
            Ok(starts)
        } else {
            Err(Error::Usage(format!(
                "the range has over {max} steps of `{text}`; use a longer step or a shorter range"
            )))
        }
    }
}

const TIME_EXAMPLES: &str = "90m, 7d, today, 2025-12-01 or 2025-12-01T14:30:00Z";

/// A date means its start, or with `is_end` the start of the next day.
fn parse_time(text: &str, now: &ZonedDateTime, is_end: bool) -> Option<ZonedDateTime> {
    let zone = now.time_zone().clone();
    let date = match text {
        "today" => Some(now.date()),
        "yesterday" => now.date().yesterday().ok(),
        _ => text.parse().ok().filter(|it: &Date| it.to_string() == text),
    };
    if let Some(date) = date {
        let date = date.checked_add(i64::from(is_end).days());
        return date.and_then(|date| date.to_zoned_datetime(zone)).ok();
    }
    if let Ok(time) = text.parse::<Timestamp>() {
        return Some(time.to_zoned_datetime(zone));
    }
    match text.parse::<DateTime>() {
        Ok(local) => local
            .to_zoned_datetime(zone)
            .ok()
            .filter(|_| text.contains(':')),
        Err(_) => now.checked_sub(text.parse::<Span>().ok()?.abs()).ok(),
    }
}

fn zoned(ms: u64, zone: &TimeZone) -> ZonedDateTime {
    let time = Timestamp::from_millisecond(ms.cast_signed()).unwrap_or_default();
    time.to_zoned_datetime(zone.clone())
}

fn milliseconds(time: &ZonedDateTime) -> u64 {
    u64::try_from(time.timestamp().as_millisecond()).unwrap_or(0)
}

fn invalid(name: &str, text: &str, what: &str, example: &str) -> Error {
    let text = kgents_types::json::clip(text, 64);
    Error::Usage(format!(
        "`{name}`: `{text}` is not {what}; write it like {example}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_audit::event::read_timestamp;
    use kgents_audit::timestamp;
    use proptest::prelude::*;

    fn parse(since: &str, until: Option<&str>, tz: &str) -> Result<TimeRange, Error> {
        let now_ms = read_timestamp("2025-10-28T12:00:30Z").unwrap();
        TimeRange::parse([Some(since), until, Some(tz)], now_ms)
    }

    fn short(ms: u64) -> String {
        timestamp(ms)[5..16].to_owned()
    }

    #[test]
    fn times_are_read_in_the_time_zone() {
        for (since, until, expected) in [
            ("90m", None, ["10-28T10:30", "10-28T12:01"]),
            ("7d", Some("1d"), ["10-21T12:00", "10-27T12:00"]),
            ("today", Some("today"), ["10-27T18:30", "10-28T12:01"]),
            (
                "2025-10-02",
                Some("2025-10-02"),
                ["10-01T18:30", "10-02T18:30"],
            ),
            (
                "2025-10-02T08:00",
                Some("2025-10-02T08:00:00Z"),
                ["10-02T02:30", "10-02T08:00"],
            ),
        ] {
            let range = parse(since, until, "Asia/Kolkata").unwrap();
            assert_eq!([range.since_ms, range.until_ms].map(short), expected);
        }
    }

    #[test]
    fn a_step_of_a_day_follows_daylight_saving_time() {
        let range = parse("2025-10-25", Some("2025-10-27"), "Europe/Berlin").unwrap();
        let steps = range.steps(Some("1d"), 15).unwrap().into_iter().map(short);
        let expected = ["10-24T22:00", "10-25T22:00", "10-26T23:00"];
        assert_eq!(Vec::from_iter(steps), expected);
    }

    #[test]
    fn a_mistake_names_its_parameter_and_the_fix() {
        let steps = |since, step| parse(since, None, "UTC")?.steps(Some(step), 15);
        for (result, expected) in [
            (
                steps("7", "1h"),
                "`since`: `7` is not a time; write it like",
            ),
            (steps("20251002", "1h"), "is not a time"),
            (steps("2030-01-01", "1h"), "in the future"),
            (steps("11y", "1h"), "over 10 years"),
            (steps("7d", "0m"), "is not a step"),
            (steps("7d", "5m"), "multiple of 15m"),
            (steps("90d", "15m"), "over 1500 steps"),
        ] {
            let error = result.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    proptest! {
        #[test]
        fn any_text_gives_ascending_steps_or_an_error(
            since in "-?[0-9]{1,5}(s|m|h|d|w|mo|y)|.{0,12}",
            step in "-?[0-9]{1,7}(ms|s|m|h|d|w|mo|y)|.{0,6}",
        ) {
            if let Ok(range) = parse(&since, None, "Australia/Lord_Howe") {
                for steps in [range.steps(None, 1), range.steps(Some(&step), 1)].into_iter().flatten() {
                    prop_assert!(steps.is_sorted_by(|a, b| a < b) && steps[0] == range.since_ms);
                }
            }
        }
    }
}

//! Five-field cron schedules, evaluated in UTC to avoid daylight saving changes.

use std::cmp::Ordering;

use croner::parser::{CronParser, Seconds, Year};
use croner::{CivilDate, CivilDateTime, CivilTime, CronDateTime, CronError, Resolution, Weekday};
use jiff::SignedDuration;
use jiff::civil::DateTime;

/// A cron expression such as `0 3 * * *`.
#[derive(Clone, Debug)]
pub struct Cron(croner::Cron);

/// 2000-01-01T00:00:00Z. An expression that matches no later date never matches.
const YEAR_2000: i64 = 946_684_800;

const HINT: &str = "write minute, hour, day, month and weekday, for example `0 3 * * *`";

/// A text is not a usable cron expression. Each variant has the text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseCronError {
    /// It does not have five fields of ASCII.
    #[error("cron expression `{0}` must have five fields; {HINT}")]
    FieldCount(String),
    /// A field is malformed or out of range.
    #[error("invalid cron expression `{0}`; {HINT}")]
    Invalid(String),
    /// It names a date that does not exist, such as 30 February.
    #[error("cron expression `{0}` never matches a date")]
    NeverMatches(String),
}

impl Cron {
    /// Parses minute, hour, day of the month, month and day of the week.
    pub fn parse(line: &str) -> Result<Self, ParseCronError> {
        if line.split_whitespace().count() != 5 || !line.is_ascii() {
            return Err(ParseCronError::FieldCount(line.to_owned()));
        }
        let parser = CronParser::builder()
            .seconds(Seconds::Disallowed)
            .year(Year::Disallowed)
            .build();
        let cron = parser
            .parse(line)
            .map(Self)
            .map_err(|_| ParseCronError::Invalid(line.to_owned()))?;
        match cron.after(YEAR_2000) {
            Some(_) => Ok(cron),
            None => Err(ParseCronError::NeverMatches(line.to_owned())),
        }
    }

    /// Returns the first match after `seconds`, both in Unix time; `None` past the last supported year.
    pub fn after(&self, seconds: i64) -> Option<i64> {
        let next = self.0.find_next_occurrence(&Utc(seconds), false).ok()?;
        Some(next.0)
    }

    /// Describes the schedule in English, for example `At 03:00`.
    pub fn words(&self) -> String {
        self.0.describe().trim_end_matches('.').to_owned()
    }
}

/// Unix time in seconds, adapted to croner's date-time trait.
#[derive(Clone, Copy, Debug)]
pub(super) struct Utc(pub i64);

const DAY: i64 = 86_400;

/// Civil arithmetic, because `jiff::Timestamp` ends a day before the year 9999 does.
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

impl CronDateTime for Utc {
    fn to_civil(&self) -> CivilDateTime {
        let at = EPOCH.saturating_add(SignedDuration::from_secs(self.0));
        let part = |part: i8| u32::from(part.unsigned_abs());
        CivilDateTime::new(
            CivilDate::from_parts_unchecked(at.year().into(), part(at.month()), part(at.day())),
            CivilTime::from_parts_unchecked(part(at.hour()), part(at.minute()), part(at.second())),
        )
    }

    fn civil_weekday(&self) -> Weekday {
        // The epoch was a Thursday.
        Weekday::from_days_from_sunday((self.0.div_euclid(DAY) + 4).rem_euclid(7) as u32)
    }

    fn resolve_civil(&self, civil: CivilDateTime) -> Result<Resolution<Self>, CronError> {
        let year = i16::try_from(civil.year()).map_err(|_| CronError::InvalidDate)?;
        // croner keeps these below 60.
        let [month, day, hour, minute, second] = [
            civil.month(),
            civil.day(),
            civil.hour(),
            civil.minute(),
            civil.second(),
        ]
        .map(|part| part as i8);
        let at = DateTime::new(year, month, day, hour, minute, second, 0)
            .map_err(|_| CronError::InvalidDate)?;
        Ok(Resolution::Single(Self(at.duration_since(EPOCH).as_secs())))
    }

    fn checked_add_seconds(&self, seconds: i64) -> Option<Self> {
        self.0.checked_add(seconds).map(Self)
    }

    fn cmp_instant(&self, other: &Self) -> Ordering {
        self.0.cmp(&other.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// 2026-01-01T00:00:00Z, a Thursday.
    const NEW_YEAR: i64 = 1_767_225_600;

    #[test]
    fn the_next_occurrence_is_found() {
        for (line, days, seconds) in [
            ("* * * * *", 0, 60),
            ("0 3 * * *", 0, 3 * 3_600),
            ("*/15 * * * *", 0, 900),
            ("0 0 * * *", 1, 0),
            ("30 12 * * MON", 4, 45_000),
            ("0 0 1 3 *", 59, 0),
            ("0 0 29 2 *", 789, 0),
        ] {
            let cron = Cron::parse(line).unwrap();
            assert_eq!(
                cron.after(NEW_YEAR),
                Some(NEW_YEAR + days * DAY + seconds),
                "{line}"
            );
        }
        assert_eq!(Cron::parse("0 3 * * *").unwrap().words(), "At 03:00");
    }

    #[test]
    fn an_invalid_expression_explains_the_problem() {
        for (line, message) in [
            ("@daily", "must have five fields"),
            ("0 0 0 * * *", "must have five fields"),
            ("61 * * * *", "invalid cron expression"),
            ("0 0 30 2 *", "never matches a date"),
        ] {
            let error = Cron::parse(line).unwrap_err().to_string();
            assert!(error.contains(message), "{error}");
        }
    }

    proptest! {
        #[test]
        fn civil_time_round_trips(seconds in -62_135_596_800_i64..253_402_300_799) {
            let resolved = Utc(seconds).resolve_civil(Utc(seconds).to_civil());
            prop_assert!(matches!(resolved, Ok(Resolution::Single(Utc(same))) if same == seconds));
        }

        #[test]
        fn parsing_never_panics(line in "\\PC{0,20}", near in "([0-9A-Z*/,?#LW+-]{1,5} ){5}") {
            let _ = (Cron::parse(&line), Cron::parse(&near));
        }
    }
}

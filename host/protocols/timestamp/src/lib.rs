//! Parses and formats RFC 3339 timestamps in the range of google.protobuf.Timestamp, which A2A and
//! CEL both use. Builds for WebAssembly.
//!
//! jiff does the calendar arithmetic. Its parser is not used, because it also takes leap seconds,
//! commas and the basic formats of ISO 8601.

use std::fmt;

use jiff::SignedDuration;
use jiff::civil::DateTime;

/// Seconds are counted from this civil time: `jiff::Timestamp` ends a day before protobuf's range.
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
/// 0001-01-01T00:00:00Z and 9999-12-31T23:59:59Z.
pub const SECONDS: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;

/// A google.protobuf.Timestamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timestamp {
    /// Seconds since 1970; negative before.
    pub seconds: i64,
    /// Nanoseconds after that.
    pub nanos: i32,
}

impl Timestamp {
    /// Formats the timestamp as ProtoJSON does: in UTC, with 0, 3, 6 or 9 fractional digits.
    /// Returns `None` outside the years 1 to 9999.
    #[must_use]
    pub fn text(self) -> Option<String> {
        if !SECONDS.contains(&self.seconds) || !(0..1_000_000_000).contains(&self.nanos) {
            return None;
        }
        let time = EPOCH
            .checked_add(SignedDuration::from_secs(self.seconds))
            .ok()?;
        let fraction = match self.nanos {
            0 => String::new(),
            nanos if nanos % 1_000_000 == 0 => format!(".{:03}", nanos / 1_000_000),
            nanos if nanos % 1000 == 0 => format!(".{:06}", nanos / 1000),
            nanos => format!(".{nanos:09}"),
        };
        Some(format!("{time}{fraction}Z"))
    }

    /// Parses ProtoJSON's form: `T` and `Z` are in upper case, there are at most nine fractional
    /// digits, and the offset can have any two digits for its hours and its minutes.
    #[must_use]
    pub fn read(text: &str) -> Option<Self> {
        Self::parse(text, |zone| offset_within(zone, 99, 99))
    }

    /// Like [`Self::read`], but treats a time without a zone as UTC. Python omits it for naive
    /// times.
    #[must_use]
    pub fn read_leniently(text: &str) -> Option<Self> {
        Self::read(text).or_else(|| Self::read(&format!("{text}Z")))
    }

    /// Like [`Self::read`], but with RFC 3339's own rules: `t` and `z` can be in lower case, and
    /// the offset is at most 23:59.
    #[must_use]
    pub fn read_rfc3339(text: &str) -> Option<Self> {
        Self::parse(&text.to_ascii_uppercase(), utc_offset)
    }

    fn parse(text: &str, read_offset: fn(&str) -> Option<i64>) -> Option<Self> {
        let (date, rest) = text.split_once('T')?;
        let [year, month, day] = numbers(date, '-', [4, 2, 2])?;
        let zone = rest.find(['Z', '+', '-'])?;
        let (time, zone) = rest.split_at_checked(zone)?;
        let (time, fraction) = time.split_once('.').unwrap_or((time, "0"));
        let [hour, minute, second] = numbers(time, ':', [2, 2, 2])?;
        let offset_seconds = if zone == "Z" { 0 } else { read_offset(zone)? };
        let small = |number: i64| i8::try_from(number).ok();
        let time = DateTime::new(
            i16::try_from(year).ok()?,
            small(month)?,
            small(day)?,
            small(hour)?,
            small(minute)?,
            small(second)?,
            0,
        )
        .ok()?;
        if !(1..=9).contains(&fraction.len()) {
            return None;
        }
        let [fraction] = numbers(&format!("{fraction:0<9}"), '.', [9])?;
        let seconds = time.duration_since(EPOCH).as_secs() - offset_seconds;
        SECONDS.contains(&seconds).then_some(Self {
            seconds,
            nanos: i32::try_from(fraction).ok()?,
        })
    }
}

/// RFC 3339 in UTC, with the fewest fractional digits. A time that jiff cannot hold is clamped.
impl fmt::Display for Timestamp {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = EPOCH.saturating_add(SignedDuration::from_secs(self.seconds));
        let exact = time.with().subsec_nanosecond(self.nanos).build();
        write!(formatter, "{}Z", exact.unwrap_or(time))
    }
}

/// Parses a UTC offset from `-23:59` to `+23:59` into seconds.
#[must_use]
pub fn utc_offset(text: &str) -> Option<i64> {
    offset_within(text, 23, 59)
}

fn offset_within(text: &str, hours_max: i64, minutes_max: i64) -> Option<i64> {
    let (sign, digits) = match text.split_at_checked(1)? {
        ("+", digits) => (1, digits),
        ("-", digits) => (-1, digits),
        _ => return None,
    };
    let [hours, minutes] = numbers(digits, ':', [2, 2])?;
    (hours <= hours_max && minutes <= minutes_max).then_some(sign * (hours * 3600 + minutes * 60))
}

/// Parses numbers of exactly the given lengths, separated by `separator`.
fn numbers<const N: usize>(text: &str, separator: char, digits: [usize; N]) -> Option<[i64; N]> {
    let mut parts = text.split(separator);
    let mut numbers = [0; N];
    for (number, digits) in numbers.iter_mut().zip(digits) {
        let part = parts.next().filter(|part| part.len() == digits)?;
        if !part.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        *number = part.parse().ok()?;
    }
    parts.next().is_none().then_some(numbers)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn timestamps_follow_protojson() {
        let same = [
            ("1970-01-01T00:00:00Z", 0, 0),
            ("2023-10-27T10:00:00.123Z", 1_698_400_800, 123_000_000),
            ("2024-02-29T23:59:59.000001Z", 1_709_251_199, 1000),
            ("1969-12-31T23:59:59.999999999Z", -1, 999_999_999),
            ("0001-01-01T00:00:00Z", *SECONDS.start(), 0),
            ("9999-12-31T23:59:59Z", *SECONDS.end(), 0),
        ];
        for (text, seconds, nanos) in same {
            let timestamp = Timestamp { seconds, nanos };
            assert_eq!(Timestamp::read(text), Some(timestamp), "{text}");
            assert_eq!(timestamp.text().as_deref(), Some(text));
        }
        let hour_ahead = Timestamp::read("2023-10-27T11:00:00.5+01:00").and_then(Timestamp::text);
        assert_eq!(hour_ahead.as_deref(), Some("2023-10-27T10:00:00.500Z"));
        let no_zone = Timestamp::read_leniently("1970-01-01T00:00:01");
        assert_eq!(no_zone.map(|timestamp| timestamp.seconds), Some(1));
    }

    #[test]
    fn an_invalid_timestamp_is_rejected() {
        for text in [
            "",
            "T",
            "2023-10-27",
            "2023-10-27T10:00:00",
            "2023-10-27 10:00:00Z",
            "2023-02-29T00:00:00Z",
            "2023-13-01T00:00:00Z",
            "2023-10-27T24:00:00Z",
            "2016-12-31T23:59:60Z",
            "2023-10-00T10:00:00Z",
            "2023-10-27T10:00:00,5Z",
            "2023-10-27T10:00:00.1234567890Z",
            "2023-10-27T10:00:00.Z",
            "0000-01-01T00:00:00Z",
            "0001-01-01T00:00:00+01:00",
            "+023-10-27T10:00:00Z",
            "2023-10-27T10:00:00Zx",
        ] {
            assert_eq!(Timestamp::read(text), None, "{text}");
            let lacks_only_the_zone = text == "2023-10-27T10:00:00";
            assert_eq!(
                Timestamp::read_leniently(text).is_some(),
                lacks_only_the_zone,
                "{text}"
            );
        }
        let invalid = Timestamp {
            seconds: 0,
            nanos: -1,
        };
        assert_eq!(invalid.text(), None);
        assert_eq!(
            Timestamp {
                seconds: i64::MAX,
                nanos: 0
            }
            .text(),
            None
        );
    }

    #[test]
    fn rfc_3339_differs_from_protojson_in_case_and_offsets() {
        for (text, is_protojson, is_rfc_3339) in [
            ("2023-10-27T10:00:00-23:59", true, true),
            ("2023-10-27t10:00:00z", false, true),
            ("2023-10-27T10:00:00+24:00", true, false),
            ("2023-10-27T10:00:00+00:60", true, false),
        ] {
            assert_eq!(Timestamp::read(text).is_some(), is_protojson, "{text}");
            assert_eq!(
                Timestamp::read_rfc3339(text).is_some(),
                is_rfc_3339,
                "{text}"
            );
        }
    }

    #[test]
    fn a_timestamp_is_displayed_with_the_fewest_digits() {
        for text in [
            "0001-01-01T00:00:00Z",
            "1969-12-31T23:59:59.5Z",
            "9999-12-31T23:59:59.00000001Z",
        ] {
            assert_eq!(Timestamp::read(text).unwrap().to_string(), text);
        }
    }

    proptest! {
        #[test]
        fn every_timestamp_round_trips(seconds in SECONDS, nanos in 0..1_000_000_000_i32) {
            let timestamp = Timestamp { seconds, nanos };
            let text = timestamp.text().unwrap();
            prop_assert_eq!(Timestamp::read(&text), Some(timestamp));
        }

        #[test]
        fn no_text_makes_the_reader_panic(
            text in "[0-9]{4}-[01][0-9]-[0-3][0-9]T[0-2][0-9]:[0-6][0-9]:[0-6][0-9](\\.[0-9é]{0,10})?(Z|[+-][0-9]{2}:[0-9]{2}|[Z:.+é-]{0,3})",
        ) {
            if let Some(timestamp) = Timestamp::read_leniently(&text) {
                prop_assert!(timestamp.text().is_some());
            }
        }
    }
}

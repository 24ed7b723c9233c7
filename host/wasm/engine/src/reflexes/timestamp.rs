//! Parses and formats RFC 3339 timestamps.

use std::fmt;
use std::str::FromStr;

use croner::{CivilDateTime, CronDateTime as _, Resolution};

use super::Moment;
use super::cron::Utc;

/// 0001-01-01T00:00:00Z and 9999-12-31T23:59:59Z. Source: google.protobuf.Timestamp.
const SECONDS: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;

impl FromStr for Moment {
    type Err = String;

    /// Parses `2026-01-01T00:00:00Z`, with an optional fraction and UTC offset.
    fn from_str(text: &str) -> Result<Self, String> {
        read(text).ok_or_else(|| {
            format!("invalid timestamp `{text}`; use RFC 3339, like `2026-01-01T00:00:00Z`")
        })
    }
}

fn read(text: &str) -> Option<Moment> {
    let field = |from: usize, to: usize| {
        let digits = text.get(from..to)?;
        let all_digits = digits.bytes().all(|digit| digit.is_ascii_digit());
        all_digits.then(|| digits.parse::<u32>().ok())?
    };
    for (at, separators) in [(4, "-"), (7, "-"), (10, "Tt"), (13, ":"), (16, ":")] {
        text.get(at..=at)
            .filter(|separator| separators.contains(*separator))?;
    }
    let civil = CivilDateTime::from_ymd_hms_opt(
        i32::try_from(field(0, 4)?).ok()?,
        field(5, 7)?,
        field(8, 10)?,
        field(11, 13)?,
        field(14, 16)?,
        field(17, 19)?,
    )?;
    let mut rest = text.get(19..)?;
    let mut nanoseconds = 0;
    if let Some(fraction) = rest.strip_prefix('.') {
        let end = fraction.find(|c: char| !c.is_ascii_digit())?;
        rest = fraction.get(end..).filter(|_| (1..=9).contains(&end))?;
        nanoseconds = format!("{:0<9}", fraction.get(..end)?).parse().ok()?;
    }
    let offset = match rest {
        "Z" | "z" => 0,
        _ => offset(rest)?,
    };
    let Ok(Resolution::Single(Utc(local))) = Utc(0).resolve_civil(civil) else {
        return None;
    };
    let seconds = local - offset;
    SECONDS.contains(&seconds).then_some(Moment {
        seconds,
        nanoseconds,
    })
}

/// Parses a UTC offset such as `+02:00` into seconds.
pub fn offset(text: &str) -> Option<i64> {
    let sign = match text.get(..1)? {
        "+" => 1,
        "-" => -1,
        _ => return None,
    };
    let (hours, minutes) = text.get(1..)?.split_once(':')?;
    let part = |digits: &str, max: i64| {
        let is_two_digits = digits.len() == 2 && digits.bytes().all(|digit| digit.is_ascii_digit());
        let value = is_two_digits.then(|| digits.parse::<i64>().ok())??;
        (value <= max).then_some(value)
    };
    Some(sign * (part(hours, 23)? * 3_600 + part(minutes, 59)? * 60))
}

impl fmt::Display for Moment {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", Utc(self.seconds).to_civil())?;
        if self.nanoseconds > 0 {
            let fraction = format!("{:09}", self.nanoseconds);
            write!(formatter, ".{}", fraction.trim_end_matches('0'))?;
        }
        formatter.write_str("Z")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn timestamps_are_parsed() {
        for (text, expected) in [
            ("1970-01-01T00:00:00Z", Some((0, 0))),
            ("2026-01-01T00:00:00Z", Some((1_767_225_600, 0))),
            (
                "2024-02-29T12:00:00.5+02:00",
                Some((1_709_200_800, 500_000_000)),
            ),
            ("1969-12-31T23:59:59.000000001Z", Some((-1, 1))),
            ("0001-01-01T00:00:00Z", Some((*SECONDS.start(), 0))),
            (
                "9999-12-31T23:59:59.999999999Z",
                Some((*SECONDS.end(), 999_999_999)),
            ),
            ("9999-12-31T23:59:59-01:00", None),
            ("2023-02-29T00:00:00Z", None),
            ("2023-00-01T00:00:00Z", None),
            ("2023-01-01T24:00:00Z", None),
            ("2023-01-01 00:00:00Z", None),
            ("2023-01-01T00:00:00", None),
            ("2023-01-01T00:00:00.Z", None),
            ("2023-01-01T00:00:00+2:00", None),
            ("yesterday", None),
            ("", None),
        ] {
            let read = text.parse::<Moment>().ok();
            assert_eq!(read.map(|m| (m.seconds, m.nanoseconds)), expected, "{text}");
        }
    }

    proptest! {
        #[test]
        fn formatting_round_trips(seconds in SECONDS, nanoseconds in 0_u32..1_000_000_000) {
            let moment = Moment { seconds, nanoseconds };
            prop_assert_eq!(moment.to_string().parse(), Ok(moment));
        }

        #[test]
        fn parsing_never_panics(text in "\\PC{0,30}", near in "[0-9.:TZ+é-]{0,40}") {
            let _ = (text.parse::<Moment>(), near.parse::<Moment>());
        }
    }
}

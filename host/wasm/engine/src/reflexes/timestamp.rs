//! Converts a [`Moment`] from and to RFC 3339.

use std::fmt;
use std::str::FromStr;

use kgents_timestamp::Timestamp;

use super::Moment;

/// A text is not an RFC 3339 timestamp in the years 1 to 9999.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid timestamp `{text}`; use RFC 3339, like `2026-01-01T00:00:00Z`")]
pub struct InvalidMoment {
    text: String,
}

impl FromStr for Moment {
    type Err = InvalidMoment;

    /// Parses `2026-01-01T00:00:00Z`, with an optional fraction and UTC offset.
    fn from_str(text: &str) -> Result<Self, InvalidMoment> {
        let timestamp = Timestamp::read_rfc3339(text).ok_or_else(|| InvalidMoment {
            text: text.to_owned(),
        })?;
        Ok(Self {
            seconds: timestamp.seconds,
            nanoseconds: timestamp.nanos.unsigned_abs(),
        })
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let timestamp = Timestamp {
            seconds: self.seconds,
            nanos: self.nanoseconds.cast_signed(),
        };
        timestamp.fmt(formatter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_timestamp::SECONDS;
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

//! Writes and reads the times in events and in their names.

use jiff::civil::{DateTime, datetime};
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use smol_str::SmolStr;

const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);
const TIMESTAMP: [u8; 24] = *b"YYYY-MM-DDThh:mm:ss.SSSZ";

/// Builds an event name such as `evt-2025-12-11-143052-b7d9f0a1c2` from the start time (since the
/// Unix epoch) and 5 random bytes. Two names from the same second collide about once in 10^12.
#[must_use]
pub fn event_name(timestamp_ms: u64, random: [u8; 5]) -> SmolStr {
    let time = format(timestamp_ms);
    let mut name = *b"evt-YYYY-MM-DD-hhmmss-##########";
    name[4..14].copy_from_slice(&time[..10]);
    name[15..17].copy_from_slice(&time[11..13]);
    name[17..19].copy_from_slice(&time[14..16]);
    name[19..21].copy_from_slice(&time[17..19]);
    // It cannot fail, since the lengths match.
    let _ = const_hex::encode_to_slice(random, &mut name[22..]);
    str::from_utf8(&name).unwrap_or_default().into()
}

/// `timestamp_ms` (since the Unix epoch) as RFC 3339: `2025-12-11T14:30:52.123Z`.
/// Saturates at the end of the year 9999, the last that RFC 3339 can express.
#[must_use]
pub fn timestamp(timestamp_ms: u64) -> String {
    str::from_utf8(&format(timestamp_ms))
        .unwrap_or_default()
        .to_owned()
}

/// Parses the output of [`timestamp`] into milliseconds since the Unix epoch.
#[must_use]
pub fn read_timestamp(text: &str) -> Option<u64> {
    let at: DateTime = text.strip_suffix('Z')?.parse().ok()?;
    u64::try_from(at.duration_since(EPOCH).as_millis()).ok()
}

/// Parses a time with any offset and precision.
#[must_use]
pub fn parse_timestamp(text: &str) -> Option<Timestamp> {
    // humantime is faster than jiff, and agrees with it on the form that `timestamp` writes.
    let is_usual = text.len() == TIMESTAMP.len() && text.as_bytes().get(19) == Some(&b'.');
    match is_usual.then(|| humantime::parse_rfc3339(text)) {
        Some(Ok(time)) => time.try_into().ok(),
        _ => text.parse().ok(),
    }
}

/// Fills in [`TIMESTAMP`]. Every call needs two such texts, and `format!` takes ten times as long.
fn format(timestamp_ms: u64) -> [u8; 24] {
    let timestamp_ms = i64::try_from(timestamp_ms).unwrap_or(i64::MAX);
    let at = match Timestamp::from_millisecond(timestamp_ms) {
        Ok(at) => Offset::UTC.to_datetime(at),
        // This is slower, but reaches the last day of 9999.
        Err(_) => EPOCH.saturating_add(SignedDuration::from_millis(timestamp_ms)),
    };
    let mut text = TIMESTAMP;
    write_digits(&mut text[..4], at.year());
    write_digits(&mut text[5..7], at.month());
    write_digits(&mut text[8..10], at.day());
    write_digits(&mut text[11..13], at.hour());
    write_digits(&mut text[14..16], at.minute());
    write_digits(&mut text[17..19], at.second());
    write_digits(&mut text[20..23], at.millisecond());
    text
}

/// Writes `number` with leading zeros.
fn write_digits(digits: &mut [u8], number: impl Into<i16>) {
    let mut number = number.into().unsigned_abs();
    for digit in digits.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn timestamps_and_event_names_use_the_utc_calendar() {
        let check = |ms, expected: &str| {
            assert_eq!(timestamp(ms), expected);
            assert_eq!(read_timestamp(expected), Some(ms));
        };
        check(0, "1970-01-01T00:00:00.000Z");
        check(951_782_400_000, "2000-02-29T00:00:00.000Z");
        check(951_868_799_999, "2000-02-29T23:59:59.999Z");
        check(1_765_463_452_123, "2025-12-11T14:30:52.123Z");
        check(4_107_542_400_000, "2100-03-01T00:00:00.000Z");
        check(253_402_300_799_999, "9999-12-31T23:59:59.999Z");
        assert_eq!(timestamp(u64::MAX), "9999-12-31T23:59:59.999Z");
        assert_eq!(read_timestamp("1969-12-31T23:59:59.000Z"), None);
        assert_eq!(
            event_name(1_000, [0; 5]),
            "evt-1970-01-01-000001-0000000000"
        );
        assert_eq!(
            event_name(1_765_463_452_123, [0xb7, 0xd9, 0xf0, 0xa1, 0xc2]),
            "evt-2025-12-11-143052-b7d9f0a1c2"
        );
    }

    proptest! {
        #[test]
        fn a_timestamp_with_any_one_change_is_parsed_as_jiff_does(ms in 0..253_402_300_800_000_u64) {
            let text = timestamp(ms);
            prop_assert_eq!(read_timestamp(&text), Some(ms));
            for at in 0..text.len() {
                for other in ["", "0", "3", "6", "9", "Z", "z", "+", " ", ",", "é", "+01:00"] {
                    let changed = [&text[..at], other, &text[at + 1..]].concat();
                    prop_assert_eq!(parse_timestamp(&changed), changed.parse().ok(), "{}", changed);
                }
            }
        }
    }
}

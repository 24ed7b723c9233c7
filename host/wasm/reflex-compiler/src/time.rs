//! Parses and formats durations. Source: the syntax of CEL's `duration()`, which is Go's.

/// A duration as seconds and nanoseconds, both with the same sign.
pub type Span = (i64, i32);

const NANOS: i128 = 1_000_000_000;

/// Duration units and their lengths in nanoseconds, ascending.
const UNITS: [(&str, i128); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("μs", 1_000),
    ("ms", 1_000_000),
    ("s", NANOS),
    ("m", 60 * NANOS),
    ("h", 3_600 * NANOS),
];

/// A text is not a duration that rules can use.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// The text does not have the syntax of a duration.
    #[error("invalid duration `{0}`; expected a duration such as `500ms`, `60s` or `1h30m`")]
    Syntax(String),
    /// The nanoseconds do not fit in 64 bits.
    #[error("duration `{0}` is too long (limit 292 years)")]
    TooLong(String),
}

/// Parses a duration such as `60s`, `1h30m` or `1.5s`.
///
/// # Errors
/// When the text is invalid or the duration exceeds 292 years.
pub fn span(text: &str) -> Result<Span, DurationError> {
    let nanos = read_span(text).ok_or_else(|| DurationError::Syntax(text.to_owned()))?;
    // Source: "Overflow" in the CEL language definition's vectors.
    if i64::try_from(nanos).is_err() {
        return Err(DurationError::TooLong(text.to_owned()));
    }
    // The seconds fit because of the bound above, and the nanoseconds because they are a remainder.
    Ok(((nanos / NANOS) as i64, (nanos % NANOS) as i32))
}

fn read_span(text: &str) -> Option<i128> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    if unsigned == "0" {
        return Some(0);
    }
    let mut rest = unsigned;
    let mut total = 0_i128;
    while !rest.is_empty() || unsigned.is_empty() {
        let end = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, tail) = rest.split_at(end);
        let letters = tail.find(|c: char| c.is_ascii_digit() || c == '.');
        let (unit, after) = tail.split_at(letters.unwrap_or(tail.len()));
        let (_, size) = UNITS.into_iter().find(|(name, _)| *name == unit)?;
        let (whole, part) = number.split_once('.').unwrap_or((number, ""));
        if whole.len() + part.len() == 0 || whole.len() > 24 || part.contains('.') {
            return None;
        }
        // One part cannot overflow, but a sum of many can. Saturating keeps it above the limit.
        total = total.saturating_add(format!("0{whole}").parse::<i128>().ok()? * size);
        // Truncate to nanoseconds, ignoring fraction digits after the 15th.
        let part = part.get(..part.len().min(15))?;
        let scale = 10_i128.checked_pow(part.len() as u32)?;
        total = total.saturating_add(format!("0{part}").parse::<i128>().ok()? * size / scale);
        rest = after;
    }
    Some(if text.starts_with('-') { -total } else { total })
}

/// Parses a duration into nanoseconds, the unit that compiled rules use.
///
/// # Errors
/// As [`span`].
pub fn nanos(text: &str) -> Result<i64, DurationError> {
    span(text).map(nanos_of)
}

/// Converts a [`Span`] to nanoseconds.
pub const fn nanos_of((seconds, nanos): Span) -> i64 {
    seconds * 1_000_000_000 + nanos as i64
}

/// Formats nanoseconds in the syntax of [`span`], using the largest unit that divides evenly.
pub fn written(nanos: i64) -> String {
    let fits = |(_, size): &&(&str, i128)| i128::from(nanos) % size == 0 && nanos != 0;
    let (unit, size) = UNITS.iter().rev().find(fits).unwrap_or(&("s", NANOS));
    format!("{}{unit}", i128::from(nanos) / size)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn durations_are_parsed() {
        for (text, expected) in [
            ("60s", Some((60, 0))),
            ("1h30m", Some((5_400, 0))),
            ("1.5s", Some((1, 500_000_000))),
            ("-1.5s", Some((-1, -500_000_000))),
            ("100ms", Some((0, 100_000_000))),
            ("1µs2ns", Some((0, 1_002))),
            ("0", Some((0, 0))),
            (".5m", Some((30, 0))),
            ("9223372036s", Some((9_223_372_036, 0))),
            ("9223372037s", None),
            ("1d", None),
            ("5", None),
            ("s", None),
            (".s", None),
            ("1..5s", None),
            ("", None),
            ("-", None),
        ] {
            assert_eq!(span(text).ok(), expected, "{text}");
        }
    }

    #[test]
    fn a_sum_of_many_parts_does_not_wrap_around() {
        for sign in ["", "-"] {
            let text = format!("{sign}{}", "999999999999999999999999h".repeat(100));
            assert!(
                span(&text)
                    .unwrap_err()
                    .to_string()
                    .ends_with("(limit 292 years)")
            );
        }
    }

    proptest! {
        #[test]
        fn parsing_never_panics(text in "\\PC{0,30}", near in "[0-9.:TZ+hmsuµn-]{0,40}") {
            for text in [text, near] {
                let _ = span(&text);
            }
        }

        #[test]
        fn formatted_durations_round_trip(nanos: i64) {
            prop_assert_eq!(super::nanos(&written(nanos)), Ok(nanos));
        }
    }
}

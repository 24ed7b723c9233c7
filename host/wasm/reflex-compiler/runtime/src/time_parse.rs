//! Parses RFC 3339 timestamps and durations such as `1h30m`.

use crate::fault::{Fault, Outcome};
use crate::time::{SECOND, Span, Timestamp, utc};

/// Values that convert to a timestamp.
pub trait ToTimestamp {
    /// `timestamp(self)`
    fn timestamp(self) -> Outcome<Timestamp>;
}

/// `timestamp(x)`, from seconds since the epoch or an RFC 3339 string.
pub fn timestamp(x: impl ToTimestamp) -> Outcome<Timestamp> {
    x.timestamp()
}

impl ToTimestamp for i64 {
    fn timestamp(self) -> Outcome<Timestamp> {
        Timestamp::new(self, 0).ok_or(Fault::Range)
    }
}

impl ToTimestamp for &str {
    fn timestamp(self) -> Outcome<Timestamp> {
        let mut text = Reader(self.as_bytes());
        let parts = read_timestamp(&mut text).ok_or(Fault::Unreadable)?;
        let (date, time, nanoseconds, zone) = parts;
        let moment = utc(date, time, 0);
        Timestamp::new(moment.seconds - zone, nanoseconds).ok_or(Fault::Range)
    }
}

/// Parses the date, time, nanoseconds and UTC offset in seconds.
fn read_timestamp(text: &mut Reader<'_>) -> Option<([i64; 3], [i64; 3], i64, i64)> {
    let year = text.number(4)?;
    text.skip(b"-")?;
    let month = text.number(2)?;
    text.skip(b"-")?;
    let day = text.number(2)?;
    text.skip(b"T")?;
    let hour = text.number(2)?;
    text.skip(b":")?;
    let minute = text.number(2)?;
    text.skip(b":")?;
    let second = text.number(2)?;
    let nanoseconds = if text.skip(b".").is_some() {
        text.fraction()?
    } else {
        0
    };
    let zone = text.zone()?;
    let leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    let days_in_month = match month {
        2 => 28 + i64::from(leap),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    };
    let is_valid = (1..=12).contains(&month)
        && (1..=days_in_month).contains(&day)
        && hour < 24
        && minute < 60
        && second < 60
        && text.0.is_empty();
    is_valid.then_some((
        [year, month, day],
        [hour, minute, second],
        nanoseconds,
        zone,
    ))
}

/// `duration(text)`: numbers with units, such as `1h30m` or `-1.5s`, up to about 292 years.
pub fn duration(text: &str) -> Outcome<Span> {
    let mut text = Reader(text.as_bytes());
    let minus = text.skip(b"-").is_some();
    if !minus {
        let _ = text.skip(b"+");
    }
    if text.0 == b"0" {
        return Ok(Span(0));
    }
    // Accumulate as a negative number, so that `i64::MIN` fits.
    let mut total = 0_i64;
    if text.0.is_empty() {
        return Err(Fault::Unreadable);
    }
    while !text.0.is_empty() {
        total = total.checked_sub(text.part()?).ok_or(Fault::Range)?;
    }
    if minus {
        return Ok(Span(total));
    }
    total.checked_neg().map(Span).ok_or(Fault::Range)
}

/// A cursor over the unread bytes.
struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn skip(&mut self, prefix: &[u8]) -> Option<()> {
        self.0 = self.0.strip_prefix(prefix)?;
        Some(())
    }

    fn digit(&mut self) -> Option<i64> {
        let (first, rest) = self.0.split_first()?;
        let digit = first.wrapping_sub(b'0');
        (digit < 10).then(|| {
            self.0 = rest;
            i64::from(digit)
        })
    }

    /// Reads exactly `digits` digits.
    fn number(&mut self, digits: u32) -> Option<i64> {
        let mut number = 0;
        for _ in 0..digits {
            number = number * 10 + self.digit()?;
        }
        Some(number)
    }

    /// Reads a decimal fraction as nanoseconds, ignoring further digits.
    fn fraction(&mut self) -> Option<i64> {
        let mut number = 0;
        let mut scale = SECOND / 10;
        number += self.digit()? * scale;
        while let Some(digit) = self.digit() {
            scale /= 10;
            number += digit * scale;
        }
        Some(number)
    }

    /// Seconds east of Greenwich: `Z`, `+02:00`.
    fn zone(&mut self) -> Option<i64> {
        if self.skip(b"Z").is_some() {
            return Some(0);
        }
        let sign = if self.skip(b"-").is_some() {
            -1
        } else {
            self.skip(b"+")?;
            1
        };
        let hours = self.number(2)?;
        self.skip(b":")?;
        let minutes = self.number(2)?;
        (hours < 24 && minutes < 60).then_some(sign * (hours * 3_600 + minutes * 60))
    }

    /// Reads one number with its unit, as nanoseconds.
    fn part(&mut self) -> Outcome<i64> {
        let mut whole = 0_i64;
        let mut digits = 0;
        while let Some(digit) = self.digit() {
            digits += 1;
            whole = whole
                .checked_mul(10)
                .and_then(|whole| whole.checked_add(digit))
                .ok_or(Fault::Range)?;
        }
        let mut numerator = 0.0;
        let mut denominator = 1.0;
        if self.skip(b".").is_some() {
            while let Some(digit) = self.digit() {
                digits += 1;
                // An hour has fewer than 1e14 nanoseconds, so further digits have no effect.
                if denominator < 1e14 {
                    numerator = numerator * 10.0 + digit as f64;
                    denominator *= 10.0;
                }
            }
        }
        let unit = self.unit().ok_or(Fault::Unreadable)?;
        if digits == 0 {
            return Err(Fault::Unreadable);
        }
        let rest = numerator * (unit as f64 / denominator);
        whole
            .checked_mul(unit)
            .and_then(|whole| whole.checked_add(rest as i64))
            .ok_or(Fault::Range)
    }

    /// Reads a unit, and returns its length in nanoseconds.
    fn unit(&mut self) -> Option<i64> {
        // `ms` must be tried before its prefix `m`.
        const UNITS: [(&str, i64); 8] = [
            ("ns", 1),
            ("us", 1_000),
            ("µs", 1_000),
            ("μs", 1_000),
            ("ms", 1_000_000),
            ("s", SECOND),
            ("m", 60 * SECOND),
            ("h", 3_600 * SECOND),
        ];
        UNITS
            .iter()
            .find(|(name, _)| self.skip(name.as_bytes()).is_some())
            .map(|(_, scale)| *scale)
    }
}

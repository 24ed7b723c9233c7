//! Parses RFC 3339 timestamps and durations such as `1h30m`.

use crate::fault::{Fault, Outcome};
use crate::time::{SECOND, Span, Timestamp, utc};

/// What converts to a point in time.
pub trait ToTimestamp {
    /// `timestamp(self)`
    ///
    /// # Errors
    /// When it says none, or one out of range.
    fn timestamp(self) -> Outcome<Timestamp>;
}

/// `timestamp(x)`: of seconds since the epoch, or a text by RFC 3339.
///
/// # Errors
/// When it says none, or one out of range.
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
        let parts = read_moment(&mut text).ok_or(Fault::Unreadable)?;
        let (date, time, nanoseconds, zone) = parts;
        let moment = utc(date, time, 0);
        Timestamp::new(moment.seconds - zone, nanoseconds).ok_or(Fault::Range)
    }
}

/// Date, time, nanoseconds and the zone's seconds.
fn read_moment(text: &mut Reader<'_>) -> Option<([i64; 3], [i64; 3], i64, i64)> {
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
    let longest = match month {
        2 => 28 + i64::from(leap),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    };
    let fits = (1..=12).contains(&month)
        && (1..=longest).contains(&day)
        && hour < 24
        && minute < 60
        && second < 60
        && text.0.is_empty();
    fits.then_some((
        [year, month, day],
        [hour, minute, second],
        nanoseconds,
        zone,
    ))
}

/// `duration(text)`: numbers with units, for example `1h30m` or `-1.5s`.
///
/// # Errors
/// When it says none, or one beyond some 292 years.
pub fn duration(text: &str) -> Outcome<Span> {
    let mut text = Reader(text.as_bytes());
    let minus = text.skip(b"-").is_some();
    if !minus {
        let _ = text.skip(b"+");
    }
    if text.0 == b"0" {
        return Ok(Span(0));
    }
    // Counted below zero, where there is room for one more.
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

/// Reads a text from its front.
struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn skip(&mut self, what: &[u8]) -> Option<()> {
        self.0 = self.0.strip_prefix(what)?;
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

    /// A number of exactly so many digits.
    fn number(&mut self, digits: u32) -> Option<i64> {
        let mut number = 0;
        for _ in 0..digits {
            number = number * 10 + self.digit()?;
        }
        Some(number)
    }

    /// Nanoseconds behind a point; what is smaller is left out.
    fn fraction(&mut self) -> Option<i64> {
        let (mut number, mut worth) = (0, SECOND / 10);
        number += self.digit()? * worth;
        while let Some(digit) = self.digit() {
            worth /= 10;
            number += digit * worth;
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

    /// Nanoseconds of one number with its unit.
    fn part(&mut self) -> Outcome<i64> {
        let (mut whole, mut digits) = (0_i64, 0);
        while let Some(digit) = self.digit() {
            digits += 1;
            whole = whole
                .checked_mul(10)
                .and_then(|whole| whole.checked_add(digit))
                .ok_or(Fault::Range)?;
        }
        let (mut above, mut below) = (0.0, 1.0);
        if self.skip(b".").is_some() {
            while let Some(digit) = self.digit() {
                digits += 1;
                // An hour has fewer nanoseconds: further digits say nothing.
                if below < 1e14 {
                    above = above * 10.0 + digit as f64;
                    below *= 10.0;
                }
            }
        }
        let unit = self.unit().ok_or(Fault::Unreadable)?;
        if digits == 0 {
            return Err(Fault::Unreadable);
        }
        let rest = above * (unit as f64 / below);
        whole
            .checked_mul(unit)
            .and_then(|whole| whole.checked_add(rest as i64))
            .ok_or(Fault::Range)
    }

    /// Nanoseconds of a unit.
    fn unit(&mut self) -> Option<i64> {
        // `ms` before `m`.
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
            .map(|(_, worth)| *worth)
    }
}

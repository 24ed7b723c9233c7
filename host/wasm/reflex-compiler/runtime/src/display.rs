//! Formats values as strings, for `string(x)`, and as JSON, for payloads.

use crate::arena::{Arena, TextBuilder};
use crate::decimal;
use crate::fault::{Fault, Outcome};
use crate::time::{Span, Timestamp, calendar};

/// What can be written as text.
pub trait Show {
    /// Writes it as `string(self)` has it.
    ///
    /// # Errors
    /// When it is no text, or the memory is used up.
    fn show(&self, to: &mut TextBuilder<'_>) -> Outcome<()>;

    /// Writes it as a JSON value.
    ///
    /// # Errors
    /// When it is no text, or the memory is used up.
    fn json(&self, to: &mut TextBuilder<'_>) -> Outcome<()> {
        self.show(to)
    }
}

/// All of these behind one another; of one, `string(x)`.
///
/// # Errors
/// When one is no text, or the memory is used up.
pub fn string<'a>(arena: &'a Arena, all: &[&dyn Show]) -> Outcome<&'a str> {
    let mut text = arena.text();
    for one in all {
        one.show(&mut text)?;
    }
    Ok(text.done())
}

/// A JSON object of these members.
///
/// # Errors
/// When the memory is used up.
pub fn object<'a>(arena: &'a Arena, members: &[(&str, &dyn Show)]) -> Outcome<&'a str> {
    let mut text = arena.text();
    let mut before = "{";
    for (name, value) in members {
        text.add(before)?;
        name.json(&mut text)?;
        text.add(":")?;
        value.json(&mut text)?;
        before = ",";
    }
    text.add(if members.is_empty() { "{}" } else { "}" })?;
    Ok(text.done())
}

impl Show for &str {
    fn show(&self, to: &mut TextBuilder<'_>) -> Outcome<()> {
        to.add(self)
    }

    fn json(&self, to: &mut TextBuilder<'_>) -> Outcome<()> {
        to.add("\"")?;
        let mut rest = *self;
        while let Some(place) = rest.bytes().position(special) {
            let (plain, from) = rest.split_at_checked(place).ok_or(Fault::NoText)?;
            let (mark, after) = from.split_at_checked(1).ok_or(Fault::NoText)?;
            to.add(plain)?;
            match mark {
                "\"" => to.add("\\\"")?,
                "\\" => to.add("\\\\")?,
                "\n" => to.add("\\n")?,
                _ => {
                    to.add("\\u00")?;
                    let byte = mark.bytes().next().unwrap_or(0);
                    digit(to, byte >> 4)?;
                    digit(to, byte & 15)?;
                }
            }
            rest = after;
        }
        to.add(rest)?;
        to.add("\"")
    }
}

/// Whether JSON wants it written otherwise.
const fn special(byte: u8) -> bool {
    byte < 0x20 || byte == b'"' || byte == b'\\'
}

/// One hexadecimal digit.
fn digit(to: &mut TextBuilder<'_>, value: u8) -> Outcome<()> {
    let place = usize::from(value);
    to.add("0123456789abcdef".get(place..=place).unwrap_or("?"))
}

impl Show for bool {
    fn show(&self, to: &mut TextBuilder<'_>) -> Outcome<()> {
        to.add(if *self { "true" } else { "false" })
    }
}

impl Show for u64 {
    fn show(&self, to: &mut TextBuilder<'_>) -> Outcome<()> {
        padded(to, *self, 1)
    }
}

impl Show for i64 {
    fn show(&self, to: &mut TextBuilder<'_>) -> Outcome<()> {
        if *self < 0 {
            to.add("-")?;
        }
        padded(to, self.unsigned_abs(), 1)
    }
}

/// In at least so many digits, at most 20.
fn padded(to: &mut TextBuilder<'_>, mut number: u64, digits: usize) -> Outcome<()> {
    let mut text = [b'0'; 20];
    let mut first = text.len();
    for (place, digit) in text.iter_mut().enumerate().rev() {
        if number == 0 && place + digits < 20 {
            break;
        }
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
        first = place;
    }
    to.add(ascii(text.get(first..).unwrap_or_default()))
}

/// Digits, as a text.
fn ascii(digits: &[u8]) -> &str {
    if !digits.is_ascii() {
        return "";
    }
    // SAFETY: ASCII is UTF-8. To have that checked would weigh more than the rest.
    unsafe { str::from_utf8_unchecked(digits) }
}

impl Show for f64 {
    /// As few digits as tell it from all others; `1.5e+21` from 21 digits on.
    fn show(&self, to: &mut TextBuilder<'_>) -> Outcome<()> {
        if self.is_nan() {
            return to.add("NaN");
        }
        if self.is_sign_negative() {
            to.add("-")?;
        }
        if self.is_infinite() {
            return to.add("Infinity");
        }
        let (digits, point) = decimal::shortest(self.abs());
        let digits = ascii(digits.as_slice());
        let length = digits.len() as i32;
        if !(-3..=21).contains(&point) {
            let (first, rest) = digits.split_at_checked(1).unwrap_or_default();
            to.add(first)?;
            if !rest.is_empty() {
                to.add(".")?;
                to.add(rest)?;
            }
            to.add(if point > 0 { "e+" } else { "e-" })?;
            return padded(to, u64::from((point - 1).unsigned_abs()), 2);
        }
        if point <= 0 {
            to.add("0.")?;
            zeros(to, -point)?;
            return to.add(digits);
        }
        if point >= length {
            to.add(digits)?;
            return zeros(to, point - length);
        }
        let (whole, rest) = digits.split_at_checked(point as usize).unwrap_or_default();
        to.add(whole)?;
        to.add(".")?;
        to.add(rest)
    }

    /// What is no number in JSON either is a text there.
    fn json(&self, to: &mut TextBuilder<'_>) -> Outcome<()> {
        if self.is_finite() {
            return self.show(to);
        }
        quoted(self, to)
    }
}

fn zeros(to: &mut TextBuilder<'_>, count: i32) -> Outcome<()> {
    for _ in 0..count {
        to.add("0")?;
    }
    Ok(())
}

fn quoted(value: &impl Show, to: &mut TextBuilder<'_>) -> Outcome<()> {
    to.add("\"")?;
    value.show(to)?;
    to.add("\"")
}

impl Show for &[u8] {
    fn show(&self, to: &mut TextBuilder<'_>) -> Outcome<()> {
        to.add(str::from_utf8(self).map_err(|_| Fault::NoText)?)
    }

    fn json(&self, to: &mut TextBuilder<'_>) -> Outcome<()> {
        str::from_utf8(self).map_err(|_| Fault::NoText)?.json(to)
    }
}

impl Show for Timestamp {
    /// RFC 3339, in UTC.
    fn show(&self, to: &mut TextBuilder<'_>) -> Outcome<()> {
        let date = calendar(*self, 0);
        let parts = [
            (date.year, 4, "-"),
            (date.month + 1, 2, "-"),
            (date.date, 2, "T"),
            (date.hour, 2, ":"),
            (date.minute, 2, ":"),
            (date.second, 2, ""),
        ];
        for (number, digits, behind) in parts {
            padded(to, number.unsigned_abs(), digits)?;
            to.add(behind)?;
        }
        fraction(to, self.nanoseconds)?;
        to.add("Z")
    }

    fn json(&self, to: &mut TextBuilder<'_>) -> Outcome<()> {
        quoted(self, to)
    }
}

impl Show for Span {
    /// In seconds: `90s`, `0.5s`.
    fn show(&self, to: &mut TextBuilder<'_>) -> Outcome<()> {
        const SECOND: u64 = 1_000_000_000;
        if self.0 < 0 {
            to.add("-")?;
        }
        let all = self.0.unsigned_abs();
        padded(to, all / SECOND, 1)?;
        fraction(to, (all % SECOND) as u32)?;
        to.add("s")
    }

    fn json(&self, to: &mut TextBuilder<'_>) -> Outcome<()> {
        quoted(self, to)
    }
}

/// Nanoseconds behind a point, without zeros at their end.
fn fraction(to: &mut TextBuilder<'_>, mut nanoseconds: u32) -> Outcome<()> {
    if nanoseconds == 0 {
        return Ok(());
    }
    let mut digits = 9;
    while nanoseconds.is_multiple_of(10) {
        nanoseconds /= 10;
        digits -= 1;
    }
    to.add(".")?;
    padded(to, u64::from(nanoseconds), digits)
}

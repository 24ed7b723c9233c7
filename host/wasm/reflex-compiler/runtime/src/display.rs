//! Formats values as strings, for `string(x)`, and as JSON, for payloads.

use crate::arena::{Arena, TextBuilder};
use crate::decimal;
use crate::fault::{Fault, Outcome};
use crate::time::{Span, Timestamp, calendar};

/// A value that can be formatted. Formatting fails on invalid UTF-8 or an exhausted arena.
pub trait Show {
    /// Writes the value as CEL's `string(self)` does.
    fn show(&self, out: &mut TextBuilder<'_>) -> Outcome<()>;

    /// Writes the value as JSON.
    fn json(&self, out: &mut TextBuilder<'_>) -> Outcome<()> {
        self.show(out)
    }
}

/// Formats and concatenates the values. For a single value this is `string(x)`.
pub fn string<'a>(arena: &'a Arena, all: &[&dyn Show]) -> Outcome<&'a str> {
    let mut text = arena.text();
    for value in all {
        value.show(&mut text)?;
    }
    Ok(text.done())
}

/// Formats a value as JSON.
pub fn json<'a>(arena: &'a Arena, value: &dyn Show) -> Outcome<&'a str> {
    let mut text = arena.text();
    value.json(&mut text)?;
    Ok(text.done())
}

/// Formats `members` as a JSON object.
pub fn object<'a>(arena: &'a Arena, members: &[(&str, &dyn Show)]) -> Outcome<&'a str> {
    let mut text = arena.text();
    let mut separator = "{";
    for (name, value) in members {
        text.add(separator)?;
        name.json(&mut text)?;
        text.add(":")?;
        value.json(&mut text)?;
        separator = ",";
    }
    text.add(if members.is_empty() { "{}" } else { "}" })?;
    Ok(text.done())
}

impl Show for &str {
    fn show(&self, out: &mut TextBuilder<'_>) -> Outcome<()> {
        out.add(self)
    }

    fn json(&self, out: &mut TextBuilder<'_>) -> Outcome<()> {
        out.add("\"")?;
        let mut rest = *self;
        while let Some(index) = rest.bytes().position(needs_escape) {
            let (plain, from) = rest.split_at_checked(index).ok_or(Fault::NoText)?;
            let (mark, after) = from.split_at_checked(1).ok_or(Fault::NoText)?;
            out.add(plain)?;
            match mark {
                "\"" => out.add("\\\"")?,
                "\\" => out.add("\\\\")?,
                "\n" => out.add("\\n")?,
                _ => {
                    out.add("\\u00")?;
                    let byte = mark.bytes().next().unwrap_or(0);
                    digit(out, byte >> 4)?;
                    digit(out, byte & 15)?;
                }
            }
            rest = after;
        }
        out.add(rest)?;
        out.add("\"")
    }
}

/// Whether JSON requires the byte to be escaped.
const fn needs_escape(byte: u8) -> bool {
    byte < 0x20 || byte == b'"' || byte == b'\\'
}

/// One hexadecimal digit.
fn digit(out: &mut TextBuilder<'_>, value: u8) -> Outcome<()> {
    let index = usize::from(value);
    out.add("0123456789abcdef".get(index..=index).unwrap_or("?"))
}

impl Show for bool {
    fn show(&self, out: &mut TextBuilder<'_>) -> Outcome<()> {
        out.add(if *self { "true" } else { "false" })
    }
}

impl Show for u64 {
    fn show(&self, out: &mut TextBuilder<'_>) -> Outcome<()> {
        padded(out, *self, 1)
    }
}

impl Show for i64 {
    fn show(&self, out: &mut TextBuilder<'_>) -> Outcome<()> {
        if *self < 0 {
            out.add("-")?;
        }
        padded(out, self.unsigned_abs(), 1)
    }
}

/// Writes a number, zero-padded to `digits` (at most 20).
fn padded(out: &mut TextBuilder<'_>, mut number: u64, digits: usize) -> Outcome<()> {
    let mut text = [b'0'; 20];
    let mut first = text.len();
    for (index, digit) in text.iter_mut().enumerate().rev() {
        if number == 0 && index + digits < 20 {
            break;
        }
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
        first = index;
    }
    out.add(ascii(text.get(first..).unwrap_or_default()))
}

/// Views ASCII digits as a string.
fn ascii(digits: &[u8]) -> &str {
    if !digits.is_ascii() {
        return "";
    }
    // SAFETY: ASCII is UTF-8. Rust's UTF-8 validator would be larger than the rest of the code.
    unsafe { str::from_utf8_unchecked(digits) }
}

impl Show for f64 {
    /// Uses the shortest digits that round-trip, and an exponent (`1.5e+21`) beyond 21 digits.
    fn show(&self, out: &mut TextBuilder<'_>) -> Outcome<()> {
        if self.is_nan() {
            return out.add("NaN");
        }
        if self.is_sign_negative() {
            out.add("-")?;
        }
        if self.is_infinite() {
            return out.add("Infinity");
        }
        let (digits, point) = decimal::shortest(self.abs());
        let digits = ascii(digits.as_slice());
        let length = digits.len() as i32;
        if !(-3..=21).contains(&point) {
            let (first, rest) = digits.split_at_checked(1).unwrap_or_default();
            out.add(first)?;
            if !rest.is_empty() {
                out.add(".")?;
                out.add(rest)?;
            }
            out.add(if point > 0 { "e+" } else { "e-" })?;
            return padded(out, u64::from((point - 1).unsigned_abs()), 2);
        }
        if point <= 0 {
            out.add("0.")?;
            zeros(out, -point)?;
            return out.add(digits);
        }
        if point >= length {
            out.add(digits)?;
            return zeros(out, point - length);
        }
        let (whole, rest) = digits.split_at_checked(point as usize).unwrap_or_default();
        out.add(whole)?;
        out.add(".")?;
        out.add(rest)
    }

    /// JSON has no NaN or infinity, so those are written as strings.
    fn json(&self, out: &mut TextBuilder<'_>) -> Outcome<()> {
        if self.is_finite() {
            return self.show(out);
        }
        quoted(self, out)
    }
}

fn zeros(out: &mut TextBuilder<'_>, count: i32) -> Outcome<()> {
    for _ in 0..count {
        out.add("0")?;
    }
    Ok(())
}

fn quoted(value: &impl Show, out: &mut TextBuilder<'_>) -> Outcome<()> {
    out.add("\"")?;
    value.show(out)?;
    out.add("\"")
}

impl Show for &[u8] {
    fn show(&self, out: &mut TextBuilder<'_>) -> Outcome<()> {
        out.add(str::from_utf8(self).map_err(|_| Fault::NoText)?)
    }

    fn json(&self, out: &mut TextBuilder<'_>) -> Outcome<()> {
        str::from_utf8(self).map_err(|_| Fault::NoText)?.json(out)
    }
}

impl Show for Timestamp {
    /// RFC 3339, in UTC.
    fn show(&self, out: &mut TextBuilder<'_>) -> Outcome<()> {
        let date = calendar(*self, 0);
        let parts = [
            (date.year, 4, "-"),
            (date.month + 1, 2, "-"),
            (date.date, 2, "T"),
            (date.hour, 2, ":"),
            (date.minute, 2, ":"),
            (date.second, 2, ""),
        ];
        for (number, digits, separator) in parts {
            padded(out, number.unsigned_abs(), digits)?;
            out.add(separator)?;
        }
        fraction(out, self.nanoseconds)?;
        out.add("Z")
    }

    fn json(&self, out: &mut TextBuilder<'_>) -> Outcome<()> {
        quoted(self, out)
    }
}

impl Show for Span {
    /// In seconds: `90s`, `0.5s`.
    fn show(&self, out: &mut TextBuilder<'_>) -> Outcome<()> {
        const SECOND: u64 = 1_000_000_000;
        if self.0 < 0 {
            out.add("-")?;
        }
        let all = self.0.unsigned_abs();
        padded(out, all / SECOND, 1)?;
        fraction(out, (all % SECOND) as u32)?;
        out.add("s")
    }

    fn json(&self, out: &mut TextBuilder<'_>) -> Outcome<()> {
        quoted(self, out)
    }
}

/// Writes nanoseconds as a decimal fraction without trailing zeros.
fn fraction(out: &mut TextBuilder<'_>, mut nanoseconds: u32) -> Outcome<()> {
    if nanoseconds == 0 {
        return Ok(());
    }
    let mut digits = 9;
    while nanoseconds.is_multiple_of(10) {
        nanoseconds /= 10;
        digits -= 1;
    }
    out.add(".")?;
    padded(out, u64::from(nanoseconds), digits)
}

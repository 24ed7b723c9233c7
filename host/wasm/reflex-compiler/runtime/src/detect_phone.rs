//! Detects phone numbers: international, North American, and national with a leading 0.

use crate::detect::{Class, Range, Reader};
use crate::detect_personal::{ends_number, skip_to_digit, starts_number};

/// Returns the next offset that is at, or one byte before, a digit or the end.
pub(crate) fn skip(bytes: &[u8], at: usize) -> usize {
    let digit = skip_to_digit(bytes, at);
    let has_sign = digit > at && matches!(bytes.get(digit - 1), Some(b'+' | b'('));
    digit - usize::from(has_sign)
}

/// Whether a phone number can end at `at`, where an extension such as `x12` may follow.
fn ends_phone(text: &Reader, at: usize) -> bool {
    ends_number(text, at) || (text.byte(at) == b'x' && text.byte(at + 1).is_ascii_digit())
}

/// Returns the phone number at `start`.
pub(crate) fn phone(text: &Reader, start: usize) -> Option<Range> {
    // The first group has two digits or more, unless a sign or `1-` comes first.
    let is_short = || match text.byte(start + 1) {
        b'-' | b'.' => text.byte(start) != b'1' || !text.byte(start + 2).is_ascii_digit(),
        second => !second.is_ascii_digit(),
    };
    if !starts_number(text, start) || is_short() {
        return None;
    }
    let end = match text.byte(start) {
        b'+' => international(text, start + 1),
        _ => north_american(text, start).or_else(|| with_trunk_prefix(text, start)),
    };
    let end = end?;
    (!text.is_in_media(start)).then_some((start, end))
}

/// Returns the end of a number of 8 to 15 digits after a `+` (ITU-T E.123 and E.164).
fn international(text: &Reader, start: usize) -> Option<usize> {
    let mut end = text.run(start, 16, Class::DIGIT);
    let mut digits = end - start;
    if digits == 0 || text.byte(start) == b'0' || is_address_or_date(text, start) {
        return None;
    }
    // Shorter runs are often signed integers: `+86400000` after an operand, `+2147483647`.
    let is_integer = || {
        matches!(text.behind(start), [.., b')' | b']', _])
            || text.byte(start) == b'1'
            || text.any_literal(start, &["214", "42949"]).is_some()
    };
    // North American numbers have 11 digits. A time in milliseconds starts with 1 too.
    let digits_max = if text.byte(start) == b'1' { 11 } else { 15 };
    let is_whole = (8..=digits_max).contains(&digits) && (digits > 10 || !is_integer());
    let mut longest = (is_whole && ends_phone(text, end)).then_some(end);
    let mut groups = 1;
    if digits > 7 {
        return longest;
    }
    // `+1130 2010` is a time zone and a year.
    let digits_min = if digits > 3 { 11 } else { 8 };
    loop {
        let group = gap_end(text, end);
        let group_end = text.run(group, 16, Class::DIGIT);
        digits += group_end - group;
        groups += 1;
        if group == end || group_end == group || digits > 15 {
            return longest;
        }
        let is_decimal = text.byte(end) == b'.' && groups == 2;
        end = group_end;
        if digits >= digits_min && !is_decimal && ends_phone(text, end) {
            longest = Some(end);
        }
    }
}

/// Whether an IPv4 address or a date is at `start`. The `+` before it then marks a line of a diff.
fn is_address_or_date(text: &Reader, start: usize) -> bool {
    let separator = text.byte(text.run(start, 4, Class::DIGIT));
    if !matches!(separator, b'.' | b'-' | b'/') {
        return false;
    }
    let mut numbers = [None; 5];
    let mut at = start;
    for number in &mut numbers {
        let end = text.run(at, 5, Class::DIGIT);
        let digits = text.slice((at, end)).iter();
        let value = digits.fold(0, |value, digit| value * 10 + u32::from(digit - b'0'));
        *number = (end > at).then_some(value);
        if end == at || text.byte(end) != separator {
            break;
        }
        at = end + 1;
    }
    match numbers {
        [Some(1900..2100), Some(1..=12), Some(1..=31), None, _]
        | [Some(1..=31), Some(1..=31), Some(1900..2100), None, _] => true,
        [Some(..=255), Some(..=255), Some(..=255), Some(..=255), None] => separator == b'.',
        _ => false,
    }
}

/// Returns the end of the separator at `at`, such as `-`, `) ` or ` / `; `at` if there is none.
fn gap_end(text: &Reader, at: usize) -> usize {
    #[rustfmt::skip]
    const GAPS: [&str; 13] = [
        " / ", " - ", ") ", ")-", " (", " ", "-", ".", "/", "(", ")", "\u{a0}", "\u{202f}",
    ];
    text.any_literal(at, &GAPS).unwrap_or(at)
}

/// Returns the end of a number such as `(212) 555-0100` or `1-800-555-0100`.
fn north_american(text: &Reader, start: usize) -> Option<usize> {
    /// `N` is a digit from 2 to 9. It keeps columns of numbers out.
    #[rustfmt::skip]
    const SHAPES: &[&str] = &[
        "(###) ###-####", "(###)###-####", "(###) ### ####", "(###)-###-####", "(###) ###.####",
        "###-###-####", "###.###.####", "N## N## ####", "N## N##-####", "N##/N##-####",
        "1-###-###-####", "1.N##.N##.####",
    ];
    let fits = |(at, shape): (usize, u8)| match shape {
        b'#' => text.byte(at).is_ascii_digit(),
        b'N' => matches!(text.byte(at), b'2'..=b'9') && !is_in_table(text, start),
        _ => text.byte(at) == shape,
    };
    let digits = text.run(start, 4, Class::DIGIT) - start;
    if digits == 2 || digits == 4 || (digits == 1 && text.byte(start) != b'1') {
        return None;
    }
    let mut shapes = SHAPES.iter();
    let shape = shapes.find(|shape| (start..).zip(shape.bytes()).all(fits))?;
    Some(start + shape.len()).filter(|end| ends_phone(text, *end))
}

/// Whether another number of several digits stands before the one at `at`.
fn is_in_table(text: &Reader, at: usize) -> bool {
    matches!(text.behind(at), [.., b'0'..=b'9', b'0'..=b'9', b' '])
}

/// Returns the end of a grouped number of 9 to 12 digits whose area code starts with 0, such as
/// `020 7946 0958`, `(02) 5550 1234` or `070-000 00 00`. After the prefix `00` it can have 15.
fn with_trunk_prefix(text: &Reader, start: usize) -> Option<usize> {
    let area = start + usize::from(text.byte(start) == b'(');
    if text.byte(area) != b'0' || is_in_table(text, start) {
        return None;
    }
    let is_abroad = text.byte(area + 1) == b'0';
    let mut end = text.run(area, 6, Class::DIGIT);
    if end - area < 2 || (is_abroad && (end - area < 3 || text.byte(area + 2) == b'0')) {
        return None;
    }
    // The lengths of the groups, as decimal digits.
    let mut digits = end - area;
    let mut shape = end - area;
    let mut has_dots = false;
    let first_gap = text.byte(end);
    loop {
        let group = gap_end(text, end);
        let group_end = text.run(group, 9, Class::DIGIT);
        if group == end || group_end == group || (text.byte(group - 1) == b'(') {
            break;
        }
        has_dots |= text.byte(end) == b'.';
        digits = digits + group_end - group;
        shape = shape * 10 + group_end - group;
        end = group_end;
        if end - group < 2 || digits > 15 || (shape > 99 && text.byte(group - 1) == b'/') {
            return None;
        }
    }
    let is_other = match shape {
        // A postal code with another number.
        54 => true,
        // A date with an hour, a social security number.
        2242 | 2244 | 324 if !has_dots => first_gap != b' ' && first_gap != b')',
        // With dots, fewer groups are a decimal or a version.
        22222 => false,
        // A row of bytes or code points.
        222222 => true,
        444 if is_abroad => true,
        _ => has_dots,
    };
    let is_time = text.byte(end) == b':' && text.byte(end + 1).is_ascii_digit();
    let lengths = if is_abroad { 11..=15 } else { 9..=12 };
    (lengths.contains(&digits) && !is_other && !is_time && ends_phone(text, end)).then_some(end)
}

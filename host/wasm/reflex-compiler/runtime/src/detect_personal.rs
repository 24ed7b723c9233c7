//! Detects card numbers, IBANs, email addresses and phone numbers.

use crate::detect::{Class, Range, Reader};

const ALPHANUMERIC: Class = Class::ALPHANUMERIC;
/// The usual characters before the `@`. RFC 5322 allows more, such as `=` and `/`, which far more
/// often stand before an address.
const LOCAL: Class = ALPHANUMERIC.and(b"._%+-'");
const LOCAL_BYTES_MAX: usize = 64;

/// Whether a byte begins a Latin letter with an accent, U+00C0 to U+017F.
const fn begins_accented(byte: u8) -> bool {
    matches!(byte, 0xc3..=0xc5)
}

/// Whether a byte can be in the part of an address before the `@`.
const fn is_local(byte: u8) -> bool {
    LOCAL.has(byte) || begins_accented(byte) || matches!(byte, 0x80..=0xbf)
}

/// Card issuers, as ranges of the first four digits and of the length. Source: ISO/IEC 7812 and
/// the networks' published ranges.
#[rustfmt::skip]
const ISSUERS: [([u16; 2], [usize; 2]); 23] = [
    // Visa.
    ([4000, 4999], [13, 13]), ([4000, 4999], [16, 16]), ([4000, 4999], [19, 19]),
    // Mastercard, Mir.
    ([5100, 5599], [16, 16]), ([2221, 2720], [16, 16]), ([2200, 2204], [16, 19]),
    // American Express, Diners Club, JCB.
    ([3400, 3499], [15, 15]), ([3700, 3799], [15, 15]), ([3000, 3059], [14, 16]),
    ([3600, 3699], [14, 16]), ([3800, 3999], [14, 16]), ([3500, 3599], [16, 19]),
    ([1800, 1800], [15, 15]), ([2131, 2131], [15, 15]),
    // Discover, UnionPay, RuPay.
    ([6011, 6011], [16, 19]), ([6440, 6599], [16, 19]), ([6200, 6299], [16, 19]),
    ([6000, 6099], [16, 16]),
    // Maestro.
    ([5018, 5020], [12, 19]), ([5038, 5038], [12, 19]), ([5893, 5893], [12, 19]),
    ([6304, 6304], [12, 19]), ([6759, 6763], [12, 19]),
];

/// Each country's code and the length of its IBANs. Source: the ISO 13616 registry.
const COUNTRIES: &[u8] = b"AD24AE23AL28AT20AZ28BA20BE16BG22BH22BI27BR29BY28CH21CR22CY28CZ24DE22\
    DJ27DK18DO28EE20EG29ES24FI18FK18FO18FR27GB22GE22GI23GL18GR27GT28HN28HR21HU28IE22IL23IQ23IS26\
    IT27JO30KW30KZ20LB28LC32LI21LT20LU20LV21LY25MC27MD24ME22MK19MN20MR27MT31MU30NI28NL18NO15OM23\
    PK24PL28PS29PT25QA29RO24RS22RU33SA24SC31SD18SE24SI19SK24SM27SO23ST25SV28TL23TN24TR26UA29VA22\
    VG24XK20YE30";

/// Returns the offset of the first byte from `at` that is in `low..=high`, or the text's end. Both
/// bounds are ASCII. Tests eight bytes at a time.
fn skip_to(bytes: &[u8], mut at: usize, [low, high]: [u8; 2]) -> usize {
    const ONES: u64 = u64::MAX / 255;
    let (from_low, above_high) = (ONES * u64::from(128 - low), ONES * u64::from(127 - high));
    while let Some(word) = bytes.get(at..).and_then(<[u8]>::first_chunk) {
        let word = u64::from_le_bytes(*word);
        let ascii = word & (ONES * 127);
        let found = (ascii + from_low) & !(ascii + above_high) & !word & (ONES * 128);
        if found != 0 {
            return at + found.trailing_zeros() as usize / 8;
        }
        at += 8;
    }
    while bytes
        .get(at)
        .is_some_and(|byte| !(low..=high).contains(byte))
    {
        at += 1;
    }
    at
}

/// Returns the next offset at which a run of digits starts.
pub(crate) fn skip_to_digit(bytes: &[u8], mut at: usize) -> usize {
    let is_digit = |at: usize| matches!(bytes.get(at), Some(b'0'..=b'9'));
    while is_digit(at.wrapping_sub(1)) && is_digit(at) {
        at += 1;
    }
    skip_to(bytes, at, *b"09")
}

/// Returns the next offset that is two bytes before a digit or the end.
pub(crate) fn skip_to_iban(bytes: &[u8], at: usize) -> usize {
    skip_to_digit(bytes, at + 2) - 2
}

/// Returns the next offset that is at, or one byte before, a digit or the end.
pub(crate) fn skip_to_phone(bytes: &[u8], at: usize) -> usize {
    let digit = skip_to_digit(bytes, at);
    let has_sign = digit > at && matches!(bytes.get(digit - 1), Some(b'+' | b'('));
    digit - usize::from(has_sign)
}

/// Returns the next offset of the word before an `@` or the end.
pub(crate) fn skip_to_email(bytes: &[u8], at: usize) -> usize {
    let sign = skip_to(bytes, at, *b"@@");
    let floor = at.max(sign.saturating_sub(LOCAL_BYTES_MAX));
    let before = bytes.get(floor..sign).unwrap_or_default().iter().rev();
    sign - before.take_while(|byte| is_local(**byte)).count()
}

/// Whether a number can start at `at`: not in a word, a decimal or a hyphenated number.
fn starts_number(text: &Reader, at: usize) -> bool {
    text.starts_word(at) && !matches!(text.behind(at), [.., b'0'..=b'9', b'.' | b'-'])
}

/// Whether a phone number can end at `at`, where an extension such as `x12` may follow.
fn ends_phone(text: &Reader, at: usize) -> bool {
    ends_number(text, at) || (text.byte(at) == b'x' && text.byte(at + 1).is_ascii_digit())
}

/// Whether a number can end at `at`.
fn ends_number(text: &Reader, at: usize) -> bool {
    match text.byte(at) {
        b'.' | b'-' => !text.byte(at + 1).is_ascii_digit(),
        after => !ALPHANUMERIC.has(after),
    }
}

/// Returns the card number at `start`: in one piece, or in groups as printed on cards.
pub(crate) fn card(text: &Reader, start: usize) -> Option<Range> {
    if !matches!(text.byte(start), b'1'..=b'6') || !starts_number(text, start) {
        return None;
    }
    let mut end = text.run(start, 20, Class::DIGIT);
    if end - start != 4 {
        return (end - start >= 12 && is_card(text, (start, end))).then_some((start, end));
    }
    let mut separators = [" ", "-", "\u{a0}", "\u{202f}"].into_iter();
    let separator = separators.find(|separator| text.literal(end, separator).is_some())?;
    let mut longest = None;
    for group in 1..5 {
        let Some(digits) = text.literal(end, separator) else {
            break;
        };
        end = text.run(digits, 7, Class::DIGIT);
        if !(1..=6).contains(&(end - digits)) {
            break;
        }
        if group >= 2 && is_card(text, (start, end)) {
            longest = Some((start, end));
        }
        if end - digits < 4 {
            break;
        }
    }
    longest
}

/// Whether the digits in a range have an issuer's prefix and length, and pass the Luhn check.
fn is_card(text: &Reader, (start, end): Range) -> bool {
    let (mut length, mut sum, mut prefix) = (0, 0, 0);
    for at in (start..end).rev() {
        let digit @ 0..=9 = u16::from(text.byte(at).wrapping_sub(b'0')) else {
            continue;
        };
        let weighted = digit << (length % 2);
        sum += weighted - if weighted > 9 { 9 } else { 0 };
        prefix = digit * 1000 + prefix / 10;
        length += 1;
    }
    let is_issuer = |&([low, high], [shortest, longest]): &([u16; 2], [usize; 2])| {
        (low..=high).contains(&prefix) && (shortest..=longest).contains(&length)
    };
    sum % 10 == 0 && ISSUERS.iter().any(is_issuer) && ends_number(text, end)
}

/// Returns the IBAN at `start`, in upper case, with or without spaces.
pub(crate) fn iban(text: &Reader, start: usize) -> Option<Range> {
    if !Class::UPPER.has(text.byte(start)) || !text.starts_word(start) {
        return None;
    }
    let code = [text.byte(start), text.byte(start + 1)];
    if !code.iter().all(u8::is_ascii_uppercase) {
        return None;
    }
    let mut countries = COUNTRIES.as_chunks().0.iter();
    let [_, _, tens, ones] = countries.find(|[a, b, _, _]| [*a, *b] == code)?;
    let mut end = Some(text.run(start + 2, 2, Class::DIGIT)).filter(|end| *end == start + 4)?;
    let append = |remainder: u32, byte: u8| match byte {
        b'0'..=b'9' => (remainder * 10 + u32::from(byte - b'0')) % 97,
        _ => (remainder * 100 + u32::from(byte - b'A') + 10) % 97,
    };
    let mut remainder = 0;
    for _ in 4..(tens - b'0') * 10 + (ones - b'0') {
        end += usize::from(text.byte(end) == b' ');
        let byte = Some(text.byte(end)).filter(|byte| Class::UPPER_OR_DIGIT.has(*byte))?;
        remainder = append(remainder, byte);
        end += 1;
    }
    let remainder = (start..start + 4)
        .map(|at| text.byte(at))
        .fold(remainder, append);
    (remainder == 1 && !ALPHANUMERIC.has(text.byte(end))).then_some((start, end))
}

/// Returns the email address at `start`.
pub(crate) fn email(text: &Reader, start: usize) -> Option<Range> {
    const LABEL: Class = ALPHANUMERIC.and(b"-");
    /// File types that follow `icon@2x.`, and are no top-level domains.
    const IMAGES: [&str; 5] = ["png", "jpg", "gif", "svg", "webp"];
    let first = text.byte(start);
    let is_escape = matches!(
        (text.behind(start), first),
        ([.., b'\\'], b'n' | b'r' | b't')
    );
    let can_start = ALPHANUMERIC.has(first) || first == b'_' || begins_accented(first);
    if is_escape || !can_start || !text.starts_word(start) {
        return None;
    }
    let local = (start..start + LOCAL_BYTES_MAX).take_while(|at| is_local(text.byte(*at)));
    let domain = text.literal(start + local.count(), "@")?;
    text.resume.set(domain);
    let (mut label, mut end) = (domain, None);
    while label - domain < 254 {
        let letters = text.run(label, 63, Class::LETTER);
        let is_image = || {
            IMAGES
                .iter()
                .any(|name| text.literal(label, name) == Some(letters))
        };
        let is_top_level = label > domain && letters - label >= 2;
        if is_top_level && !ALPHANUMERIC.has(text.byte(letters)) && !is_image() {
            end = Some(letters);
        }
        let label_end = text.run(letters, 63, LABEL);
        if label_end == label || text.byte(label_end) != b'.' {
            break;
        }
        label = label_end + 1;
    }
    Some((start, end?))
}

/// Returns the phone number at `start`.
pub(crate) fn phone(text: &Reader, start: usize) -> Option<Range> {
    // The first group has two digits or more, unless a sign or `1-` comes first.
    let is_short = || !matches!(text.byte(start + 1), b'0'..=b'9' | b'-');
    if !starts_number(text, start) || is_short() {
        return None;
    }
    let end = match text.byte(start) {
        b'+' => international(text, start + 1),
        _ => north_american(text, start).or_else(|| with_trunk_prefix(text, start)),
    };
    Some((start, end?))
}

/// Returns the end of a number of 8 to 15 digits after a `+` (ITU-T E.123 and E.164).
fn international(text: &Reader, start: usize) -> Option<usize> {
    let mut end = text.run(start, 16, Class::DIGIT);
    let mut digits = end - start;
    if digits == 0 || text.byte(start) == b'0' {
        return None;
    }
    if digits > 3 {
        // Signed 32-bit integers have up to ten digits.
        return ((11..=15).contains(&digits) && ends_phone(text, end)).then_some(end);
    }
    let (mut longest, mut groups) = (None, 1);
    loop {
        let group = text.run(end, 2, const { Class::NONE.and(b" -.()") });
        let is_gap = group == end + 1 || text.byte(end) == b')' || text.byte(group - 1) == b'(';
        let group_end = text.run(group, 16, Class::DIGIT);
        digits += group_end - group;
        groups += 1;
        if !is_gap || group_end == group || digits > 15 {
            return longest;
        }
        let is_decimal = text.byte(end) == b'.' && groups == 2;
        end = group_end;
        if digits >= 8 && !is_decimal && ends_phone(text, end) {
            longest = Some(end);
        }
    }
}

/// Returns the end of a number such as `(212) 555-0100` or `1-800-555-0100`.
fn north_american(text: &Reader, start: usize) -> Option<usize> {
    const SHAPES: [&str; 6] = [
        "(###) ###-####",
        "(###)###-####",
        "(###) ### ####",
        "###-###-####",
        "###.###.####",
        "1-###-###-####",
    ];
    let fits = |(at, shape): (usize, u8)| match shape {
        b'#' => text.byte(at).is_ascii_digit(),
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

/// Returns the end of a national number of 10 or 11 digits whose area code starts with 0, such as
/// `020 7946 0958`, `(02) 5550 1234` or `01 99 00 12 34`.
fn with_trunk_prefix(text: &Reader, start: usize) -> Option<usize> {
    let area = start + usize::from(text.byte(start) == b'(');
    let is_in_table = matches!(text.behind(start), [.., b'0'..=b'9', b' ']);
    if is_in_table || text.byte(area) != b'0' || !matches!(text.byte(area + 1), b'1'..=b'9') {
        return None;
    }
    let mut end = text.run(area, 5, Class::DIGIT);
    let (mut digits, mut groups) = (end - area, 1);
    if area > start {
        end = text.literal(end, ")")?;
    }
    let mut separator = Some(text.byte(end)).filter(|byte| matches!(byte, b' ' | b'-' | b'.'))?;
    while text.byte(end) == separator && text.byte(end + 1).is_ascii_digit() {
        let group = end + 1;
        end = text.run(group, 9, Class::DIGIT);
        (digits, groups) = (digits + end - group, groups + 1);
        if end - group < 2 || digits > 11 {
            return None;
        }
        if area > start && groups == 2 && text.byte(end) == b'-' {
            separator = b'-';
        }
    }
    // With dots, fewer groups are a decimal or a version.
    (digits >= 10 && (separator != b'.' || groups == 5) && ends_phone(text, end)).then_some(end)
}

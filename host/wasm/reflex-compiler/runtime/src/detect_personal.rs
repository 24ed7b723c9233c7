//! Detects card numbers, IBANs and email addresses.

use crate::detect::{Class, Range, Reader, strip_escape};
use crate::detect_name::trim_end;
use crate::detect_value::has_placeholder;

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
    let from_low = ONES * u64::from(128 - low);
    let above_high = ONES * u64::from(127 - high);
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

/// Returns the next offset of the word before an `@` or the end.
pub(crate) fn skip_to_email(bytes: &[u8], at: usize) -> usize {
    let sign = skip_to(bytes, at, *b"@@");
    let floor = at.max(sign.saturating_sub(LOCAL_BYTES_MAX));
    let before = bytes.get(floor..sign).unwrap_or_default().iter().rev();
    sign - before.take_while(|byte| is_local(**byte)).count()
}

/// Whether a number can start at `at`: not in a word, a decimal or a hyphenated number.
pub(crate) fn starts_number(text: &Reader, at: usize) -> bool {
    text.starts_word(at) && !matches!(text.behind(at), [.., b'0'..=b'9', b'.' | b'-'])
}

/// Whether a number can end at `at`.
pub(crate) fn ends_number(text: &Reader, at: usize) -> bool {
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
        let is_card = end - start >= 12 && is_card(text, (start, end));
        return (is_card && !text.is_in_media(start)).then_some((start, end));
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
    let mut length = 0;
    let mut sum = 0;
    let mut prefix = 0;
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
    (remainder == 1 && !ALPHANUMERIC.has(text.byte(end)) && !text.is_in_media(start))
        .then_some((start, end))
}

/// Returns the email address at `start`.
pub(crate) fn email(text: &Reader, start: usize) -> Option<Range> {
    const LABEL: Class = ALPHANUMERIC.and(b"-");
    /// File types, as in `icon@2x.png` or `getty@tty1.service`, that are no top-level domains.
    #[rustfmt::skip]
    const FILES: &[&str] = &[
        "png", "jpg", "jpeg", "gif", "svg", "webp", "avif", "ico", "json", "js", "css", "service",
        "socket", "timer",
    ];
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
    if strip_escape(text.behind(start)).is_some() {
        return None;
    }
    text.resume.set(domain);
    let mut label = domain;
    let mut end = None;
    while label - domain < 254 {
        let letters = text.run(label, 63, Class::LETTER);
        let is_file = || text.any_literal(label, FILES) == Some(letters);
        let is_top_level = label > domain && letters - label >= 2;
        if is_top_level && !ALPHANUMERIC.has(text.byte(letters)) && !is_file() {
            end = Some(letters);
        }
        let label_end = text.run(letters, 63, LABEL);
        if label_end == label || text.byte(label_end) != b'.' {
            break;
        }
        label = label_end + 1;
    }
    let found = (start, end?);
    (!is_locator(text, found, domain) && !has_placeholder(text.slice(found))).then_some(found)
}

/// Whether what looks like an address is a git remote, the login of a URL or a package's version.
fn is_locator(text: &Reader, (start, end): Range, domain: usize) -> bool {
    let major = domain + usize::from(text.byte(domain) == b'v');
    let minor = text.run(major, 4, Class::DIGIT);
    let is_version =
        minor > major && text.byte(minor) == b'.' && text.byte(minor + 1).is_ascii_digit();
    let path = || text.slice((end, text.run(end, 128, const { LOCAL.and(b":/~") })));
    let is_login = match text.behind(start) {
        [user @ .., b':'] => trim_end(user, LOCAL).ends_with(b"://"),
        behind => {
            behind.ends_with(b"ssh://") || (behind.ends_with(b"://") && text.byte(end) == b'/')
        }
    };
    let is_remote = text.byte(end) == b':'
        && (text.slice((start, domain)) == b"git@"
            || matches!(path(), [_, b'/' | b'~', ..] | [.., b'.', b'g', b'i', b't']));
    is_version || is_login || is_remote || text.literal(start, "git@git").is_some()
}

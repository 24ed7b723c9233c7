//! Detects credentials: tokens by their vendors' prefixes, JWTs, private keys, and the
//! credentials in URLs and headers. A token with a known prefix needs no entropy or checksum.

use crate::detect::{BEHIND_BYTES_MAX, Class, Range, Reader};
use crate::detect_name::trim_end;
use crate::detect_setting::{after_keyword, assignment, flag};
use crate::detect_value::{SAMPLE_BYTES_MAX, has_placeholder, is_random, is_template, is_words};
use crate::detect_vendors::Body::{self, AwsId, Base64, Dotted, Hex, Plain, Random, Url};
use crate::detect_vendors::PREFIXES;
use crate::scan::Hit;
use crate::{detect_marked as marked, detect_pem as pem};

const ALPHANUMERIC: Class = Class::ALPHANUMERIC;
const HEX: Class = Class::DIGIT.and(b"abcdefABCDEF");
const BASE64: Class = ALPHANUMERIC.and(b"+/=");
const BASE64_URL: Class = ALPHANUMERIC.and(b"-_");
/// The characters of a bearer token (RFC 6750), and the separators that vendors add.
const VALUE: Class = BASE64.and(b"-_.~:|%");
/// The characters of a user name in a URL (RFC 3986), and some that people fail to escape.
const USER: Class = ALPHANUMERIC.and(b"-._~%!$&*+=^#;()@");

/// A hash table of the prefixes, by their first three bytes. Entries count from 1; 0 is none.
struct Index {
    /// A bit for each hash. It rules out most offsets.
    hashes: [u8; 4096],
    first: [u16; 256],
    next: [u16; PREFIXES.len()],
    /// By byte: 1 if a prefix starts with it, 2 if it is an anchor by itself.
    leads: [u8; 256],
}

#[expect(clippy::indexing_slicing, reason = "evaluated at compile time")]
static INDEX: Index = {
    let mut hashes = [0; 4096];
    let mut first = [0; 256];
    let mut next = [0; PREFIXES.len()];
    let mut leads = [0; 256];
    let mut entry = 0;
    while entry < PREFIXES.len() {
        let prefix = PREFIXES[entry].0.as_bytes();
        let hash = hash(u32::from_le_bytes([prefix[0], prefix[1], prefix[2], 0]));
        let slot = hash % 256;
        hashes[hash / 8] |= 1 << (hash % 8);
        leads[prefix[0] as usize] = 1;
        next[entry] = first[slot];
        entry += 1;
        first[slot] = entry as u16;
    }
    leads[b':' as usize] = 2;
    leads[b'=' as usize] = 2;
    leads[b'>' as usize] = 2;
    leads[b'-' as usize] = 2;
    leads[b'\n' as usize] = 2;
    leads[b'\\' as usize] = 2;
    Index {
        hashes,
        first,
        next,
        leads,
    }
};

/// Hashes the three low bytes of `word` to 15 bits.
#[inline(always)]
const fn hash(word: u32) -> usize {
    (word.wrapping_mul(0x3779_b100) >> 17) as usize
}

/// Whether a secret can be anchored at the low byte of `word`.
#[inline(always)]
fn is_candidate(word: u64) -> bool {
    let lead = INDEX.leads.get(usize::from(word as u8));
    let hash = hash(word as u32);
    match (lead, INDEX.hashes.get(hash / 8)) {
        (Some(lead), Some(bits)) => lead + ((bits >> (hash % 8)) & 1) >= 2,
        _ => true,
    }
}

/// Returns the next offset at which a secret can be anchored. Tests six offsets at a time.
pub(crate) fn skip(bytes: &[u8], mut at: usize) -> usize {
    while let Some(word) = bytes.get(at..).and_then(<[u8]>::first_chunk) {
        let word = u64::from_le_bytes(*word);
        // Unrolled, because each turn of a loop checks the run's time limit.
        macro_rules! test {
            ($($offset:literal)*) => {$(
                if is_candidate(word >> (8 * $offset)) {
                    return at + $offset;
                }
            )*};
        }
        test!(0 1 2 3 4 5);
        at += 6;
    }
    at
}

/// Returns the secret that is anchored at `at`.
pub(crate) fn secret(text: &Reader, at: usize) -> Option<Range> {
    match (text.behind(at), text.arrived(at)) {
        // Paths, arrows, hyphens and the rules of tables are frequent.
        ([.., b':'], [b':', ..]) | (_, [b':', b':', ..]) => None,
        ([.., b'-' | b'=' | b'>' | b' '], [b'>', ..]) => None,
        (_, [b'-', b' ' | b'>', ..]) | ([.., b'a'..=b'z'], [b'-', b'a'..=b'z', ..]) => None,
        (_, [b'-', b'-', b'-', _, _, after, ..]) if !matches!(after, b'B' | b'E') => None,
        (_, [b'-', ..]) => pem::private_key(text, at).or_else(|| flag(text, at)),
        (_, [b':', ..]) => url_password(text, at)
            .or_else(|| telegram(text, at))
            .or_else(|| assignment(text, at)),
        (_, [b'=' | b'>', ..]) => assignment(text, at),
        (_, [b'\n', ..]) => pem::middle(text, (at, at + 1)),
        (_, [b'\\', b'n', ..]) => pem::middle(text, (at, at + 2)),
        (_, [b'\\', ..]) => None,
        _ => prefixed(text, at),
    }
}

/// Returns where to hold an open text that is decided up to `at`. Some keys are known only by what
/// follows their start.
pub(crate) fn hold(text: &Reader, at: usize) -> Option<Hit> {
    let start = marked::undecided_start(text, at);
    let start = pem::undecided_start(text, at).map_or(start, |lines| lines.min(start));
    let anchor = start.max(text.from);
    (!text.arrived(anchor).is_empty()).then_some(Hit { anchor, span: None })
}

/// Returns the secret that has one of the [`PREFIXES`] at `at`.
fn prefixed(text: &Reader, at: usize) -> Option<Range> {
    let starts_word = text.starts_word(at);
    let with_prefix = |&(prefix, body): &(&str, Body)| {
        if let Body::Marked(before, after) = body {
            return marked::marked(text, at, prefix, [before, after]);
        }
        let after = starts_word.then(|| text.literal(at, prefix))??;
        (!text.is_in_media(at)).then(|| token(text, (at, after), body))?
    };
    let [a, b, c, ..] = *text.arrived(at) else {
        let first = text.byte(at);
        let prefixes = PREFIXES.iter();
        let mut prefixes = prefixes.filter(|entry| entry.0.as_bytes().first() == Some(&first));
        return prefixes.find_map(with_prefix);
    };
    let mut entry = *INDEX
        .first
        .get(hash(u32::from_le_bytes([a, b, c, 0])) % 256)?;
    loop {
        let index = usize::from(entry.checked_sub(1)?);
        let prefix = PREFIXES.get(index)?;
        let is_likely = matches!(prefix.0.as_bytes(), [x, y, ..] if *x == a && *y == b);
        if let Some(found) = is_likely.then(|| with_prefix(prefix)).flatten() {
            return Some(found);
        }
        entry = *INDEX.next.get(index)?;
    }
}

/// Returns the secret whose prefix is at `start..after`.
fn token(text: &Reader, (start, after): Range, body: Body) -> Option<Range> {
    let run = |class| text.run(after, usize::MAX, class);
    let sample = |class| text.slice((after, text.run(after, SAMPLE_BYTES_MAX, class)));
    if text.literal(after, "MASKED_").is_some() && has_placeholder(sample(BASE64_URL)) {
        return None;
    }
    let (end, length_min) = match body {
        Plain(length) => (run(ALPHANUMERIC), length),
        Hex(length) => (run(HEX), length),
        Url(length) => (run(BASE64_URL), length),
        Random(length) => {
            let sample = sample(BASE64_URL);
            let mut parts = sample.split(|byte| matches!(byte, b'-' | b'_'));
            let is_token = parts.any(|part| part.len() >= 16 && !is_words(part));
            (is_token || is_random(sample)).then(|| (run(BASE64_URL), length))?
        }
        Body::Path => (run(const { BASE64_URL.and(b"/@") }), 60),
        Body::Crypt => (value_end(text, after, const { BASE64.and(b"$.,") }), 24),
        Dotted(length) => (dotted(text, after), length),
        Base64(length) => (run(const { BASE64.and(b"-_") }), length),
        AwsId => {
            let end = text.run(after, 21, Class::UPPER_OR_DIGIT);
            (
                Some(end).filter(|end| !ALPHANUMERIC.has(text.byte(*end)))?,
                16,
            )
        }
        Body::Jwt => (jwt(text, start)?, 0),
        Body::Der => (pem::headless(text, start)?, 0),
        Body::Marked(..) => return None,
        Body::Keyword => return after_keyword(text, (start, after)),
        Body::Bearer => return bearer(text, after),
        Body::Basic => return basic(text, (start, after)),
    };
    (end - after >= usize::from(length_min)).then_some((start, end))
}

/// Returns the end of segments that dots separate. A full stop after them is not included.
fn dotted(text: &Reader, mut at: usize) -> usize {
    loop {
        at = text.run(at, usize::MAX, BASE64_URL);
        if text.byte(at) != b'.' || !BASE64_URL.has(text.byte(at + 1)) {
            return at;
        }
        at += 1;
    }
}

/// Returns the end of a JSON Web Token (RFC 7519), signed or encrypted.
fn jwt(text: &Reader, start: usize) -> Option<usize> {
    // `eyJ-eyJ-…` would otherwise be read again from each `eyJ`.
    let behind = text.behind(start);
    let is_run_short = || behind.len() - trim_end(behind, BASE64_URL).len() < BEHIND_BYTES_MAX;
    let follows_margin = || is_run_short() && text.starts_line((start, start));
    if matches!(behind, [.., b'-' | b'_']) && !follows_margin() {
        return None;
    }
    let header = text.run(start, usize::MAX, BASE64_URL);
    let payload = Some(header).filter(|header| header - start >= 10)?;
    let payload = text.run(text.literal(payload, ".")?, usize::MAX, BASE64_URL);
    text.literal(payload, ".")?;
    Some(dotted(text, payload))
}

/// Returns the end of a value of `class`, without the punctuation of a sentence around it.
fn value_end(text: &Reader, start: usize, class: Class) -> usize {
    let mut end = text.run(start, usize::MAX, class);
    while end > start && matches!(text.byte(end - 1), b'.' | b':' | b',') {
        end -= 1;
    }
    end
}

/// Returns the token after `Bearer `. A word such as `authentication` is none.
fn bearer(text: &Reader, start: usize) -> Option<Range> {
    let end = value_end(text, start, VALUE);
    let has_digit = (start..end).any(|at| text.byte(at).is_ascii_digit());
    let token = text.slice((start, end));
    // `ACCESS_TOKEN_OF_THE_USER` names a token.
    let is_name = token.contains(&b'_') && is_words(token);
    (token.len() >= if has_digit { 12 } else { 24 } && !is_name && !is_template(token))
        .then_some((start, end))
}

/// Returns the secret part of a Telegram bot's token, after the bot's id and the `:` at `at`.
fn telegram(text: &Reader, at: usize) -> Option<Range> {
    let [.., b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', b'0'..=b'9'] = text.behind(at) else {
        return None;
    };
    let start = at + 1;
    let end = text.run(text.literal(start, "AA")?, 40, BASE64_URL);
    (34..=36).contains(&(end - start)).then_some((start, end))
}

/// Returns the credentials after `Authorization: Basic `.
fn basic(text: &Reader, (scheme, start): Range) -> Option<Range> {
    let mut before = text.behind(scheme).iter().rev();
    let before = before.by_ref().filter(|byte| byte.is_ascii_alphabetic());
    if !before.take(12).eq(b"uthorization".iter().rev()) {
        return None;
    }
    let end = text.run(start, usize::MAX, BASE64);
    (end - start >= 8).then_some((start, end))
}

/// Returns the password of a URL whose `://` is at `at`.
fn url_password(text: &Reader, at: usize) -> Option<Range> {
    /// A user name of this length can be a token itself.
    const TOKEN_BYTES_MIN: usize = 20;
    if !text.behind(at).last()?.is_ascii_alphanumeric() || text.byte(at + 1) != b'/' {
        return None;
    }
    let user = text.literal(at, "://")?;
    let password = text.literal(text.run(user, 256, USER), ":")?;
    let host_end = text.run(password, 2048, const { USER.and(b":") });
    let end = (password + 1..host_end).rfind(|at| text.byte(*at) == b'@')?;
    if is_template(text.slice((password, end))) {
        return None;
    }
    let name = text.slice((user, password));
    let is_token = name.len() > TOKEN_BYTES_MIN && !is_template(name);
    Some((if is_token { user } else { password }, end))
}

//! Classifies names, such as `DB_PASSWORD` or `x-api-key`, by their last words.

use crate::detect::Class;

/// The values that are secret under a name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Any password, even a plain word.
    Password,
    /// A password that has more than letters. The name has other meanings too.
    Pass,
    /// As [`Pass`], or several words. The name is in capitals.
    Phrase,
    /// A random value of at least this many bytes.
    Token(usize),
    /// An AWS secret access key, known by its length.
    Aws,
}

use Kind::{Aws, Pass, Password, Phrase, Token};

/// The endings of secret names, in lower case and without separators. The first match counts.
///
/// INVARIANT: [`may_be_secret`] lists the last two letters of each entry here and in [`WORDS`].
#[rustfmt::skip]
const ENDINGS: [(&str, Kind); 20] = [
    ("password", Password), ("passwd", Password), ("passphrase", Password),
    ("secretaccesskey", Aws), ("secret", Token(16)), ("token", Token(16)), ("apikey", Token(16)),
    ("accesskey", Token(16)), ("accountkey", Token(16)), ("secretkey", Token(16)),
    ("privatekey", Token(16)), ("appkey", Token(16)), ("authkey", Token(16)),
    ("keybase", Token(20)), ("keydata", Token(20)), ("credential", Token(20)),
    ("credentials", Token(20)), ("authorization", Token(20)), ("dbpass", Password), ("pwd", Pass),
];

/// Endings that count only as whole words: `bypass` is not `pass`.
#[rustfmt::skip]
const WORDS: [(&str, Kind); 8] = [
    ("pass", Pass), ("pw", Pass), ("passcode", Pass), ("auth", Token(16)), ("creds", Token(16)),
    ("pat", Token(20)), ("cookie", Token(20)), ("key", Token(20)),
];

/// Words before `token` that make it a cursor or an idempotency token.
#[rustfmt::skip]
const CURSORS: &[&str] = &[
    "page", "nextpage", "next", "prev", "previous", "paging", "pagination", "cursor",
    "continuation", "continue", "sync", "skip", "delta", "resume", "scroll", "marker", "start",
    "starting", "forward", "backward", "idempotency", "clientrequest", "change", "sequence",
    "progress",
];

/// Words before `key` that make it public, or the key of a record.
#[rustfmt::skip]
const LOOKUPS: &[&str] = &[
    "public", "pub", "publishable", "site", "host", "verify", "verifying", "verification", "cache",
    "primary", "foreign", "partition", "sort", "row", "range", "hash", "shard", "unique", "index",
    "lookup", "idempotency", "dedup", "deduplication", "object", "s3", "file", "blob", "bucket",
    "resource", "entity", "item", "record", "parent", "group", "message", "routing", "project",
    "issue", "node", "query", "storage", "state", "lock", "translation", "evaluated", "start",
    "next", "page", "continuation", "websocket", "instrumentation", "gpg", "parameter",
];

/// Words that follow the name of an environment variable, as in `API_KEY_PROD`.
#[rustfmt::skip]
const STAGES: &[&str] = &[
    "prod", "production", "live", "staging", "dev", "test", "old", "new",
];

/// Whether the last two letters of `text` allow a secret name, `name` or `sig`.
#[rustfmt::skip]
pub(crate) fn may_be_secret(text: &[u8]) -> bool {
    matches!(
        last_letters(text).as_ref(),
        Some(b"rd" | b"wd" | b"se" | b"ey" | b"et" | b"en" | b"ta" | b"al" | b"ls" | b"on" | b"ss"
            | b"pw" | b"de" | b"th" | b"ds" | b"at" | b"ie" | b"me" | b"ig")
    ) || is_constant(text)
}

/// Returns the kind of the name with which `text` ends, if that name is secret.
pub(crate) fn kind(text: &[u8]) -> Option<Kind> {
    let name = if may_be_secret(text).then(|| is_constant(text))? {
        let name = trim_end(text, const { Class::DIGIT.and(b"_") });
        let stage = strip_any(name, STAGES);
        trim_end(stage.unwrap_or(name), const { Class::NONE.and(b"_") })
    } else {
        text
    };
    let found = find(name, &ENDINGS, strip);
    let (before, kind) = found.or_else(|| find(name, &WORDS, strip_word))?;
    let follows = |words| strip_any(before, words).is_some();
    let is_harmless = match &last_letters(name)? {
        // AWS calls its idempotency token `ClientToken`.
        b"en" => follows(CURSORS) || name.ends_with(b"lientToken"),
        b"ey" if found.is_none() => {
            !before.last().is_some_and(|last| NAME.has(*last)) || follows(LOOKUPS)
        }
        b"et" if is_constant(name) => return Some(Phrase),
        _ if kind == Pass && is_constant(name) => return Some(Phrase),
        _ => before.ends_with(b"[REDACTED:"),
    };
    (!is_harmless).then_some(kind)
}

/// Returns the kind of the first entry that `strip` takes from `name`, and the rest of the name.
fn find<'a>(name: &'a [u8], entries: &[(&str, Kind)], strip: Strip) -> Option<(&'a [u8], Kind)> {
    let [a, b] = last_letters(name)?;
    for (ending, kind) in entries {
        if matches!(*ending.as_bytes(), [.., x, y] if (x, y) == (a, b))
            && let Some(before) = strip(name, ending)
        {
            return Some((before, *kind));
        }
    }
    None
}

type Strip = for<'a> fn(&'a [u8], &str) -> Option<&'a [u8]>;

const NAME: Class = Class::ALPHANUMERIC.and(b"_-");

/// Whether `text` ends with a name in the style of an environment variable.
pub(crate) fn is_constant(text: &[u8]) -> bool {
    const CONSTANT: Class = Class::UPPER_OR_DIGIT.and(b"_");
    text.last_chunk::<5>()
        .is_some_and(|end| trim_end(end, CONSTANT).is_empty())
}

/// Returns `text` without the bytes of `class` at its end.
#[inline(always)]
pub(crate) fn trim_end(mut text: &[u8], class: Class) -> &[u8] {
    while let [rest @ .., last] = text
        && class.has(*last)
    {
        text = rest;
    }
    text
}

#[inline(always)]
fn last_letters(name: &[u8]) -> Option<[u8; 2]> {
    name.last_chunk().map(|[a, b]| [a | 0x20, b | 0x20])
}

/// Returns `name` without `ending`, which it may have in any case and with separators.
fn strip<'a>(mut name: &'a [u8], ending: &str) -> Option<&'a [u8]> {
    for letter in ending.bytes().rev() {
        let ([rest @ .., last, b'_' | b'-' | b'.' | b' '] | [rest @ .., last]) = name else {
            return None;
        };
        name = (last | 0x20 == letter).then_some(rest)?;
    }
    Some(name)
}

/// As [`strip`], if the ending starts a word in snake case, kebab case or camel case.
fn strip_word<'a>(name: &'a [u8], word: &str) -> Option<&'a [u8]> {
    let before = strip(name, word)?;
    let starts_word = match (before, name.get(before.len()..)?) {
        ([.., b'\\', b'n' | b'r' | b't'], _)
        | ([.., b'a'..=b'z'], [b'A'..=b'Z', ..])
        | (_, [b'A'..=b'Z', b'a'..=b'z', ..]) => true,
        _ => !before.last().is_some_and(u8::is_ascii_alphabetic),
    };
    starts_word.then_some(before)
}

/// As [`strip_word`], for the first of `words` that fits.
pub(crate) fn strip_any<'a>(name: &'a [u8], words: &[&str]) -> Option<&'a [u8]> {
    let last = trim_end(name, const { Class::NONE.and(b"_-. ") }).last()? | 0x20;
    for word in words {
        if matches!(*word.as_bytes(), [.., letter] if letter == last)
            && let Some(before) = strip_word(name, word)
        {
            return Some(before);
        }
    }
    None
}

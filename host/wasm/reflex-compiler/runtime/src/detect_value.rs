//! Tells secret values from words, identifiers, templates and placeholders, by their first bytes.

use crate::detect::Class;
use crate::detect_name::{Kind, kind, strip_any};

/// A value is judged by this many bytes, which bounds the cost of a decision against it.
pub(crate) const SAMPLE_BYTES_MAX: usize = 64;
const PASSWORD_BYTES_MIN: usize = 6;
const AWS_SECRET_BYTES: usize = 40;
/// The schemes that precede the credentials in an `Authorization` header.
pub(crate) const SCHEMES: [&str; 10] = [
    "Bearer ", "bearer ", "Basic ", "basic ", "Token ", "token ", "ApiKey ", "Bot ", "Key ",
    "SSWS ",
];
const IDENTIFIER: Class = Class::ALPHANUMERIC.and(b"_");

/// Words that describe a password, in schemas, forms and examples.
#[rustfmt::skip]
const DESCRIPTIONS: &[&str] = &[
    "password", "passwd", "passphrase", "string", "required", "optional", "hidden", "redacted",
    "masked", "undefined", "example", "boolean", "here",
];

/// Rules out in one pass most values that [`is_secret`] would refuse in many.
pub(crate) fn may_be_value(kind: Kind, value: &[u8], is_literal: bool) -> bool {
    const PLAIN: Class = Class::LOWER.and(b"=:>");
    let takes_words = kind == Kind::Aws || (kind == Kind::Password && is_literal);
    value.len() >= PASSWORD_BYTES_MIN && (takes_words || !all(value, PLAIN))
}

/// Whether `value` is secret under a name of this `kind`. Unless `is_literal`, it may be code.
pub(crate) fn is_secret(kind: Kind, value: &[u8], is_literal: bool) -> bool {
    let value = value.get(..SAMPLE_BYTES_MAX).unwrap_or(value);
    let word = value.split(|byte| *byte == b' ').next().unwrap_or(value);
    let is_likely = match kind {
        // The rest of a partly masked value can be too short to judge.
        _ if has_placeholder(value) => true,
        Kind::Token(length_min) => word.len() >= length_min && is_random(word),
        Kind::Aws => is_aws_secret(value) || (word.len() >= 16 && is_random(word)),
        Kind::Password | Kind::Pass | Kind::Phrase => {
            let is_password = kind == Kind::Password;
            let is_number = (is_password || is_literal) && all(value, Class::DIGIT);
            let last_word = value.rsplit(|byte| *byte == b' ').next().unwrap_or(value);
            let is_phrase = || {
                (is_password || (kind == Kind::Phrase && is_literal))
                    && last_word != word
                    && !all(last_word, const { Class::UPPER_OR_DIGIT.and(b"-") })
                    && is_mixed(last_word, true)
            };
            let is_plain = || is_password && is_literal && is_plain_password(value);
            value.len() >= PASSWORD_BYTES_MIN
                && (is_number || is_mixed(word, is_literal) || is_phrase() || is_plain())
        }
    };
    is_likely && !is_template(value) && !is_location(value)
}

fn is_aws_secret(value: &[u8]) -> bool {
    value.len() == AWS_SECRET_BYTES && all(value, const { Class::ALPHANUMERIC.and(b"+/") })
}

fn all(value: &[u8], class: Class) -> bool {
    value.iter().all(|byte| class.has(*byte))
}

fn has(value: &[u8], class: Class) -> bool {
    value.iter().any(|byte| class.has(*byte))
}

/// Whether `text` contains `part`.
pub(crate) fn contains(text: &[u8], part: &str) -> bool {
    let first = part.bytes().next();
    let part = part.as_bytes();
    let mut windows = text.windows(part.len());
    windows.any(|window| window.first().copied() == first && window == part)
}

/// Whether a value changes between digits and letters, or between cases, more than words do.
pub(crate) fn is_random(value: &[u8]) -> bool {
    let mut changes = 0;
    let mut digit_changes = 0;
    let mut digit_changes_max = 0;
    for pair in value.windows(2) {
        match pair {
            [b'0'..=b'9', b'a'..=b'z' | b'A'..=b'Z'] | [b'a'..=b'z' | b'A'..=b'Z', b'0'..=b'9'] => {
                changes += 1;
                digit_changes += 1;
                digit_changes_max = digit_changes_max.max(digit_changes);
            }
            [b'a'..=b'z', b'A'..=b'Z'] => changes += 1,
            [_, b'_' | b'-' | b'.' | b' ' | b'(' | b','] => digit_changes = 0,
            _ => {}
        }
    }
    let is_frequent = digit_changes_max >= 3 || changes >= 3.max(value.len() / 5);
    digit_changes_max >= 8 || ((is_frequent || has_symbols(value)) && !is_words(value))
}

/// Whether a value has both cases and several symbols, as a generated password does.
fn has_symbols(value: &[u8]) -> bool {
    const SYMBOL: Class = Class::NONE.and(b"!@#$%^&*~|?;<>=+`");
    let mut symbols = value.iter().filter(|byte| SYMBOL.has(**byte));
    let is_varied = symbols
        .next()
        .is_some_and(|first| symbols.any(|other| other != first));
    is_varied && value.len() >= 10 && has(value, Class::UPPER) && has(value, Class::LOWER)
}

/// Whether most letters and digits of a value are in words: runs of letters with enough vowels.
pub(crate) fn is_words(value: &[u8]) -> bool {
    const VOWEL: Class = Class::NONE.and(b"aeiouyAEIOUY");
    let is_one_word = |a: &u8, b: &u8| match (a, b) {
        (b'A'..=b'Z', _) => b.is_ascii_alphabetic(),
        _ => a.is_ascii_lowercase() && b.is_ascii_lowercase(),
    };
    let is_word = |word: &&[u8]| {
        let vowels = word.iter().filter(|byte| VOWEL.has(**byte)).count();
        let is_mixed_case = matches!(word, [_, b'A'..=b'Z', .., b'a'..=b'z']);
        (3..=20).contains(&word.len())
            && (word.len()..word.len() * 4).contains(&(vowels * 5))
            && !is_mixed_case
    };
    let words = value.chunk_by(is_one_word).filter(is_word);
    let total = value.iter().filter(|byte| byte.is_ascii_alphanumeric());
    words.map(<[u8]>::len).sum::<usize>() * 3 >= total.count() * 2
}

/// Whether a word has digits or symbols as passwords do, such as `Summer2024!`.
fn is_mixed(word: &[u8], is_literal: bool) -> bool {
    const SYMBOL: Class = Class::NONE.and(b"!@#$%^&*");
    let has = |class| has(word, class);
    let has_pair = |first: Class, second: Class| {
        let mut pairs = word.iter().zip(word.iter().skip(1));
        pairs.any(|(a, b)| first.has(*a) && second.has(*b))
    };
    if !has(Class::LETTER) {
        return is_literal && has(Class::DIGIT) && has(SYMBOL);
    }
    if is_random(word) || (is_literal && is_scrambled(word)) {
        return true;
    }
    if !is_literal && all(word, IDENTIFIER) {
        // `Utf8String`, `new_value2` and `password1` are identifiers.
        let is_numbered = matches!(word, [.., b'0'..=b'9', b'0'..=b'9']);
        let is_named = contains(word, "assword") || contains(word, "pw") || word.contains(&b'_');
        let ends_with_digit = word.last().is_some_and(u8::is_ascii_digit);
        return has_pair(Class::DIGIT, Class::LOWER)
            || is_numbered
            || (ends_with_digit && !is_named);
    }
    // `&name` and `*name` are code. `String!` is a type, and `Wrong!` a message.
    let is_operand = matches!(word, [b'&' | b'*' | b'!' | b'@' | b'#', ..]) && !has(Class::UPPER);
    has_pair(Class::LETTER, Class::DIGIT)
        || has_pair(Class::DIGIT, Class::LETTER)
        || (has(Class::DIGIT) && (has(SYMBOL) || has(Class::UPPER)))
        || (has_pair(SYMBOL, const { SYMBOL.and(b"-_") }) && is_literal)
        || (has_pair(SYMBOL, Class::LETTER) && (is_literal || !is_operand))
}

/// Whether a value has both cases, in an order that no name has.
fn is_scrambled(value: &[u8]) -> bool {
    let capitals = value
        .iter()
        .filter(|byte| byte.is_ascii_uppercase())
        .count();
    value.len() >= 10 && capitals >= 3 && has(value, Class::LOWER) && !is_words(value)
}

/// Whether a value is a word in lower case, or a passphrase. A message has short words too.
fn is_plain_password(value: &[u8]) -> bool {
    let words = value.split(|byte| *byte == b' ');
    let is_phrase = || words.clone().count() >= 4 && words.clone().all(|word| word.len() >= 4);
    all(value, const { Class::LOWER.and(b"0123456789-_! ") })
        && (!value.contains(&b' ') || is_phrase())
        && !value.starts_with(b"pass")
        && strip_any(value, DESCRIPTIONS).is_none()
}

/// Whether a value stands for another: a variable, a format verb, a mask or a placeholder.
pub(crate) fn is_template(value: &[u8]) -> bool {
    let is_variable = match value {
        [b'$', b'{' | b'(', ..] | [b'{', b'{' | b'%', ..] | [b'#', b'{', ..] => return true,
        [b'%', b'(' | b'{' | b'[', ..] | [b'<', b'%', ..] | [b'%', _] => true,
        [b'$', name @ ..] | [b'%', name @ .., b'%'] => all(name, const { IDENTIFIER.and(b".:/-") }),
        [b'<', .., b'>'] | [b'{', .., b'}'] | [b'[', .., b']'] | [b'_', b'_', .., b'_'] => true,
        [
            b'y' | b'Y',
            b'o' | b'O',
            b'u' | b'U',
            b'r' | b'R',
            b'_' | b'-',
            ..,
        ] => true,
        _ => contains(value, "${") || contains(value, "{{"),
    };
    let is_mask = value != b"x" && all(value, const { Class::NONE.and(b"*xX.-") });
    is_mask || is_placeholder(value) || (is_variable && !is_random(value))
}

/// Whether a value has one of the mesh's placeholders: `[REDACTED:secret]`, or `MASKED_`, a
/// category in capitals, `_` and 16 lower-case consonants.
pub(crate) fn has_placeholder(value: &[u8]) -> bool {
    const CONSONANT: Class = Class::NONE.and(b"bcdfghjklmnpqrstvwxyz");
    (0..value.len()).any(|at| match value.get(at..).unwrap_or_default() {
        [b'M', b'A', b'S', b'K', b'E', b'D', b'_', rest @ ..] => {
            let category = rest.iter().take_while(|byte| !byte.is_ascii_lowercase());
            let id = rest.get(category.count()..).and_then(|id| id.get(..16));
            id.is_some_and(|id| all(id, CONSONANT))
        }
        [b'[', b'R', rest @ ..] => rest.starts_with(b"EDACTED"),
        _ => false,
    })
}

/// Whether a value is redacted, or has only a scheme, escapes and punctuation beside placeholders.
fn is_placeholder(value: &[u8]) -> bool {
    const AROUND: Class = Class::NONE.and(b" \t\r\n\"'`\\.,;:!?*()[]{}<>");
    if !has_placeholder(value) {
        return false;
    }
    let mut rest = value;
    loop {
        let is_scheme = |scheme: &&&str| {
            let start = rest.get(..scheme.len());
            start.is_some_and(|start| start.eq_ignore_ascii_case(scheme.as_bytes()))
        };
        let length = match rest {
            [] | [b'\\', b'u', b'0', b'0', b'1', b'b', ..] => return true,
            _ if rest.starts_with(b"MASKED_") => {
                let category = rest.iter().take_while(|byte| !byte.is_ascii_lowercase());
                category.count() + 16
            }
            // The sample can end within a placeholder.
            _ if value.len() == SAMPLE_BYTES_MAX && b"MASKED_".starts_with(rest) => return true,
            [b'\\', b'u', ..] => 6,
            [b'\\', b'n' | b'r' | b't', ..] => 2,
            // Typographic, CJK and full-width punctuation.
            [0xe2 | 0xe3, 0x80, ..] | [0xef, 0xbc, ..] => 3,
            [byte, ..] if AROUND.has(*byte) => 1,
            _ => match SCHEMES.iter().find(is_scheme) {
                Some(scheme) => scheme.len(),
                None => return contains(value, "[REDACTED"),
            },
        };
        rest = rest.get(length..).unwrap_or_default();
    }
}

/// Whether a value says where a secret is: a URL, an ARN or a path. Base64 can start with `/` too.
fn is_location(value: &[u8]) -> bool {
    let mut segments = value.split(|byte| *byte == b'/');
    match value {
        [b'.' | b'~', b'/', ..] | [b'.', b'.', b'/', ..] | [b'a', b'r', b'n', b':', ..] => true,
        [b'A'..=b'Z', b':', b'\\', ..] => true,
        _ if contains(value, "://") => true,
        _ if !value.contains(&b'/') => false,
        [b'/', ..] if !is_random(value) => true,
        _ => segments
            .find(|segment| !segment.is_empty())
            .is_some_and(|first| first.len() >= 4 && all(first, Class::LOWER) && is_words(first)),
    }
}

/// Whether an unquoted value is a name, or starts as a call, an index, a type or a member.
pub(crate) fn is_code(value: &[u8], is_literal: bool) -> bool {
    if has_placeholder(value) {
        return contains(value, "\"MASKED_") || contains(value, "'MASKED_");
    }
    let ([
        b'&' | b'*' | b'$' | b'@' | b'!' | b'(' | b'[' | b'{',
        value @ ..,
    ]
    | value) = value;
    let length = value.iter().take_while(|byte| IDENTIFIER.has(**byte));
    let Some((name, rest)) = value.split_at_checked(length.count()) else {
        return false;
    };
    let is_operator = matches!(
        rest,
        [b'(' | b'[' | b'<' | b'{', ..]
            | [b'.', b'a'..=b'z' | b'A'..=b'Z' | b'_', ..]
            | [b':', b':', ..]
            | [b'-', b'>', ..]
            | [b'?' | b'!', b'.' | b'(' | b'[', ..]
    );
    let is_name = name.len() >= 4 && is_words(name);
    let has_string = ["(\"", "('", "{\""]
        .iter()
        .any(|open| contains(value, open));
    // `testPrivateKey` names a secret. In a settings file, only a name in capitals does.
    let is_variable = has(name, Class::UPPER) && !(is_literal && has(name, Class::LOWER));
    (is_operator && (is_name || !is_random(value)))
        || (has_string && !is_random(name))
        || (rest.is_empty() && kind(name).is_some() && is_variable)
}
